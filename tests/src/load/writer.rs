//! Puts, the most common load.

use super::{
    Until,
    connection::{Connection, PUT},
    lock,
};
use crate::{client::Client, message, random::Random, wait::PATIENCE};
use anyhow::{Result, bail};
use bytes::Bytes;
use quorate_web::proto::etcdserverpb::PutRequest;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use std::{
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// Number of clients that fill a store, and the most puts and bytes in each of their transactions.
const FILL_CLIENTS: usize = 8;
const FILL_OPS_MAX: usize = 100;
const FILL_BYTES_MAX: usize = 1 << 20;
/// Values are parts of a pool of this size, so making one costs nothing.
const POOL_BYTES: usize = 4 << 20;
/// Pause before a failed write is sent again, as in etcd's Go client.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// Pause before a member is dialled again.
const DIAL_PAUSE: Duration = Duration::from_millis(50);

/// Sends puts through each connected member in turn, on cheap connections. Clones share the connections,
/// which run in the runtime of the first put.
#[derive(Clone, Debug)]
pub struct Writer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    members: Vec<(String, Mutex<Option<Arc<Connection>>>)>,
    dialled: tokio::sync::OnceCell<()>,
    /// Bit mask of the members that receive writes.
    targets: AtomicUsize,
    retried: AtomicU64,
}

impl Writer {
    pub fn new(addresses: &[String]) -> Self {
        Self(Arc::new(Shared {
            members: addresses.iter().map(|address| (address.clone(), Mutex::default())).collect(),
            dialled: tokio::sync::OnceCell::new(),
            targets: AtomicUsize::new(usize::MAX),
            retried: AtomicU64::new(0),
        }))
    }

    /// Sends further puts only through the members with these indexes.
    pub fn aim_at(&self, members: impl IntoIterator<Item = usize>) {
        self.0.targets.store(members.into_iter().map(|member| 1 << member).sum(), Ordering::Relaxed);
    }

    /// The number of puts so far that needed more than one attempt.
    pub fn retried(&self) -> u64 {
        self.0.retried.load(Ordering::Relaxed)
    }

    /// Sends a put once, through the first connected member from `turn` on.
    pub async fn put(&self, put: &PutRequest, turn: usize) -> Result<()> {
        let count = self.0.members.len();
        self.0.dialled.get_or_init(|| self.connect()).await;
        let targets = self.0.targets.load(Ordering::Relaxed);
        let members = (0..count).map(|at| (at + turn) % count).filter(|member| targets >> member & 1 == 1);
        let mut connections = members.filter_map(|member| lock(&self.0.members[member].1).clone());
        let Some(connection) = connections.find(|connection| connection.is_open()) else {
            bail!("no member is connected");
        };
        timeout(PATIENCE, connection.call(PUT, put)).await??;
        Ok(())
    }

    /// Sends a put to one member after another until it is acknowledged, for `limit` at most.
    pub async fn put_retrying(&self, put: &PutRequest, turn: usize, limit: Duration) -> Result<()> {
        let (start, mut retries) = (Instant::now(), 0);
        while timeout(limit.saturating_sub(start.elapsed()), self.put(put, turn + retries)).await?.is_err() {
            anyhow::ensure!(start.elapsed() < limit, "no member acknowledged a put within {limit:?}");
            self.0.retried.fetch_add(u64::from(retries == 0), Ordering::Relaxed);
            retries += 1;
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Dials each member once, and from then on whenever its connection is closed.
    async fn connect(&self) {
        for member in 0..self.0.members.len() {
            // A paused member accepts the connection but does not respond.
            let _ = timeout(PATIENCE / 20, self.0.dial(member)).await;
            let shared = Arc::downgrade(&self.0);
            tokio::spawn(async move {
                while let Some(shared) = shared.upgrade() {
                    shared.dial(member).await;
                    sleep(DIAL_PAUSE).await;
                }
            });
        }
    }
}

impl Shared {
    async fn dial(&self, member: usize) {
        let (address, place) = &self.members[member];
        let is_open = lock(place).as_ref().is_some_and(|connection| connection.is_open());
        if !is_open && let Ok(connection) = Connection::open(address).await {
            *lock(place) = Some(Arc::new(connection));
        }
    }
}

/// The put with this number among puts that overwrite `keys` keys below `s/`. The first `keys` numbers write
/// each key once, unless `keys` is a multiple of 7,919. The value begins with the number.
pub fn numbered_put(number: usize, keys: usize, value_bytes: usize) -> PutRequest {
    let mut value = padded(&format!("{number}:"), number, value_bytes);
    value.truncate(value_bytes);
    let key = format!("s/{:08}", number * 7_919 % keys);
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

/// Writes `put(number)` for each number below `count`, in transactions.
pub async fn fill(client: &Client, count: usize, put: impl Fn(usize) -> PutRequest) -> Result<()> {
    let each = (FILL_BYTES_MAX / put(0).value.len().max(1)).clamp(1, FILL_OPS_MAX);
    let write = async |_, batch: usize| {
        let ops = (batch * each..count.min((batch + 1) * each)).map(|number| message::op(put(number)));
        client.txn(message::all(ops.collect::<Vec<_>>())).await?;
        Ok(())
    };
    super::run(FILL_CLIENTS, Until::Operations(count.div_ceil(each)), write).await.map(drop)
}

/// `text`, followed by random letters up to a length of `bytes`. As [`value`], it does not compress.
pub fn padded(text: &str, number: usize, bytes: usize) -> Vec<u8> {
    // Compression does not look back this far, so a longer value may repeat.
    let length = bytes.saturating_sub(text.len());
    let random = value(number, length.min(POOL_BYTES / 2));
    text.bytes()
        .chain(random.iter().cycle().take(length).map(|byte| b'A' + (byte & 0x20) + byte % 26))
        .collect()
}

/// A value of random bytes that differs from those of neighbouring numbers, so that compression does not
/// shrink it. `bytes` is less than 4 MiB.
pub fn value(number: usize, bytes: usize) -> Bytes {
    static POOL: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut pool = vec![0; POOL_BYTES];
        ChaCha8Rng::seed_from_u64(0).fill_bytes(&mut pool);
        pool
    });
    part(&POOL, number, bytes)
}

/// Like [`value`], but text that LZ4 shrinks like a pod of Kubernetes: to about 0.3 at 10 kB. Its words keep
/// changing, so compressing several values together gains almost nothing more.
pub fn text_value(number: usize, bytes: usize) -> Bytes {
    static POOL: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let (mut pool, mut random) = (Vec::new(), Random::new(0, 0));
        let letter = |random: &mut Random| b'a' + random.below(26) as u8;
        let word = |random: &mut Random| [(); 20].map(|()| letter(random));
        let mut words = [(); 4].map(|()| word(&mut random));
        while pool.len() < POOL_BYTES {
            let chosen = random.below(words.len() as u64) as usize;
            if random.one_in(12) {
                words[chosen] = word(&mut random);
            }
            pool.extend_from_slice(&words[chosen]);
            pool.extend_from_slice(&[b':', b' ', letter(&mut random), letter(&mut random), b'\n']);
        }
        pool
    });
    part(&POOL, number, bytes)
}

fn part(pool: &'static [u8], number: usize, bytes: usize) -> Bytes {
    let first = number * (bytes + 1) % (POOL_BYTES - bytes);
    Bytes::from_static(&pool[first..first + bytes])
}
