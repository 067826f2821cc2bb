//! Clients that write steadily, and switch to the new cluster when the old one rejects their writes. They
//! keep a record of each acknowledged write.

use harness::prelude::*;
use quorate_web::proto::mvccpb::KeyValue;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Together, the clients write up to 2,000 times per second.
const CLIENTS: usize = 40;
const PAUSE: Duration = Duration::from_millis(20);
/// Number of keys of each client.
const KEYS: usize = 50;
/// A client tries the next member after this time.
const LIMIT: Duration = Duration::from_secs(1);

/// An acknowledged write.
#[derive(Debug)]
struct Write {
    put: PutRequest,
    revision: i64,
    acknowledged: Instant,
    is_by_source: bool,
}

#[derive(Debug)]
pub struct Writers {
    pub load: Load,
    writes: Arc<Mutex<Vec<Write>>>,
}

impl Writers {
    pub fn start(source: &Cluster, target: &Cluster) -> Self {
        let members = source.members.iter().chain(&target.members);
        let members: Vec<_> = members.map(|member| member.client.reconnected().with_limit(LIMIT)).collect();
        let sources = source.members.len();
        let turns: Vec<_> = (0..CLIENTS).map(|client| AtomicUsize::new(client % sources)).collect();
        let writes = Arc::<Mutex<Vec<Write>>>::default();
        let record = Arc::clone(&writes);
        let load = Load::start(Pace::Clients(CLIENTS, PAUSE), async move |client, number| {
            let member = turns[client].load(Ordering::Relaxed) % members.len();
            let put = message::put(&format!("writers/{client}/{}", number % KEYS), &number.to_string());
            let response = members[member].put(put.clone()).await;
            turns[client].fetch_add(response.is_err().into(), Ordering::Relaxed);
            let revision = response?.header.unwrap_or_default().revision;
            let write = Write { put, revision, acknowledged: Instant::now(), is_by_source: member < sources };
            record.lock().expect("no client panics").push(write);
            Ok(())
        });
        Self { load, writes }
    }

    /// The time between the last write that the source has acknowledged and the first one of the new cluster.
    pub fn pause(&self) -> Option<Duration> {
        let writes = self.writes.lock().expect("no client panics");
        let last = writes.iter().rfind(|write| write.is_by_source)?;
        Some(writes.iter().find(|write| !write.is_by_source)?.acknowledged - last.acknowledged)
    }

    /// Ends the clients, and checks that each member has each acknowledged write: at its revision if that is
    /// not compacted, and as the current value of its key unless a later write has replaced it.
    pub async fn check(self, target: &Cluster, compacted: i64) -> Result<()> {
        self.load.stop().await?;
        let writes = std::mem::take(&mut *self.writes.lock().expect("no client panics"));
        assert!(writes.iter().any(|write| write.is_by_source && write.revision > compacted));
        for member in &target.members {
            let range = member.client.range(message::range("writers/", "writers0")).await?;
            let current: BTreeMap<_, _> = range.kvs.iter().map(|kv| (&kv.key, kv)).collect();
            // Each revision after the compaction has one event.
            let count = usize::try_from(range.header.unwrap_or_default().revision - compacted)?;
            let events =
                member.client.watch(message::watch_all(compacted + 1)).await?.0.events(count).await?;
            let history: BTreeMap<_, _> =
                events.iter().flat_map(|event| &event.kv).map(|kv| (kv.mod_revision, kv)).collect();
            for Write { put, revision, .. } in &writes {
                let is_written = |kv: &&KeyValue| {
                    (&kv.key, &kv.value, kv.mod_revision) == (&put.key, &put.value, *revision)
                };
                let is_current =
                    current.get(&put.key).is_some_and(|kv| kv.mod_revision > *revision || is_written(kv));
                let is_in_history = *revision <= compacted || history.get(revision).is_some_and(is_written);
                assert!(
                    is_current && is_in_history,
                    "{} has lost {put:?} of revision {revision}",
                    member.name
                );
            }
        }
        println!("0 of {} acknowledged writes lost", writes.len());
        Ok(())
    }
}
