//! Compares the response to each RPC with the rules. A success or an auth error is a claim: it must have been
//! true in some state that the member had during the call.

use crate::checks::auth::needs::{self, Need, Query};
use crate::checks::auth::rules::{self, Answer, Rules};
use crate::checks::auth::tokens::Tokens;
use crate::checks::check::ClusterView;
use crate::clients::event::CallEvent;
use crate::clients::logins::{INVALID_TOKEN, NOT_ENABLED, OLD_TOKEN};
use crate::clients::rpc::decode;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::text::about;
use bytes::Bytes;
use quorate_checker::history::OpId;
use quorate_core::kv::auth::{AuthChange, Caller};
use quorate_core::types::LogIndex;
use quorate_web::proto::etcdserverpb as pb;
use std::collections::{BTreeMap, VecDeque};
use tonic::Code;

/// With a tiny budget, a longer request may wait for memory before it is authenticated.
const PROMPT_BYTES_MAX: usize = 16 << 10;

const PROMPT_MAX: Nanos = 100 * MILLISECOND;

/// Only a caller with the permission of root may get these errors.
const ADMITTED: [&str; 2] = ["etcdserver: member not found", "etcdserver: bad leader transferee"];

/// The rules after each entry that changed them.
pub type History = BTreeMap<LogIndex, Rules>;

pub fn rules_at(history: &History, index: LogIndex) -> &Rules {
    history.range(..=index).next_back().expect("there are rules from the beginning on").1
}

#[derive(Debug, Default)]
pub struct Responses {
    /// The newest RPC of each operation.
    calls: BTreeMap<OpId, Call>,
    tokens: Tokens,
    /// Whether a password fits a hash.
    verified: BTreeMap<(String, String), bool>,
    /// The change that each operation has made.
    pub changes: BTreeMap<OpId, AuthChange>,
    /// The callers of each operation, one for each attempt. `None` if a caller is unknown.
    pub callers: BTreeMap<OpId, Vec<Option<Caller>>>,
}

#[derive(Debug)]
struct Call {
    path: String,
    token: Option<String>,
    caller: Option<Caller>,
    /// The applied index when the call began.
    began: LogIndex,
    /// The requests without a response, in order.
    waiting: VecDeque<Request>,
    /// The last request with a response, by the id of its watch. An error may still follow.
    answered: BTreeMap<i64, Request>,
}

#[derive(Clone, Debug)]
struct Request {
    need: Need,
    caller: Option<Caller>,
    /// The oldest state that may decide.
    since: LogIndex,
    sent: Nanos,
    /// For a stream, the oldest state in which its token was checked. A later password ends the stream.
    login: Option<LogIndex>,
    /// As in etcd, locks and elections keep the text of an error, but not always its code.
    is_relayed: bool,
}

/// The applied index of a member whose state follows from the committed log.
fn applied(cluster: &ClusterView, member: usize) -> Option<LogIndex> {
    let host = &cluster.members[member];
    let view = &host.process.as_ref().filter(|_| !host.left_behind && !host.diverged)?.view;
    view.check_not_diverged().ok().map(|()| view.applied().index)
}

impl Responses {
    pub fn on_call(
        &mut self,
        cluster: &ClusterView,
        history: &History,
        member: usize,
        op: OpId,
        event: &CallEvent,
    ) {
        let mut present = |token: Option<&str>| {
            let view = &cluster.members[member].process.as_ref()?.view;
            let caller = self.tokens.present(cluster, member, rules_at(history, view.applied().index), token);
            applied(cluster, member).and(caller)
        };
        match event {
            CallEvent::Began { path, token, .. } => {
                let caller = present(token.as_deref());
                self.callers.entry(op).or_default().push(caller);
                caller.inspect(|caller| {
                    cluster.trace.record(|recording| recording.add_caller(member, op, *caller))
                });
                let (path, token) = (path.clone(), token.clone());
                let began = applied(cluster, member).unwrap_or_default();
                self.calls.insert(
                    op,
                    Call { path, token, caller, began, waiting: VecDeque::new(), answered: BTreeMap::new() },
                );
            }
            CallEvent::Sent(message) => {
                let (Some(call), Some(process)) = (self.calls.get_mut(&op), &cluster.members[member].process)
                else {
                    return;
                };
                let keys_of = |lease| process.view.lease_keys(lease).collect();
                let Some(need) = needs::of(&call.path, message.clone(), keys_of) else { return };
                // Each watch of a stream is authenticated when it is created.
                let caller = if call.is_watch() { present(call.token.as_deref()) } else { call.caller };
                let may_wait = cluster.parameters.tiny && message.len() > PROMPT_BYTES_MAX;
                let caller = caller.filter(|_| !may_wait);
                if may_wait {
                    self.callers.entry(op).or_default().push(None);
                    call.token.iter().for_each(|token| self.tokens.forget(token));
                }
                let is_linearizable = matches!(need, Need::Login { .. } | Need::Query(_));
                let since =
                    if is_linearizable { cluster.logs.committed() } else { process.view.applied().index };
                let is_stream =
                    call.is_watch() || call.path.ends_with("KeepAlive") || call.path.starts_with("/v3");
                call.waiting.push_back(Request {
                    login: is_stream.then_some(call.began),
                    need,
                    caller,
                    since,
                    sent: cluster.now,
                    is_relayed: call.path.starts_with("/v3"),
                });
            }
            CallEvent::Received(message) => self.on_message(cluster, history, member, op, message),
            CallEvent::Failed { code, text } => {
                let Some(mut call) = self.calls.remove(&op) else { return };
                let Some(request) = call.waiting.pop_front().or_else(|| call.answered.remove(&0)) else {
                    return;
                };
                self.check(cluster, history, (member, op), &request, Err((&code_name(*code), text)));
            }
            _ => {}
        }
    }

    fn on_message(
        &mut self,
        cluster: &ClusterView,
        history: &History,
        member: usize,
        op: OpId,
        message: &Bytes,
    ) {
        let Some(call) = self.calls.get_mut(&op) else { return };
        let watch = call.is_watch().then(|| decode::<pb::WatchResponse>(message.clone()));
        let id = watch.as_ref().map_or(0, |watch| watch.watch_id);
        // Behind a slow client, a request waits for an unknown time before it is authenticated.
        if let Some(request) =
            call.waiting.front_mut().filter(|of| watch.is_some() && of.sent + PROMPT_MAX < cluster.now)
        {
            request.caller = None;
            call.token.iter().for_each(|token| self.tokens.forget(token));
        }
        if let Some(watch) = watch.as_ref().filter(|watch| watch.canceled) {
            let request = if watch.created { call.waiting.pop_front() } else { call.answered.remove(&id) };
            let error = watch.cancel_reason.strip_prefix("rpc error: code = ");
            if let (Some(request), Some(error)) =
                (request, error.and_then(|error| error.split_once(" desc = ")))
            {
                self.check(cluster, history, (member, op), &request, Err(error));
            }
            return;
        }
        if watch.is_some_and(|watch| !watch.created) {
            return;
        }
        let Some(request) = call.waiting.pop_front() else { return };
        call.answered.insert(id, request.clone());
        self.check(cluster, history, (member, op), &request, Ok(message));
        if let Need::Login { name, .. } = &request.need {
            let rules = applied(cluster, member).map(|index| rules_at(history, index));
            let token = decode::<pb::AuthenticateResponse>(message.clone()).token;
            self.tokens.add(cluster, member, rules, name, token);
        }
    }

    /// `result` is the response, or the code and the text of an error.
    fn check(
        &mut self,
        cluster: &ClusterView,
        history: &History,
        (member, op): (usize, OpId),
        Request { need, caller, since, is_relayed, login, .. }: &Request,
        result: Result<&Bytes, (&str, &str)>,
    ) {
        let (Some(caller), Some(until)) = (*caller, applied(cluster, member)) else { return };
        let report = |wrong: String| {
            cluster
                .verdict
                .report(Checker::Auth, about!([member, op], "{member} answers operation {op} {wrong}"));
        };
        let answer = match result {
            Ok(_) => Ok(()),
            Err((_, text)) if matches!(need, Need::Root) && ADMITTED.contains(&text) => Ok(()),
            Err((code, text)) => {
                let Some(&(known, expected)) = rules::ERRORS.iter().find(|(known, _)| *known == text) else {
                    return;
                };
                if code != code_name(expected) && !(*is_relayed && code == code_name(Code::Unknown)) {
                    return report(format!(
                        "with \"{text}\" and the code {code} instead of {}",
                        code_name(expected)
                    ));
                }
                Err(known)
            }
        };
        let later = history.range(since..).take_while(|(index, _)| **index <= until).map(|(_, rules)| rules);
        let mut expected = Vec::new();
        for rules in [rules_at(history, *since)].into_iter().chain(later) {
            let mut answers = match need {
                Need::Login { name, password } => vec![self.login(rules, name, password)],
                _ => rules.answers(caller, need),
            };
            // The log names only the user of an old token, so a later change can cause that user's error.
            if let (Caller::OldToken(user), Need::User | Need::Lease(None) | Need::Change(_)) = (caller, need)
                && expected.iter().chain(&answers).any(|answer| *answer != Err(OLD_TOKEN))
            {
                answers.extend(rules.answers(Caller::User(user), need));
            }
            if login.is_some_and(|login| rules.has_newer_password(caller, rules_at(history, login).revision))
            {
                answers.push(Err(INVALID_TOKEN));
            }
            let is_true = answers.contains(&answer)
                && match (need, result) {
                    (Need::Query(query), Ok(response)) => shows(rules, query, response.clone()),
                    (Need::Change(change), _) => self.has_made(op, change) == answer.is_ok(),
                    _ => true,
                };
            if is_true {
                return;
            }
            expected.extend(answers);
        }
        let words = |answer: &Answer| answer.map_or_else(|text| format!("\"{text}\""), |()| "success".into());
        let states = format!("the users and roles from entry {since} to entry {until}");
        report(if expected.contains(&answer) {
            format!("with {}, but its response or its effect does not agree with {states}", words(&answer))
        } else {
            format!("with {}, but {states} require {}", words(&answer), words(&expected[0]))
        });
    }

    fn login(&mut self, rules: &Rules, name: &str, password: &str) -> Answer {
        if !rules.is_enabled {
            return Err(NOT_ENABLED);
        }
        let hash = rules.password_hash(name)?;
        if self.fits(password, hash) { Ok(()) } else { Err(rules::LOGIN_FAILED) }
    }

    fn fits(&mut self, password: &str, hash: &str) -> bool {
        let known = self.verified.entry((password.into(), hash.into()));
        *known.or_insert_with(|| bcrypt::verify(password, hash).unwrap_or(false))
    }

    /// Whether the committed log has the change that the operation has asked for.
    fn has_made(&mut self, op: OpId, asked: &AuthChange) -> bool {
        use AuthChange::{AddUser, ChangePassword, Enable};
        let Some(made) = self.changes.get(&op).cloned() else { return false };
        match (asked, &made) {
            (Enable { .. }, Enable { token_key }) => !token_key.is_empty(),
            (
                AddUser { name, password_hash: Some(password) },
                AddUser { name: user, password_hash: Some(hash) },
            )
            | (
                ChangePassword { name, password_hash: Some(password) },
                ChangePassword { name: user, password_hash: Some(hash) },
            ) => name == user && self.fits(password, hash),
            _ => *asked == made,
        }
    }
}

impl Call {
    fn is_watch(&self) -> bool {
        self.path.ends_with("Watch/Watch")
    }
}

/// The name that gRPC has for a code.
fn code_name(code: Code) -> String {
    format!("{code:?}")
}

/// Whether the response to a query shows these rules.
fn shows(rules: &Rules, query: &Query, response: Bytes) -> bool {
    match query {
        Query::Status => {
            let pb::AuthStatusResponse { enabled, auth_revision, .. } = decode(response);
            (enabled, auth_revision) == (rules.is_enabled, rules.revision)
        }
        Query::Users => decode::<pb::AuthUserListResponse>(response).users.iter().eq(rules.user_names()),
        Query::Roles => decode::<pb::AuthRoleListResponse>(response).roles.iter().eq(rules.role_names()),
        Query::User(name) => {
            decode::<pb::AuthUserGetResponse>(response).roles.iter().eq(rules.roles_of(name))
        }
        Query::Role(name) => {
            let shown = decode::<pb::AuthRoleGetResponse>(response).perm;
            shown.into_iter().map(needs::permission).eq(rules.permissions_of(name))
        }
    }
}
