//! Writes events of the client API to the process log: slow requests and failed logins. The console shows
//! the same slow requests.

use super::{slow_syncs::SlowSyncs, throttle::Throttle};
use crate::clock::Clock;
use quorate_core::types::{Monotonic, timeline::Phases};
use quorate_web::{FailedLogin, RequestOutcome, ServerContext, ServerEvent, SlowRequest, remote_addr};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Logs the events of `server_context`, each kind up to the rate of [`Throttle::of_rejections`].
pub fn log(server_context: &ServerContext, slow_syncs: Arc<SlowSyncs>) {
    let options = server_context.options();
    let expected = Expected { request: options.slow_request, apply: options.slow_apply };
    let failed_logins = Throttle::of_rejections();
    let slow_requests = Throttle::of_rejections();
    let observations = server_context.observations().clone();
    server_context.on_event(move |event| match event {
        ServerEvent::FailedLogin(login) => log_failed_login(&login, &failed_logins),
        ServerEvent::SlowRequest(request) => {
            let waits = Waits::new(&request, Clock.now().monotonic);
            let Some(expected) = expected.exceeded(request.took, waits.phases) else { return };
            observations.count_slow(request.took);
            // A busy member may have many slow requests, so only those that are logged look for slow syncs.
            if let Some(suppressed) = slow_requests.admit(Instant::now()) {
                let sync = slow_syncs.longest(waits.log.0, waits.log.1);
                observations.keep_slow(&request, waits.phases, sync);
                log_slow_request(&request, waits.phases, sync, expected, suppressed);
            }
        }
    });
}

fn log_failed_login(login: &FailedLogin<'_>, throttle: &Throttle) {
    let Some(suppressed) = throttle.admit(Instant::now()) else { return };
    tracing::warn!(
        target: "quorate", remote_addr = remote_addr(login.address), user = login.user, reason = login.why,
        suppressed, "denied a client request"
    );
}

/// Durations above which a request is slow.
#[derive(Clone, Copy, Debug)]
struct Expected {
    /// Of the whole request (`--warning-unary-request-duration`).
    request: Duration,
    /// Of applying a write, or of reading (`--warning-apply-duration`).
    apply: Duration,
}

impl Expected {
    /// The duration that the request should not have exceeded.
    fn exceeded(self, took: Duration, phases: Option<Phases>) -> Option<Duration> {
        if phases.is_some_and(|phases| phases.state > self.apply) {
            Some(self.apply)
        } else {
            (took > self.request).then_some(self.request)
        }
    }
}

/// Where a slow request waited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Waits {
    /// `None`: the client left before there was a response.
    phases: Option<Phases>,
    /// Begin and end of the wait for the log.
    log: (Monotonic, Monotonic),
}

impl Waits {
    fn new(request: &SlowRequest, ended: Monotonic) -> Self {
        let begun = Monotonic(ended.0.saturating_sub(request.took));
        match request.timeline {
            Some(timeline) => {
                let phases = timeline.phases(begun, ended);
                let accepted = begun + phases.queue;
                Self { phases: Some(phases), log: (accepted, accepted + phases.log) }
            }
            None if request.outcome == RequestOutcome::Abandoned => {
                Self { phases: None, log: (begun, ended) }
            }
            // A serializable read needs only the state.
            None => {
                let phases = Phases { state: request.took, ..Phases::default() };
                Self { phases: Some(phases), log: (begun, begun) }
            }
        }
    }
}

/// The message and the first two fields are etcd's, because tools search for them.
fn log_slow_request(
    request: &SlowRequest,
    phases: Option<Phases>,
    sync: Duration,
    expected: Duration,
    suppressed: u64,
) {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let is_read = request.kind.is_read();
    let of_reads = phases.filter(|_| is_read);
    let of_writes = phases.filter(|_| !is_read);
    tracing::warn!(
        target: "quorate",
        took = ?request.took,
        expected_duration = ?expected,
        request = ?request.kind,
        key = %request.key.text(),
        key_bytes = request.key.key_bytes,
        remote_addr = remote_addr(request.address),
        outcome = ?request.outcome,
        revision = request.revision.map(|revision| revision.0),
        queue_ms = phases.map(|phases| ms(phases.queue)),
        replicate_ms = of_writes.map(|phases| ms(phases.log)),
        apply_ms = of_writes.map(|phases| ms(phases.state)),
        read_index_ms = of_reads.map(|phases| ms(phases.log)),
        read_ms = of_reads.map(|phases| ms(phases.state)),
        longest_fsync_ms = ms(sync),
        suppressed,
        "apply request took too long"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_request_is_slow_as_a_whole_or_in_its_last_phase() {
        let expected = Expected { request: ms(300), apply: ms(100) };
        let exceeded = |queue, state| {
            let phases = Phases { queue: ms(queue), state: ms(state), ..Phases::default() };
            expected.exceeded(ms(queue + state), Some(phases))
        };
        assert_eq!(exceeded(0, 101), Some(ms(100)));
        assert_eq!(exceeded(250, 50), None);
        assert_eq!(exceeded(250, 51), Some(ms(300)));
        assert_eq!(expected.exceeded(ms(301), None), Some(ms(300)), "its client has left");
    }
}
