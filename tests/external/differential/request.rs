//! The steps of a program, and how they are printed.

use super::management::Management;
use quorate_web::proto::etcdserverpb::{compare::TargetUnion, *};
use regex::{Captures, Regex};
use std::{
    fmt::{Display, Formatter},
    sync::LazyLock,
};

/// Represents the revision at which a program starts, in every field for revisions.
pub const START: i64 = 1 << 40;
/// Revisions within this distance of [`START`] are relative to it; others are literal.
const START_REACH: u64 = 1 << 20;
/// Maximum number of printed characters of a value, including its quote.
const SHOWN_CHARACTERS: usize = 100;

#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    Range(RangeRequest),
    RangeStream(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    LeaseGrant(LeaseGrantRequest),
    LeaseRevoke(LeaseRevokeRequest),
    LeaseKeepAlive(LeaseKeepAliveRequest),
    LeaseTimeToLive(LeaseTimeToLiveRequest),
    LeaseLeases(LeaseLeasesRequest),
    /// Creates a watch on one of the program's streams.
    Watch(usize, WatchCreateRequest),
    /// Cancels the watch with this ID.
    CancelWatch(usize, i64),
    /// The user's later requests use the returned token.
    LogIn(AuthenticateRequest),
    AuthStatus,
    Manage(Management),
}

/// The user that sends a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Caller {
    Anonymous,
    /// Sends an invalid token.
    InvalidToken,
    /// Sends the token of the user's last login, if any.
    User(&'static str),
}

/// A request, its protocol and its user.
#[derive(Clone, PartialEq, Debug)]
pub struct Step {
    pub request: Request,
    /// Sent to the JSON gateway, if the gateway supports the request.
    pub json: bool,
    pub caller: Caller,
}

impl Step {
    /// Whether the step may change users, roles or permissions.
    pub fn manages_users(&self) -> bool {
        matches!(self.request, Request::Manage(_))
    }

    /// The step with revisions relative to `start`.
    pub fn starting_at(&self, start: i64) -> Self {
        let mut step = self.clone();
        step.request.each_revision(&mut |revision| {
            if revision.abs_diff(START) < START_REACH {
                *revision += start - START;
            }
        });
        step
    }

    /// All variants of this step with one part removed. Only transactions have removable parts.
    pub fn smaller(&self) -> Vec<Self> {
        let Request::Txn(txn) = &self.request else { return Vec::new() };
        smaller(txn).into_iter().map(|txn| Self { request: Request::Txn(txn), ..*self }).collect()
    }
}

fn smaller(txn: &TxnRequest) -> Vec<TxnRequest> {
    let without = |change: &dyn Fn(&mut TxnRequest)| {
        let mut txn = txn.clone();
        change(&mut txn);
        txn
    };
    let mut all: Vec<_> =
        (0..txn.compare.len()).map(|at| without(&|txn| drop(txn.compare.remove(at)))).collect();
    let branches: [fn(&mut TxnRequest) -> &mut Vec<RequestOp>; 2] =
        [|txn| &mut txn.success, |txn| &mut txn.failure];
    for branch in branches {
        for (at, op) in branch(&mut txn.clone()).iter().enumerate() {
            all.push(without(&|txn| drop(branch(txn).remove(at))));
            if let Some(request_op::Request::RequestTxn(nested)) = &op.request {
                all.extend(smaller(nested).into_iter().map(|nested| {
                    without(&|txn| {
                        branch(txn)[at].request = Some(request_op::Request::RequestTxn(nested.clone()))
                    })
                }));
            }
        }
    }
    all
}

impl Request {
    fn each_revision(&mut self, change: &mut dyn FnMut(&mut i64)) {
        match self {
            Self::Range(request) | Self::RangeStream(request) => range_revisions(request, change),
            Self::Txn(request) => txn_revisions(request, change),
            Self::Compact(request) => change(&mut request.revision),
            Self::Watch(_, request) => change(&mut request.start_revision),
            Self::Put(_)
            | Self::DeleteRange(_)
            | Self::LeaseGrant(_)
            | Self::LeaseRevoke(_)
            | Self::LeaseKeepAlive(_)
            | Self::LeaseTimeToLive(_)
            | Self::LeaseLeases(_)
            | Self::CancelWatch(..)
            | Self::LogIn(_)
            | Self::AuthStatus
            | Self::Manage(_) => {}
        }
    }
}

fn range_revisions(request: &mut RangeRequest, change: &mut dyn FnMut(&mut i64)) {
    for revision in [
        &mut request.revision,
        &mut request.min_mod_revision,
        &mut request.max_mod_revision,
        &mut request.min_create_revision,
        &mut request.max_create_revision,
    ] {
        change(revision);
    }
}

fn txn_revisions(txn: &mut TxnRequest, change: &mut dyn FnMut(&mut i64)) {
    for Compare { target_union, .. } in &mut txn.compare {
        if let Some(TargetUnion::CreateRevision(revision) | TargetUnion::ModRevision(revision)) = target_union
        {
            change(revision);
        }
    }
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(request_op::Request::RequestRange(range)) => range_revisions(range, change),
            Some(request_op::Request::RequestTxn(nested)) => txn_revisions(nested, change),
            _ => {}
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.json { "JSON  " } else { "gRPC  " })?;
        match self.caller {
            Caller::Anonymous => {}
            Caller::InvalidToken => f.write_str("with an invalid token: ")?,
            Caller::User(name) => write!(f, "{name}: ")?,
        }
        f.write_str(&abbreviate(&format!("{:?}", self.request)))
    }
}

/// Formats a message like `Debug`, without default values and with long values truncated.
pub fn abbreviate(message: &str) -> String {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| rule(r#""(?:[^"\\]|\\.)*""#));
    static DEFAULTS: LazyLock<[(Regex, &str); 4]> = LazyLock::new(|| {
        [
            (rule(r#"\b[a-z_]+: (?:0|false|b?""|None|\[\])(?:, |( \}))"#), "$1"),
            (rule(r", +\}"), " }"),
            (rule(r" \{ +\}"), ""),
            (rule(r"\bSome\(([^()]*)\)"), "$1"),
        ]
    });
    let cut = VALUE.replace_all(message, |value: &Captures<'_>| {
        match value[0].char_indices().nth(SHOWN_CHARACTERS) {
            Some((at, _)) => format!("{}…\" ({} bytes)", &value[0][..at], value[0].len()),
            None => value[0].to_owned(),
        }
    });
    DEFAULTS
        .iter()
        .fold(cut.into_owned(), |text, (pattern, with)| pattern.replace_all(&text, *with).into_owned())
}

fn rule(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a rule is a valid pattern")
}

#[cfg(test)]
mod tests {
    use super::*;
    use harness::message::{op, put};

    #[test]
    fn revisions_near_the_start_are_relative_to_it() {
        let range = |revision, min_mod_revision| RangeRequest {
            revision,
            min_mod_revision,
            ..RangeRequest::default()
        };
        let step =
            Step { request: Request::Range(range(START + 3, -1)), json: false, caller: Caller::Anonymous };
        assert_eq!(step.starting_at(10).request, Request::Range(range(13, -1)));
    }

    #[test]
    fn txns_can_lose_any_part_at_any_depth() {
        let nested = TxnRequest { failure: vec![op(put("b", ""))], ..TxnRequest::default() };
        let txn = TxnRequest {
            compare: vec![Compare::default()],
            success: vec![op(put("a", "")), op(nested)],
            failure: Vec::new(),
        };
        let step = Step { request: Request::Txn(txn), json: true, caller: Caller::Anonymous };
        assert_eq!(step.smaller().len(), 4);
        assert!(step.smaller().iter().all(|smaller| smaller != &step));
    }

    #[test]
    fn messages_are_printed_without_defaults_and_long_values() {
        let put = put("a", &"v".repeat(1_000));
        let value = "v".repeat(SHOWN_CHARACTERS - 1);
        assert_eq!(
            abbreviate(&format!("{put:?}")),
            format!("PutRequest {{ key: b\"a\", value: b\"{value}…\" (1002 bytes) }}")
        );
    }
}
