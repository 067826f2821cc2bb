//! A cluster under load. Its recorded history is checked at the end.

use super::{
    client::Client,
    load::{self, Clients, LoadOptions},
    process::{Cluster, Member, Server},
    recorder::Recorder,
    verifier,
    witness::{self, Entries},
};
use quorate_checker::{Budget, Verdict, Witness, check, history::Record};
use quorate_web::proto::etcdserverpb::MoveLeaderRequest;
use std::{
    error::Error,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// The cluster counts as failed if no write is acknowledged for this time.
pub const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// Keeps the whole Raft log, so that it can be used to check the history. The `snapshots` suite covers
/// truncated logs.
pub const WHOLE_LOG: [&str; 1] = ["--snapshot-catchup-entries=1000000000"];
/// Number of acknowledged writes between two faults.
pub const WRITES_BETWEEN: u64 = 500;
/// Time limit of a request for the status or for a transfer of the leadership.
const TRANSFER_LIMIT: Duration = Duration::from_secs(2);

/// A cluster with clients and their recorded history.
pub struct Run {
    pub cluster: Cluster,
    pub runtime: tokio::runtime::Runtime,
    pub recorder: Arc<Recorder>,
    clients: Clients,
    entries: Entries,
}

impl Run {
    /// Starts clients that use all members of a cluster, including those that do not run.
    pub fn start(cluster: Cluster, options: LoadOptions) -> Result<Self, Box<dyn Error>> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let recorder = Arc::new(Recorder::new(cluster.members.len(), options.watchers));
        let clients = load::start(&runtime, &recorder, &endpoints(&cluster), options);
        Ok(Self { cluster, runtime, recorder, clients, entries: Entries::default() })
    }

    pub fn wait_writes(&self, before: &str) -> Result<(), Box<dyn Error>> {
        if self.recorder.wait_writes(WRITES_BETWEEN, RECOVERY_LIMIT) {
            return Ok(());
        }
        Err(format!("no {WRITES_BETWEEN} writes in {RECOVERY_LIMIT:?} before {before}").into())
    }

    /// Keeps the Raft log of a stopped member for the checker, in case that a snapshot replaces it later.
    pub fn keep_log(&mut self, member: usize) -> Result<(), Box<dyn Error>> {
        let log = witness::read_log(&self.cluster.members[member].data_dir)?;
        self.entries.keep(log.before, &log.entries);
        Ok(())
    }

    /// Tries once to make a member the leader and to read all keys through it. Returns whether the member led
    /// both before and after a successful read.
    pub fn read_as_leader(&self, member: usize) -> Result<bool, Box<dyn Error>> {
        // A member without a usable state must follow another member to receive one.
        if !self.cluster.members[member].is_ready() {
            return Ok(false);
        }
        let clients = self.cluster.members.iter().map(|member| Client::new(&member.client, TRANSFER_LIMIT));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        // The id of the member, and whether it leads.
        let status = async || {
            let status = clients[member].status().await.ok()?;
            status.header.map(|header| (header.member_id, header.member_id == status.leader))
        };
        Ok(self.runtime.block_on(async {
            if let Some((target_id, false)) = status().await {
                for client in &clients {
                    // Members that do not lead reject the request.
                    let _ = client.maintenance().move_leader(MoveLeaderRequest { target_id }).await;
                }
            }
            let leads = async || status().await.is_some_and(|(_, leads)| leads);
            leads().await
                && load::read_everything(&self.recorder, &clients[member].address).await
                && leads().await
        }))
    }

    /// Stops the load and checks the recorded history. All members must be running. With `export`, the
    /// history is also written to this file and checked by `sim/verify.py`.
    pub fn finish(mut self, export: Option<&Path>) -> Result<bool, Box<dyn Error>> {
        self.recorder.stop();
        self.runtime.block_on(self.clients.finish_operations());
        let endpoints = endpoints(&self.cluster);
        let settled = endpoints
            .iter()
            .all(|endpoint| self.runtime.block_on(load::read_everything(&self.recorder, endpoint)));
        let drained = !settled || self.recorder.wait_watchers(RECOVERY_LIMIT);
        self.clients.end_watches();
        self.runtime.shutdown_timeout(Duration::from_secs(1));
        let records = self.recorder.take_records();
        let witness = witness_of(&mut self.cluster, self.entries, &records)?;
        let is_intact = check_data(&self.cluster);
        let clean = check_history(&self.recorder, &records, witness.as_ref())?;
        let is_verified =
            export.map_or(Ok(true), |file| verifier::export(&records, witness.as_ref(), file))?;
        if !settled {
            println!("FAILED: a member did not respond to the final read of all keys");
        }
        if !drained {
            println!("FAILED: a watcher did not reach the newest revision within {RECOVERY_LIMIT:?}");
        }
        Ok(clean && settled && drained && is_intact && is_verified)
    }
}

fn endpoints(cluster: &Cluster) -> Vec<String> {
    cluster.members.iter().map(|member| member.client.clone()).collect()
}

/// Waits until `length` has passed since `since`. The length of a fault is a parameter of the test, not a
/// synchronisation.
pub fn wait_out(since: Instant, length: Duration) {
    while let Some(left) = length.checked_sub(since.elapsed()) {
        std::thread::park_timeout(left);
    }
}

/// Stops all members and reads the order of all operations from their Raft logs. etcd's logs are not read.
fn witness_of(
    cluster: &mut Cluster,
    entries: Entries,
    records: &[Record],
) -> Result<Option<Witness>, Box<dyn Error>> {
    cluster.members.iter_mut().filter(|member| member.pid().is_some()).try_for_each(Member::kill)?;
    if cluster.server == Server::Etcd {
        println!("history checked by search, because etcd's logs are not read");
        return Ok(None);
    }
    let data_dirs: Vec<_> = cluster.members.iter().map(|member| member.data_dir.clone()).collect();
    let witness = entries.witness(&data_dirs, records)?;
    let entries = witness.entries.len();
    if witness.is_whole {
        println!("history checked against the members' Raft logs, {entries} entries");
    } else {
        let first = witness.entries.first().map_or(0, |entry| entry.index);
        println!(
            "the Raft logs begin at entry {first}: earlier operations are checked by search, later ones \
             against {entries} entries"
        );
    }
    Ok(Some(witness))
}

/// Whether `quorate check` finds no damage in the data directories of the stopped members.
fn check_data(cluster: &Cluster) -> bool {
    let members = cluster.members.iter().filter(|_| cluster.server == Server::Quorate);
    let damaged: Vec<_> = members.filter_map(|member| member.check_data().err()).collect();
    damaged.iter().for_each(|error| println!("FAILED: {error}"));
    damaged.is_empty()
}

/// Checks the recorded history and prints the result.
fn check_history(
    recorder: &Recorder,
    records: &[Record],
    witness: Option<&Witness>,
) -> Result<bool, Box<dyn Error>> {
    let start = Instant::now();
    match check(records, witness, Budget::default()) {
        Verdict::Holds(stats) => {
            println!(
                "linearizable: {} operations ({} writes, {} reads of which {} serializable, {} rejected, {} \
                 of unknown outcome of which {} took effect), {} revisions, {} watches, {} events; checked \
                 in {:.2} s",
                stats.operations,
                stats.writes,
                stats.reads,
                stats.serializable,
                stats.refused,
                stats.unknown,
                stats.unknown_done,
                stats.revision,
                stats.watches,
                stats.events,
                start.elapsed().as_secs_f64()
            );
            println!("0 of {} acknowledged writes lost", recorder.acknowledged_writes());
            // Abandoned watches have no defined end; the final watches were checked against the newest
            // revision.
            Ok(true)
        }
        Verdict::Broken(violation) => {
            println!("FAILED: {violation}");
            Ok(false)
        }
        Verdict::Undecided(undecided) => Err(undecided.into()),
    }
}
