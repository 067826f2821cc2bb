//! One read or write of a call. At its end, the durations, the load by prefix and client, and the log of slow
//! requests read it, and its facts go to the record of the call.
//!
//! Most calls have one read or write. A call that waits for a lock has several, and its wait is not timed.

use crate::{
    observe::{
        events::ServerEvent,
        load::{
            Sender,
            keys::{Keys, Outcome},
        },
        metrics::{
            request_kind::RequestKind,
            slow_request::{KeyPrefix, RequestOutcome, SlowRequest},
        },
    },
    runtime::now,
    server_context::ServerContext,
    service::Call,
};
use quorate_core::types::{Revision, timeline::Timeline};
use std::time::Instant;

/// Ends when it is dropped, so a cancelled request is observed, too. The client has abandoned the request
/// unless [`Self::end`] was called. Only the keys of a txn allocate.
pub(crate) struct Step<'a> {
    server: &'a ServerContext,
    pub call: &'a Call,
    /// `None` for a read that is not timed, such as the list of users.
    label: Option<(RequestKind, KeyPrefix)>,
    /// `None` once the step has counted in the load, or if it does not count there.
    keys: Option<Keys>,
    pub begun: Instant,
    /// When a range had its view, and began to read keys.
    pub range_begun: Option<Instant>,
    /// See [`SlowRequest::timeline`].
    pub timeline: Option<Timeline>,
    /// See [`SlowRequest::revision`].
    pub revision: Option<Revision>,
    outcome: RequestOutcome,
}

impl<'a> Step<'a> {
    pub fn begin(server: &'a ServerContext, call: &'a Call, label: Option<(RequestKind, KeyPrefix)>) -> Self {
        Self {
            server,
            call,
            label,
            keys: None,
            begun: now(),
            range_begun: None,
            timeline: None,
            revision: None,
            outcome: RequestOutcome::Abandoned,
        }
    }

    pub fn with_keys(mut self, keys: Keys) -> Self {
        self.keys = Some(keys);
        self
    }

    /// Adds the step to the load, unless that has happened.
    pub fn count(&mut self, outcome: Outcome<'_>) {
        if let Some(keys) = self.keys.take() {
            self.server.load().add(
                Sender::new(self.call.context.caller, self.call.address()),
                &keys,
                outcome,
            );
        }
    }

    pub fn end<T, E>(
        mut self,
        result: Result<T, E>,
        outcome: impl FnOnce(&T) -> Outcome<'_>,
    ) -> Result<T, E> {
        self.count(result.as_ref().map_or(Outcome::Failed, outcome));
        self.outcome = if result.is_ok() { RequestOutcome::Succeeded } else { RequestOutcome::Failed };
        result
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.count(Outcome::Failed);
        let Self { server, call, timeline, revision, outcome, .. } = *self;
        if let Some(revision) = revision {
            call.record.set_revision(revision);
        }

        let Some((kind, key)) = self.label else { return };
        let ended = now();
        let took = ended - self.begun;
        if let Some(timeline) = timeline {
            call.record.add_spans(|spans| spans.add_phases(took, timeline, kind.is_read()));
        }

        let durations = &server.metrics().durations;
        let has_succeeded = outcome == RequestOutcome::Succeeded;
        durations.observe_request(kind, has_succeeded, took);
        if let Some(begun) = self.range_begun {
            durations.observe_range(has_succeeded, ended - begun);
        }

        if took > server.options().slow_request.min(server.options().slow_apply) {
            let slow = SlowRequest { kind, key, address: call.address(), took, timeline, revision, outcome };
            server.events().send(ServerEvent::SlowRequest(slow));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{backend::Source, options::Options};
    use prometheus_client::registry::Registry;
    use std::sync::{Arc, Mutex};

    #[test]
    fn slow_requests_are_sent_as_events() {
        let server = ServerContext::new(Options::default(), Registry::default());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&seen);
        server.on_event(move |event| {
            let ServerEvent::SlowRequest(request) = event else { return };
            log.lock().unwrap().push((request.kind, request.outcome, request.key.text().into_owned()));
        });
        let call = Call::anonymous(Source::Grpc, None);
        let begin = |kind| Step::begin(&server, &call, Some((kind, KeyPrefix::new(b"a"))));
        let quick = begin(RequestKind::Put);
        let mut slow = begin(RequestKind::Txn);
        let mut left = begin(RequestKind::Range);
        for record in [&mut slow, &mut left] {
            record.begun = record.begun.checked_sub(server.options().slow_request * 2).unwrap();
        }
        drop(left);
        for record in [quick, slow] {
            record.end(Ok::<_, ()>(()), |()| Outcome::Read(0)).unwrap();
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
