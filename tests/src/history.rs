//! A load whose operations are recorded, and checked for linearizability at the end.

mod clients;
pub mod recorder;
pub mod sealed_log;
mod wire;
pub mod witness;

use crate::{
    client::Client,
    cluster::Cluster,
    load::{Load, Pace},
    wait::{PATIENCE, eventually},
};
use anyhow::{Result, bail};
use clients::{RecordedClient, Role};
use quorate_checker::{
    Budget, Verdict, Witness,
    history::{Range, Record, Request},
};
use recorder::Recorder;
use std::{
    iter::repeat_n,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use witness::Entries;

/// The flag that keeps the whole Raft log, so that the checker needs no search.
pub const WHOLE_LOG: &str = "--snapshot-catchup-entries=1000000000";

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
    /// The order of the operations in the Raft logs; `None` for etcd.
    pub witness: Option<Witness>,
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
        self.recorder.end_incarnation(member);
        cluster.members[member].kill()
    }

    /// Writes a value of `value_bytes` through one member until it is acknowledged.
    pub async fn write_through(&self, member: usize, value_bytes: usize) -> Result<()> {
        self.client(&self.members[member..=member], value_bytes).write_until_acknowledged().await
    }

    /// Tries once to read all keys linearizably through one member; returns whether that succeeded.
    pub async fn read_through(&self, member: usize) -> bool {
        let mut client = self.client(&self.members[member..=member], 0);
        client.operate(PATIENCE / 4, |_, _| Request::Range(Range::default())).await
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
    /// their data directories and the history. Members that do not run count as removed.
    ///
    /// # Errors
    /// The history is not linearizable or could not be decided, a write was lost, a watcher missed an event,
    /// a retrier failed, or a data directory is damaged.
    pub async fn check(mut self, cluster: &mut Cluster) -> Result<Checked> {
        self.operating.take().expect("the load runs").stop().await?.ensure_success()?;
        let running: Vec<usize> = cluster.running().map(|(index, _)| index).collect();
        for &member in &running {
            eventually("a member returns all keys", async || Ok(self.read_through(member).await)).await?;
        }
        eventually("all watchers have the newest revision", async || Ok(self.recorder.watchers_are_done()))
            .await?;
        let records = self.recorder.take_records();
        self.watching = None;
        cluster.kill_all()?;
        let mut witness = None;
        if cluster.is_quorate() {
            let members = || running.iter().map(|index| &cluster.members[*index]);
            members().try_for_each(crate::member::Member::check_data)?;
            let data_dirs: Vec<_> = members().map(|member| member.data_dir.clone()).collect();
            witness = Some(self.entries.witness(&data_dirs, &records)?);
        }
        match quorate_checker::check(&records, witness.as_ref(), Budget::default()) {
            Verdict::Holds(statistics) => println!("linearizable: {statistics:?}"),
            Verdict::Broken(violation) => bail!("{violation}"),
            Verdict::Undecided(undecided) => bail!("the checker could not decide: {undecided}"),
        }
        Ok(Checked { records, witness })
    }
}
