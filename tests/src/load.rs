//! The load generator: it repeats an operation at a [`Pace`].
//!
//! An operation is an async closure that gets the number of its client and its own number, both from 0.
//! [`run`] repeats it in the foreground, and a [`Load`] in the background. [`Writer`] is the most common
//! operation.

pub mod connection;
mod leases;
mod writer;

pub use leases::RenewedLeases;
pub use writer::{Writer, fill, numbered_put, padded, text_value, value};

use crate::{
    statistics::Latencies,
    wait::{PATIENCE, eventually},
};
use anyhow::{Context as _, Result, anyhow, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream::FuturesUnordered};
use std::{
    cell::{Cell, RefCell},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{sync::oneshot, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Timers are inexact by up to this time. Any further delay of an operation counts as its latency.
const TIMER_SLACK: Duration = Duration::from_millis(2);
/// Maximum number of pending operations at a constant rate, to limit the memory used during an outage.
const PENDING_MAX: usize = 20_000;
/// Pause of a client after a failure, so that it does not spin during an outage.
const FAILURE_PAUSE: Duration = Duration::from_millis(25);

/// When operations start.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// This number of clients each send their next operation when the one before has ended and the pause has
    /// passed. Without a pause, this finds the highest rate of a server.
    Clients(usize, Duration),
    /// One client starts this number of operations per second, whether earlier ones have ended or not. This
    /// finds the pauses of a server.
    PerSecond(u32),
}

/// When [`run`] ends.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    Elapsed(Duration),
    Operations(usize),
}

/// Starts operations while `go_on` accepts the next number, and passes each result to `record` with the time
/// at which the operation was due. Ends early if `record` returns an error.
pub async fn drive(
    pace: Pace,
    go_on: impl Fn(usize) -> bool,
    operation: impl AsyncFn(usize, usize) -> Result<()>,
    record: impl Fn(Instant, Result<()>) -> Result<()>,
) -> Result<()> {
    let (next, start) = (Cell::new(0), Instant::now());
    let take = || go_on(next.get()).then(|| next.replace(next.get() + 1));
    match pace {
        Pace::Clients(clients, pause) => {
            let client = async |client| {
                while let Some(number) = take() {
                    let (due, result) = (Instant::now(), operation(client, number).await);
                    let pause = if result.is_ok() { pause } else { pause.max(FAILURE_PAUSE) };
                    record(due, result)?;
                    if !pause.is_zero() {
                        sleep(pause).await;
                    }
                }
                Ok(())
            };
            (0..clients).map(client).collect::<FuturesUnordered<_>>().try_collect().await
        }
        Pace::PerSecond(rate) => {
            let wait_until_due = async |number| {
                let due = start + Duration::from_secs_f64(number as f64 / f64::from(rate));
                tokio::time::sleep_until(due.into()).await;
                Ok((number, (due + TIMER_SLACK).min(Instant::now())))
            };
            let perform = async |(number, due)| record(due, operation(0, number).await);
            let numbers = futures::stream::iter(std::iter::from_fn(take));
            numbers.then(wait_until_due).try_for_each_concurrent(PENDING_MAX, perform).await
        }
    }
}

/// Runs clients without a pause, and returns how long each operation took. At least one operation runs.
///
/// # Errors
/// The first failure of an operation, or no operation started for [`PATIENCE`].
pub async fn run(
    clients: usize,
    until: Until,
    operation: impl AsyncFn(usize, usize) -> Result<()>,
) -> Result<Latencies> {
    let (latencies, start) = (RefCell::new(Latencies::default()), Instant::now());
    let go_on = |number| match until {
        Until::Elapsed(time) => number == 0 || start.elapsed() < time,
        Until::Operations(count) => number < count,
    };
    let record =
        |due: Instant, result: Result<()>| result.map(|()| latencies.borrow_mut().record(due.elapsed()));
    let silence = async {
        let mut seen = None;
        while seen.replace(latencies.borrow().count()) != Some(latencies.borrow().count()) {
            sleep(PATIENCE).await;
        }
        Err(anyhow!("no response within {PATIENCE:?}"))
    };
    let all = drive(Pace::Clients(clients, Duration::ZERO), go_on, operation, record);
    tokio::select! { biased; result = all => result, result = silence => result }?;
    Ok(latencies.into_inner())
}

/// An operation that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub due: Instant,
    pub ended: Instant,
    pub is_ok: bool,
}

/// The operations of a [`Load`] in a period, in the order of their ends.
#[derive(Debug)]
pub struct Tally {
    pub from: Instant,
    pub to: Instant,
    pub operations: Vec<Operation>,
    pub first_error: Option<anyhow::Error>,
}

impl Tally {
    fn new() -> Self {
        Self { from: Instant::now(), to: Instant::now(), operations: Vec::new(), first_error: None }
    }

    pub fn succeeded(&self) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(|operation| operation.is_ok)
    }

    /// Returns an error unless there were operations and all of them succeeded.
    pub fn ensure_success(&self) -> Result<()> {
        let (all, succeeded) = (self.operations.len(), self.succeeded().count());
        ensure!(
            all > 0 && succeeded == all,
            "{succeeded} of {all} operations succeeded: {:?}",
            self.first_error
        );
        Ok(())
    }

    /// The longest time that a successful operation took.
    pub fn longest_wait(&self) -> Duration {
        self.succeeded().map(|operation| operation.ended - operation.due).max().unwrap_or_default()
    }

    /// The longest time without a success.
    pub fn longest_gap(&self) -> Duration {
        self.longest_gap_between(self.from, self.to)
    }

    /// The longest time without a success that overlaps the time from `from` to `to`.
    pub fn longest_gap_between(&self, from: Instant, to: Instant) -> Duration {
        let (mut last, mut longest) = (from, Duration::ZERO);
        for operation in self.succeeded() {
            if operation.ended > from && last < to {
                longest = longest.max(operation.ended - last);
            }
            last = operation.ended;
        }
        longest.max(to.saturating_duration_since(last))
    }
}

/// Operations in the background. Failures are counted and do not end the load. Dropping a load abandons its
/// pending operations.
///
/// A load has its own thread, so a test may block. An operation should therefore use connections that
/// nothing else has used: see [`crate::client::Client::reconnected`].
#[derive(Debug)]
pub struct Load {
    /// The number of all successes, and the operations since the last [`Self::take`].
    results: Arc<Mutex<(u64, Tally)>>,
    stop: CancellationToken,
    stopped: oneshot::Receiver<()>,
    _abandon: DropGuard,
}

impl Load {
    pub fn start(pace: Pace, operation: impl AsyncFn(usize, usize) -> Result<()> + Send + 'static) -> Self {
        let results = Arc::new(Mutex::new((0, Tally::new())));
        let (stop, abandon, (done, stopped)) =
            (CancellationToken::new(), CancellationToken::new(), oneshot::channel());
        let load = Self {
            results: results.clone(),
            stop: stop.clone(),
            stopped,
            _abandon: abandon.clone().drop_guard(),
        };
        let record = move |due, result: Result<()>| {
            let (successes, tally) = &mut *lock(&results);
            *successes += u64::from(result.is_ok());
            tally.operations.push(Operation { due, ended: Instant::now(), is_ok: result.is_ok() });
            tally.first_error = tally.first_error.take().or(result.err());
            Ok(())
        };
        std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(abandon.run_until_cancelled(drive(
                pace,
                |_| !stop.is_cancelled(),
                operation,
                record,
            )));
            // Nobody waits for a load that was dropped.
            let _ = done.send(());
        });
        load
    }

    /// The number of successful operations since the start.
    pub fn successes(&self) -> u64 {
        lock(&self.results).0
    }

    /// Waits until `more` further operations have succeeded.
    pub async fn progress(&self, more: u64) -> Result<()> {
        let goal = self.successes() + more;
        let result =
            eventually(&format!("{more} operations succeed"), async || Ok(self.successes() >= goal)).await;
        result
            .with_context(|| format!("the first error of the load: {:?}", lock(&self.results).1.first_error))
    }

    /// The operations that have ended since the last call.
    pub fn take(&self) -> Tally {
        Tally { to: Instant::now(), ..std::mem::replace(&mut lock(&self.results).1, Tally::new()) }
    }

    /// Starts no more operations, waits for the pending ones, and returns [`Self::take`].
    pub async fn stop(mut self) -> Result<Tally> {
        self.stop.cancel();
        let stopped = tokio::time::timeout(PATIENCE, &mut self.stopped).await;
        stopped
            .context("an operation of the load does not end")?
            .context("an operation of the load panicked")?;
        Ok(self.take())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_count_whole_if_they_overlap_the_period() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let operation = |(ms, is_ok)| Operation { due: start, ended: at(ms), is_ok };
        let operations =
            [(0, true), (50, true), (60, true), (70, false), (90, true), (190, true)].map(operation);
        let tally = Tally { operations: operations.into(), ..Tally::new() };
        for (from, to, gap) in [(40, 55, 50), (50, 60, 10), (50, 80, 30), (50, 91, 100), (190, 400, 210)] {
            assert_eq!(
                tally.longest_gap_between(at(from), at(to)),
                Duration::from_millis(gap),
                "{from} to {to}"
            );
        }
        assert_eq!(Tally::new().longest_gap_between(at(5), at(25)), Duration::from_millis(20));
    }

    #[tokio::test]
    async fn a_load_goes_on_after_a_failure_and_reports_it() -> Result<()> {
        for pace in [Pace::Clients(2, Duration::from_millis(1)), Pace::PerSecond(1_000)] {
            let load =
                Load::start(pace, async |_, number| if number == 0 { Err(anyhow!("lost")) } else { Ok(()) });
            load.progress(5).await?;
            let error = load.stop().await?.ensure_success().expect_err("one operation failed");
            assert!(error.to_string().contains("lost"), "{error}");
        }
        Ok(())
    }
}
