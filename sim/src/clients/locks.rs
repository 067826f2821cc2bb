//! Clients that use locks and elections. They run the code of these services, [`quorate_core::kv::lock_queue`],
//! with a simulated member as the backend.

use crate::clients::convert;
use crate::clients::workload::{Action, ActionResult, Port, Signal};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::randomness::Rng;
use bytes::Bytes;
use quorate_checker::history::{
    Compare, DeleteRange, Delivery, Event, Keys, OpId, Outcome, Put, Relation, Request, Response, Target,
    Txn, Watch,
};
use quorate_core::command::{self, CompareTarget, TxnReply};
use quorate_core::kv::lock_queue::{
    self, Acquisition, Leader, Observation, Ownership, QueueKey, Source, Waiter, WaiterEffect, WaiterInput,
    below, leader_query, prefix,
};
use quorate_core::types::{LeaseId, Revision};
use std::collections::VecDeque;

/// One queue for all locks and elections.
pub(crate) const NAME: &[u8] = b"l";
/// The key that only the lock owner may write.
const GUARDED: &[u8] = b"l.guarded";
/// Lease ids of waiters start here. The number of the operation is added.
const LEASES: i64 = 1 << 40;
/// The maximum number of calls of one client for one lock.
const CALLS_MAX: u64 = 3;
/// Attempts to remove the queue key when a client gives up, as in production.
const LEAVE_ATTEMPTS: usize = 3;
/// The longest wait of a client for a lock. It is longer than any lease, so a client that waits this long
/// sees its own lease expire first.
const MAX_WAIT: Nanos = 60 * SECOND;
/// The longest time between the query of a waiter and its watch.
const WATCH_DELAY_MAX: Nanos = SECOND;

/// A result or a waiting state that a client reports to the checks.
#[derive(Clone, Debug)]
pub enum Claim {
    /// The client with this queue key waits at a member, for the events of a watch.
    Waits { member: usize, key: Bytes, watch: OpId },
    /// The client with this queue key no longer waits.
    Ends { key: Bytes },
    /// The client whose queue key was created at `created` owns the lock at `revision`.
    Owns { created: Revision, revision: Revision },
    /// The lock owner wrote, and replaced a write by the owner with the fencing token `before`.
    Wrote { created: Revision, before: i64 },
    /// An abandoned call has removed the queue key with which its client owns the lock.
    Robbed { created: Revision },
    /// An observer was told of a leader. `after`: the create and mod revisions of the previous leader's key.
    Leads { leader: Leader, after: (Revision, Revision) },
}

fn queue() -> Keys {
    let range = below(&prefix(NAME));
    Keys { key: range.key.to_vec(), end: Some(range.end.to_vec()) }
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

async fn run_txn(port: &Port, member: usize, txn: &command::Txn) -> Option<TxnReply> {
    match port.call(member, port.next_op(), Request::Txn(convert::checker_txn(txn))).await {
        Outcome::Ok { response, .. } => Some(convert::txn_reply(&response)),
        _ => None,
    }
}

/// Observes an election, or acquires a lock with a lease of its own without keepalives, uses the lock, and
/// usually releases it.
pub async fn use_lock(port: &Port, member: usize, rng: &mut Rng) {
    if rng.permille(200) {
        return observe(port, member, rng).await;
    }
    let lease = grant(port, member, rng).await;
    let Some(lease) = lease else { return };
    let campaigns = rng.permille(500);
    let mut member = member;
    let mut owned = None;
    for _ in 0..CALLS_MAX {
        pause(port, rng).await;
        let value = campaigns.then(|| port.next_op().to_string().into());
        let acquisition = Acquisition { name: NAME.into(), lease: Some(lease), value };
        match acquire(port, member, acquisition, owned, rng).await {
            Some(Some(ownership)) => {
                owned = Some(ownership.queue_key.created);
                let is_over = write_as_owner(port, member, &ownership, campaigns, rng).await;
                // In half of the remaining cases, the client forgets that it owns the lock, and acquires it
                // again.
                if is_over || rng.permille(500) {
                    return;
                }
            }
            Some(None) => return,
            // The outcome is unknown, so the client tries again, sometimes at another member.
            None if rng.permille(700) => member = rng.below(port.members() as u64) as usize,
            None => return,
        }
        if port.is_stopping() {
            return;
        }
    }
}

async fn grant(port: &Port, member: usize, rng: &mut Rng) -> Option<LeaseId> {
    let op = port.next_op();
    let lease = LEASES + op.cast_signed();
    let grant = Request::LeaseGrant { lease, ttl_s: rng.between(1, 9).cast_signed() };
    matches!(port.call(member, op, grant).await, Outcome::Ok { .. }).then_some(LeaseId(lease))
}

/// A call of `Lock` or `Campaign`, as a member executes it. `None`: it failed, or the client gave up.
/// `owned`: the fencing token from an earlier call with the same lease.
async fn acquire(
    port: &Port,
    member: usize,
    acquisition: Acquisition,
    owned: Option<Revision>,
    rng: &mut Rng,
) -> Option<Option<Ownership>> {
    let max_wait = if rng.permille(250) { rng.long_tail(MILLISECOND, 3 * SECOND) } else { MAX_WAIT };
    let (mut waiter, mut next) = Waiter::new(acquisition);
    let mut waits = None;
    let ownership = loop {
        let input = match next {
            WaiterEffect::Done(ownership) => break Some(ownership),
            WaiterEffect::GrantLease { .. } => grant(port, member, rng).await.map(WaiterInput::Lease),
            WaiterEffect::Txn(txn) => run_txn(port, member, &txn).await.map(WaiterInput::Txn),
            WaiterEffect::Watch { keys, from } => {
                // The queue may change between the query and the watch.
                port.sleep(rng.long_tail(1_000, WATCH_DELAY_MAX)).await;
                let key = waits.get_or_insert_with(|| keys[1].clone());
                let watch = port.next_op();
                claim(port, Claim::Waits { member, key: key.clone(), watch });
                change_of(port, member, watch, &keys, from, max_wait).await.then_some(WaiterInput::Changed)
            }
        };
        pause(port, rng).await;
        match input {
            Some(input) => next = waiter.step(input),
            None => break None,
        }
    };
    if let Some(key) = waits {
        claim(port, Claim::Ends { key });
    }
    if let Some(Some(ownership)) = &ownership {
        claim(port, Claim::Owns { created: ownership.queue_key.created, revision: ownership.owned_at });
    }
    let is_received = ownership.is_some() && !rng.permille(if owned.is_some() { 500 } else { 50 });
    if let Some(leave) = waiter.leave().filter(|_| !is_received) {
        for _ in 0..LEAVE_ATTEMPTS {
            if let Some(reply) = run_txn(port, member, &leave).await {
                let is_removed =
                    |created: &Revision| leave.compare[0].target == CompareTarget::Create(*created);
                if let Some(created) = owned.filter(|_| reply.succeeded).filter(is_removed) {
                    claim(port, Claim::Robbed { created });
                }
                break;
            }
            pause(port, rng).await;
        }
    }
    ownership.filter(|_| is_received)
}

/// Waits until one of the keys is deleted, or until a compaction may have hidden such a deletion. Returns
/// false if the client gave up or the member ended.
async fn change_of(
    port: &Port,
    member: usize,
    watch: OpId,
    keys: &[Bytes; 2],
    from: Revision,
    max_wait: Nanos,
) -> bool {
    let request = Watch { keys: queue(), start_revision: from.0, no_put: true, ..Watch::default() };
    let ActionResult::Outcome(Outcome::Ok { .. }) =
        port.perform(Action::Watch { member, op: watch, request }).await
    else {
        return false;
    };
    let is_one = |event: &Event| keys.iter().any(|key| *key == event.kv.key);
    let has_changed = loop {
        match port.perform(Action::Delivery { watch, max_wait }).await {
            ActionResult::Delivery(Some(Delivery::Events { events, .. })) if events.iter().any(is_one) => {
                break true;
            }
            ActionResult::Delivery(Some(Delivery::Events { .. } | Delivery::Progress { .. })) => {}
            ActionResult::Delivery(Some(Delivery::Compacted { .. })) => return true,
            ActionResult::Delivery(Some(Delivery::Closed)) => return false,
            _ => break false,
        }
    };
    port.mailbox.borrow_mut().signals.push_back(Signal::Close { watch });
    has_changed
}

/// Writes as the lock owner, and as the leader of an election; then usually releases the lock. Returns
/// whether it did.
async fn write_as_owner(
    port: &Port,
    member: usize,
    ownership: &Ownership,
    campaigns: bool,
    rng: &mut Rng,
) -> bool {
    let Ownership { queue_key: place, lease, .. } = ownership;
    for _ in 0..rng.between(0, 3) {
        port.sleep(rng.long_tail(MILLISECOND, SECOND)).await;
        if campaigns && rng.permille(500) {
            let value = port.next_op().to_string().into();
            if !run_txn(port, member, &lock_queue::replace(place, *lease, value))
                .await
                .is_some_and(|reply| reply.succeeded)
            {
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
    if campaigns {
        return run_txn(port, member, &lock_queue::remove(place)).await.is_some();
    }
    let unlock = DeleteRange { keys: Keys { key: place.key.to_vec(), end: None }, prev_kv: false };
    matches!(port.call(member, port.next_op(), Request::DeleteRange(unlock)).await, Outcome::Ok { .. })
}

/// A call of `Observe`, until the client has seen enough leaders.
async fn observe(port: &Port, member: usize, rng: &mut Rng) {
    let max_wait = rng.between(200 * MILLISECOND, 3 * SECOND);
    let mut observation = Observation::new(NAME);
    let mut open = None;
    let mut changes = VecDeque::new();
    let mut after = (Revision(0), Revision(0));
    let mut wanted = rng.between(1, 12);
    while wanted > 0 {
        let (leader, source) = match open {
            None => {
                let Some(reply) = run_txn(port, member, &leader_query(NAME)).await else { return };
                observation.on_queried(&reply)
            }
            Some(watch) => match changes.pop_front() {
                Some((revision, event)) => observation.on_change(Some((revision, &event))),
                None => match port.perform(Action::Delivery { watch, max_wait }).await {
                    ActionResult::Delivery(Some(Delivery::Events { revision, events })) => {
                        changes.extend(
                            events.iter().map(|event| (Revision(revision), convert::watch_event(event))),
                        );
                        continue;
                    }
                    ActionResult::Delivery(Some(Delivery::Progress { .. })) => continue,
                    ActionResult::Delivery(Some(Delivery::Compacted { .. })) => {
                        open = None;
                        observation.on_change(None)
                    }
                    ActionResult::Delivery(Some(Delivery::Closed)) => return,
                    _ => break,
                },
            },
        };
        if let Some(leader) = leader {
            wanted -= 1;
            let input = (leader.kv.create_revision(), leader.kv.mod_revision());
            claim(port, Claim::Leads { leader, after });
            after = input;
        }
        if source == Source::Same {
            continue;
        }
        if let Some(watch) = open.take() {
            port.mailbox.borrow_mut().signals.push_back(Signal::Close { watch });
        }
        changes.clear();
        pause(port, rng).await;
        if let Source::Watch(request) = source {
            let watch = port.next_op();
            let keys = Keys {
                key: request.range.key.to_vec(),
                end: Some(request.range.end.to_vec()).filter(|end| !end.is_empty()),
            };
            let request = Watch {
                keys,
                start_revision: request.start_revision.0,
                no_delete: request.no_delete,
                ..Watch::default()
            };
            let ActionResult::Outcome(Outcome::Ok { .. }) =
                port.perform(Action::Watch { member, op: watch, request }).await
            else {
                return;
            };
            open = Some(watch);
        }
    }
    if let Some(watch) = open {
        port.mailbox.borrow_mut().signals.push_back(Signal::Close { watch });
    }
}
