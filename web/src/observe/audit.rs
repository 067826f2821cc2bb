//! The audit log: one line of JSON for each request that changes something or that fails authentication or
//! authorisation. Reads can be logged, too.
//!
//! A line contains keys and names, cut at [`subject::KEY_BYTES_MAX`], and never a value, password or token.
//! Requests add their lines to a queue, from which the host writes them.

pub(crate) mod subject;

use crate::{
    api_error::ApiError,
    limits::connection::{Connection, remote_addr},
};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use quorate_core::{
    command::RequestError,
    kv::auth::AuthError,
    types::{Revision, entry::MembershipChange},
};
use serde::Serialize;
use std::{
    mem,
    net::SocketAddr,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use subject::Span;
pub(crate) use subject::{Audit, Subject};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tonic::Code;

/// Bytes of lines that may wait to be written. Further lines are dropped and counted.
pub(crate) const QUEUE_BYTES: usize = 4 << 20;
/// Lines per minute for rejected requests of unauthenticated callers, so that they cannot displace the lines
/// of users.
pub(crate) const UNAUTHENTICATED_PER_MINUTE: u32 = 600;
const MINUTE: Duration = Duration::from_secs(60);

/// Lines on their way to a file. Clones share one queue.
#[derive(Clone, Debug)]
pub struct AuditLog(Arc<Queue>);

#[derive(Debug)]
struct Queue {
    reads: bool,
    waiting: Mutex<Waiting>,
    arrived: Condvar,
    lines: Counter,
    lost: Counter,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Complete lines.
    bytes: Vec<u8>,
    /// Lines dropped since the last line that reported such a loss.
    lost: u64,
    /// Start of the current minute, and its number of lines from unauthenticated callers.
    unauthenticated: Option<(Instant, u32)>,
    is_closed: bool,
}

impl Waiting {
    fn admits_unauthenticated(&mut self, now: Instant) -> bool {
        let (since, count) =
            self.unauthenticated.filter(|(since, _)| now.duration_since(*since) < MINUTE).unwrap_or((now, 0));
        self.unauthenticated = Some((since, count.saturating_add(1)));
        count < UNAUTHENTICATED_PER_MINUTE
    }
}

impl AuditLog {
    /// `reads`: whether reads are logged, too.
    #[must_use]
    pub fn new(reads: bool, registry: &mut Registry) -> Self {
        let lines = Counter::default();
        let lost = Counter::default();
        registry.register(
            "quorate_audit_lines",
            "Lines of the audit log, including lost lines",
            lines.clone(),
        );
        registry.register(
            "quorate_audit_lines_lost",
            "Lines of the audit log that were lost because the buffer was full or the file could not be \
             written",
            lost.clone(),
        );
        Self(Arc::new(Queue { reads, waiting: Mutex::default(), arrived: Condvar::new(), lines, lost }))
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// For the host: waits for lines and takes all of them. Returns `None` after [`Self::close`] when no
    /// lines are left.
    #[must_use]
    pub fn take(&self) -> Option<Vec<u8>> {
        let waiting = self
            .0
            .arrived
            .wait_while(self.waiting(), |waiting| waiting.bytes.is_empty() && !waiting.is_closed);
        let lines = mem::take(&mut waiting.unwrap_or_else(PoisonError::into_inner).bytes);
        (!lines.is_empty()).then_some(lines)
    }

    /// For the host: reports lines that could not be written.
    pub fn lose(&self, lines: u64) {
        self.0.lost.inc_by(lines);
        self.waiting().lost += lines;
    }

    /// For the host: no more lines will be added.
    pub fn close(&self) {
        self.waiting().is_closed = true;
        self.0.arrived.notify_all();
    }

    /// Adds the line of a call, unless it is a read that is not logged.
    pub(crate) fn write(&self, subject: &Subject, entry: &Entry) {
        let is_rejected = entry.outcome.as_ref().is_some_and(|outcome| outcome.is_for_caller);
        if !(subject.changes || is_rejected || self.0.reads) {
            return;
        }
        let connection = entry.connection.as_ref();
        let certificate = connection.and_then(|of| of.origin().certificate_name.as_deref());
        let is_unauthenticated = is_rejected && entry.user.is_none() && certificate.is_none();
        // For an unauthenticated caller, only the first key or range is logged.
        let shown_spans = if is_unauthenticated { subject.spans.len().min(1) } else { subject.spans.len() };
        let line = Line {
            ts: OffsetDateTime::now_utc().format(&Rfc3339).unwrap_or_default(),
            user: entry.user.as_deref(),
            certificate,
            remote_addr: remote_addr(connection.and_then(Connection::address)),
            method: &subject.method,
            keys: &subject.spans[..shown_spans],
            more_keys: subject.more_spans + subject.spans.len() - shown_spans,
            about: &subject.names,
            outcome: entry
                .outcome
                .as_ref()
                .map_or("the client disconnected before the response", |outcome| &outcome.text),
            revision: entry.revision.map(|revision| revision.0),
        };
        self.push(&line, is_unauthenticated);
    }

    /// Adds the line of a membership change that no client has asked for.
    pub(crate) fn write_join(&self, change: &MembershipChange, name: &str, from: Option<SocketAddr>) {
        let mut about = vec![format!("name {name}")];
        let (method, member) = match change {
            MembershipChange::Join { member, peer_urls, replaced } => {
                about.extend(peer_urls.iter().map(|url| format!("member at {url}")));
                about.extend(replaced.map(|old| format!("replaced member {old}")));
                ("auto-join/MemberAdd", member)
            }
            MembershipChange::Graduate(member) => ("auto-join/MemberPromote", member),
            _ => return,
        };
        about.insert(0, format!("member {member}"));
        let ts = OffsetDateTime::now_utc().format(&Rfc3339).unwrap_or_default();
        let remote_addr = remote_addr(from);
        self.push(&Line { ts, remote_addr, method, about: &about, outcome: "ok", ..Line::default() }, false);
    }

    fn push(&self, line: &Line<'_>, is_unauthenticated: bool) {
        let mut bytes = serde_json::to_vec(line).expect("strings and numbers can always be encoded");
        bytes.push(b'\n');
        self.0.lines.inc();
        let mut waiting = self.waiting();
        if waiting.bytes.len() + bytes.len() > QUEUE_BYTES
            || is_unauthenticated && !waiting.admits_unauthenticated(Instant::now())
        {
            waiting.lost += 1;
            drop(waiting);
            self.0.lost.inc();
            return;
        }
        let was_empty = waiting.bytes.is_empty();
        if waiting.lost > 0 {
            // This line replaces the dropped lines.
            let lost = serde_json::json!({ "ts": line.ts, "lost": mem::take(&mut waiting.lost) });
            serde_json::to_writer(&mut waiting.bytes, &lost).expect("writing to memory cannot fail");
            waiting.bytes.push(b'\n');
        }
        waiting.bytes.extend_from_slice(&bytes);
        drop(waiting);
        if was_empty {
            self.0.arrived.notify_one();
        }
    }
}

#[derive(Default, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Line<'a> {
    ts: String,
    /// The authenticated user.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    /// Common name (CN) of the client's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<&'a str>,
    remote_addr: String,
    method: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    keys: &'a [Span],
    /// Number of further keys and ranges.
    #[serde(skip_serializing_if = "is_zero")]
    more_keys: usize,
    /// Users, roles, leases and members.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    about: &'a [String],
    outcome: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<i64>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes it so")]
const fn is_zero(number: &usize) -> bool {
    *number == 0
}

/// The facts about a call from which its line is made.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub connection: Option<Connection>,
    pub user: Option<String>,
    /// `None` if the request was never parsed, or if its line is written.
    pub subject: Option<Subject>,
    pub revision: Option<Revision>,
    /// `None` if the client disconnected first.
    pub outcome: Option<Outcome>,
}

#[derive(Debug)]
pub(crate) struct Outcome {
    pub code: Code,
    pub text: String,
    /// Whether the request was rejected because of its caller.
    pub is_for_caller: bool,
}

impl Outcome {
    pub fn ok() -> Self {
        Self { code: Code::Ok, text: "ok".into(), is_for_caller: false }
    }

    pub fn error(code: Code, text: &str) -> Self {
        Self { code, text: text.into(), is_for_caller: is_for_caller(code, text) }
    }
}

/// Whether an error is about the caller: unauthenticated or without permission.
fn is_for_caller(code: Code, text: &str) -> bool {
    let is_said_of_callers = |error| text.ends_with(&*ApiError::from(RequestError::Auth(error)).reply().text);
    matches!(code, Code::PermissionDenied | Code::Unauthenticated)
        || [
            AuthError::UserNameEmpty,
            AuthError::UserNotFound,
            AuthError::OldRevision,
            AuthError::PermissionDenied,
        ]
        .into_iter()
        .any(is_said_of_callers)
        || text == ApiError::CertificateAtGateway.reply().text
}

#[cfg(test)]
mod tests {
    use super::{subject::KEY_BYTES_MAX, *};
    use crate::observe::call_record::CallRecord;

    fn log_put(log: &AuditLog) {
        let record = CallRecord::begin(Some(log), None);
        record.set_request(&crate::proto::etcdserverpb::PutRequest {
            key: vec![b'k'; KEY_BYTES_MAX].into(),
            ..Default::default()
        });
        record.succeeded();
    }

    #[test]
    fn a_full_queue_drops_lines_and_the_next_one_counts_them() {
        let log = AuditLog::new(false, &mut Registry::default());
        let fills = || log.0.lost.get() == 0;
        while fills() {
            log_put(&log);
        }
        log_put(&log);
        log.lose(3);
        let written = log.take().expect("lines are waiting");
        assert!(written.len() <= QUEUE_BYTES && written.ends_with(b"}\n"));
        log_put(&log);
        log.close();
        let next = String::from_utf8(log.take().expect("a line is waiting")).expect("text");
        let (first, second) = next.split_once('\n').expect("two lines");
        assert!(first.ends_with(r#","lost":5}"#) && second.contains("KV/Put"), "{next}");
        assert_eq!((log.take(), log.0.lost.get()), (None, 5));
    }

    #[test]
    fn unauthenticated_callers_have_a_limit_of_lines() {
        let log = AuditLog::new(false, &mut Registry::default());
        let keys = (0..9).map(pb_range).collect();
        let request = crate::proto::etcdserverpb::TxnRequest { success: keys, ..Default::default() };
        for _ in 0..UNAUTHENTICATED_PER_MINUTE + 50 {
            let record = CallRecord::begin(Some(&log), None);
            record.set_request(&request);
            record.failed("etcdserver: user name is empty", true);
        }
        log_put(&log);
        log.close();
        let lines = String::from_utf8(log.take().expect("lines are waiting")).expect("text");
        assert!(lines.lines().next().is_some_and(|line| line.contains(r#""more-keys":8"#)), "{lines}");
        assert_eq!(lines.lines().count(), UNAUTHENTICATED_PER_MINUTE as usize + 2);
        assert!(
            lines.contains(r#","lost":50}"#)
                && lines.lines().last().is_some_and(|line| line.contains("KV/Put"))
        );
    }

    fn pb_range(number: u8) -> crate::proto::etcdserverpb::RequestOp {
        use crate::proto::etcdserverpb::{RangeRequest, RequestOp, request_op::Request};
        RequestOp {
            request: Some(Request::RequestRange(RangeRequest {
                key: vec![b'a' + number].into(),
                ..Default::default()
            })),
        }
    }

    #[test]
    fn requests_of_disconnected_clients_are_logged() {
        let log = AuditLog::new(false, &mut Registry::default());
        let record = CallRecord::begin(Some(&log), None);
        record.set_request(&crate::proto::etcdserverpb::CompactionRequest::default());
        drop(record);
        let line = String::from_utf8(log.take().expect("a line is waiting")).expect("text");
        assert!(line.contains("the client disconnected"), "{line}");
    }
}
