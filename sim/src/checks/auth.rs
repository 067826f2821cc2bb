//! Checks users and roles while an operator changes them.
//!
//! [`rules`] derives the permissions from the committed log. Every command that a member applies is compared
//! with them, and so are the keys in every response and watch event.

mod rules;

use crate::checks::invariants::Checker;
use crate::checks::view::ClusterView;
use crate::clients::mix::Mix;
use crate::clients::requests::{KEYS, LONG_LEASES};
use crate::clients::tokens;
use crate::clients::v2_users;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::schedule::Schedule;
use crate::recording::text::about;
use quorate_checker::history::{Key, OpId, Request, Response};
use quorate_core::command::{ApplyError, Command, Range, decode_with_header, prepare};
use quorate_core::kv::auth::{Auth, AuthChange, Caller, Permission, PermissionKind, ROOT, UserId};
use quorate_core::machine::ApplyObserver;
use quorate_core::member::Body;
use quorate_core::types::{KeyRange, LogIndex};
use rules::{NOBODY, Rules, Verdict};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

const USERS: [&str; 3] = ["u0", "u1", "u2"];
const ROLES: [&str; 3] = ["r0", "r1", "r2"];
/// How many of a thousand requests for shared keys are not sent by root.
const USERS_PERMILLE: u64 = 400;
/// The auth revision in the token of root, which so never gets old.
const ROOT_REVISION: u64 = 1 << 40;
/// The latest time of the first change.
const BEGIN_MAX: Nanos = 25 * SECOND;

/// The commands that a member applied in one turn, with the error of those that it rejected.
type Applied = Arc<Mutex<Vec<(LogIndex, Option<ApplyError>)>>>;

#[derive(Debug)]
struct ApplyRecorder(Applied);

impl ApplyObserver for ApplyRecorder {
    fn begin(&mut self) {}

    fn applied(&mut self, at: LogIndex, _: &Command, refused: Option<ApplyError>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((at, refused));
    }
}

#[derive(Debug, Default)]
pub(crate) struct AuthChecks {
    rng: Rng,
    /// The rules after each entry that changed them.
    rules: BTreeMap<LogIndex, Rules>,
    /// The verdict on every committed command.
    verdicts: BTreeMap<LogIndex, Verdict>,
    /// Committed commands that members rejected for lack of permission.
    pub(crate) denied: BTreeSet<LogIndex>,
    /// The caller of each operation.
    pub(crate) callers: BTreeMap<OpId, Caller>,
    /// The id of each user at its last login, and the auth revision.
    tokens: BTreeMap<&'static str, (UserId, u64)>,
    applied: Applied,
    /// The newest command that any member has applied.
    decided: LogIndex,
}

impl AuthChecks {
    pub fn new(seed: u64) -> Self {
        let rules = BTreeMap::from([(LogIndex(0), Rules::default())]);
        Self { rng: Rng::new(seed, Purpose::Auth, 1), rules, ..Self::default() }
    }

    pub fn observer(&self) -> Box<dyn ApplyObserver> {
        Box::new(ApplyRecorder(Arc::clone(&self.applied)))
    }

    fn rules_at(&self, index: LogIndex) -> &Rules {
        self.rules.range(..=index).next_back().expect("there are rules from the beginning on").1
    }

    fn root(&self) -> Caller {
        self.rules_at(LogIndex(u64::MAX)).user(ROOT).map_or(Caller::Anonymous, Caller::User)
    }

    /// Whether it is still unknown if this committed command ends a lease. The permission of an ordinary user
    /// depends on the keys of the lease, so it is known only once a member has applied the command.
    pub fn is_undecided(&self, index: LogIndex, caller: Caller, command: &Command) -> bool {
        matches!(command, Command::LeaseRevoke(_))
            && index > self.decided
            && self.rules_at(index).check(caller, command) == Verdict::UpToLease
    }

    pub fn begin(&mut self, world: &mut World) {
        if world.schedule.authenticates {
            let begin = self.rng.between(SECOND, BEGIN_MAX);
            world.after(begin, Event::Authorize);
        }
    }

    /// The operator makes the next change. It ignores the response: a failed change is drawn again later.
    pub fn on_authorize(&mut self, world: &mut World) {
        if world.phase != Phase::Chaos {
            return;
        }
        self.rng.seek(world.now);
        if let Some(member) = world.members.pick_alive(&mut self.rng) {
            let view = Arc::clone(&world.members.process(member).view);
            let command = Command::Auth(some_change(view.auth(), world.schedule.mix, &mut self.rng));
            world.log(|| about!([member], "the operator asks {member} for {command:?}"));
            let prepared = prepare(self.root(), &command);
            world.send_internal_request(member, Body::Propose(prepared));
            if world.schedule.mix.v2_users {
                let command = Command::V2Guarded(v2_users::command(view.v2_auth(), &mut self.rng));
                world.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
            }
        }
        let pause = self.rng.long_tail(5 * MILLISECOND, SECOND);
        world.after(pause, Event::Authorize);
    }

    /// Draws the token of a request. Lock calls (`None`), requests for other than shared keys and leases, and all
    /// requests after the faults are sent by root.
    pub fn token(
        &mut self,
        cluster: &mut ClusterView,
        member: usize,
        op: OpId,
        request: Option<&Request>,
    ) -> Option<String> {
        if !cluster.schedule.authenticates {
            return None;
        }
        let is_shared = request.is_some_and(|request| match *request {
            Request::LeaseGrant { lease, .. } => lease < LONG_LEASES,
            // After a lost quorum, the checks must know the effect of entries that no member has applied.
            Request::LeaseRevoke { .. } => cluster.schedule.lost_quorum_ms.is_none(),
            _ => first_key(request).is_some_and(|key| key.starts_with(b"k")),
        });
        self.rng.seek(cluster.now);
        let is_root = cluster.phase != Phase::Chaos || !is_shared || !self.rng.permille(USERS_PERMILLE);
        let (caller, token) = match (self.rng.below(20), self.root()) {
            (_, root @ Caller::User(id)) if is_root => {
                (root, Some(tokens::sign(cluster.schedule.seed, ROOT, id, ROOT_REVISION)))
            }
            (0, _) | (_, Caller::Anonymous) => (Caller::Anonymous, None),
            (1, _) => (Caller::InvalidToken, Some("forged".into())),
            _ => self.user_token(cluster.schedule.seed, cluster.members.process(member).view.applied().index),
        };
        self.callers.insert(op, caller);
        cluster.trace.record(|recording| recording.add_caller(member, op, caller));
        token
    }

    /// A user logs in or uses an earlier token. Also returns the caller that the token stands for.
    fn user_token(&mut self, seed: u64, applied: LogIndex) -> (Caller, Option<String>) {
        let name = *self.rng.pick(&USERS);
        let rules = self.rules_at(applied);
        let fresh = (rules.user(name).unwrap_or(NOBODY), rules.revision);
        let earlier = *self.tokens.entry(name).or_insert(fresh);
        let (id, issued) = if self.rng.permille(300) { earlier } else { fresh };
        if id != NOBODY && self.rng.permille(100) {
            self.tokens.insert(name, (id, issued));
        }
        let caller = match self.rules_at(applied).caller(name, issued) {
            caller if tokens::are_json(seed) => caller,
            // A simple token does not get old when other users or roles change.
            Caller::User(known) | Caller::OldToken(known) if known == id && id != NOBODY => Caller::User(id),
            _ => Caller::InvalidToken,
        };
        (caller, Some(tokens::sign(seed, name, id, issued)))
    }

    /// A handler finds the caller that the token stands for, or none while authentication is disabled.
    pub fn check_caller(&self, cluster: &mut ClusterView, member: usize, op: OpId, caller: Caller) {
        let Some(&expected) = self.callers.get(&op) else { return };
        if ![expected, Caller::Anonymous].contains(&caller) && !cluster.members[member].left_behind {
            let text =
                about!([member, op], "{member} serves operation {op} as {caller:?} instead of {expected:?}");
            cluster.checks.report(Checker::Auth, text);
        }
    }

    /// Records a committed command. Returns whether its caller has the permission for it.
    pub fn on_commit(
        &mut self,
        schedule: &Schedule,
        index: LogIndex,
        caller: Caller,
        command: &Command,
    ) -> bool {
        if !schedule.authenticates {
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

    /// The commands that a member applied or rejected in this turn.
    pub fn take_applied(&self) -> Vec<(LogIndex, Option<ApplyError>)> {
        std::mem::take(&mut *self.applied.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn on_decided(&mut self, index: LogIndex, refused: Option<&ApplyError>) {
        if matches!(refused, Some(ApplyError::Auth(_))) {
            self.denied.insert(index);
        }
        self.decided = self.decided.max(index);
    }

    /// Compares a command that a member applied or rejected with the rules.
    pub fn check_applied(
        &self,
        cluster: &mut ClusterView,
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
            (Some(Verdict::Allowed), Some(ApplyError::Auth(_))) => {
                format!("rejects entry {index}, which is allowed to its caller: {refused:?}")
            }
            _ => return,
        };
        cluster.checks.report(Checker::Auth, about!([member], "{member} {wrong}").with(index));
    }

    /// An ordinary user may revoke a lease only with the permission to write all its keys. `None` if the
    /// entry is no revocation, or if the published state is not the one directly before the entry.
    fn revocation_verdict(&self, cluster: &ClusterView, member: usize, index: LogIndex) -> Option<Verdict> {
        let host = &cluster.members[member];
        host.process.as_ref().filter(|process| process.view.applied().index.next() == index)?;
        let (command, header) = decode_with_header(cluster.checks.committed_command(index)?.2).ok()?;
        let Command::LeaseRevoke(revoke) = command else { return None };
        let range = KeyRange { key: "\0".into(), end: "\0".into() };
        let all = host.peek(&Range { range, ..Range::default() })?;
        let mut attached = all.kvs.iter().filter_map(|kv| kv.decode()).filter(|kv| kv.lease == revoke.lease);
        Some(Verdict::of(attached.all(|kv| self.rules_at(index).allows(header.caller, &kv.key, true))))
    }

    pub fn check_response(&self, cluster: &mut ClusterView, member: usize, op: OpId, response: &Response) {
        let mut keys = Vec::new();
        shown(response, &mut keys);
        self.check_keys(cluster, member, op, &keys);
    }

    /// Checks the keys that a member returns for an operation against the rules at its newest state.
    pub fn check_keys(&self, cluster: &mut ClusterView, member: usize, op: OpId, keys: &[impl AsRef<[u8]>]) {
        if !cluster.schedule.authenticates {
            return;
        }
        let caller = self.callers.get(&op).copied().unwrap_or_default();
        let applied = cluster.members.process(member).view.applied().index;
        let rules = self.rules_at(applied);
        if let Some(key) = keys.iter().map(AsRef::as_ref).find(|key| !rules.allows(caller, key, false)) {
            let key = String::from_utf8_lossy(key).into_owned();
            let text = about!(
                [member, op],
                "{member} returns {key} to {caller:?} for operation {op}, without read permission \
                 after entry {applied}"
            );
            cluster.checks.report(Checker::Auth, text);
        }
    }
}

/// The first key in a request.
fn first_key(request: &Request) -> Option<&Key> {
    match request {
        Request::Range(range) => Some(&range.keys.key),
        Request::Put(put) => Some(&put.key),
        Request::DeleteRange(delete) => Some(&delete.keys.key),
        Request::Watch(watch) => Some(&watch.keys.key),
        Request::Txn(txn) => {
            let compared = txn.compare.first().map(|compare| &compare.keys.key);
            compared.or_else(|| txn.success.iter().chain(&txn.failure).find_map(first_key))
        }
        _ => None,
    }
}

/// Collects the keys of all key-values in the response to a read.
fn shown(response: &Response, keys: &mut Vec<Key>) {
    match response {
        Response::Range { kvs, .. } => keys.extend(kvs.iter().map(|kv| kv.key.clone())),
        Response::Txn { responses, .. } => responses.iter().for_each(|response| shown(response, keys)),
        _ => {}
    }
}

fn some_range(mix: Mix, rng: &mut Rng) -> KeyRange {
    let key = |number: u64| bytes::Bytes::from(mix.key(number));
    let first = rng.below(KEYS);
    let (key, end) = match rng.below(8) {
        0 => (key(first), bytes::Bytes::new()),
        1 => (key(first), b"\0"[..].into()),
        2 => (key(0), b"\0"[..].into()),
        _ => (key(first), key(first + rng.between(1, 8))),
    };
    KeyRange { key, end }
}

/// Draws the next change that an operator makes to this configuration. The operator first adds anything that
/// is missing, and after that makes random changes.
fn some_change(auth: &Auth, mix: Mix, rng: &mut Rng) -> AuthChange {
    let (user, role) = ((*rng.pick(&USERS)).to_owned(), (*rng.pick(&ROLES)).to_owned());
    if mix.rare_requests && rng.permille(150) {
        return blind_change(user, role, rng);
    }
    let Some(root) = auth.user(ROOT) else {
        return AuthChange::AddUser { name: ROOT.into(), password_hash: None };
    };
    if !root.roles.contains(ROOT) {
        return AuthChange::GrantRole { user: ROOT.into(), role: ROOT.into() };
    }
    if !auth.is_enabled() && rng.permille(300) {
        return AuthChange::Enable { token_key: tokens::KEY.into() };
    }
    let Some(account) = auth.user(&user) else {
        return AuthChange::AddUser { name: user, password_hash: None };
    };
    let Some(permissions) = auth.role(&role) else { return AuthChange::AddRole { name: role } };
    match rng.below(24) {
        0 => AuthChange::Disable,
        1 | 2 => AuthChange::DeleteUser { name: user },
        3 | 4 => AuthChange::DeleteRole { name: role },
        5 => AuthChange::ChangePassword { name: user, password_hash: None },
        6 => AuthChange::RevokeRole { user, role },
        7..=12 if !account.roles.contains(&role) => AuthChange::GrantRole { user, role },
        13..=16 if !permissions.is_empty() => {
            AuthChange::RevokePermission { role, range: rng.pick(permissions).range.clone() }
        }
        _ => {
            use PermissionKind::{Read, ReadWrite, Write};
            let kind = *rng.pick(&[Read, Write, ReadWrite, ReadWrite]);
            AuthChange::GrantPermission { role, permission: Permission { kind, range: some_range(mix, rng) } }
        }
    }
}

/// A change that ignores the configuration, so that members must often reject it.
fn blind_change(user: String, role: String, rng: &mut Rng) -> AuthChange {
    match rng.below(10) {
        0 => AuthChange::Enable { token_key: tokens::KEY.into() },
        1 => AuthChange::AddUser { name: String::new(), password_hash: None },
        2 => AuthChange::AddUser { name: user, password_hash: Some("hash".into()) },
        3 => AuthChange::AddRole { name: String::new() },
        4 => AuthChange::AddRole { name: role },
        5 => AuthChange::DeleteRole { name: ROOT.into() },
        6 => AuthChange::RevokeRole { user: ROOT.into(), role: ROOT.into() },
        7 => AuthChange::GrantRole { user, role: ROOT.into() },
        8 => AuthChange::GrantRole { user, role },
        _ => AuthChange::RevokePermission { role, range: KeyRange::default() },
    }
}
