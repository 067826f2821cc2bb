//! A load whose operations are recorded, and checked for linearizability at the end.

mod clients;
pub mod recorder;
pub mod sealed_log;
pub mod session;
mod wire;
pub mod witness;

use crate::{
    client::Client,
    cluster::Cluster,
    load::{Load, Pace},
    member::PROBE_LIMIT,
    programs,
    wait::{PATIENCE, eventually},
};
use anyhow::{Context as _, Result, bail, ensure};
use clients::{RecordedClient, Role};
use quorate_checker::{
    Failure, Witness,
    history::{Range, Record, Request, Store},
};
use quorate_web::proto::etcdserverpb::MoveLeaderRequest;
use recorder::Recorder;
use std::{
    fs::{self, File},
    io::BufWriter,
    iter::repeat_n,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use witness::Entries;

/// The flag that keeps the whole Raft log, for tests that read it.
pub const WHOLE_LOG: &str = "--snapshot-catchup-entries=1000000000";
/// The beginning of the error of [`History::check`] if the checker finds a violation.
pub const VIOLATION: &str = "the history has a violation";

/// The clients of a history. Each history also has a compactor, and one writer with a short time limit for
/// each member.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    pub writers: usize,
    pub readers: usize,
    pub watchers: usize,
    /// Writers that retry until a write is acknowledged. None of their writes may fail.
    pub retriers: usize,
    /// Pause of each client between two operations.
    pub pause: Duration,
    /// Minimum length of the writers' values, reached by padding.
    pub value_bytes: usize,
}

impl Default for Mix {
    /// A load that leaves processor time for other tests.
    fn default() -> Self {
        Self {
            writers: 8,
            readers: 2,
            watchers: 2,
            retriers: 0,
            pause: Duration::from_millis(10),
            value_bytes: 0,
        }
    }
}

impl Mix {
    /// The default, or as many operations as the members can serve in the long form of a test.
    pub fn sized() -> Self {
        let full = Self { writers: 64, readers: 8, watchers: 3, pause: Duration::ZERO, ..Self::default() };
        crate::sized(Self::default(), full)
    }
}

/// Clients of all members of a cluster, including members that do not run, and the record of their operations.
#[derive(Debug)]
pub struct History {
    pub recorder: Arc<Recorder>,
    members: Vec<Client>,
    /// The number of the next client.
    next_client: AtomicU32,
    operating: Option<Load>,
    watching: Option<Load>,
    entries: Entries,
}

/// A history that passed the check.
#[derive(Debug)]
pub struct Checked {
    pub records: Vec<Record>,
    /// The order of the operations in the Raft logs. It is empty for etcd, and if the logs were released.
    pub witness: Witness,
}

impl Checked {
    /// Writes the history and the order of the log to a file, for `sim/verify.py`.
    pub fn export(&self, file: &Path) -> Result<()> {
        Ok(quorate_checker::export(
            &self.records,
            Store::Exclusive,
            &self.witness.entries,
            &mut BufWriter::new(File::create(file)?),
        )?)
    }

    /// Checks the history by itself. The order of the log is a second opinion.
    fn verify(&self) -> Result<()> {
        let has_log = !self.witness.entries.is_empty();
        if has_log && let Err(violation) = quorate_checker::check(&self.records, &self.witness) {
            bail!("{VIOLATION}: {violation}");
        }
        match quorate_checker::search(
            &self.records,
            Store::Exclusive,
            if has_log { 0 } else { quorate_checker::BUDGET },
        ) {
            Ok(statistics) => println!("linearizable: {statistics:?}"),
            Err(Failure::Violation(violation)) => bail!("{VIOLATION}: {violation}"),
            Err(Failure::Undecided(why)) => ensure!(has_log, "the history is undecided: {why}"),
        }
        Ok(())
    }

    /// Exports the history to a new file in a folder. The file is named after the test and numbered from 1.
    fn export_into(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        let test = std::thread::current().name().unwrap_or_default().replace("::", ".");
        let mut files = (1..u32::MAX).map(|number| folder.join(format!("{test}.{number}.jsonl")));
        self.export(&files.find(|file| !file.exists()).context("the folder is full")?)
    }
}

impl History {
    /// Starts the clients. They are like [`crate::member::Member::client`], so they may have TLS and a login.
    pub fn record(cluster: &Cluster, mix: Mix) -> Self {
        let members: Vec<_> = cluster.members.iter().map(|member| member.client.clone()).collect();
        let recorder = Arc::new(Recorder::new(members.len(), mix.watchers));
        let (next_client, entries) = (AtomicU32::new(1), Entries::default());
        let mut history = Self { recorder, members, next_client, operating: None, watching: None, entries };
        let counts = [
            (Role::Writer, mix.writers),
            (Role::Prober, history.members.len()),
            (Role::Retrier, mix.retriers),
            (Role::Reader, mix.readers),
            (Role::Compactor, 1),
        ];
        history.operating =
            Some(history.start(counts.into_iter().flat_map(|(role, count)| repeat_n(role, count)), mix));
        history.watching = Some(history.start((0..mix.watchers).map(Role::Watcher), mix));
        history
    }

    fn start(&self, roles: impl Iterator<Item = Role>, mix: Mix) -> Load {
        let value_bytes = |role| if matches!(role, Role::Retrier) { 0 } else { mix.value_bytes };
        let client = |role| (role, tokio::sync::Mutex::new(self.client(&self.members, value_bytes(role))));
        let clients: Vec<_> = roles.map(client).collect();
        Load::start(Pace::Clients(clients.len(), mix.pause), async move |number, _| {
            let (role, client) = &clients[number];
            client.lock().await.step(*role).await
        })
    }

    fn client(&self, members: &[Client], value_bytes: usize) -> RecordedClient {
        let mut client =
            RecordedClient::new(self.next_client.fetch_add(1, Ordering::Relaxed), &self.recorder, members);
        client.value_bytes = value_bytes;
        client
    }

    /// Waits until `more` further writes are acknowledged. Only a cluster without progress fails.
    pub async fn progress(&self, more: u64) -> Result<()> {
        let written = || self.recorder.acknowledged_writes();
        let goal = written() + more;
        while let Some(before) = Some(written()).filter(|count| *count < goal) {
            eventually("a write is acknowledged", async || Ok(written() > before)).await?;
        }
        Ok(())
    }

    /// Records a fault that has just happened, and waits until a write that started after it is acknowledged.
    /// Returns the time that this took.
    pub async fn outage(&self, fault: &str) -> Result<Duration> {
        self.recorder.fault(fault);
        eventually(&format!("a write is acknowledged after {fault}"), async || Ok(self.recorder.outage()))
            .await
    }

    /// Kills a member. Clients must know that, because its serializable reads may go back after a restart.
    pub fn kill(&self, cluster: &mut Cluster, member: usize) -> Result<()> {
        cluster.members[member].kill()?;
        self.recorder.end_incarnation(member);
        Ok(())
    }

    /// Like [`Self::kill`], for all running members at the same moment.
    pub fn kill_all(&self, cluster: &mut Cluster) -> Result<()> {
        cluster.kill_all()?;
        (0..self.members.len()).for_each(|member| self.recorder.end_incarnation(member));
        Ok(())
    }

    /// Stops a member with SIGTERM, as a service manager does. The member must exit with success.
    pub async fn stop(&self, cluster: &mut Cluster, member: usize) -> Result<()> {
        let status = cluster.members[member].stop().await?;
        self.recorder.end_incarnation(member);
        // etcd ends by raising the signal again.
        ensure!(status.success() || !cluster.is_quorate(), "SIGTERM ended a member with {status}");
        Ok(())
    }

    /// Writes a value of `value_bytes` through one member until it is acknowledged.
    pub async fn write_through(&self, member: usize, value_bytes: usize) -> Result<()> {
        self.client(&self.members[member..=member], value_bytes).write_until_acknowledged(None).await
    }

    /// Like [`Self::write_through`], to the key with this number, which only this function writes.
    pub async fn write_key_through(&self, member: usize, key: u32, value_bytes: usize) -> Result<()> {
        self.client(&self.members[member..=member], value_bytes).write_until_acknowledged(Some(key)).await
    }

    /// Tries once to read all keys linearizably through one member; returns whether that succeeded.
    pub async fn read_through(&self, member: usize) -> bool {
        let mut client = self.client(&self.members[member..=member], 0);
        client.operate(PATIENCE / 4, |_| Request::Range(Range::default())).await
    }

    /// Tries once to make a member the leader and to read all keys through it. Returns whether the member led
    /// both before and after a successful read.
    pub async fn read_as_leader(&self, cluster: &Cluster, member: usize) -> bool {
        // A member without a usable state must follow another member to receive one.
        if !cluster.members[member].is_ready().await {
            return false;
        }
        let client = cluster.members[member].client.with_limit(PROBE_LIMIT);
        let id_and_leader = async || {
            let status = client.status().await.ok()?;
            Some((status.header?.member_id, status.leader))
        };
        if let Some((target_id, _)) = id_and_leader().await.filter(|(id, leader)| id != leader) {
            for (_, other) in cluster.running() {
                // Members that do not lead reject the request.
                let mut maintenance = other.client.with_limit(PROBE_LIMIT).maintenance();
                let _ = maintenance.move_leader(MoveLeaderRequest { target_id }).await;
            }
        }
        let leads = async || id_and_leader().await.is_some_and(|(id, leader)| id == leader);
        leads().await && self.read_through(member).await && leads().await
    }

    /// Tries once to compact, through one member, all revisions that clients have seen.
    pub async fn compact_through(&self, member: usize) {
        self.client(&self.members[member..=member], 0).compact(0).await;
    }

    /// Keeps the Raft log of a stopped member for the checker, in case that a snapshot replaces it later.
    pub fn keep_log(&mut self, member: &crate::member::Member) -> Result<()> {
        let log = witness::read_log(&member.data_dir)?;
        self.entries.keep(log.before, &log.entries);
        Ok(())
    }

    /// Stops the clients, reads the final state through each running member, kills these members, and checks
    /// their data directories and the history. Members that do not run count as removed. If the variable
    /// `QUORATE_EXPORT` names a folder, the history is also written there.
    ///
    /// # Errors
    /// The history is not linearizable, a write was lost, a watcher missed an event,
    /// a retrier failed, or a data directory is damaged.
    pub async fn check(mut self, cluster: &mut Cluster) -> Result<Checked> {
        self.operating.take().expect("the load runs").stop().await?.ensure_success()?;
        let running: Vec<usize> = cluster.running().map(|(index, _)| index).collect();
        let finished = self.finish(&running).await;
        let records = self.recorder.take_records();
        self.watching = None;
        let killed = cluster.kill_all();
        let members = || running.iter().map(|index| &cluster.members[*index]);
        let data_dirs: Vec<_> = members().map(|member| member.data_dir.clone()).collect();
        let witness =
            if cluster.is_quorate() { self.entries.witness(&data_dirs, &records) } else { Ok(None) };
        let mut checked = Checked { records, witness: Witness::default() };
        let has_read_logs = witness.map(|witness| checked.witness = witness.unwrap_or_default());
        if let Some(folder) = std::env::var_os("QUORATE_EXPORT") {
            checked.export_into(&programs::workspace().join(folder))?;
        }
        // A violation explains more than its consequences do.
        checked.verify().and(finished).and(killed).and(has_read_logs)?;
        if cluster.is_quorate() {
            members().try_for_each(crate::member::Member::check_data)?;
        }
        Ok(checked)
    }

    /// Reads the final state through these members, and waits until the watchers have it.
    async fn finish(&self, members: &[usize]) -> Result<()> {
        for &member in members {
            eventually("a member returns all keys", async || Ok(self.read_through(member).await)).await?;
        }
        eventually("all watchers have the newest revision", async || Ok(self.recorder.watchers_are_done()))
            .await
    }
}
