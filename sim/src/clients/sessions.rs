//! Sessions of clients with members: requests, responses, watch streams, and the recorded history.

use crate::clients::locks::{LockCall, LockReply};
use crate::clients::timer::ClientTimer;
use crate::clients::v2;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::member::members::index_of;
use crate::member::world::World;
use quorate_checker::history::{Event as Change, Keys, OpId, Outcome, Record, Request, Watch};
use quorate_core::types::{LogIndex, RequestId, Revision};
use std::collections::BTreeMap;

/// Client numbers from here on belong to the simulator itself, which tests whether members serve.
pub(crate) const PROBES: u32 = 1_000;

/// An operation in progress.
#[derive(Debug)]
pub(crate) struct Operation {
    /// `None` for the simulator's own operations.
    pub(crate) client: Option<usize>,
    pub(crate) member: usize,
    pub(crate) incarnation: u64,
    pub(crate) request: Request,
    pub(crate) invoked: Nanos,
    /// The deadline that the client has set, relative to the arrival; `None`: none.
    pub(crate) deadline: Option<Nanos>,
    /// The applied index of the state that a read has seen.
    pub(crate) read_at: Option<LogIndex>,
}

/// A call of Lock or Election. It stays known after its end, because its handler may still run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LockOperation {
    pub(crate) client: usize,
    pub(crate) member: usize,
    pub(crate) call: LockCall,
    /// The fencing token from an earlier call with the same lease.
    pub(crate) owned: Option<Revision>,
    /// The revision of the handler's first write, until the call succeeds.
    pub(crate) written: Option<Revision>,
    pub(crate) failed_writes: u32,
    /// The revision of the member when the call arrived.
    pub(crate) arrived: Revision,
    pub(crate) ended: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) ops: BTreeMap<OpId, Operation>,
    pub(crate) watches: BTreeMap<OpId, Stream>,
    pub(crate) history: Vec<Record>,
    /// The member of each open request of an operator.
    pub(crate) orders: BTreeMap<OpId, usize>,
    /// The member and incarnation to which each client was last connected.
    attached: BTreeMap<u32, (usize, u64)>,
    pub(crate) invoked: u64,
    pub(crate) completed: u64,
    pub(crate) locks: BTreeMap<OpId, LockOperation>,
    /// The newest fencing token that the client of each lease has received.
    pub(crate) fencing_tokens: BTreeMap<i64, Revision>,
    probes: u64,
    pub(crate) relief_planned: bool,
    /// Until this time, reads and watches that fail as compacted count as effects of the fault `Compaction`.
    pub(crate) compaction_until: Nanos,
}

impl Sessions {
    /// Continues the history of a lost cluster. Whether its requests have taken effect is unknown.
    pub fn continue_from(&mut self, calls: Vec<Record>, ops: u64) {
        self.history = calls;
        self.probes = ops;
    }

    pub fn record_call(&mut self, world: &World, client: u32, member: usize, op: OpId, request: Request) {
        let (at, process) = (world.now, (member, world.members[member].incarnation));
        if self.attached.insert(client, process) != Some(process) {
            self.history.push(Record::Attached { client, at, member: member as u64 });
        }
        self.history.push(Record::Invoke { op, client, at, request });
    }

    pub fn record_return(&mut self, world: &World, op: OpId, outcome: &Outcome) {
        world.trace.record(|recording| recording.add_return(op, outcome));
        self.history.push(Record::Return { op, at: world.now, outcome: outcome.clone() });
    }

    pub fn invoke(
        &mut self,
        world: &mut World,
        client: Option<usize>,
        member: usize,
        op: OpId,
        request: Request,
    ) {
        world.trace.record(|recording| recording.add_call(member, op, &request));
        let name = client.map_or(PROBES + member as u32, |client| client as u32);
        self.record_call(world, name, member, op, request.clone());
        self.invoked += 1;
        let incarnation = world.members[member].incarnation;
        // The simulator's own requests have no deadline: they test whether a member serves at all.
        let has_deadline = client.is_some() && world.rng.permille(world.parameters.deadline_permille);
        let deadline = has_deadline.then(|| world.rng.long_tail(5 * MILLISECOND, 3 * SECOND));
        let leaves = client.is_some() && world.rng.permille(world.parameters.cancel_permille);
        let max_wait =
            if leaves { world.rng.long_tail(MILLISECOND, 2 * SECOND) } else { world.parameters.max_wait };
        let invoked = world.now;
        let operation = Operation { client, member, incarnation, request, invoked, deadline, read_at: None };
        self.ops.insert(op, operation);
        let latency = world.client_latency();
        world.after(latency, ClientTimer::Request { member, op });
        world.after(max_wait, ClientTimer::GiveUp { op, leaves });
    }

    /// The next operation id for one of the simulator's own clients.
    pub fn next_world_op(&mut self, client: u32) -> OpId {
        self.probes += 1;
        u64::from(client) * 1_000_000 + self.probes
    }

    /// Whether the simulator itself has sent the operation.
    pub const fn is_probe(op: OpId) -> bool {
        op / 1_000_000 >= PROBES as u64
    }

    /// A put by the simulator itself. The history contains it like any other.
    pub fn probe(&mut self, world: &mut World, member: usize) -> OpId {
        self.put_as_world(world, member, b"probe".to_vec())
    }

    pub fn put_as_world(&mut self, world: &mut World, member: usize, key: Vec<u8>) -> OpId {
        let op = self.next_world_op(PROBES + member as u32);
        let put =
            quorate_checker::history::Put { key, value: op.to_string().into_bytes(), ..Default::default() };
        self.invoke(world, None, member, op, Request::Put(put));
        op
    }

    /// A linearizable read by the simulator itself.
    pub fn read_as_world(&mut self, world: &mut World, member: usize) {
        let op = self.next_world_op(PROBES + member as u32);
        let range = quorate_checker::history::Range { keys: Keys::one(*b"probe"), ..Default::default() };
        self.invoke(world, None, member, op, Request::Range(range));
    }

    /// For the checker, an auto-compaction is an operation without a response.
    pub fn record_auto_compaction(&mut self, world: &mut World, request: RequestId, revision: Revision) {
        let compact = Request::Compact { revision: revision.0 };
        let op = self.record_unanswered(world.now, index_of(request.member), compact);
        world.proposed.insert(request, op);
    }

    /// Adds a write that a member makes itself.
    pub fn record_unanswered(&mut self, at: Nanos, member: usize, request: Request) -> OpId {
        let client = PROBES + member as u32;
        let op = self.next_world_op(client);
        self.history.push(Record::Invoke { op, client, at, request });
        self.history.push(Record::Return { op, at, outcome: Outcome::Unknown });
        op
    }

    pub fn watch(&mut self, op: OpId) -> &mut Stream {
        self.watches.get_mut(&op).expect("a watch")
    }

    /// The connection of a call or of a watch stream breaks.
    pub fn break_call(&mut self, world: &mut World, op: OpId) {
        let at = world.now + world.client_latency();
        match self.watches.get_mut(&op) {
            Some(stream) => world.at(stream.next_arrival(at), ClientTimer::WatchBroken { op }),
            None if self.locks.contains_key(&op) => {
                world.at(at, ClientTimer::LockReply { op, reply: LockReply::Failed })
            }
            None if v2::is_op(op) => reply_v2(world, op, v2::Outcome::Unknown),
            None => reply(world, op, Outcome::Unknown),
        }
    }
}

/// Sends a response to its client.
pub(super) fn reply(world: &mut World, op: OpId, outcome: Outcome) {
    let latency = world.client_latency();
    world.after(latency, ClientTimer::Reply { op, outcome: Box::new(outcome) });
}

pub(super) fn reply_v2(world: &mut World, op: OpId, outcome: v2::Outcome) {
    let latency = world.client_latency();
    world.after(latency, ClientTimer::V2Reply { op, outcome: Box::new(outcome) });
}

/// A watch and its stream.
#[derive(Debug, Default)]
pub(crate) struct Stream {
    pub(crate) client: usize,
    pub(crate) member: usize,
    pub(crate) incarnation: u64,
    /// The watch that has opened the stream. Only that one lists the `watches` of the stream.
    pub(crate) first: OpId,
    pub(crate) watches: Vec<OpId>,
    pub(crate) id: i64,
    pub(crate) invoked: Nanos,
    pub(crate) request: Watch,
    pub(crate) created: bool,
    /// The stream is broken or cancelled, so later responses are ignored.
    pub(crate) ended: bool,
    /// Events of a fragmented response that is not complete yet.
    pub(crate) fragments: Vec<Change>,
    /// The revision of the newest progress notification.
    pub(crate) progress: i64,
    /// The newest arrival on this stream. Later responses arrive after it.
    pub(crate) in_order: Nanos,
    pub(crate) drain_delay: Nanos,
}

impl Stream {
    pub fn next_arrival(&mut self, earliest: Nanos) -> Nanos {
        self.in_order = earliest.max(self.in_order + 1);
        self.in_order
    }
}
