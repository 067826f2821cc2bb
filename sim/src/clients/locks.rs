//! Clients that use locks and elections.

use crate::clients::workload::{Action, ActionResult, Port};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::randomness::Rng;
use crate::recording::words;
use bytes::Bytes;
use quorate_checker::history::{Compare, Keys, Outcome, Put, Relation, Request, Response, Target, Txn};
use quorate_core::kv::lock_queue::{Leader, QueueKey, prefix, queue_key};
use quorate_core::types::{LeaseId, Revision};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// One queue for all locks and elections.
pub(crate) const NAME: &[u8] = b"l";
/// The key that only the lock owner may write.
const GUARDED: &[u8] = b"l.guarded";
/// Lease ids of waiters start here. The number of the operation is added.
const LEASES: i64 = 1 << 40;
/// The maximum number of calls of one client for one lock.
const CALLS_MAX: u64 = 3;
/// Longer than the time in which the checks require that the first waiter is notified.
const SESSION_TTL_S: i64 = 12;
/// The longest wait of a client for a lock. It is longer than any lease, so a client that waits this long
/// sees its own lease expire first.
const MAX_WAIT: Nanos = 60 * SECOND;
/// The longest wait of a client for any other call.
const SHORT_WAIT: Nanos = 3 * SECOND;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
#[display("{step}, with lease {lease:x}")]
pub struct LockCall {
    pub step: LockStep,
    /// 0 for an observer.
    pub lease: i64,
    pub max_wait: Nanos,
}

/// An RPC, with the fencing token if it needs one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum LockStep {
    #[display("lock")]
    Lock,
    #[display("unlock")]
    Unlock,
    #[display("campaign")]
    Campaign,
    #[display("proclaim as the owner since revision {_0}")]
    Proclaim(i64),
    #[display("resign as the owner since revision {_0}")]
    Resign(i64),
    #[display("observe the election")]
    Observe,
    #[display("get the leader of the election")]
    Leader,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
pub enum LockReply {
    /// With the fencing token.
    #[display("owner, with the fencing token {_0}")]
    Owns(Revision),
    #[display("done")]
    Done,
    /// The call has returned an error, or the client has given up.
    #[display("failed")]
    Failed,
}

impl LockCall {
    pub fn key(self) -> Bytes {
        queue_key(&prefix(NAME), LeaseId(self.lease))
    }

    async fn send(self, port: &Port, member: usize) -> LockReply {
        match port.perform(Action::Lock { member, op: port.next_op(), call: self }).await {
            ActionResult::Lock(reply) => reply,
            other => unreachable!("a lock call is answered by its reply, not by {}", words::variant(other)),
        }
    }
}

/// A result or a waiting state that a client reports to the checks.
#[derive(Clone, Debug)]
pub enum Claim {
    /// The client with this queue key waits at a member, for the events of a watch.
    Waits { member: usize, key: Bytes },
    /// The client with this queue key no longer waits.
    Ends { key: Bytes },
    /// The client whose queue key was created at `created` owns the lock at `revision`.
    Owns { created: Revision, revision: Revision },
    /// The lock owner wrote, and replaced a write by the owner with the fencing token `before`.
    Wrote { created: Revision, before: i64 },
    /// An abandoned call has removed the queue key with which its client owns the lock.
    Robbed { created: Revision },
    /// An error says that this queue key (`None`: every queue key) is gone, if it was created at one of these revisions.
    Lost { member: usize, key: Option<Bytes>, created: RangeInclusive<Revision> },
    /// An error says that the lease of the call has ended.
    Expired { member: usize, lease: LeaseId },
    /// An observer was told of a leader. `after`: the create and mod revisions of the previous leader's key.
    Leads { leader: Leader, after: (Revision, Revision) },
}

/// A txn that runs a request only while the queue key with this create revision exists.
fn fenced(place: &QueueKey, request: Request) -> Request {
    let keys = Keys { key: place.key.to_vec(), end: None };
    let compare = Compare { keys, relation: Relation::Equal, target: Target::Create(place.created.0) };
    Request::Txn(Txn { compare: vec![compare], success: vec![request], failure: vec![] })
}

fn claim(port: &Port, claim: Claim) {
    port.mailbox.borrow_mut().claims.push(claim);
}

/// Separates two steps in time, so that a replayed client can execute each at its own moment.
async fn pause(port: &Port, rng: &mut Rng) {
    port.sleep(rng.long_tail(1_000, MILLISECOND)).await;
}

/// Observes an election, or acquires a lock with a lease of its own, uses the lock, and usually releases it.
/// Only an owner keeps its lease alive.
pub async fn use_lock(port: &Port, member: usize, rng: &mut Rng) {
    if rng.permille(200) {
        let max_wait = rng.between(200 * MILLISECOND, SHORT_WAIT);
        let step = *rng.pick(&[LockStep::Observe, LockStep::Observe, LockStep::Leader]);
        LockCall { step, lease: 0, max_wait }.send(port, member).await;
        return;
    }
    let lease = grant(port, member, rng.between(1, 9).cast_signed()).await;
    let Some(lease) = lease else { return };
    let campaigns = rng.permille(500);
    let mut member = member;
    let step = if campaigns { LockStep::Campaign } else { LockStep::Lock };
    let mut has_owned = false;
    for _ in 0..CALLS_MAX {
        pause(port, rng).await;
        let max_wait = match rng.below(4) {
            // The owner abandons a call while its txn is on the way.
            0 | 1 if has_owned => rng.between(MILLISECOND, 10 * MILLISECOND),
            0 => rng.long_tail(MILLISECOND, SHORT_WAIT),
            _ => MAX_WAIT,
        };
        let call = LockCall { step, lease: lease.0, max_wait };
        match call.send(port, member).await {
            LockReply::Owns(created) => {
                has_owned = true;
                let is_over = write_as_owner(port, member, call, created, rng).await;
                // In half of the remaining cases, the client forgets that it owns the lock, and acquires it
                // again.
                if is_over || rng.permille(500) {
                    return;
                }
            }
            // The outcome is unknown, so the client tries again, sometimes at another member.
            _ if rng.permille(700) => member = rng.below(port.members() as u64) as usize,
            _ => return,
        }
        if port.is_stopping() {
            return;
        }
    }
}

/// Uses one long lease for several locks in a row and keeps it alive, as a session of etcd's client does. So no
/// expiry hides a waiter that misses a release.
pub async fn use_session(port: &Port, member: usize, rng: &mut Rng) {
    let Some(LeaseId(lease)) = grant(port, member, SESSION_TTL_S).await else { return };
    let call = |step| LockCall { step, lease, max_wait: 2 * SHORT_WAIT };
    for _ in 0..rng.between(1, CALLS_MAX) {
        pause(port, rng).await;
        if port.is_stopping() {
            return;
        }
        let reply = call(LockStep::Lock).send(port, member).await;
        port.sleep(rng.long_tail(MILLISECOND, 2 * SECOND)).await;
        port.call(member, port.next_op(), Request::LeaseKeepAlive { lease }).await;
        let LockReply::Owns(created) = reply else { return };
        if !write_as_owner(port, member, call(LockStep::Lock), created, rng).await {
            pause(port, rng).await;
            let other = rng.below(port.members() as u64) as usize;
            call(LockStep::Unlock).send(port, other).await;
            return;
        }
    }
}

async fn grant(port: &Port, member: usize, ttl_s: i64) -> Option<LeaseId> {
    let op = port.next_op();
    let lease = LEASES + op.cast_signed();
    let grant = Request::LeaseGrant { lease, ttl_s };
    matches!(port.call(member, op, grant).await, Outcome::Ok { .. }).then_some(LeaseId(lease))
}

/// Writes as the lock owner, and as the leader of an election; then usually releases the lock. Returns
/// whether it did.
async fn write_as_owner(
    port: &Port,
    member: usize,
    acquired: LockCall,
    created: Revision,
    rng: &mut Rng,
) -> bool {
    let (place, campaigns) =
        (&QueueKey { key: acquired.key(), created }, acquired.step == LockStep::Campaign);
    let call = |step| LockCall { step, max_wait: SHORT_WAIT, ..acquired };
    for _ in 0..rng.between(0, 3) {
        port.sleep(rng.long_tail(MILLISECOND, SECOND)).await;
        if rng.permille(500) {
            port.call(member, port.next_op(), Request::LeaseKeepAlive { lease: acquired.lease }).await;
            pause(port, rng).await;
        }
        if campaigns && rng.permille(500) {
            if call(LockStep::Proclaim(created.0)).send(port, member).await != LockReply::Done {
                return false;
            }
            continue;
        }
        let token = place.created.0.to_string().into_bytes();
        let put = Put { key: GUARDED.to_vec(), value: token, prev_kv: true, ..Put::default() };
        let written = port.call(member, port.next_op(), fenced(place, Request::Put(put))).await;
        let Outcome::Ok { response: Response::Txn { succeeded: true, responses, .. }, .. } = written else {
            return false;
        };
        if let [Response::Put { prev_kv: Some(before), .. }] = &responses[..] {
            let before = str::from_utf8(&before.value)
                .ok()
                .and_then(|text| text.parse().ok())
                .expect("only this is written there");
            claim(port, Claim::Wrote { created: place.created, before });
        }
    }
    if rng.permille(300) {
        return false;
    }
    pause(port, rng).await;
    let release = if campaigns { LockStep::Resign(created.0) } else { LockStep::Unlock };
    call(release).send(port, member).await == LockReply::Done
}
