//! The process of a member. Each turn runs both halves until they rest, and the disk answers at once.

use super::hardware::Hardware;
use super::machine::{Disk, Flags, keys, seed};
use super::{ELECTION_TIMEOUT, TICK};
use crate::engine::randomness::Rng;
use quorate_core::cluster::admission::{Addresses, Admission, Announced, PeerIdentity, Roster};
use quorate_core::cluster::start::{Duties, Readiness};
use quorate_core::cluster::{auto_join::token_checksum, lineage::of_data};
use quorate_core::command::{Command, MemberAttributes, Reply, RequestError, prepare};
use quorate_core::consensus::{Configuration, Envelope, Limits, Settings};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::Machine;
use quorate_core::member::{
    self, Body, LogEffect, LogHalf, LogInput, MemberEvent, MemberReply, MemberSettings, Request,
    SnapshotLimits, StateEffect, StateHalf, StateInput, StoreDone, StoreWork, SyncLimits, WalDone, WalWork,
};
use quorate_core::types::{BatchNumber, LocalRequestId, Now};
use quorate_core::wal::Recovered;
use quorate_testkit::MemoryStore;
use std::{mem::take, sync::Arc};

pub(super) type View = quorate_core::machine::View<MemoryStore>;

/// More rounds in one turn are an endless loop.
const ROUNDS_MAX: usize = 10_000;

#[derive(derive_more::Display)]
pub(super) enum End {
    #[display("it was removed")]
    Removed,
    #[display("its data is an old copy")]
    Outdated,
    Error(String),
}

#[derive(Default)]
pub(super) struct Turn {
    pub sent: Vec<Envelope>,
    pub has_acknowledged: bool,
    pub replies: Vec<(LocalRequestId, Result<(), RequestError>)>,
    /// The size of the new rows in the state store.
    pub written_bytes: u64,
    /// The memory of both states at the moment when a snapshot was opened.
    pub installing_bytes: u64,
    pub end: Option<End>,
}

pub(super) struct Process {
    pub log: LogHalf,
    pub inbox: Vec<LogInput>,
    pub view: Arc<View>,
    pub admission: Admission,
    pub addresses: Addresses,
    /// The inputs of each turn, if the memory of this process may be copied.
    pub journal: Option<Vec<(Now, Vec<LogInput>)>>,
    pub readiness: Readiness,
    /// The linearizable reads of [`Self::readiness`].
    reads: Vec<LocalRequestId>,
    /// Whether its state is current, and names it.
    pub is_announced: bool,
    /// Whether it serves clients.
    pub is_ready: bool,
    state: StateHalf<MemoryStore>,
    state_inbox: Vec<StateInput<MemoryStore>>,
    identity: PeerIdentity,
    announced: Announced,
    pub received: MemoryStore,
    /// Whether [`Disk::keys`] is kept up to date. That reads all keys at each revision.
    lists_keys: bool,
    persisted: BatchNumber,
    requests: u64,
}

impl Process {
    pub fn open(
        mut log: Recovered,
        machine: Machine<MemoryStore>,
        members: Configuration,
        flags: &Flags,
        now: Now,
        rng: &mut Rng,
    ) -> Self {
        log.learn_lineage(of_data(&log, machine.view().lineage().id));
        let (cluster, member, incarnation) = (log.identity.cluster, log.identity.member, log.incarnation);
        let (process, fresh) = (rng.below(u64::MAX), log.holds_only_bootstrap());
        let announced = Announced::in_log(&log);
        let token = flags.auto_join.then(|| token_checksum(flags.token));
        let checks_backup = flags.backup_to.is_some() && announced.lineage.is_some();
        let readiness = Readiness::new(
            MemberAttributes { member, name: flags.name.clone(), client_urls: Vec::new() },
            Duties { creates_users: false, graduates: true, checks_backup },
        );
        let settings = Settings {
            member,
            incarnation,
            heartbeat_interval: 2 * TICK,
            election_timeout: ELECTION_TIMEOUT,
            pre_vote: true,
            advance_first_election: true,
            priority: 1,
            strict_reconfig: true,
            learners_max: 1,
            seed: seed(rng),
            limits: Limits { retained_entries: 0, absent_after: ELECTION_TIMEOUT, ..Limits::default() },
        };
        let halves = MemberSettings {
            sync: SyncLimits { entries: 100, ..SyncLimits::default() },
            snapshot: SnapshotLimits { retry: ELECTION_TIMEOUT / 2, ..SnapshotLimits::default() },
            ..MemberSettings::default()
        };
        let halves = flags.hardware.into_iter().fold(halves, Hardware::settings);
        let (log, state) = member::open(settings, halves, log, members, machine, now);
        Self {
            log,
            inbox: Vec::new(),
            view: state.view(),
            admission: Admission::new(cluster, member, ELECTION_TIMEOUT).with_token(token),
            addresses: Addresses::new(member, vec![flags.url.clone()]),
            journal: None,
            readiness,
            reads: Vec::new(),
            is_announced: false,
            is_ready: false,
            state,
            state_inbox: Vec::new(),
            identity: PeerIdentity {
                cluster,
                member,
                incarnation,
                process,
                fresh,
                token,
                ..PeerIdentity::default()
            },
            announced,
            received: MemoryStore::default(),
            lists_keys: flags.hardware.is_none(),
            persisted: BatchNumber::default(),
            requests: 0,
        }
    }

    pub fn roster(&self) -> Roster {
        Roster::new(&self.view, &self.announced)
    }

    pub fn identity(&self) -> PeerIdentity {
        PeerIdentity {
            restored: self.view.lineage().restore(),
            lineage: self.announced.lineage.or(self.view.lineage().id),
            is_imported: self.roster().is_imported,
            has_leader: self.log.status().leader.is_some(),
            ..self.identity.clone()
        }
    }

    /// Whether it has applied an entry as the leader. This replaces a linearizable read.
    pub fn leads(&self) -> bool {
        let status = self.log.status();
        status.leader == Some(status.member) && self.view.applied().term == status.term
    }

    pub fn propose(&mut self, command: &Command) {
        self.request(Body::Propose(prepare(Caller::Anonymous, command)));
    }

    pub fn read(&mut self) {
        self.request(Body::Read);
        self.reads.push(self.last_request());
    }

    pub fn request(&mut self, body: Body) {
        self.requests += 1;
        let local_id = LocalRequestId(self.requests);
        self.inbox.push(LogInput::Client(Request { local_id, deadline: None, require_leader: true, body }));
    }

    pub const fn last_request(&self) -> LocalRequestId {
        LocalRequestId(self.requests)
    }

    /// Gives this new process the memory of `original`, which has started on an equal disk with equal random numbers.
    /// The actors are pure, so the same inputs lead to the same state.
    pub fn replay(&mut self, original: &Self, disk: &mut Disk) {
        for (now, inputs) in original.journal.iter().flatten() {
            self.inbox.clone_from(inputs);
            self.turn(*now, disk);
        }
        (self.readiness, self.requests) = (original.readiness.clone(), original.requests);
        (self.is_announced, self.is_ready) = (original.is_announced, original.is_ready);
    }

    pub fn turn(&mut self, now: Now, disk: &mut Disk) -> Turn {
        let mut turn = Turn::default();
        if let Some(journal) = &mut self.journal {
            journal.push((now, self.inbox.clone()));
        }
        self.inbox.extend((self.log.deadline() <= now.monotonic).then_some(LogInput::Wake));
        self.state_inbox.extend((self.state.deadline() <= now.monotonic).then_some(StateInput::Wake));
        for _ in 0..ROUNDS_MAX {
            self.run_log(now, disk, &mut turn);
            self.run_state(now, disk, &mut turn);
            if self.inbox.is_empty() && self.state_inbox.is_empty() && !self.state.has_committed() {
                if turn.replies.iter().any(|(id, reply)| reply.is_ok() && self.reads.contains(id)) {
                    self.readiness.on_read();
                }
                return turn;
            }
        }
        panic!("the halves of a member never rest")
    }

    fn run_log(&mut self, now: Now, disk: &mut Disk, turn: &mut Turn) {
        let mut effects = Vec::new();
        take(&mut self.inbox).into_iter().for_each(|input| self.log.step(now, input, &mut effects));
        self.log.flush(now, &mut effects);
        for effect in effects {
            match effect {
                _ if turn.end.is_some() => {}
                LogEffect::Wal(WalWork::Write { number, ops }) => {
                    ops.iter().for_each(|op| disk.log.apply(op).expect("the disk works"));
                    self.inbox.push(LogInput::Wal(WalDone::Durable(number)));
                }
                LogEffect::Wal(WalWork::Read { segment, offset, length }) => {
                    let bytes = disk.log.read(segment, offset, length);
                    self.inbox.push(LogInput::Wal(WalDone::Read { segment, offset, bytes }));
                }
                LogEffect::Send(envelope) => turn.sent.push(envelope),
                LogEffect::State(message) => self.state_inbox.push(StateInput::Log(message)),
                LogEffect::Connect(configuration) => self.addresses.configure(&configuration),
                LogEffect::Event(MemberEvent::NoLongerFresh) => self.identity.fresh = false,
                LogEffect::Event(MemberEvent::Removed) => turn.end = Some(End::Removed),
                LogEffect::Event(MemberEvent::Outdated(_)) => turn.end = Some(End::Outdated),
                LogEffect::Fatal(reason) => turn.end = Some(End::Error(reason)),
                LogEffect::Reply(id, reply, _) => turn.replies.push((id, reply.map(drop))),
                LogEffect::Wal(WalWork::Prepare { .. }) | LogEffect::Event(_) => {}
            }
        }
    }

    fn run_state(&mut self, now: Now, disk: &mut Disk, turn: &mut Turn) {
        let mut effects = Vec::new();
        take(&mut self.state_inbox).into_iter().for_each(|input| self.state.step(now, input, &mut effects));
        self.state.flush(now, &mut effects);
        for effect in effects {
            match effect {
                StateEffect::Store(work) => {
                    let done = self.store(work, &mut disk.store, turn);
                    self.state_inbox.extend(done.map(StateInput::Store));
                }
                StateEffect::Publish(view) => {
                    if self.lists_keys && view.revision() != self.view.revision() {
                        disk.keys.extend(keys(&view));
                    }
                    self.view = view;
                }
                StateEffect::Reply(id, reply, _) => {
                    turn.has_acknowledged |= matches!(reply, Ok(MemberReply::Applied(Reply::Put(_))));
                    turn.replies.push((id, reply.map(drop)));
                }
                StateEffect::ReadChunk(read) => self.state_inbox.push(StateInput::ChunkRead(read.run())),
                StateEffect::Log(message) => self.inbox.push(LogInput::State(message)),
                StateEffect::Fatal(reason) => turn.end = Some(End::Error(reason)),
                StateEffect::Snapshot(_) | StateEffect::Digest(_) => {}
            }
        }
    }

    fn store(
        &mut self,
        work: StoreWork,
        store: &mut MemoryStore,
        turn: &mut Turn,
    ) -> Option<StoreDone<MemoryStore>> {
        Some(match work {
            StoreWork::Persist { number, batch, .. } => {
                store.write(&batch);
                turn.written_bytes += batch.bytes as u64;
                self.persisted = number;
                StoreDone::Persisted { number, reader: store.clone() }
            }
            StoreWork::Sync => StoreDone::Synced(self.persisted),
            StoreWork::BeginState { .. } => {
                self.received = MemoryStore::default();
                StoreDone::StateBegun { reader: self.received.clone() }
            }
            StoreWork::StoreRows { batch, .. } => {
                self.received.write(&batch);
                StoreDone::StateStored { reader: self.received.clone() }
            }
            StoreWork::SyncState { .. } => StoreDone::StateStored { reader: self.received.clone() },
            StoreWork::SwitchState { .. } => {
                turn.installing_bytes =
                    self.view.state_size().memory_bytes + self.state.view().state_size().memory_bytes;
                (*store, self.persisted) = (take(&mut self.received), BatchNumber::default());
                StoreDone::Switched
            }
            StoreWork::Clean(cleaning) => {
                store.clean(cleaning);
                StoreDone::Cleaned { reader: store.clone() }
            }
            StoreWork::DropState { .. } => {
                self.received = MemoryStore::default();
                return None;
            }
        })
    }
}
