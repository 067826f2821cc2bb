//! Writers with a constant rate that does not depend on earlier responses. A pause of the service therefore
//! causes longer waits instead of fewer requests.

use super::generator::{Connection, PUT};
use quorate_web::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, kv_client::KvClient, request_op};
use std::{
    error::Error,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{runtime::Runtime, time::MissedTickBehavior};
use tonic::transport::Channel;

/// Number of puts in each transaction that fills the store.
const FILL_OPS: usize = 100;
/// Number of writes per second.
pub const RATE: u64 = 2_000;
const TICK: Duration = Duration::from_millis(2);
/// Maximum number of pending writes, to limit the memory used during an outage.
const WRITES_MAX: usize = 20_000;
/// Pause before a failed write is sent again, and before a member is dialled again. The retry pause equals
/// that of etcd's Go client.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
const DIAL_PAUSE: Duration = Duration::from_millis(50);

/// The longest waits since the previous call of [`Load::take_waits`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Waits {
    /// Time between two acknowledgements.
    pub gap: Duration,
    /// Time from a write to its acknowledgement.
    pub write: Duration,
}

/// A write that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    pub due: Instant,
    pub ended: Instant,
    pub is_acknowledged: bool,
    pub is_retried: bool,
}

/// The longest time without an acknowledgement that overlaps the time from `from` to `to`. The writes are in
/// the order of their ends.
pub fn longest_gap(writes: &[Write], from: Instant, to: Instant) -> Duration {
    let (mut last, mut longest) = (from, Duration::ZERO);
    for write in writes.iter().filter(|write| write.is_acknowledged) {
        if write.ended > from && last < to {
            longest = longest.max(write.ended - last);
        }
        last = write.ended;
    }
    longest.max(to.saturating_duration_since(last))
}

#[derive(Debug)]
pub struct Load {
    ended: AtomicBool,
    /// Bit mask of the members that receive writes.
    pub targets: AtomicUsize,
    pub acknowledged: AtomicU64,
    pub failed: AtomicU64,
    pub pending: AtomicUsize,
    connections: Vec<Mutex<Arc<Connection>>>,
    /// Time limit of a write that is retried; `None`: each write is sent once and has no limit.
    retry_limit: Option<Duration>,
    /// When the writes were last taken, and the writes since.
    writes: Mutex<(Instant, Vec<Write>)>,
}

impl Load {
    /// Writes to `keys` different keys until [`Self::end`], through each connected member in turn. With
    /// `retry_limit`, a failed write is sent to the next member until that time has passed.
    pub fn start(
        runtime: &Runtime,
        addresses: &[String],
        keys: usize,
        value_bytes: usize,
        retry_limit: Option<Duration>,
    ) -> Result<Arc<Self>, Box<dyn Error>> {
        let connections = runtime.block_on(Connection::open_many(addresses, addresses.len()))?;
        let load = Arc::new(Self {
            ended: AtomicBool::new(false),
            targets: AtomicUsize::new((1 << addresses.len()) - 1),
            acknowledged: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            pending: AtomicUsize::new(0),
            connections: connections.into_iter().map(|connection| Mutex::new(Arc::new(connection))).collect(),
            retry_limit,
            writes: Mutex::new((Instant::now(), Vec::new())),
        });
        for (member, address) in addresses.iter().enumerate() {
            runtime.spawn(Arc::clone(&load).redial(member, address.clone()));
        }
        runtime.spawn(Arc::clone(&load).tick(keys, value_bytes));
        Ok(load)
    }

    pub fn end(&self) {
        self.ended.store(true, Ordering::Relaxed);
    }

    /// The time of the previous call, and the writes that have ended since.
    pub fn take_writes(&self) -> (Instant, Vec<Write>) {
        std::mem::replace(&mut *lock(&self.writes), (Instant::now(), Vec::new()))
    }

    pub fn take_waits(&self) -> Waits {
        let (now, (since, writes)) = (Instant::now(), self.take_writes());
        let waits = writes.iter().filter(|write| write.is_acknowledged).map(|write| write.ended - write.due);
        Waits { gap: longest_gap(&writes, since, now), write: waits.max().unwrap_or_default() }
    }

    /// The longest time without an acknowledgement since the last call.
    pub fn take_gap(&self) -> Duration {
        self.take_waits().gap
    }

    async fn redial(self: Arc<Self>, member: usize, address: String) {
        while !self.ended.load(Ordering::Relaxed) {
            tokio::time::sleep(DIAL_PAUSE).await;
            let is_open = lock(&self.connections[member]).is_open();
            if !is_open && let Ok(connection) = Connection::open(&address).await {
                *lock(&self.connections[member]) = Arc::new(connection);
            }
        }
    }

    async fn tick(self: Arc<Self>, keys: usize, value_bytes: usize) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let each = RATE * u64::try_from(TICK.as_millis()).unwrap_or(1) / 1_000;
        let mut number = 0_u64;
        while !self.ended.load(Ordering::Relaxed) {
            // Timers are inexact by up to a tick. Any further delay counts as waiting, because a write of a
            // real client would have been due.
            let due = (ticks.tick().await.into_std() + TICK).min(Instant::now());
            if self.targets.load(Ordering::Relaxed) == 0 {
                continue;
            }
            for _ in 0..each {
                number += 1;
                if self.pending.fetch_add(1, Ordering::Relaxed) >= WRITES_MAX {
                    self.finish(due, false, false);
                    continue;
                }
                let put = put(number as usize * 7_919 % keys, number, value_bytes);
                tokio::spawn(Arc::clone(&self).write(put, number as usize, due));
            }
        }
    }

    async fn write(self: Arc<Self>, put: PutRequest, turn: usize, due: Instant) {
        let Some(limit) = self.retry_limit else {
            return self.finish(due, self.send(&put, turn).await, false);
        };
        let mut retries = 0;
        let attempts = async {
            while !self.send(&put, turn + retries).await {
                retries += 1;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        let is_acknowledged = tokio::time::timeout_at((due + limit).into(), attempts).await.is_ok();
        self.finish(due, is_acknowledged, retries > 0);
    }

    /// Returns whether the put was acknowledged.
    async fn send(&self, put: &PutRequest, turn: usize) -> bool {
        let (members, targets) = (self.connections.len(), self.targets.load(Ordering::Relaxed));
        let connection = (0..members)
            .map(|at| (at + turn) % members)
            .filter(|member| targets >> member & 1 == 1)
            .map(|member| Arc::clone(&lock(&self.connections[member])))
            .find(|connection| connection.is_open());
        let Some(connection) = connection else { return false };
        connection.call(PUT, put).await.is_ok()
    }

    fn finish(&self, due: Instant, is_acknowledged: bool, is_retried: bool) {
        // The clock is read under the lock, so the writes are in the order of their ends.
        lock(&self.writes).1.push(Write { due, ended: Instant::now(), is_acknowledged, is_retried });
        if is_acknowledged { &self.acknowledged } else { &self.failed }.fetch_add(1, Ordering::Relaxed);
        self.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn put(key: usize, number: u64, value_bytes: usize) -> PutRequest {
    let mut value = format!("{number}:").into_bytes();
    value.resize(value_bytes, b'.');
    PutRequest { key: format!("s/{key:08}").into(), value: value.into(), ..PutRequest::default() }
}

/// Puts each of `keys` keys once, in transactions of [`FILL_OPS`] puts.
pub async fn fill(channels: &[Channel], keys: usize, value_bytes: usize) -> Result<(), Box<dyn Error>> {
    fill_with(channels, keys, |key| put(key, 0, value_bytes)).await
}

/// Like [`fill`], with other keys and values: `put` returns the request for each number below `keys`.
pub async fn fill_with(
    channels: &[Channel],
    keys: usize,
    put: impl Fn(usize) -> PutRequest + Copy,
) -> Result<(), Box<dyn Error>> {
    let writers = channels.iter().cycle().take(8).enumerate().map(|(writer, channel)| {
        let mut client = KvClient::new(channel.clone());
        async move {
            for first in (writer * FILL_OPS..keys).step_by(8 * FILL_OPS) {
                let ops = (first..keys.min(first + FILL_OPS)).map(put);
                let success = ops
                    .map(|put| RequestOp { request: Some(request_op::Request::RequestPut(put)) })
                    .collect();
                client.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
            }
            Ok::<_, tonic::Status>(())
        }
    });
    futures::future::try_join_all(writers).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_count_whole_if_they_overlap_the_period() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let write =
            |(ms, is_acknowledged)| Write { due: start, ended: at(ms), is_acknowledged, is_retried: false };
        let writes = [(0, true), (50, true), (60, true), (70, false), (90, true), (190, true)].map(write);
        for (from, to, gap) in [(40, 55, 50), (50, 60, 10), (50, 80, 30), (50, 91, 100), (190, 400, 210)] {
            assert_eq!(longest_gap(&writes, at(from), at(to)), Duration::from_millis(gap), "{from} to {to}");
        }
        assert_eq!(longest_gap(&[], at(5), at(25)), Duration::from_millis(20));
    }
}
