//! Checks users and roles while an operator changes them.
//!
//! [`rules`] derives the permissions from the committed log. Every command that a member applies is compared
//! with them, and so are the keys in every response and watch event, and the [`responses`] to all RPCs.

mod needs;
mod responses;
mod rules;
mod tokens;

use crate::checks::check::{Check, ClusterView, Committed};
use crate::clients::event::ClientEvent;
use crate::engine::checker::Checker;
use crate::engine::text::about;
use crate::member::event::Event;
use crate::recording::words;
use crate::setting::outline::Outline;
use quorate_checker::history::OpId;
use quorate_core::command::{ApplyError, Command, Range, decode_with_header};
use quorate_core::kv::auth::Caller;
use quorate_core::types::{KeyRange, LogIndex};
use responses::{History, Responses};
use rules::{Rules, Verdict};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct AuthChecks {
    rules: History,
    /// The verdict on every committed command.
    verdicts: BTreeMap<LogIndex, Verdict>,
    /// Committed commands that members rejected for lack of permission, or because of a quota.
    pub(crate) denied: BTreeSet<LogIndex>,
    responses: Responses,
    /// The newest command that any member has applied.
    decided: LogIndex,
}

impl Check for AuthChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        if let Event::Applied { index, refused } = *event
            && cluster.outline.authenticates
        {
            self.check_applied(cluster, member, index, refused);
        }
    }

    fn on_commit(&mut self, cluster: &ClusterView, entry: &Committed) {
        if let (Command::Auth(change), Some(op)) = (&entry.command, cluster.proposed.get(&entry.request)) {
            self.responses.changes.insert(*op, change.clone());
        }
    }

    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        match *event {
            ClientEvent::Call { member, op, ref event } if cluster.outline.authenticates => {
                self.responses.on_call(cluster, &self.rules, member, op, event)
            }
            ClientEvent::Served { member, op, caller } => self.check_caller(cluster, member, op, caller),
            ClientEvent::Watches { op, caller } => {
                drop(self.responses.callers.insert(op, vec![Some(caller)]))
            }
            ClientEvent::Shown { member, op, ref keys } => self.check_keys(cluster, member, op, keys),
            _ => {}
        }
    }
}

impl AuthChecks {
    pub fn new() -> Self {
        Self { rules: BTreeMap::from([(LogIndex(0), Rules::default())]), ..Self::default() }
    }

    /// Whether the condition holds for a caller of the operation, or a caller is unknown.
    fn any_caller(&self, op: OpId, condition: impl Fn(Caller) -> bool) -> bool {
        let callers = self.responses.callers.get(&op);
        callers.is_none_or(|callers| callers.iter().any(|caller| caller.is_none_or(&condition)))
    }

    fn rules_at(&self, index: LogIndex) -> &Rules {
        responses::rules_at(&self.rules, index)
    }

    /// Whether it is still unknown if this committed command ends a lease. The permission of an ordinary user
    /// depends on the keys of the lease, so it is known only once a member has applied the command.
    pub fn is_undecided(&self, index: LogIndex, caller: Caller, command: &Command) -> bool {
        matches!(command, Command::LeaseRevoke(_))
            && index > self.decided
            && self.rules_at(index).check(caller, command) == Verdict::UpToLease
    }

    /// A handler finds the caller that the token stands for, or none while authentication is disabled.
    fn check_caller(&self, cluster: &ClusterView, member: usize, op: OpId, caller: Caller) {
        if caller != Caller::Anonymous && !self.any_caller(op, |expected| expected == caller) {
            let text = about!(
                [member, op],
                "{member} serves operation {op} for a caller that its token does not stand for"
            );
            cluster.verdict.report(Checker::Auth, text);
        }
    }

    /// Records a committed command. Returns whether its caller has the permission for it.
    pub fn follow(&mut self, outline: &Outline, index: LogIndex, caller: Caller, command: &Command) -> bool {
        if !outline.authenticates {
            return true;
        }
        let verdict = self.rules_at(index).check(caller, command);
        if let (Command::Auth(change), Verdict::Allowed) = (command, verdict) {
            let mut rules = self.rules_at(index).clone();
            rules.change(change).expect("it was tried");
            self.rules.insert(index, rules);
        }
        self.verdicts.insert(index, verdict);
        verdict == Verdict::Allowed || (verdict == Verdict::UpToLease && !self.denied.contains(&index))
    }

    pub fn on_decided(&mut self, index: LogIndex, refused: Option<&ApplyError>) {
        if matches!(refused, Some(ApplyError::Auth(_) | ApplyError::QuotaExceeded(_))) {
            self.denied.insert(index);
        }
        self.decided = self.decided.max(index);
    }

    /// Compares a command that a member applied or rejected with the rules.
    fn check_applied(
        &self,
        cluster: &ClusterView,
        member: usize,
        index: LogIndex,
        refused: Option<&ApplyError>,
    ) {
        let verdict = match self.verdicts.get(&index).copied() {
            Some(Verdict::UpToLease) => self.revocation_verdict(cluster, member, index),
            verdict => verdict,
        };
        let wrong = match (verdict, refused) {
            (Some(Verdict::Forbidden), None) => {
                format!("executes entry {index}, which is forbidden to its caller")
            }
            (Some(Verdict::Allowed), Some(ApplyError::Auth(error))) => {
                format!("rejects entry {index}, which is allowed to its caller: {}", words::variant(error))
            }
            _ => return,
        };
        cluster.verdict.report(Checker::Auth, about!([member], "{member} {wrong}").with(index));
    }

    /// An ordinary user may revoke a lease only with the permission to write all its keys. `None` if the
    /// entry is no revocation, or if the published state is not the one directly before the entry.
    fn revocation_verdict(&self, cluster: &ClusterView, member: usize, index: LogIndex) -> Option<Verdict> {
        let host = &cluster.members[member];
        host.process.as_ref().filter(|process| process.view.applied().index.next() == index)?;
        let (command, header) = decode_with_header(cluster.logs.committed_command(index)?.2).ok()?;
        let Command::LeaseRevoke(revoke) = command else { return None };
        let range = KeyRange { key: "\0".into(), end: "\0".into() };
        let all = host.peek(&Range { range, ..Range::default() })?;
        let mut attached = all.kvs.iter().filter_map(|kv| kv.decode()).filter(|kv| kv.lease == revoke.lease);
        Some(Verdict::of(attached.all(|kv| self.rules_at(index).allows(header.caller, &kv.key, true))))
    }

    /// Checks the keys that a member returns for an operation against the rules at its newest state.
    fn check_keys(&self, cluster: &ClusterView, member: usize, op: OpId, keys: &[impl AsRef<[u8]>]) {
        if !cluster.outline.authenticates {
            return;
        }
        let applied = cluster.members.process(member).view.applied().index;
        let rules = self.rules_at(applied);
        if let Some(key) = keys
            .iter()
            .map(AsRef::as_ref)
            .find(|key| !self.any_caller(op, |caller| rules.allows(caller, key, false)))
        {
            let key = words::key(key);
            let text = about!(
                [member, op],
                "{member} returns the {key} for operation {op}, without read permission \
                 after entry {applied}"
            );
            cluster.verdict.report(Checker::Auth, text);
        }
    }
}
