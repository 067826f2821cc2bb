//! Complete members in virtual time, without threads. Nothing happens by itself: a test sends requests, fires
//! timers, and delivers the pending events with [`Cluster::settle`].
//!
//! A test names a member by the number in its id. This file has the actions of clients and of time, `faults`
//! has the faults, and `host` executes the effects of the actors.

mod faults;
mod host;
mod trace;

use crate::{Agenda, MemoryStore, Setup, Stores, disk::SimDisk};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::time::Duration;
use host::Event;
use quorate_core::command::{Command, Put, Range, RequestError, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::View;
use quorate_core::member::{
    Body, LocalRequestId, LogHalf, LogInput, MemberReply, Request, StateHalf, StateInput,
};
use quorate_core::storage::WalOp;
use quorate_core::types::{KeyRange, MemberId, Monotonic};
use quorate_core::watch::{Hub, HubEffect};
use trace::Trace;

/// The members of one cluster, their disks, and the network between them.
#[derive(Debug)]
pub struct Cluster {
    setup: Setup,
    delays: Delays,
    /// Each event is for a running member.
    agenda: Agenda<(u64, Event)>,
    members: BTreeMap<u64, Member>,
    disks: BTreeMap<u64, Disk>,
    isolated: BTreeSet<u64>,
    requests_sent: u64,
    replies: BTreeMap<LocalRequestId, Result<MemberReply, RequestError>>,
    watch_responses: Vec<HubEffect>,
    trace: Trace,
}

/// The durations of I/O. By default, it takes no time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delays {
    /// A message to another member.
    pub message: Duration,
    /// A write to the WAL, with its sync.
    pub fsync: Duration,
    /// A read of the WAL, and any work of the state store.
    pub store: Duration,
}

/// The actors of a running member.
#[derive(Debug)]
pub struct Member {
    /// The log half.
    pub log: LogHalf,
    /// The state half.
    pub state: StateHalf<MemoryStore>,
    /// The only watch hub.
    pub hub: Hub<MemoryStore>,
    view: Arc<View<MemoryStore>>,
}

/// The data of a member that survives a crash.
#[derive(Debug, Default)]
struct Disk {
    wal: SimDisk,
    stores: Stores,
    /// The writes that wait, while the disk is stalled.
    stalled: Option<Vec<Vec<WalOp>>>,
}

impl Cluster {
    /// No member runs before its [`Self::start`].
    pub fn new(setup: Setup, delays: Delays) -> Self {
        Self {
            setup,
            delays,
            agenda: Agenda::default(),
            members: BTreeMap::new(),
            disks: BTreeMap::new(),
            isolated: BTreeSet::new(),
            requests_sent: 0,
            replies: BTreeMap::new(),
            watch_responses: Vec::new(),
            trace: Trace::default(),
        }
    }

    /// The actors of a running member.
    pub fn member(&self, id: u64) -> &Member {
        self.members.get(&id).expect("the member runs")
    }

    /// The published state of a member.
    pub fn view(&self, id: u64) -> Arc<View<MemoryStore>> {
        Arc::clone(&self.member(id).view)
    }

    /// The state store of a member.
    pub fn store(&self, id: u64) -> &MemoryStore {
        &self.disks[&id].stores.current
    }

    /// The steps since the last [`Self::show_only`].
    pub fn trace(&self) -> &str {
        self.trace.text()
    }

    /// Begins a new trace, with the steps of these members.
    pub fn show_only(&mut self, ids: &[u64]) {
        self.trace = Trace::of(ids);
    }

    /// Passes a request to a member. [`Self::take_reply`] returns its reply.
    pub fn request(
        &mut self,
        id: u64,
        body: Body,
        deadline: Option<Monotonic>,
        require_leader: bool,
    ) -> LocalRequestId {
        self.requests_sent += 1;
        let local_id = LocalRequestId(self.requests_sent);
        self.step_log(id, LogInput::Client(Request { local_id, deadline, require_leader, body }));
        local_id
    }

    /// The reply to a request, once there is one.
    pub fn take_reply(&mut self, request: LocalRequestId) -> Option<Result<MemberReply, RequestError>> {
        self.replies.remove(&request)
    }

    /// The responses of all watch hubs since the last call.
    pub fn take_watch_responses(&mut self) -> Vec<HubEffect> {
        core::mem::take(&mut self.watch_responses)
    }

    /// Passes a put to a member, without waiting for the reply.
    pub fn put(&mut self, id: u64, key: &'static str, value: &'static str) {
        let put = Put { key: key.into(), value: value.into(), ..Put::default() };
        self.request(id, Body::Propose(prepare(Caller::Anonymous, &Command::Put(put))), None, false);
    }

    /// Delivers events until a member may serve a linearizable read, and adds the key's value to the trace.
    pub fn read(&mut self, id: u64, key: &'static str) {
        let request = self.request(id, Body::Read, None, false);
        while !self.replies.contains_key(&request) && self.deliver_next() {}
        assert_eq!(self.take_reply(request), Some(Ok(MemberReply::Ready)), "{}", self.trace());
        let key = Bytes::from(key);
        let range = Range { range: KeyRange { key: key.clone(), end: Bytes::new() }, ..Range::default() };
        let reply = self.view(id).range(&range).expect("the state is readable");
        let value = reply.kvs.first().map(|kv| kv.value()).unwrap_or_default();
        self.trace.effect(id, &format!("{request} reads {key:?} = {value:?} at revision {}", reply.revision));
    }

    /// The time of all members.
    pub fn now(&self) -> Monotonic {
        self.agenda.now().monotonic
    }

    /// Advances the clock, unless it is already later. No timer fires.
    pub fn pass_until(&mut self, time: Monotonic) {
        self.agenda.pass_until(time.0);
    }

    /// Delivers all pending events, without firing any timer.
    pub fn settle(&mut self) {
        while self.deliver_next() {}
    }

    /// Lets an election timeout pass for one member, which then wins the election.
    pub fn elect(&mut self, id: u64) {
        self.wake_log(id, self.setup.election_timeout * 2);
        assert_eq!(self.member(id).log.status().leader, Some(MemberId(id)), "{}", self.trace());
    }

    /// Advances the clock to a leader's next heartbeat.
    pub fn beat(&mut self, id: u64) {
        self.wake_log(id, self.setup.heartbeat_interval());
    }

    /// Lets time pass while a leader sends heartbeats.
    pub fn pass(&mut self, id: u64, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.beat(id);
        }
    }

    /// Runs all timers of the state halves, and their effects, for a period of time.
    pub fn wake_states(&mut self, time: Duration) {
        let end = self.now() + time;
        loop {
            let next = self.members.iter().map(|(id, member)| (member.state.deadline(), *id)).min();
            let Some((deadline, id)) = next.filter(|(deadline, _)| *deadline <= end) else { break };
            self.pass_until(deadline);
            self.step_state(id, StateInput::Wake);
            self.settle();
        }
        self.pass_until(end);
    }

    fn wake_log(&mut self, id: u64, delay: Duration) {
        self.agenda.pass(delay);
        self.step_log(id, LogInput::Wake);
        self.settle();
    }

    fn member_mut(&mut self, id: u64) -> &mut Member {
        self.members.get_mut(&id).expect("the member runs")
    }

    fn disk_mut(&mut self, id: u64) -> &mut Disk {
        self.disks.entry(id).or_default()
    }
}
