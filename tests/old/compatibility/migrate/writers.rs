//! Clients that write at a constant rate, and switch to the new cluster when the old one rejects their
//! writes. They keep a record of each acknowledged write.

use crate::harness::{message, stream};
use quorate_web::proto::etcdserverpb::kv_client::KvClient;
use std::{
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{
    task::JoinHandle,
    time::{interval, sleep, timeout},
};
use tonic::transport::Channel;

/// Number of writes per second.
const RATE: u32 = 2_000;
const WRITERS: u32 = 40;
const KEYS: u64 = 50;
/// A client tries the next member after this time.
const LIMIT: Duration = Duration::from_secs(1);
/// Pause after a failed attempt.
const BACKOFF: Duration = Duration::from_millis(5);

/// An acknowledged write.
#[derive(Debug)]
pub struct Write {
    key: String,
    number: u64,
    revision: i64,
}

#[derive(Debug)]
struct Shared {
    /// The members of the source, then those of the new cluster.
    members: Vec<Channel>,
    sources: usize,
    began: Instant,
    is_stopped: AtomicBool,
    acknowledged: AtomicU64,
    /// Time of the last acknowledgement by the source, in microseconds since the start.
    last_old: AtomicU64,
    /// Time of the first acknowledgement by the new cluster.
    first_new: AtomicU64,
}

#[derive(Debug)]
pub struct Writers {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<Vec<Write>>>,
}

impl Writers {
    /// Must be called within a runtime.
    pub fn start(sources: Vec<Channel>, targets: Vec<Channel>) -> Self {
        let shared = Arc::new(Shared {
            sources: sources.len(),
            members: sources.into_iter().chain(targets).collect(),
            began: Instant::now(),
            is_stopped: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            last_old: AtomicU64::new(0),
            first_new: AtomicU64::new(u64::MAX),
        });
        let tasks = (0..WRITERS).map(|writer| tokio::spawn(write(Arc::clone(&shared), writer))).collect();
        Self { shared, tasks }
    }

    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Whether the new cluster has acknowledged a write.
    pub fn have_moved(&self) -> bool {
        self.shared.first_new.load(Ordering::Relaxed) < u64::MAX
    }

    /// The time between the last write that the source has acknowledged and the first one of the new cluster.
    pub fn gap(&self) -> Duration {
        let [last, first] =
            [&self.shared.last_old, &self.shared.first_new].map(|time| time.load(Ordering::Relaxed));
        Duration::from_micros(first.saturating_sub(last))
    }

    /// Ends all clients and returns their records.
    pub async fn stop(self) -> Vec<Write> {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        let mut writes = Vec::new();
        for task in self.tasks {
            writes.extend(task.await.expect("no client panics"));
        }
        writes
    }
}

async fn write(shared: Arc<Shared>, writer: u32) -> Vec<Write> {
    let mut ticks = interval(Duration::from_secs(1) * WRITERS / RATE);
    let mut at = writer as usize % shared.sources;
    let (mut writes, mut number) = (Vec::new(), 0);
    while !shared.is_stopped.load(Ordering::Relaxed) {
        ticks.tick().await;
        number += 1;
        let key = format!("writers/{writer}/{}", number % KEYS);
        while !shared.is_stopped.load(Ordering::Relaxed) {
            let put = message::put(&key, &number.to_string());
            let mut client = KvClient::new(shared.members[at].clone());
            if let Ok(Ok(response)) = timeout(LIMIT, client.put(put)).await {
                let now = u64::try_from(shared.began.elapsed().as_micros()).expect("a short run");
                if at < shared.sources {
                    shared.last_old.fetch_max(now, Ordering::Relaxed);
                } else {
                    shared.first_new.fetch_min(now, Ordering::Relaxed);
                }
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                let revision = response.into_inner().header.unwrap_or_default().revision;
                writes.push(Write { key, number, revision });
                break;
            }
            at = (at + 1) % shared.members.len();
            sleep(BACKOFF).await;
        }
    }
    writes
}

/// Checks that a member has each acknowledged write: at its revision if that is not compacted, and in the
/// current value of its key.
pub async fn check(writes: &[Write], member: &Channel, compacted: i64) -> Result<(), Box<dyn Error>> {
    let mut client = KvClient::new(member.clone()).max_decoding_message_size(usize::MAX);
    let read = client.range(message::range("writers/", "writers0")).await?.into_inner();
    let newest = read.header.unwrap_or_default().revision;
    let number = |value: &[u8]| std::str::from_utf8(value).ok()?.parse::<u64>().ok();
    let current: BTreeMap<String, u64> = read
        .kvs
        .iter()
        .filter_map(|kv| Some((String::from_utf8_lossy(&kv.key).into_owned(), number(&kv.value)?)))
        .collect();
    let mut events = BTreeMap::new();
    let mut changes = stream::Stream::open(member, stream::everything(compacted + 1)).await?;
    while events.last_key_value().is_none_or(|(revision, _)| *revision < newest) {
        for kv in changes.next().await?.events.into_iter().filter_map(|event| event.kv) {
            events.insert(kv.mod_revision, (kv.key, number(&kv.value)));
        }
    }
    for Write { key, number, revision } in writes {
        let is_current = current.get(key).is_some_and(|current| current >= number);
        let is_in_history = *revision <= compacted
            || events.get(revision).is_some_and(|(changed, value)| changed == key && *value == Some(*number));
        if !is_current || !is_in_history {
            return Err(format!("write {number} of {key} at revision {revision} is lost").into());
        }
    }
    Ok(())
}
