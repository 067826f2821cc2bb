//! Waiting for a condition.

use anyhow::{Result, anyhow};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Time limit of every expected event. It only ends tests that hang, so it suits a very busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The delay that other tests may cause. Short forms share the machine, and long forms run one at a time.
const BUSY_SLACK: Duration = Duration::from_secs(5);
/// The pause between two attempts is a tenth of the time waited so far, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The result of an attempt. `false` and `None` mean "not yet".
pub trait Attempt {
    type Found;

    fn found(self) -> Option<Self::Found>;
}

impl Attempt for () {
    type Found = ();

    fn found(self) -> Option<()> {
        Some(())
    }
}

impl Attempt for bool {
    type Found = ();

    fn found(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Attempt for Option<T> {
    type Found = T;

    fn found(self) -> Self {
        self
    }
}

/// Repeats `attempt` until it returns `Ok(())`, `Ok(true)` or `Ok(Some(found))`.
///
/// # Errors
/// After [`PATIENCE`]. The error names `what` the test waited for, and the error of the last attempt.
pub async fn eventually<A: Attempt>(what: &str, attempt: impl AsyncFnMut() -> Result<A>) -> Result<A::Found> {
    eventually_within(PATIENCE, what, attempt).await
}

/// Like [`eventually`], for events that take longer by design.
pub async fn eventually_within<A: Attempt>(
    limit: Duration,
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<A>,
) -> Result<A::Found> {
    let start = Instant::now();
    let mut reason = anyhow!("the first attempt did not end");
    while start.elapsed() < limit {
        match timeout_at(start + limit, attempt()).await.map(|result| result.map(A::found)) {
            Ok(Ok(Some(found))) => return Ok(found),
            Ok(Ok(None)) => reason = anyhow!("the condition does not hold"),
            Ok(Err(error)) => reason = error,
            Err(_) => break,
        }
        sleep((start.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
    Err(reason.context(format!("waited {limit:?} in vain until {what}")))
}

/// A time limit for an idle machine, plus [`BUSY_SLACK`] in the short form.
pub fn deadline(limit: Duration) -> Duration {
    crate::sized(limit + BUSY_SLACK, limit)
}

/// Prints how long something took, and panics above the [`deadline`] for this limit.
#[track_caller]
pub fn assert_within(what: &str, took: Duration, limit: Duration) {
    let limit = deadline(limit);
    println!("{what} after {took:.1?}, limit {limit:?}");
    assert!(took <= limit, "{what} after {took:?}, but the limit is {limit:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "the lock passes on after 10s")]
    fn a_missed_deadline_fails_the_test() {
        assert_within("the lock passes on", Duration::from_secs(10), Duration::from_secs(4));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_condition_that_holds_ends_the_wait() {
        let mut attempts = [Err(anyhow!("early")), Ok(None), Ok(Some(7))].into_iter();
        assert_eq!(eventually("7", async || attempts.next().expect("an attempt")).await.ok(), Some(7));
        assert!(eventually("never", async || Ok(false)).await.is_err());
        assert!(eventually("never", async || Ok(std::future::pending::<bool>().await)).await.is_err());
        let error =
            eventually::<()>("it works", async || Err(anyhow!("broken"))).await.expect_err("no success");
        assert_eq!(format!("{error:#}"), "waited 120s in vain until it works: broken");
    }
}
