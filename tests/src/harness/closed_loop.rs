//! Clients that each send their next request when the one before has returned. This finds the highest rate
//! of a server; [`super::open_loop`] finds its pauses.

use super::{generator::Failure, statistics::Latencies};
use bytes::Bytes;
use futures::{TryStreamExt as _, stream::FuturesUnordered};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use std::{
    cell::{Cell, RefCell},
    sync::LazyLock,
    time::{Duration, Instant},
};

/// The server has hung if no operation ends for this time.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);

/// When the clients stop.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    Elapsed(Duration),
    Operations(usize),
}

/// Runs `operation(client, number)` for the numbers from 0 on; returns how long each took. The first failure
/// ends the run.
pub async fn run(
    clients: usize,
    until: Until,
    operation: impl AsyncFn(usize, usize) -> Result<(), Failure>,
) -> Result<Latencies, Failure> {
    let (latencies, next, start) = (RefCell::new(Latencies::default()), Cell::new(0), Instant::now());
    let client = async |client| {
        let mut began = Instant::now();
        // The first operation always runs, so that a result is never empty.
        while match until {
            Until::Elapsed(time) => next.get() == 0 || began - start < time,
            Until::Operations(count) => next.get() < count,
        } {
            operation(client, next.replace(next.get() + 1)).await?;
            let ended = Instant::now();
            latencies.borrow_mut().record(ended - began);
            began = ended;
        }
        Ok::<_, Failure>(())
    };
    let all = (0..clients).map(client).collect::<FuturesUnordered<_>>().try_collect::<()>();
    let silence = async {
        let mut seen = None;
        while seen.replace(next.get()) != Some(next.get()) {
            tokio::time::sleep(SILENCE_LIMIT).await;
        }
        Err(format!("no response within {SILENCE_LIMIT:?}"))
    };
    tokio::select! { biased; outcome = all => outcome, outcome = silence => outcome }?;
    Ok(latencies.into_inner())
}

/// A value of random bytes that differs from those of neighbouring numbers, so that compression does not
/// shrink it.
pub fn value(number: usize, bytes: usize) -> Bytes {
    const POOL_BYTES: usize = 4 << 20;
    static POOL: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut pool = vec![0; POOL_BYTES];
        ChaCha8Rng::seed_from_u64(0).fill_bytes(&mut pool);
        pool
    });
    let first = number * (bytes + 1) % (POOL_BYTES - bytes);
    Bytes::from_static(&POOL[first..first + bytes])
}
