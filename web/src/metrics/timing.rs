//! Measures one request, for metrics and for the log of slow requests.

use crate::{
    events::ServerEvent,
    metrics::{
        durations::Durations,
        request_kind::RequestKind,
        slow_request::{KeyPrefix, RequestOutcome, SlowRequest},
    },
    spans::RequestSpan,
};
use quorate_core::types::{Revision, timeline::Timeline};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

/// Measures a request until it is dropped. The client has abandoned the request unless [`Self::end`] was
/// called.
#[derive(Debug)]
pub(crate) struct RequestTiming<'a> {
    durations: &'a Durations,
    kind: RequestKind,
    key: KeyPrefix,
    address: Option<SocketAddr>,
    begun: Instant,
    /// See [`SlowRequest::timeline`].
    pub timeline: Option<Timeline>,
    /// See [`SlowRequest::revision`].
    pub revision: Option<Revision>,
    outcome: RequestOutcome,
    span: RequestSpan,
}

impl<'a> RequestTiming<'a> {
    pub(crate) fn new(
        durations: &'a Durations,
        kind: RequestKind,
        key: KeyPrefix,
        address: Option<SocketAddr>,
        span: RequestSpan,
    ) -> Self {
        let (begun, outcome) = (Instant::now(), RequestOutcome::Abandoned);
        Self { durations, kind, key, address, begun, timeline: None, revision: None, outcome, span }
    }

    pub(crate) fn end<T, E>(mut self, result: Result<T, E>) -> Result<T, E> {
        self.outcome = if result.is_ok() { RequestOutcome::Succeeded } else { RequestOutcome::Failed };
        result
    }

    fn report(&self, took: Duration) {
        self.durations.events.send(ServerEvent::SlowRequest(SlowRequest {
            kind: self.kind,
            key: self.key,
            address: self.address,
            took,
            timeline: self.timeline,
            revision: self.revision,
            outcome: self.outcome,
        }));
    }
}

impl Drop for RequestTiming<'_> {
    fn drop(&mut self) {
        let took = self.begun.elapsed();
        if let Some(timeline) = self.timeline {
            self.span.add_phases(took, timeline, self.kind.is_read());
        }
        self.durations.observe_request(self.kind, self.outcome == RequestOutcome::Succeeded, took);
        if took > self.durations.slow_request.min(self.durations.slow_apply) {
            self.report(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{events::Events, options::Options};
    use std::sync::{Arc, Mutex};

    #[test]
    fn slow_requests_are_sent_as_events() {
        let (events, seen) = (Arc::new(Events::default()), Arc::new(Mutex::new(Vec::new())));
        let log = Arc::clone(&seen);
        events.listen(Box::new(move |event| {
            let ServerEvent::SlowRequest(request) = event else { return };
            log.lock().unwrap().push((request.kind, request.outcome, request.key.text().into_owned()));
        }));
        let options = Options::default();
        let durations = Durations::new(events, &options);
        let begin =
            |kind| RequestTiming::new(&durations, kind, KeyPrefix::new(b"a"), None, RequestSpan::default());
        let (quick, mut slow, mut left) =
            (begin(RequestKind::Put), begin(RequestKind::Txn), begin(RequestKind::Range));
        for timing in [&mut slow, &mut left] {
            timing.begun = timing.begun.checked_sub(options.slow_request * 2).unwrap();
        }
        drop(left);
        for timing in [quick, slow] {
            timing.end(Ok::<_, ()>(())).unwrap();
        }
        assert_eq!(
            *seen.lock().unwrap(),
            [
                (RequestKind::Range, RequestOutcome::Abandoned, "a".to_owned()),
                (RequestKind::Txn, RequestOutcome::Succeeded, "a".to_owned())
            ]
        );
    }
}
