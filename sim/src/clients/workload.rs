//! The workload of clients. Each client is a future that waits only for the simulated world, through its
//! [`Port`].

use crate::clients::locks::{Claim, LockCall, LockReply, use_lock, use_session};
use crate::clients::requests::{LONG_LEASES, RequestDraw, Seen, lease_request, new_watch};
use crate::clients::v2;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::randomness::Rng;
use crate::recording::words;
use crate::setting::mix::{Mix, WorkloadShape};
use quorate_checker::history::{Delivery, OpId, Outcome, Refused, Request, Response, Watch};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

/// Clients that send requests. In addition, [`WATCHERS`] clients watch.
pub const CLIENTS: u32 = 8;
pub const WATCHERS: u32 = 4;
/// How many of a thousand operations concern leases.
const LEASES_PERMILLE: u64 = 250;
/// How many of a thousand operations are preceded by the use of a lock.
const LOCKS_PERMILLE: u64 = 20;
/// After this many operations, a client grants no more long leases.
const EARLY_OPERATIONS: u64 = 20;

/// An action of a client that waits for a result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Waits for this long.
    Sleep(Nanos),
    /// Waits until this time.
    Until(Nanos),
    /// Sends a request for keys or leases.
    Call { member: usize, op: OpId, request: Request },
    /// Opens a watch.
    Watch { member: usize, op: OpId, request: Watch },
    /// Sends a request of the v2 API.
    V2 { member: usize, op: OpId, call: v2::V2Call },
    /// Sends a request for a lock or an election.
    Lock { member: usize, op: OpId, call: LockCall },
    /// Waits for the next delivery of a watch, at most for `max_wait`.
    Delivery { watch: OpId, max_wait: Nanos },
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
    Lock(LockReply),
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
            other => unreachable!("a call is answered by its outcome, not by {}", words::variant(other)),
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

    pub fn members(&self) -> usize {
        self.members.get()
    }

    /// The number of this v2 client.
    pub const fn v2_number(&self) -> u32 {
        self.client - CLIENTS - WATCHERS
    }

    pub fn is_stopping(&self) -> bool {
        self.mailbox.borrow().stopping
    }
}

/// A client that sends requests until the run stops it.
pub async fn operate(
    port: Port,
    seen: Rc<RefCell<Seen>>,
    mut rng: Rng,
    mut lock_rng: Rng,
    shape: WorkloadShape,
) {
    let mut member = rng.below(port.members() as u64) as usize;
    port.sleep(rng.below(shape.pause)).await;
    while !port.is_stopping() {
        if rng.permille(LOCKS_PERMILLE) {
            if shape.mix.lock_sessions && lock_rng.permille(300) {
                use_session(&port, member, &mut lock_rng).await;
            } else {
                use_lock(&port, member, &mut lock_rng).await;
            }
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
        } else if rng.permille(LEASES_PERMILLE) {
            let is_early = *port.ops.borrow() < EARLY_OPERATIONS;
            lease_request(is_early.then(|| LONG_LEASES + i64::from(port.client)), &mut rng)
        } else {
            RequestDraw::new(op, known, &seen.borrow(), shape, &mut rng).request()
        };
        let outcome = port.call(member, op, request.clone()).await;
        seen.borrow_mut().learn(&request, &outcome);
        let failed = matches!(&outcome, Outcome::Unknown | Outcome::Refused(Refused::Other(_)));
        if failed || rng.permille(50) {
            member = rng.below(port.members() as u64) as usize;
        }
        let pause = if failed { 150 * MILLISECOND } else { 0 };
        port.sleep(pause + rng.long_tail(MILLISECOND, shape.pause)).await;
    }
}

/// A client that watches, resumes after an interruption, and sometimes closes its watch.
pub async fn observe(port: Port, seen: Rc<RefCell<Seen>>, mut rng: Rng, mix: Mix) {
    port.sleep(rng.below(500 * MILLISECOND)).await;
    let mut last = port.revision();
    let mut template = new_watch(mix, &mut rng);
    if last > 0 {
        template.start_revision = last + 1;
    }
    loop {
        let op = port.next_op();
        let member = rng.below(port.members() as u64) as usize;
        let request = template.clone();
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
            other => unreachable!("a watch is answered by its outcome, not by {}", words::variant(other)),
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
            template = new_watch(mix, &mut rng);
            template.start_revision =
                if rng.permille(500) { 0 } else { seen.borrow().some_revision(last, &mut rng) };
        }
    }
}

/// Whether a watching client has sent the operation.
pub fn is_watch(op: OpId) -> bool {
    (u64::from(CLIENTS)..u64::from(CLIENTS + WATCHERS)).contains(&(op / 1_000_000))
}
