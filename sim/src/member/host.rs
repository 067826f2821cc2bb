//! A member and its host: disk, state store and clocks and, while the process runs, the production actors
//! with their queues.

use crate::engine::clock::{MemberClock, Nanos};
use crate::engine::randomness::{Purpose, Rng};
use crate::member::connections::Connections;
use crate::member::flags::Flags;
use crate::member::hardware::Hardware;
use crate::member::members::peer_urls;
use crate::member::process::Applied;
use crate::member::start::{Question, Start};
use crate::member::store::SimStore;
use crate::member::volume::{Keys, Marks, Volume};
use quorate_checker::history::OpId;
use quorate_core::cluster::admission::{PeerIdentity, Roster};
use quorate_core::cluster::start::Readiness;
use quorate_core::command::{Range, RangeReply};
use quorate_core::consensus::Role;
use quorate_core::kv::mvcc::Cleaning;
use quorate_core::machine::View;
use quorate_core::member::{
    LocalRequestId, LogEffect, LogHalf, LogInput, StateEffect, StateHalf, StateInput, StoreWork,
};
use quorate_core::storage::WalOp;
use quorate_core::types::{
    BatchNumber, Incarnation, LogId, LogIndex, MemberId, Monotonic, SegmentId, StateNumber, Term, WriteNumber,
};
use quorate_testkit::MemoryStore;
use quorate_testkit::disk::SimDisk;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct Member {
    /// Follows from the place of the host in the list. Only in stories, it is that of the newest process.
    pub id: MemberId,
    /// The member after which the peer URLs are named. Only a story gives a host the address of another.
    pub address: MemberId,
    pub disk: SimDisk,
    pub store: SimStore,
    /// The number of the state in `store`, and a newer state that is being received.
    pub state: StateNumber,
    pub receiving: Option<(StateNumber, SimStore)>,
    pub clock: MemberClock,
    pub process: Option<Box<Process>>,
    /// The number of processes that have ended. Events for earlier processes are ignored.
    pub incarnation: u64,
    /// The disk is beyond repair, so the member stays down.
    pub lost: bool,
    /// A process of this member has run.
    pub has_run: bool,
    /// How often the member has moved to another address.
    pub moves: u64,
    /// A power failure has destroyed the state store at some time.
    pub has_lost_store: bool,
    /// The state was lost, and the log does not reach back far enough: the member needs a snapshot.
    pub state_lost: bool,
    /// Directories that an operator has moved away.
    pub mislaid: Mislaid,
    /// The operator has named the other members in the flags.
    pub names_members: bool,
    /// A bit has flipped in memory, so the state may have diverged from the log.
    pub diverged: bool,
    /// The member has reported that it cannot read its stored state.
    pub unreadable: bool,
    /// The number of active pauses.
    pub paused: u32,
    /// Since when the member has run without interruption.
    pub running_since: Option<Nanos>,
    pub faults: HostFaults,
    pub measures_disk: bool,
    pub has_low_disk: bool,
    /// Extra time for the next sync.
    pub stall: Nanos,
    /// The disk was replaced by an empty one. Members that know that this member ran reject it.
    pub wiped: bool,
    /// Another member has continued the cluster alone, and this one has data of the lost cluster.
    pub left_behind: bool,
    pub marks: Marks,
    /// In stories, every key that a process on this disk has applied. No client deletes one.
    pub keys: Keys,
    /// In stories, the owner of the clients. No member knows it. A tenant may read the keys of each prefix of its name.
    pub tenant: &'static str,
    /// `None`: memory and disk are unlimited.
    pub hardware: Option<Hardware>,
    /// The last process has replaced itself by a new one, because it was removed. The log may lack the removal.
    pub has_left: bool,
    pub flags: Flags,
    /// A process that waits for answers before it runs as a member.
    pub starting: Option<Box<(Start, Question)>>,
    /// Each new process gets a twin, and one such twin is kept as a snapshot. See [`crate::member::memory`].
    pub starts_twins: bool,
    pub memory: Option<(Box<Process>, Nanos)>,
    pub rng: Rng,
    pub disk_rng: Rng,
    pub store_rng: Rng,
    /// A durable sync mark in the log shows that the log was synced through this position.
    pub proven: (SegmentId, u64),
}

/// The faults of a host that healing ends.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct HostFaults {
    /// The number of active faults that keep the process from opening its files.
    pub short: u32,
    /// Active faults that slow the disk: index of the fault, and the maximum delay of a sync.
    pub slow: Vec<(usize, Nanos)>,
    pub full: u32,
    pub illness: Option<Illness>,
    /// Active faults that slow the CPU: index of the fault, and the delay of every turn.
    pub turn_delays: Vec<(usize, Nanos)>,
    /// The longest gap between two effects of the log half.
    pub stutter: Option<Nanos>,
    pub fail_next_sync: Option<Nanos>,
    /// The number of read errors that have been planned for the state store.
    pub read_errors: u64,
    /// The next apply that reads the state store fails.
    pub fail_next_apply: bool,
    /// The number of reads of the watch hub that will still fail.
    pub hub_read_errors: u64,
    /// The process will die during the next write and be down for this long.
    pub kill_at_write: Option<Nanos>,
}

impl Member {
    pub fn new(seed: u64, index: usize) -> Self {
        let part = index as u64;
        let mut disk = SimDisk::default();
        disk.garbage = index.is_multiple_of(2);
        Self {
            id: MemberId(part + 1),
            address: MemberId(part + 1),
            flags: Flags::new(MemberId(part + 1)),
            disk,
            rng: Rng::new(seed, Purpose::Host, part),
            disk_rng: Rng::new(seed, Purpose::Disk, part),
            store_rng: Rng::new(seed, Purpose::Store, part),
            ..Self::default()
        }
    }

    /// The peer URLs at which its processes listen.
    pub fn urls(&self) -> Vec<String> {
        peer_urls(self.address, self.moves)
    }

    /// Whether a member runs, and has made its start durable. Only then does it talk to others.
    pub fn is_open(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.log.is_open())
    }

    /// See [`Rng::seek`].
    pub fn seek(&mut self, now: Nanos) {
        for rng in [&mut self.rng, &mut self.disk_rng, &mut self.store_rng] {
            rng.seek(now);
        }
    }

    /// Extra time that every turn of either half takes.
    pub fn turn_delay(&self) -> Nanos {
        self.faults.turn_delays.iter().map(|(_, cost)| cost).sum()
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&mut self) {
        self.mount(Volume { state_lost: self.state_lost, ..Volume::default() });
        self.wiped = true;
    }

    pub fn put_back(&mut self, mislaid: Mislaid) {
        if let Some(log) = mislaid.log {
            self.disk = log;
        }
        if let Some(state) = mislaid.state {
            self.store = state;
        }
    }

    /// Whether the member has run, and its data is as it left it.
    pub fn is_intact(&self) -> bool {
        let is_damaged = self.lost
            || self.wiped
            || self.disk.has_rot()
            || self.diverged
            || self.unreadable
            || self.mislaid.is_any()
            || self.store.is_lost()
            || self.store.has_rot();
        self.has_run && !is_damaged
    }

    /// Whether the member has a state that it could send to others.
    pub fn has_state(&self) -> bool {
        !self.state_lost && !self.store.is_empty()
    }

    /// The member without its process, in another world.
    pub fn copied(&self, seed: u64, index: usize) -> Self {
        Self {
            disk: self.disk.clone(),
            store: self.store.clone(),
            state: self.state,
            receiving: self.receiving.clone(),
            has_run: true,
            moves: self.moves,
            flags: self.flags.clone(),
            state_lost: self.state_lost,
            names_members: self.names_members,
            proven: self.proven,
            ..Self::new(seed, index)
        }
    }

    /// Reads from the published view for a check. This read does not use up a planned read error.
    pub fn peek(&self, range: &Range) -> Option<RangeReply> {
        let view = &self.process.as_ref()?.view;
        let planned = self.store.fail_read(0);
        let reply = view.range(range).ok();
        self.store.fail_read(planned);
        reply
    }

    pub fn leads(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.role == Role::Leader)
    }
}

/// The changes that a write to the log makes durable.
#[derive(Clone, Copy, Debug, Default)]
pub struct Carries {
    /// A new term or vote.
    pub hard_state: bool,
    /// New entries, or a truncation.
    pub entries: bool,
    /// The removal of a segment.
    pub release: bool,
}

/// The halves of a member. Each runs in its own thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Half {
    Log,
    State,
}

/// A write that waits or, at the front of the queue, a batch of writes in progress.
#[derive(Debug)]
pub struct DiskWrite {
    pub number: WriteNumber,
    pub carries: Carries,
    pub ops: VecDeque<WalOp>,
    pub begun: Nanos,
    pub is_batch: bool,
    pub slowed: bool,
    /// Where the write ends, and which write was known to be durable when it was planned.
    pub end: Option<(SegmentId, u64)>,
    pub proves: WriteNumber,
}

/// A request that a member has not answered yet.
#[derive(Debug, Default)]
pub struct PendingRequest {
    /// `None`: the simulator sent the request and ignores the response.
    pub op: Option<OpId>,

    /// The client no longer waits for a response.
    pub cancelled: bool,
}

/// Everything that is in memory and lost when the process ends.
#[derive(Debug)]
pub struct Process {
    pub incarnation: Incarnation,
    pub log: LogHalf,
    pub state: StateHalf<MemoryStore>,

    pub view: Arc<View<MemoryStore>>,
    pub role: Role,
    /// The commands of the current turn, if the run needs them.
    pub applied: Applied,
    pub connections: Connections,
    pub readiness: Readiness,
    /// The request for which a task of `readiness` waits.
    pub task_request: Option<LocalRequestId>,
    /// It has taken all steps to readiness. Only the clients of stories wait for that.
    pub is_ready: bool,
    pub twin: Option<Box<Self>>,
    /// The read before the next write of the backup.
    pub backup_request: Option<LocalRequestId>,
    /// The disk has failed: the process will stop and be down for this long.
    pub down: Option<Nanos>,
    pub inbox: VecDeque<LogInput>,
    pub state_inbox: VecDeque<StateInput<MemoryStore>>,
    /// Effects of each half's last turn that have not been executed yet.
    pub log_effects: VecDeque<LogEffect>,
    pub state_effects: VecDeque<StateEffect<MemoryStore>>,
    pub run_planned: bool,
    pub state_busy: bool,
    /// When the invariants of the whole state are checked next.
    pub check_due: Nanos,
    /// When the last turn of either half ended.
    pub turned_at: Nanos,
    /// The planned wake-up of each half.
    pub wake_planned: [Option<Nanos>; 2],

    pub writes: VecDeque<DiskWrite>,
    /// Term and end of the log in the newest write.
    pub written: (Term, LogId),
    /// The changes in the newest durable write.
    pub durable: Carries,
    pub disk_busy: bool,
    /// Segments in which a read of this process has failed.
    pub failed_reads: BTreeSet<SegmentId>,
    /// The newest write that was reported to the log half as durable, now and at its last flush.
    pub reported: WriteNumber,
    pub reported_at_flush: WriteNumber,
    /// The end positions of durable writes that no durable sync mark covers yet.
    pub ends: VecDeque<(WriteNumber, (SegmentId, u64))>,
    pub tasks: VecDeque<StoreWork>,
    pub store_busy: bool,
    pub persisted: BatchNumber,
    /// The applied index when the last sync of the state store began, or when this state was opened.
    pub sync_begun_at: LogIndex,
    /// The size of the state store, as far as the log half knows it.
    pub stored_bytes: u64,
    pub(super) next_ticket: u64,
    /// The newest request for which the operation is recorded.
    pub proposed: u64,
    pub pending: BTreeMap<LocalRequestId, PendingRequest>,

    /// The work of a cleaner that has not begun yet.
    pub cleaning: Option<Cleaning>,
}

impl Process {
    pub fn new(
        incarnation: Incarnation,
        log: LogHalf,
        state: StateHalf<MemoryStore>,

        stored_bytes: u64,
        connections: Connections,
        readiness: Readiness,
        turned_at: Nanos,
    ) -> Self {
        let view = state.view();
        let written = (log.status().term, log.consensus().last());
        Self {
            incarnation,
            log,
            state,
            applied: Applied::default(),
            sync_begun_at: view.applied().index,
            view,
            role: Role::Follower,
            connections,
            readiness,
            task_request: None,
            is_ready: false,
            twin: None,
            backup_request: None,
            down: None,
            inbox: VecDeque::new(),
            state_inbox: VecDeque::new(),
            log_effects: VecDeque::new(),
            state_effects: VecDeque::new(),
            run_planned: false,
            state_busy: false,
            check_due: 0,
            turned_at,
            wake_planned: [None; 2],

            writes: VecDeque::new(),
            written,
            durable: Carries::default(),
            disk_busy: false,
            failed_reads: BTreeSet::new(),
            reported: WriteNumber::default(),
            reported_at_flush: WriteNumber::default(),
            ends: VecDeque::new(),
            tasks: VecDeque::new(),
            store_busy: false,
            persisted: BatchNumber::default(),
            stored_bytes,
            next_ticket: 0,
            proposed: 0,
            pending: BTreeMap::new(),

            cleaning: None,
        }
    }

    /// The members according to its state, and to the announcements in its log.
    pub fn roster(&self) -> Roster {
        Roster::new(&self.view, &self.connections.announced)
    }

    /// The claims in its hellos.
    pub fn identity(&self) -> PeerIdentity {
        PeerIdentity {
            restored: self.view.lineage().restore(),
            is_imported: self.roster().is_imported,
            has_leader: self.log.status().leader.is_some(),
            ..self.connections.identity.clone()
        }
    }

    /// When a half must run next if no input arrives.
    pub fn deadline(&self, half: Half) -> Monotonic {
        match half {
            Half::Log => self.log.deadline(),
            Half::State => self.state.deadline(),
        }
    }

    /// Records a request that goes to the log half.
    pub fn open_ticket(&mut self, op: Option<OpId>) -> LocalRequestId {
        self.next_ticket += 1;
        let local_id = LocalRequestId(self.next_ticket);
        self.pending.insert(local_id, PendingRequest { op, cancelled: false });
        local_id
    }
}

/// Directories that an operator has moved out of a member's data directory by mistake.
#[derive(Debug, Default)]
pub struct Mislaid {
    pub log: Option<SimDisk>,
    pub state: Option<SimStore>,
}

impl Mislaid {
    pub(crate) fn is_any(&self) -> bool {
        self.log.is_some() || self.state.is_some()
    }
}

/// The lasting trouble of one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Illness {
    #[display("another program has filled its disk")]
    FullDisk,
    #[display("its state half hangs")]
    StalledApply,
    #[display("its connections for entries are dead, while heartbeats pass")]
    DeadConnection,
    #[display("all messages to it are lost")]
    Deaf,
    #[display("all messages from it are lost")]
    Mute,
}
