//! Members that need a snapshot because the log no longer contains all missing entries: an absent member, a
//! new member, a receiver that is killed and resumes, and a sender that is killed and replaced.

mod slow_link;

use crate::harness::{
    open_loop::{Load, fill},
    process::{Cluster, Server, metric},
};
use nix::sys::signal::Signal;
use quorate_web::proto::etcdserverpb::{
    HashKvRequest, StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use std::{
    error::Error,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

const MEMBERS: usize = 3;
const FLAGS: [&str; 4] = ["--snapshot-count", "1000", "--snapshot-catchup-entries", "500"];
const VALUE_BYTES: usize = 1_000;
/// Slightly longer than a leader keeps log entries for an unreachable member.
const ABSENT: Duration = Duration::from_secs(12);
const INSTALL_LIMIT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(10);
/// Maximum time between two acknowledged writes during a snapshot transfer.
const GAP_LIMIT: Duration = Duration::from_secs(1);

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of keys in the store.
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Number of entries that a member misses before it is restarted.
    #[arg(long, default_value_t = 100_000)]
    behind: u64,
    /// Short run: 100,000 keys, 30,000 entries.
    #[arg(long)]
    smoke: bool,
    /// Test only members behind slow links.
    #[arg(long)]
    slow_links: bool,
}

struct Run {
    cluster: Cluster,
    runtime: Runtime,
    channels: Vec<Channel>,
    load: Arc<Load>,
    behind: u64,
    /// [`GAP_LIMIT`] in a full run. A short run has no limit, because other work on the machine delays its
    /// writes.
    gap_max: Duration,
}

/// Runs all scenarios; prints their duration and the longest time without an acknowledged write.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let installed = options.slow_links || install_all(options)?;
    Ok(slow_link::run(options.smoke)? && installed)
}

fn install_all(options: &Options) -> Result<bool, Box<dyn Error>> {
    let (keys, behind) = if options.smoke { (100_000, 30_000) } else { (options.keys, options.behind) };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut flags = FLAGS.to_vec();
    flags.extend(["--quota-backend-bytes", "-1"]);
    let cluster = Cluster::start(Server::Quorate, MEMBERS, &flags)?;
    let inside = runtime.enter();
    let channels = cluster.channels()?;
    drop(inside);
    runtime.block_on(fill(&channels, keys, VALUE_BYTES))?;
    let load = Load::start(&runtime, &cluster.addresses(), keys, VALUE_BYTES, None)?;
    let gap_max = if options.smoke { Duration::MAX } else { GAP_LIMIT };
    let mut run = Run { cluster, runtime, channels, load, behind, gap_max };
    let installed = run.install_one()?;
    let resumed = run.kill_receiver()?;
    let replaced = run.kill_sender()?;
    let added = run.add_one()?;
    run.load.end();
    let equal = run.compare()?;
    println!(
        "{} writes acknowledged, {} failed",
        run.load.acknowledged.load(Ordering::Relaxed),
        run.load.failed.load(Ordering::Relaxed)
    );
    Ok(installed && resumed && replaced && added && equal)
}

impl Run {
    fn status(&self, member: usize) -> Result<StatusResponse, Box<dyn Error>> {
        let mut client = MaintenanceClient::new(self.channels[member].clone());
        Ok(self.runtime.block_on(client.status(StatusRequest {}))?.into_inner())
    }

    /// Indexes of the leader and one follower.
    fn roles(&self) -> Result<(usize, usize), Box<dyn Error>> {
        let deadline = Instant::now() + INSTALL_LIMIT;
        while Instant::now() < deadline {
            for member in 0..MEMBERS {
                let Ok(status) = self.status(member) else { continue };
                if status.header.is_some_and(|header| header.member_id == status.leader) {
                    return Ok((member, (member + 1) % MEMBERS));
                }
            }
            std::thread::park_timeout(POLL);
        }
        Err("no leader".into())
    }

    /// Stops a follower until it needs a snapshot; returns the indexes of the leader and the follower.
    fn leave_behind(&mut self) -> Result<(usize, usize), Box<dyn Error>> {
        let (leader, follower) = self.roles()?;
        self.load.targets.store(((1 << MEMBERS) - 1) & !(1 << follower), Ordering::Relaxed);
        self.cluster.members[follower].kill()?;
        let (since, before) = (Instant::now(), self.status(leader)?.raft_index);
        while since.elapsed() < ABSENT || self.status(leader)?.raft_index < before + self.behind {
            std::thread::park_timeout(POLL);
        }
        self.load.take_gap();
        Ok((leader, follower))
    }

    /// Waits until the follower is ready, which requires that it has caught up.
    fn wait_installed(&mut self, follower: usize) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + INSTALL_LIMIT;
        let mut served = false;
        while !served && Instant::now() < deadline {
            served = self.cluster.members[follower].wait_ready_or_end()?;
        }
        let installed = metric(&self.cluster.members[follower], "quorate_snapshot_installed_total")?;
        self.load.targets.store((1 << MEMBERS) - 1, Ordering::Relaxed);
        if installed < 1 {
            return Err(
                format!("{} caught up without a snapshot", self.cluster.members[follower].name).into()
            );
        }
        Ok(())
    }

    /// Waits until a member has sent `bytes` more snapshot bytes.
    fn wait_sent(&self, sender: usize, before: u64, bytes: u64) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + INSTALL_LIMIT;
        while Instant::now() < deadline {
            if metric(&self.cluster.members[sender], "quorate_snapshot_sent_bytes_total")? >= before + bytes {
                return Ok(());
            }
            std::thread::park_timeout(POLL);
        }
        Err(format!("fewer than {bytes} bytes were sent within {INSTALL_LIMIT:?}").into())
    }

    fn sent(&self, sender: usize) -> Result<u64, Box<dyn Error>> {
        metric(&self.cluster.members[sender], "quorate_snapshot_sent_bytes_total")
    }

    /// Size of a member's rows in bytes, approximately the size of a snapshot.
    fn stored(&self, member: usize) -> Result<u64, Box<dyn Error>> {
        metric(&self.cluster.members[member], "etcd_mvcc_db_total_size_in_bytes")
    }

    /// Installs a snapshot on a member that is far behind, while the others serve.
    fn install_one(&mut self) -> Result<bool, Box<dyn Error>> {
        let (leader, follower) = self.leave_behind()?;
        let (begun, before) = (Instant::now(), self.sent(leader)?);
        self.cluster.members[follower].start()?;
        self.wait_installed(follower)?;
        let (gap, whole) = (self.load.take_gap(), self.sent(leader)? - before);
        let in_time = gap <= self.gap_max;
        println!(
            "{}a member {} entries behind installed a snapshot of {} MB and was ready after {:.1} s; \
             longest time without an acknowledged write {:.3} s",
            if in_time { "" } else { "FAILED: " },
            self.behind,
            whole >> 20,
            begun.elapsed().as_secs_f64(),
            gap.as_secs_f64()
        );
        Ok(in_time)
    }

    /// Kills the receiver half-way: data that it has received must not be sent again.
    fn kill_receiver(&mut self) -> Result<bool, Box<dyn Error>> {
        let (leader, follower) = self.leave_behind()?;
        let (before, whole) = (self.sent(leader)?, self.stored(leader)?);
        self.cluster.members[follower].start()?;
        self.wait_sent(leader, before, whole / 2)?;
        self.cluster.members[follower].kill()?;
        self.cluster.members[follower].start()?;
        self.wait_installed(follower)?;
        let (gap, sent) = (self.load.take_gap(), self.sent(leader)? - before);
        let again = sent.saturating_sub(whole) * 100 / whole.max(1);
        let good = again < 20 && gap <= self.gap_max;
        println!(
            "{}a receiver was killed half-way and resumed: {} MB were sent, {again} % more than the \
             snapshot has; longest time without an acknowledged write {:.3} s",
            if good { "" } else { "FAILED: " },
            sent >> 20,
            gap.as_secs_f64()
        );
        Ok(good)
    }

    /// Kills the sender half-way: another member must send a new snapshot.
    fn kill_sender(&mut self) -> Result<bool, Box<dyn Error>> {
        let (leader, follower) = self.leave_behind()?;
        let (before, whole) = (self.sent(leader)?, self.stored(leader)?);
        self.cluster.members[follower].start()?;
        self.wait_sent(leader, before, whole / 4)?;
        self.load.targets.store(0, Ordering::Relaxed);
        self.cluster.members[leader].signal(Signal::SIGKILL)?;
        self.cluster.members[leader].wait()?;
        let killed = Instant::now();
        self.wait_installed(follower)?;
        println!(
            "a sender was killed: another member completed the snapshot {:.1} s later",
            killed.elapsed().as_secs_f64()
        );
        self.cluster.members[leader].start()?;
        self.cluster.members[leader].wait_ready()?;
        Ok(true)
    }

    /// Adds a member without data, after the log has been truncated.
    fn add_one(&mut self) -> Result<bool, Box<dyn Error>> {
        let (leader, _) = self.roles()?;
        let mut new = self.cluster.single_member("new")?;
        self.load.take_gap();
        let (begun, before) = (Instant::now(), self.sent(leader)?);
        let printed = self.cluster.members[leader].etcdctl(&[
            "member",
            "add",
            "new",
            "--peer-urls",
            &format!("http://{}", new.peer),
        ])?;
        new.join(&printed)?;
        new.start()?;
        let inside = self.runtime.enter();
        self.channels.push(new.endpoint()?.connect_lazy());
        drop(inside);
        self.cluster.members.push(new);
        self.wait_installed(MEMBERS)?;
        let (gap, whole) = (self.load.take_gap(), self.sent(leader)? - before);
        let in_time = gap <= self.gap_max;
        println!(
            "{}a new member installed a snapshot of {} MB and was ready after {:.1} s; longest time without \
             an acknowledged write {:.3} s",
            if in_time { "" } else { "FAILED: " },
            whole >> 20,
            begun.elapsed().as_secs_f64(),
            gap.as_secs_f64()
        );
        Ok(in_time)
    }

    /// Compares the hashes of all members.
    fn compare(&self) -> Result<bool, Box<dyn Error>> {
        while self.load.pending.load(Ordering::Relaxed) > 0 {
            std::thread::park_timeout(POLL);
        }
        let hash = |member: usize, revision: i64| {
            let mut client = MaintenanceClient::new(self.channels[member].clone());
            self.runtime.block_on(client.hash_kv(HashKvRequest { revision })).map(tonic::Response::into_inner)
        };
        let revision = hash(0, 0)?.hash_revision;
        let deadline = Instant::now() + INSTALL_LIMIT;
        let mut hashes = Vec::new();
        while hashes.len() < self.channels.len() {
            match hash(hashes.len(), revision) {
                Ok(response) => hashes.push(response.hash),
                // The member has not applied this revision yet.
                Err(_) if Instant::now() < deadline => std::thread::park_timeout(POLL),
                Err(status) => return Err(status.into()),
            }
        }
        let equal = hashes.iter().all(|hash| *hash == hashes[0]);
        println!(
            "{}HashKV at revision {revision} of all members: {hashes:08x?}",
            if equal { "" } else { "FAILED: " }
        );
        Ok(equal)
    }
}
