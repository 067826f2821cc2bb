//! The RPCs of Lock and Election. They are not in the history, but the writes of their handlers are.

use crate::clients::backend::SimBackend;
use crate::clients::convert;
use crate::clients::effect::{Effect, QueueEvent, emit, sleep};
use crate::clients::event::{CallEvent, ClientEvent};
use crate::clients::frontend::Frontend;
use crate::clients::locks::{Claim, LockCall, LockReply, LockStep, NAME};
use crate::clients::rpc::{Channel, check_header, decode, require};
use crate::clients::sessions::LockOperation;
use crate::clients::timer::ClientTimer;
use crate::clients::workload::ActionResult;
use crate::engine::checker::Checker;
use crate::engine::clock::SECOND;
use crate::engine::text::{Text, about};
use bytes::Bytes;
use futures::future::{Either, select};
use prost::Message as _;
use quorate_checker::history::OpId;
use quorate_core::command::{Command, Range};
use quorate_core::kv::lock_queue::{Leader, QueueKey, below, prefix, remove};
use quorate_core::kv::mvcc::EncodedKeyValue;
use quorate_core::types::{LeaseId, Revision};
use quorate_messages::revision_of;
use quorate_web::backend::Backend as _;
use quorate_web::proto::v3electionpb::{self as election, CampaignRequest, LeaderKey, ProclaimRequest};
use quorate_web::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use std::convert::Infallible;
use std::pin::pin;

/// A handler must try this often to remove its queue key.
const REMOVALS_MIN: u32 = 3;

impl Frontend<'_> {
    pub fn invoke_lock(&mut self, client: usize, member: usize, op: OpId, call: LockCall) {
        let world = &mut *self.world;
        let text = || Text::from(call.to_string()).with(call.key().to_vec());
        world.trace.record(|recording| recording.add_any_call(member, op, text()));
        let owned = self.sessions.fencing_tokens.get(&call.lease).copied();
        let operation = LockOperation {
            client,
            member,
            call,
            owned,
            written: None,
            failed_writes: 0,
            arrived: Revision(0),
            ended: false,
        };
        self.sessions.locks.insert(op, operation);
        let latency = world.client_latency();
        world.after(latency, ClientTimer::LockRequest { member, op });
        world.after(call.max_wait, ClientTimer::LockReply { op, reply: LockReply::Failed });
    }

    pub fn on_lock_request(&mut self, member: usize, op: OpId) {
        let LockOperation { call, ended, .. } = self.sessions.locks[&op];
        if ended || !self.serves(member, self.world.members[member].incarnation) {
            return self.sessions.break_call(self.world, op);
        }
        self.sessions.locks.get_mut(&op).expect("just seen").arrived =
            self.world.members.process(member).view.revision();
        let credentials = self.credentials(op, None);
        let worker = self.worker(member);
        let channel = worker.connect(op, credentials, op.is_multiple_of(3).then_some(call.max_wait / 2));
        let reply = send(channel, worker.backend.clone(), op, call);
        self.begin_call(member, op, async { Effect::LockReply(reply.await.unwrap_or(LockReply::Failed)) });
    }

    /// If `op` is a lock call, adds the write of its handler to the history, as an operation of its own.
    pub fn record_lock_write(&mut self, op: OpId, command: &Command) -> Option<OpId> {
        let &LockOperation { member, call, owned, .. } = self.sessions.locks.get(&op)?;
        if let (LockStep::Lock | LockStep::Campaign, Some(created), Command::Txn(txn)) =
            (call.step, owned, command)
            && *txn == remove(&QueueKey { key: call.key(), created })
        {
            self.events.push_back(ClientEvent::Lock(Claim::Robbed { created }));
        }
        Some(self.sessions.record_unanswered(self.world.now, member, convert::lock_write(command)))
    }

    /// Reports the claim of an error that only locks and elections have. Does nothing for other calls.
    pub fn on_lock_error(&mut self, op: OpId, text: &str) {
        let Some(&LockOperation { member, call, written, arrived, .. }) = self.sessions.locks.get(&op) else {
            return;
        };
        let key = Some(call.key());
        let earlier = Revision(0)..=written.unwrap_or(arrived);
        let claim = match (text, call.step) {
            ("election: not leader", LockStep::Proclaim(created)) => {
                // A script repeats the token of the recorded run, although its key may now be older.
                Claim::Lost { member, key, created: Revision(created)..=Revision(created) }
            }
            ("election: not leader", LockStep::Campaign) | ("mutex: session is expired", LockStep::Lock) => {
                Claim::Lost { member, key, created: earlier }
            }
            ("election: no leader", LockStep::Leader) => Claim::Lost { member, key: None, created: earlier },
            ("etcdserver: requested lease not found", _) => {
                Claim::Expired { member, lease: LeaseId(call.lease) }
            }
            ("election: not leader" | "election: no leader" | "mutex: session is expired", _) => {
                let event = CallEvent::Wrong(format!("fails with the error of another method: {text}"));
                return self.events.push_back(ClientEvent::Call { member, op, event });
            }
            _ => return,
        };
        self.events.push_back(ClientEvent::Lock(claim));
    }

    pub fn on_queue_event(&mut self, op: OpId, event: QueueEvent) {
        let Some(operation) = self.sessions.locks.get_mut(&op) else { return };
        match event {
            QueueEvent::Written(revision) => operation.written = operation.written.or(Some(revision)),
            QueueEvent::WriteFailed => operation.failed_writes += 1,
            QueueEvent::Answered => operation.written = None,
        }
    }

    /// When the last task of a failed call ends, the queue key that it has created must be gone. At the end of
    /// the run, the expiry of the lease would hide such a key.
    pub fn check_queue_key(&mut self, member: usize, op: OpId) {
        let Some(operation) = self.sessions.locks.get_mut(&op) else { return };
        let process = self.world.members.process(member);
        let Some(created) = operation.written.take_if(|_| !self.workers[&member].has_tasks(op)) else {
            return;
        };
        let (status, failed) = (process.log.status(), operation.failed_writes);
        // With a tiny budget and no leader, an attempt can time out before it is proposed.
        let may_lack_room = self.world.parameters.tiny && (failed > 0 || status.leader.is_none());
        if failed >= REMOVALS_MIN || may_lack_room || status.is_learner {
            return;
        }
        let queue = Range { range: below(&prefix(NAME)), ..Range::default() };
        let Some(queue) = self.world.members[member].peek(&queue) else { return };
        if queue.kvs.iter().any(|kv| kv.create_revision() == created) {
            let text = about!(
                [member, op, created],
                "{member} ends lock call {op} without success, but leaves its queue key of revision \
                 {created} after {failed} attempts to remove it"
            );
            self.world.verdict.report(Checker::Cleanup, text);
        }
    }

    pub fn on_lock_reply(&mut self, op: OpId, reply: LockReply) {
        let Some(operation) = self.sessions.locks.get_mut(&op).filter(|of| !of.ended) else { return };
        operation.ended = true;
        let LockOperation { client, member, call, .. } = *operation;
        match reply {
            LockReply::Owns(created) => drop(self.sessions.fencing_tokens.insert(call.lease, created)),
            LockReply::Failed => self.world.after(0, ClientTimer::Leave { member, op }),
            LockReply::Done => {}
        }
        let is_ok = reply != LockReply::Failed;
        self.world.trace.record(|recording| recording.add_any_return(op, is_ok, &reply.to_string()));
        self.events.push_back(ClientEvent::Lock(Claim::Ends { key: call.key() }));
        self.resume_client(client, ActionResult::Lock(reply));
    }
}

async fn send(channel: Channel, backend: SimBackend, op: OpId, call: LockCall) -> Option<LockReply> {
    let (name, lease, value) = (Bytes::from(NAME), call.lease, Bytes::from(op.to_string()));
    let leader = |rev| Some(LeaderKey { name: NAME.into(), key: call.key(), rev, lease });
    let (method, request) = match call.step {
        LockStep::Lock => ("Lock", LockRequest { name, lease }.encode_to_vec()),
        LockStep::Unlock => ("Unlock", UnlockRequest { key: call.key() }.encode_to_vec()),
        LockStep::Campaign => ("Campaign", CampaignRequest { name, lease, value }.encode_to_vec()),
        LockStep::Proclaim(at) => ("Proclaim", ProclaimRequest { leader: leader(at), value }.encode_to_vec()),
        LockStep::Resign(at) => ("Resign", election::ResignRequest { leader: leader(at) }.encode_to_vec()),
        LockStep::Observe => ("Observe", election::LeaderRequest { name }.encode_to_vec()),
        LockStep::Leader => ("Leader", election::LeaderRequest { name }.encode_to_vec()),
    };
    let is_lock = matches!(call.step, LockStep::Lock | LockStep::Unlock);
    let service = if is_lock { "v3lockpb.Lock" } else { "v3electionpb.Election" };
    let mut responses = channel.send(&format!("/{service}/{method}"), request).await.ok()?;
    emit(Effect::Queue(QueueEvent::Answered));
    let (mut reply, mut after) = (LockReply::Done, (Revision(0), Revision(0)));
    loop {
        let read = match select(pin!(responses.read()), pin!(miss_leader(&backend, call, after))).await {
            Either::Left((read, _)) => read,
            Either::Right((never, _)) => match never {},
        };
        let Some(messages) = read.ok()? else { break };
        for message in messages {
            check_header(&message);
            match call.step {
                LockStep::Lock => reply = LockReply::Owns(claim_lock(&backend, &decode(message))?),
                LockStep::Campaign => {
                    reply = LockReply::Owns(claim_election(&backend, call, decode(message))?)
                }
                LockStep::Observe | LockStep::Leader => after = claim_leader(decode(message), after),
                LockStep::Unlock | LockStep::Proclaim(_) | LockStep::Resign(_) => {
                    check_change(&backend, op, call, decode(message))?
                }
            }
        }
    }
    Some(reply)
}

fn queue_at(backend: &SimBackend, revision: Revision) -> Option<Vec<EncodedKeyValue>> {
    let range = Range { range: below(&prefix(NAME)), revision, ..Range::default() };
    Some(backend.current().range(&range).ok()?.kvs)
}

/// Reports whenever an observer has not heard of the current leader for a second. `told`: the revisions of
/// its newest key.
async fn miss_leader(backend: &SimBackend, call: LockCall, told: (Revision, Revision)) -> Infallible {
    // The first response needs a leader, and a member that has caught up.
    if call.step != LockStep::Observe || told.0 == Revision(0) {
        return std::future::pending().await;
    }
    let leader = || {
        let queue = queue_at(backend, Revision(0))?;
        queue.iter().map(|kv| (kv.create_revision(), kv.mod_revision())).min().filter(|leader| *leader > told)
    };
    loop {
        let before = leader();
        sleep(SECOND).await;
        if let Some((_, revision)) = before.filter(|_| before == leader()) {
            emit(Effect::Call(CallEvent::Late(format!(
                "observes, but is not told of the leader of revision {revision}"
            ))));
        }
    }
}

/// At the revision of its response, a call must have had its effect.
fn check_change(backend: &SimBackend, op: OpId, call: LockCall, response: UnlockResponse) -> Option<()> {
    let revision = Revision(revision_of(response.header.as_ref()));
    let own = queue_at(backend, revision)?.into_iter().find(|kv| kv.key() == call.key());
    let is_done = match call.step {
        LockStep::Proclaim(created) => own.is_some_and(|kv| {
            kv.create_revision().0 == created && kv.value() == op.to_string() && kv.lease().0 == call.lease
        }),
        LockStep::Resign(created) => own.is_none_or(|kv| kv.create_revision().0 != created),
        _ => own.is_none(),
    };
    require(is_done, || format!("succeeds at revision {revision}, but its queue key does not show this"));
    Some(())
}

/// Returns the fencing token, which the response does not contain.
fn claim_lock(backend: &SimBackend, response: &LockResponse) -> Option<Revision> {
    let revision = Revision(revision_of(response.header.as_ref()));
    let own = queue_at(backend, revision)?.into_iter().find(|kv| kv.key() == response.key);
    let created = own.map_or(Revision(0), |kv| kv.create_revision());
    emit(Effect::Claim(Claim::Owns { created, revision }));
    Some(created)
}

/// The response does not tell when the client has won. Its key may be gone by now, but no older one exists.
fn claim_election(
    backend: &SimBackend,
    call: LockCall,
    response: election::CampaignResponse,
) -> Option<Revision> {
    let leader = response.leader.expect("a campaign returns its key");
    require(leader.name == NAME && leader.key == call.key() && leader.lease == call.lease, || {
        "returns the key of another election or lease".into()
    });
    let created = Revision(leader.rev);
    let revision = backend.current().revision();
    if queue_at(backend, revision)?.iter().any(|kv| kv.create_revision() <= created) {
        emit(Effect::Claim(Claim::Owns { created, revision }));
    }
    Some(created)
}

/// Returns `after` for the next leader.
fn claim_leader(response: election::LeaderResponse, after: (Revision, Revision)) -> (Revision, Revision) {
    let kv = EncodedKeyValue(response.kv.expect("a leader has a key").encode_to_vec().into());
    let next = (kv.create_revision(), kv.mod_revision());
    let leader = Leader { kv, revision: Revision(revision_of(response.header.as_ref())) };
    emit(Effect::Claim(Claim::Leads { leader, after }));
    next
}
