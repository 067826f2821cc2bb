//! The record of one call, over gRPC or HTTP/1.1. The call only notes facts in it. At its end, the metrics of
//! gRPC, the audit log and the spans read them. Each read or write of the call is a [`Step`].

mod step;

pub(crate) use step::Step;

use crate::{
    api_error::ApiError,
    limits::connection::Connection,
    observe::{
        audit::{Audit, AuditLog, Entry, Outcome, Subject},
        metrics::rpcs::{RpcCounts, RpcId},
        spans::Spans,
    },
};
use quorate_core::types::Revision;
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};
use tonic::{Code, Status};

/// Ends when it is dropped. Without an outcome by then, the client has cancelled the call.
#[derive(Debug, Default)]
pub(crate) struct CallRecord {
    /// Only for gRPC. Clones do not have it, so an RPC is counted once, and without an allocation.
    rpc: Option<Rpc>,
    /// `None` unless the call is audited or sampled. The facts end with the last clone, so work that outlives
    /// its client is audited, too.
    facts: Option<Arc<Mutex<Facts>>>,
}

#[derive(Debug)]
struct Rpc {
    counts: Arc<RpcCounts>,
    id: RpcId,
    code: Code,
    /// `None` if durations are not measured.
    begun: Option<Instant>,
}

#[derive(Debug, Default)]
struct Facts {
    entry: Entry,
    log: Option<AuditLog>,
    spans: Option<Spans>,
}

impl Clone for CallRecord {
    fn clone(&self) -> Self {
        Self { rpc: None, facts: self.facts.clone() }
    }
}

impl Drop for Rpc {
    fn drop(&mut self) {
        self.counts.handled(self.id, self.code, self.begun);
    }
}

impl Drop for Facts {
    fn drop(&mut self) {
        self.audit();
        if let Some(spans) = self.spans.take() {
            let outcome = self.entry.outcome.take();
            let (code, text) = outcome.map_or((Code::Cancelled, String::new()), |of| (of.code, of.text));
            spans.end(code, text);
        }
    }
}

impl Facts {
    /// Takes the subject, so that a call has at most one line.
    fn audit(&mut self) {
        if let (Some(log), Some(subject)) = (&self.log, self.entry.subject.take()) {
            log.write(&subject, &self.entry);
        }
    }
}

impl CallRecord {
    pub fn begin(log: Option<&AuditLog>, connection: Option<&Connection>) -> Self {
        let facts = log.map(|log| {
            let entry = Entry { connection: connection.cloned(), ..Entry::default() };
            Arc::new(Mutex::new(Facts { entry, log: Some(log.clone()), spans: None }))
        });
        Self { rpc: None, facts }
    }

    /// Adds the spans of a sampled call. Must be called before the record is cloned.
    pub fn trace(&mut self, spans: Option<Spans>) {
        if spans.is_some() {
            self.facts.get_or_insert_default();
            self.note(|facts| facts.spans = spans);
        }
    }

    /// Counts the call as an RPC of gRPC. `version`: the API version in the client's headers.
    pub fn count(&mut self, counts: &Arc<RpcCounts>, id: RpcId, version: Option<&[u8]>) {
        let begun = counts.started(id, version);
        self.rpc = Some(Rpc { counts: Arc::clone(counts), id, code: Code::Cancelled, begun });
    }

    /// A record for one request on the stream of this call. `None` unless the call is audited or sampled.
    pub fn of_request(&self, request: &(impl Audit + 'static)) -> Option<Self> {
        self.note(|stream| {
            let mut record = Self::begin(stream.log.as_ref(), stream.entry.connection.as_ref());
            record.trace(stream.spans.as_ref().map(Spans::of_request));
            record.set_user(|| stream.entry.user.clone());
            record.set_request(request);
            record
        })
    }

    fn note<T>(&self, note: impl FnOnce(&mut Facts) -> T) -> Option<T> {
        let mut facts = self.facts.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        Some(note(&mut facts))
    }

    /// Sets the authenticated user.
    pub fn set_user(&self, user: impl FnOnce() -> Option<String>) {
        self.note(|facts| facts.entry.user = user());
    }

    pub fn set_request(&self, request: &(impl Audit + 'static)) {
        self.note(|facts| facts.entry.subject = facts.log.is_some().then(|| Subject::of(request)));
        self.add_spans(|spans| spans.begin_operation(request));
    }

    /// Names a request that has no message of the v3 API. `changes`: see [`Subject::changes`].
    pub fn set_method(&self, method: impl fmt::Display, changes: bool) {
        let subject = || Subject { method: method.to_string().into(), changes, ..Subject::default() };
        self.note(|facts| facts.entry.subject = Some(subject()));
    }

    /// Adds details to the subject.
    pub fn describe(&self, describe: impl FnOnce(&mut Subject)) {
        self.note(|facts| facts.entry.subject.as_mut().map(describe));
    }

    pub fn add_spans(&self, add: impl FnOnce(&mut Spans)) {
        self.note(|facts| facts.spans.as_mut().map(add));
    }

    /// Sets the revision of the response.
    pub fn set_revision(&self, revision: Revision) {
        self.note(|facts| facts.entry.revision = Some(revision));
    }

    fn set_outcome(&self, outcome: impl FnOnce() -> Outcome) {
        self.note(|facts| facts.entry.outcome = Some(outcome()));
    }

    pub fn succeeded(&self) {
        self.set_outcome(Outcome::ok);
    }

    /// Sets an error that has no code of gRPC. `is_for_caller`: see [`Outcome::is_for_caller`].
    pub fn failed(&self, text: &str, is_for_caller: bool) {
        self.set_outcome(|| Outcome { code: Code::Unknown, text: text.into(), is_for_caller });
    }

    /// Sets the error of a request that was rejected before it was parsed.
    pub fn reject_unparsed(&self, path: &str, error: &ApiError) {
        self.set_method(path, true);
        self.failed(&error.reply().text, true);
    }

    pub fn finish<T>(&self, result: &Result<T, ApiError>) {
        self.set_outcome(|| match result.as_ref().map_err(ApiError::reply) {
            Ok(_) => Outcome::ok(),
            Err(reply) => Outcome::error(reply.code, &reply.text),
        });
    }

    /// The response begins without an error. A unary RPC or an HTTP call has succeeded then, even if the client
    /// does not read all of the response. The call is audited now, because the client decides when it ends.
    pub fn responded(&mut self) {
        self.succeeded();
        self.note(Facts::audit);
        self.add_spans(Spans::end_operation);
        if self.rpc.as_ref().is_none_or(|rpc| rpc.id.is_unary()) {
            self.set_code(Code::Ok);
        } else {
            self.note(|facts| facts.entry.outcome = None);
        }
    }

    /// Counts a message to the client.
    pub fn sent(&self) {
        if let Some(rpc) = &self.rpc {
            rpc.counts.sent(rpc.id);
        }
    }

    /// Ends an RPC with the status that its client receives.
    pub fn end_rpc(mut self, error: Option<&Status>) {
        self.set_code(error.map_or(Code::Ok, Status::code));
        self.set_outcome(|| error.map_or_else(Outcome::ok, |of| Outcome::error(of.code(), of.message())));
    }

    fn set_code(&mut self, code: Code) {
        let Some(rpc) = &mut self.rpc else { return };
        // A unary RPC has one message. As in gRPC servers in Go, an error counts as that message.
        if rpc.id.is_unary() && rpc.code != Code::Ok {
            rpc.counts.sent(rpc.id);
        }
        rpc.code = code;
    }
}
