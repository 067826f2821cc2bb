//! The workload of clients. Each client is a future that waits only for the simulated world, through its
//! [`Port`].

use crate::clients::locks::{Claim, use_lock};
use crate::clients::v2;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::randomness::Rng;
use quorate_checker::history::{
    Compare, DeleteRange, Delivery, Key, Keys, OpId, Outcome, Put, Range, Refused, Relation, Request,
    Response, Target, Txn, Watch,
};
use serde::{Deserialize, Serialize};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    rc::Rc,
    task::Poll,
};

/// Clients that send requests. In addition, [`WATCHERS`] clients watch.
pub const CLIENTS: u32 = 8;
pub const WATCHERS: u32 = 4;
/// The number of lease ids that all clients share.
const LEASES: u64 = 9;
/// Ids of long leases start here.
const LONG_LEASES: i64 = 100;
/// How many of a thousand operations concern leases.
const LEASES_PERMILLE: u64 = 250;
/// How many of a thousand operations are preceded by the use of a lock.
const LOCKS_PERMILLE: u64 = 20;
/// After this many operations, a client grants no more long leases.
const EARLY_OPERATIONS: u64 = 20;
/// The number of keys that all clients share: few, so that operations collide.
pub const KEYS: u64 = 24;

/// An action of a client that waits for a result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Action {
    Sleep(Nanos),
    /// Waits until this time.
    Until(Nanos),
    Call {
        member: usize,
        op: OpId,
        request: Request,
    },
    Watch {
        member: usize,
        op: OpId,
        request: Watch,
    },
    V2 {
        member: usize,
        op: OpId,
        call: v2::V2Call,
    },
    /// Waits for the next delivery of a watch, at most for `max_wait`.
    Delivery {
        watch: OpId,
        max_wait: Nanos,
    },
}

/// An action of a client that does not wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Signal {
    Progress { watch: OpId },
    Close { watch: OpId },
}

#[derive(Debug)]
pub enum ActionResult {
    Slept,
    Outcome(Outcome),
    Delivery(Option<Delivery>),
    V2(v2::Outcome),
}

/// Shared by a client and the simulated world.
#[derive(Debug, Default)]
pub struct Mailbox {
    pub action: Option<Action>,
    pub result: Option<ActionResult>,
    pub signals: VecDeque<Signal>,
    /// Set by the world: clients must start no new operations.
    pub stopping: bool,
    /// Set by the world: while faults continue, clients may also close their watches.
    pub ends_watches: bool,
    /// Compactions that the schedule requests from this client.
    pub compactions: u64,
    /// The newest revision that this client has seen.
    pub revision: i64,
    /// Results about locks that the world must check.
    pub claims: Vec<Claim>,
}

#[derive(Clone, Debug)]
pub struct Port {
    pub mailbox: Rc<RefCell<Mailbox>>,
    client: u32,
    /// The number of members that clients know, including removed ones.
    members: Rc<Cell<usize>>,
    ops: Rc<RefCell<u64>>,
}

impl Port {
    #[must_use]
    pub fn new(client: u32, members: Rc<Cell<usize>>) -> Self {
        Self { mailbox: Rc::default(), client, members, ops: Rc::default() }
    }

    /// The client has made the given number of requests before, and has seen this revision.
    pub fn continue_from(&self, ops: u64, revision: i64) {
        *self.ops.borrow_mut() = ops;
        self.mailbox.borrow_mut().revision = revision;
    }

    pub async fn perform(&self, action: Action) -> ActionResult {
        self.mailbox.borrow_mut().action = Some(action);
        poll_fn(|_| self.mailbox.borrow_mut().result.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    pub async fn sleep(&self, time: Nanos) {
        self.perform(Action::Sleep(time)).await;
    }

    pub fn next_op(&self) -> OpId {
        let mut ops = self.ops.borrow_mut();
        *ops += 1;
        u64::from(self.client) * 1_000_000 + *ops
    }

    pub async fn call(&self, member: usize, op: OpId, request: Request) -> Outcome {
        let result = self.perform(Action::Call { member, op, request }).await;
        self.learn(&result);
        match result {
            ActionResult::Outcome(outcome) => outcome,
            other => unreachable!("a call is answered by its outcome, not by {other:?}"),
        }
    }

    /// Remembers the newest revision in a response.
    pub fn learn(&self, result: &ActionResult) {
        if let ActionResult::Outcome(Outcome::Ok { response, .. }) = result {
            let mut mailbox = self.mailbox.borrow_mut();
            mailbox.revision = mailbox.revision.max(response.revision());
        }
    }

    fn revision(&self) -> i64 {
        self.mailbox.borrow().revision
    }

    #[must_use]
    pub fn members(&self) -> usize {
        self.members.get()
    }

    /// The number of this v2 client.
    #[must_use]
    pub const fn v2_number(&self) -> u32 {
        self.client - CLIENTS - WATCHERS
    }

    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.mailbox.borrow().stopping
    }
}

/// The parameters of a run's workload.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadShape {
    /// The maximum pause between two operations of a client.
    pub pause: Nanos,
    pub write_permille: u64,
    pub value_bytes: u64,
    /// Clients use leases. An expiry is not an operation of any client, so a search for a valid order
    /// (`--search`) needs runs without leases.
    pub leases: bool,
}

fn key(rng: &mut Rng) -> Key {
    // Half of all requests go to a quarter of the keys.
    let number = if rng.permille(500) { rng.below(KEYS / 4) } else { rng.below(KEYS) };
    format!("k{number:02}").into_bytes()
}

fn keys(rng: &mut Rng) -> Keys {
    let key = key(rng);
    let end = match rng.below(6) {
        0..=2 => None,
        3 => Some(Vec::new()),
        _ => {
            let mut end = key.clone();
            *end.last_mut().expect("not empty") += rng.below(9) as u8;
            Some(end)
        }
    };
    Keys { key, end }
}

fn value(op: OpId, index: u64, shape: WorkloadShape, rng: &mut Rng) -> Vec<u8> {
    let mut value = format!("{op}.{index}").into_bytes();
    if rng.permille(100) {
        value.resize(value.len() + shape.value_bytes as usize, b'.');
    }
    value
}

fn put(key: Key, value: Vec<u8>, shape: WorkloadShape, rng: &mut Rng) -> Put {
    let put = Put { key, value, prev_kv: rng.permille(300), ..Put::default() };
    if !shape.leases {
        return put;
    }
    match rng.below(20) {
        0..=5 => Put { lease: lease(rng), ..put },
        6 => Put { ignore_lease: true, ..put },
        _ => put,
    }
}

/// One of a few lease ids that all clients share.
fn lease(rng: &mut Rng) -> i64 {
    rng.below(LEASES).cast_signed() - 2
}

/// A request for a lease, mostly a short one. `long`: the id of a long lease that gets no keepalives, so that
/// it expires during the run, even if the leader changes.
fn lease_request(long: Option<i64>, rng: &mut Rng) -> Request {
    if let Some(lease) = long.filter(|_| rng.permille(300)) {
        return Request::LeaseGrant { lease, ttl_s: rng.between(10, 40).cast_signed() };
    }
    // 0 means no lease.
    let lease = match lease(rng) {
        0 => LEASES.cast_signed(),
        id => id,
    };
    match rng.below(20) {
        0..=5 => Request::LeaseGrant { lease, ttl_s: rng.between(1, 6).cast_signed() },
        6 => Request::LeaseRevoke { lease },
        7..=9 => Request::LeaseTimeToLive { lease },
        _ => Request::LeaseKeepAlive { lease },
    }
}

/// A revision to read or watch from, sometimes compacted or in the future.
fn some_revision(known: i64, rng: &mut Rng) -> i64 {
    match rng.below(10) {
        0 => known + rng.long_tail(0, 40).cast_signed(),
        _ => (known - rng.long_tail(0, 200).cast_signed()).max(1),
    }
}

fn range(known: i64, rng: &mut Rng) -> Range {
    Range {
        keys: keys(rng),
        revision: if rng.permille(250) { some_revision(known, rng) } else { 0 },
        limit: if rng.permille(200) { rng.between(1, 4).cast_signed() } else { 0 },
        serializable: rng.permille(250),
        keys_only: rng.permille(100),
        count_only: rng.permille(100),
        ..Range::default()
    }
}

fn compare(known: i64, rng: &mut Rng) -> Compare {
    let relation = *rng.pick(&[Relation::Equal, Relation::NotEqual, Relation::Greater, Relation::Less]);
    let target = match rng.below(5) {
        4 => Target::Lease(rng.below(LEASES).cast_signed() - 2),
        0 => Target::Version(rng.below(3).cast_signed()),
        1 => Target::Create((known - rng.long_tail(0, 60).cast_signed()).max(0)),
        2 => Target::Mod((known - rng.long_tail(0, 60).cast_signed()).max(0)),
        _ => Target::Value(format!("{}", rng.between(1, 8)).into_bytes()),
    };
    let keys = if rng.permille(800) { Keys { key: key(rng), end: None } } else { keys(rng) };
    Compare { keys, relation, target }
}

/// Operations of a txn. No key is written twice in all branches together, as etcd requires.
fn branch(
    op: OpId,
    index: &mut u64,
    depth: u32,
    free: &mut Vec<u64>,
    known: i64,
    shape: WorkloadShape,
    rng: &mut Rng,
) -> Vec<Request> {
    let mut requests = Vec::new();
    for _ in 0..rng.between(0, 3) {
        *index += 1;
        let request = match rng.below(10) {
            0..=4 if !free.is_empty() => {
                let number = free.swap_remove(rng.below(free.len() as u64) as usize);
                let key = format!("k{number:02}").into_bytes();
                Request::Put(put(key, value(op, *index, shape, rng), shape, rng))
            }
            5 if !free.is_empty() => {
                let number = free.swap_remove(rng.below(free.len() as u64) as usize);
                let key = format!("k{number:02}").into_bytes();
                Request::DeleteRange(DeleteRange {
                    keys: Keys { key, end: None },
                    prev_kv: rng.permille(300),
                })
            }
            6 if depth > 0 => Request::Txn(txn(op, index, depth - 1, free, known, shape, rng)),
            _ => Request::Range(Range { revision: 0, serializable: false, ..range(known, rng) }),
        };
        requests.push(request);
    }
    requests
}

fn txn(
    op: OpId,
    index: &mut u64,
    depth: u32,
    free: &mut Vec<u64>,
    known: i64,
    shape: WorkloadShape,
    rng: &mut Rng,
) -> Txn {
    let compare = (0..rng.below(3)).map(|_| compare(known, rng)).collect();
    let success = branch(op, index, depth, free, known, shape, rng);
    let failure = branch(op, index, depth, free, known, shape, rng);
    Txn { compare, success, failure }
}

fn request(op: OpId, known: i64, shape: WorkloadShape, rng: &mut Rng) -> Request {
    if !rng.permille(shape.write_permille) {
        return Request::Range(range(known, rng));
    }
    match rng.below(100) {
        0..=54 => Request::Put(put(key(rng), value(op, 0, shape, rng), shape, rng)),
        55..=67 => Request::DeleteRange(DeleteRange { keys: keys(rng), prev_kv: rng.permille(300) }),
        68..=97 => Request::Txn(txn(op, &mut 0, 1, &mut (0..KEYS).collect(), known, shape, rng)),
        _ => Request::Compact { revision: (known - rng.long_tail(0, 150).cast_signed()).max(1) },
    }
}

/// A client that sends requests until the run stops it.
pub async fn operate(port: Port, mut rng: Rng, mut lock_rng: Rng, shape: WorkloadShape) {
    let mut member = rng.below(port.members() as u64) as usize;
    port.sleep(rng.below(shape.pause)).await;
    while !port.is_stopping() {
        if shape.leases && rng.permille(LOCKS_PERMILLE) {
            use_lock(&port, member, &mut lock_rng).await;
            port.sleep(rng.long_tail(MILLISECOND, shape.pause)).await;
        }
        let op = port.next_op();
        let known = port.revision();
        let asked_to_compact = {
            let mut mailbox = port.mailbox.borrow_mut();
            mailbox.compactions.checked_sub(1).map(|left| mailbox.compactions = left).is_some()
        };
        let request = if asked_to_compact {
            Request::Compact { revision: known.max(1) }
        } else if shape.leases && rng.permille(LEASES_PERMILLE) {
            let is_early = *port.ops.borrow() < EARLY_OPERATIONS;
            lease_request(is_early.then(|| LONG_LEASES + i64::from(port.client)), &mut rng)
        } else {
            request(op, known, shape, &mut rng)
        };
        let outcome = port.call(member, op, request).await;
        let failed = matches!(&outcome, Outcome::Unknown | Outcome::Refused(Refused::Other(_)));
        if failed || rng.permille(50) {
            member = rng.below(port.members() as u64) as usize;
        }
        let pause = if failed { 150 * MILLISECOND } else { 0 };
        port.sleep(pause + rng.long_tail(MILLISECOND, shape.pause)).await;
    }
}

/// A client that watches, resumes after an interruption, and sometimes closes its watch.
pub async fn observe(port: Port, mut rng: Rng) {
    port.sleep(rng.below(500 * MILLISECOND)).await;
    let mut last = port.revision();
    let mut template = new_watch(&mut rng);
    if last > 0 {
        template.start_revision = last + 1;
    }
    loop {
        let op = port.next_op();
        let member = rng.below(port.members() as u64) as usize;
        let request = Watch { start_revision: template.start_revision, ..template.clone() };
        match port.perform(Action::Watch { member, op, request }).await {
            ActionResult::Outcome(Outcome::Ok { response: Response::Watch { revision }, .. }) => {
                last = last.max(revision)
            }
            ActionResult::Outcome(_) => {
                if port.is_stopping() {
                    return;
                }
                port.sleep(rng.between(100 * MILLISECOND, 400 * MILLISECOND)).await;
                continue;
            }
            other => unreachable!("a watch is answered by its outcome, not by {other:?}"),
        }
        if rng.permille(400) {
            port.mailbox.borrow_mut().signals.push_back(Signal::Progress { watch: op });
        }
        let ends_watches = rng.below(60);
        let mut next = template.start_revision.max(0);
        for count in 0_u64.. {
            let max_wait = rng.between(200 * MILLISECOND, 2_000 * MILLISECOND);
            let ActionResult::Delivery(delivery) =
                port.perform(Action::Delivery { watch: op, max_wait }).await
            else {
                unreachable!("a delivery was asked for")
            };
            match delivery {
                Some(Delivery::Events { events, .. }) => {
                    if let Some(event) = events.last() {
                        next = event.kv.mod_revision + 1;
                        last = last.max(event.kv.mod_revision);
                    }
                }
                Some(Delivery::Progress { revision }) => next = next.max(revision + 1),
                Some(Delivery::Compacted { compact_revision }) => {
                    next = compact_revision;
                    break;
                }
                Some(Delivery::Closed) => break,
                None => {}
            }
            if rng.permille(60) {
                port.mailbox.borrow_mut().signals.push_back(Signal::Progress { watch: op });
            }
            if count > ends_watches && port.mailbox.borrow().ends_watches {
                port.mailbox.borrow_mut().signals.push_back(Signal::Close { watch: op });
                break;
            }
        }
        if rng.permille(600) {
            template.start_revision = next;
        } else {
            template = new_watch(&mut rng);
            template.start_revision = if rng.permille(500) { 0 } else { some_revision(last, &mut rng) };
        }
    }
}

fn new_watch(rng: &mut Rng) -> Watch {
    Watch {
        // All keys of clients. Keys before them may be damaged in memory (`MemoryRot`), and members may
        // return anything for those.
        keys: if rng.permille(400) { Keys { key: b"k".to_vec(), end: Some(Vec::new()) } } else { keys(rng) },
        start_revision: 0,
        prev_kv: rng.permille(300),
        no_put: rng.permille(100),
        no_delete: rng.permille(100),
    }
}
