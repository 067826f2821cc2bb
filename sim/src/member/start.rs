//! The start of a member. The production code decides how to start from the data on the simulated disk. If
//! the member refuses to start, the simulated operator follows the advice in the error.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng, bytes};
use crate::engine::text::about;
use crate::member::connections::Connections;
use crate::member::event::Event;
use crate::member::host::{Mislaid, Process};
use crate::member::hosts::Hosts;
use crate::member::members::{CLUSTER, founders};
use crate::member::process::Applied;
use crate::member::timer::Job;
use crate::member::world::World;
use crate::recording::words;
use bytes::Bytes;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::cluster::joining::Place;
use quorate_core::cluster::lineage;
use quorate_core::cluster::start::{self, LogFound, Start, StartError, StateFound};
use quorate_core::consensus::{Configuration, Settings};
use quorate_core::history::Mark;
use quorate_core::machine::{Machine, MachineLimits, MachineSettings, stored_applied};
use quorate_core::member;
use quorate_core::storage::{ReadFailed, WalOp};
use quorate_core::types::{Incarnation, LogIndex, SegmentId};
use quorate_core::wal::{Identity, Planner, Recovered, Recovery, WalDamage, bootstrap_entries};
use quorate_testkit::{MemoryStore, READ_ERROR};
use std::time::Duration;

/// How many of a thousand starts have flags that name no other member.
const CHANGED_FLAGS_PERMILLE: u64 = 300;
/// While the fault that keeps files from being opened is active, one read fails during a start. It is drawn
/// from this many first reads.
const READS_OF_A_START: u64 = 60;

/// Why there is no usable log.
pub(crate) type NoLog = (LogFound, String);

impl Hosts<'_> {
    /// Starts a process: recovers its log, opens its state, and makes its new incarnation durable.
    /// `place`: the answer of the other members, if this process has asked them.
    pub fn start(&mut self, member: usize, place: Option<Place>) {
        let host = &self.world.members[member];
        if host.process.is_some() || host.joining.is_some() || host.lost {
            return;
        }
        self.world.members[member].has_run = true;
        if self.world.members[member].faults.full > 0 {
            return self.world.restart_after(member, 300 * MILLISECOND);
        }
        let host = &self.world.members[member];
        let mut rng =
            Rng::new(self.world.outline.seed, Purpose::Start, (member as u64) << 32 ^ host.incarnation);
        let has_changed_flags = rng.permille(CHANGED_FLAGS_PERMILLE) && !host.names_members;
        if host.faults.short > 0 {
            host.store.fail_read(rng.between(1, READS_OF_A_START));
        }
        let state = if host.store.is_lost() {
            Err(ReadFailed::Damaged("it does not open".into()))
        } else {
            stored_applied(&host.store.reader())
        };
        let log = if host.faults.short > 0 && rng.permille(300) {
            Err((LogFound::Unreadable, READ_ERROR.into()))
        } else {
            read_log(self.world, member, state.as_ref().ok().copied().flatten().unwrap_or_default().index)
        };
        if let Ok(log) = &log
            && log.state > host.state
        {
            if switch_to_received(self.world, member, log) {
                self.start(member, None);
            }
            return;
        }
        let machine = match (&log, &state) {
            (Ok(log), Ok(applied)) if StateFound::of(Ok(*applied), Some(log)).is_usable() => {
                open_machine(self.world, member, log).map(Some)
            }
            _ => Ok(None),
        };
        let (machine, state) = machine.map_or_else(|failed| (None, Err(failed)), |machine| (machine, state));
        if host.faults.short > 0 {
            host.store.fail_read(0);
        }
        let found = StateFound::of(state.as_ref().copied(), log.as_ref().ok());
        let others = log.as_ref().ok().and_then(start::has_others).unwrap_or(!has_changed_flags);
        let decision =
            start::decide(log.as_ref().map_or_else(|(found, _)| *found, LogFound::of), found, others);
        if !matches!(decision, Start::GoOn | Start::BeginAsNew) {
            let log = log.as_ref().map_or_else(|(found, _)| *found, LogFound::of);
            self.world.log(|| {
                let (state, log, decision) =
                    (words::variant(found), words::variant(log), words::variant(decision));
                about!(
                    [member],
                    "{member} finds its state {state} and its log {log}, and decides to {decision}"
                )
            });
        }
        if let Start::Reject(refused) = decision {
            return self.on_start_refused(member, refused, &log.err().map(|(_, why)| why), &state);
        }
        if !matches!(decision, Start::GoOn | Start::BeginAsNew)
            && !self.check_state_loss(member, found, &state, log.as_ref().ok())
        {
            return;
        }
        let host = &mut self.world.members[member];
        if matches!(decision, Start::Replay | Start::AwaitState) && found != StateFound::Empty {
            host.store.reset();
            host.state_lost = true;
            return self.start(member, None);
        }
        host.state_lost = decision == Start::AwaitState;
        host.mislaid = Mislaid::default();
        let has_entries = log.as_ref().is_ok_and(|log| log.planner.end().index > LogIndex(0));
        if !has_entries && member >= self.world.outline.members && place.is_none() {
            if self.world.members[member].applies {
                return self.emit(member, &Event::Applies);
            }
            return self.begin_joining(member, log.ok().map(|log| log.identity));
        }
        let joined = place.as_ref().and_then(|place| place.lineage);
        let mut recovered = log.unwrap_or_else(|_| self.begin_log(member, place.as_ref()));
        let configuration = self.known_members(member, &recovered, place, has_changed_flags);
        let machine = machine.map_or_else(|| open_machine(self.world, member, &recovered), Ok);
        let mut machine = machine.expect("an empty store");
        recovered.learn_lineage(lineage::of_data(&recovered, machine.view().lineage().id).or(joined));
        if decision == Start::AwaitState {
            machine.mark_diverged();
        }
        let applied = Applied::default();
        if self.world.outline.authenticates || self.world.outline.mix.quotas {
            machine.observe(Box::new(applied.clone()));
        }
        self.run_process(member, recovered, machine, configuration, applied);
    }

    fn run_process(
        &mut self,
        member: usize,
        recovered: Recovered,
        machine: Machine<MemoryStore>,
        configuration: Configuration,
        applied: Applied,
    ) {
        if let Some(tail) = &recovered.torn_tail {
            self.world.log(|| about!([member], "{member} truncates a torn tail of its log: {tail}"));
            self.world.fault_counters.mattered(FaultClass::Torn);
        }

        let host = &mut self.world.members[member];
        let now = host.clock.now(self.world.now);
        let incarnation = recovered.incarnation;
        let consensus = Settings {
            member: recovered.identity.member,
            incarnation,
            heartbeat_interval: Duration::from_nanos(self.world.parameters.heartbeat),
            election_timeout: Duration::from_nanos(self.world.parameters.election),
            pre_vote: true,
            advance_first_election: true,
            priority: self.world.parameters.priorities.get(member).copied().unwrap_or(1),
            strict_reconfig: self.world.parameters.strict_reconfig,
            learners_max: 1,
            seed: bytes(self.world.outline.seed, Purpose::Core, (member as u64) << 32 ^ incarnation.0),
            limits: self.world.parameters.limits,
        };
        let term = recovered.term;
        let process = (member as u64) << 32 | host.incarnation;
        let silence = self.world.parameters.election;
        let connections = Connections::new(host.id, process, &recovered, host.moves, silence);
        let (settings, stored_bytes) = (self.world.parameters.member.clone(), machine.size_bytes());
        host.store.is_suspect = false;
        // fjall syncs its journal when it is opened. The first cleaning relies on that.
        host.store.sync();
        let (log, state) = member::open(consensus.clone(), settings, recovered, configuration, machine, now);
        let process = Process::new(incarnation, log, state, stored_bytes, connections, self.world.now);
        host.process = Some(Box::new(process));
        self.world.members.process_mut(member).applied = applied;
        self.emit(member, &Event::Started { settings: &consensus, term });
        self.world.members[member].running_since = Some(self.world.now);
        self.world.plan_log_turn(member, 0);
        self.world.plan_state_turn(member);
        if !self.world.members.is_member(member) {
            self.world.plan(member, SECOND, Job::CheckRemoval);
        }
    }

    /// The members according to log and flags. A new member with an empty log has them from the other
    /// members.
    fn known_members(
        &self,
        member: usize,
        log: &Recovered,
        place: Option<Place>,
        has_changed_flags: bool,
    ) -> Configuration {
        let founds =
            member < self.world.outline.members && log.identity.cluster == CLUSTER && !has_changed_flags;
        let founding = || founds.then(|| bootstrap_entries(&founders(self.world.outline.members)).1);
        let named = place.map(|place| place.configuration).or_else(founding);
        start::first_members(log).cloned().or(named).unwrap_or_default()
    }

    /// A founder takes its identity and first entries from its flags, a joining member from its place.
    fn begin_log(&self, member: usize, place: Option<&Place>) -> Recovered {
        let (identity, entries) = match place {
            Some(place) => (place.identity.clone(), Vec::new()),
            None => (
                Identity { cluster: CLUSTER, member: self.world.members[member].id },
                bootstrap_entries(&founders(self.world.outline.members)).0,
            ),
        };
        Planner::bootstrap(identity, entries, self.world.parameters.wal, wal_seed(self.world, member))
    }

    /// Whether a fault explains that a state is missing or discarded. Reports a violation otherwise.
    fn check_state_loss(
        &mut self,
        member: usize,
        found: StateFound,
        state: &Result<Option<Mark>, ReadFailed>,
        log: Option<&Recovered>,
    ) -> bool {
        let host = &self.world.members[member];
        let is_new =
            found == StateFound::Empty && log.is_some_and(|log| LogFound::of(log) == LogFound::Complete);
        if is_new
            || host.state_lost
            || host.store.is_lost()
            || host.store.has_rot()
            // A checkpoint has stored a flipped bit of the index.
            || (host.diverged && found == StateFound::Damaged)
            || host.mislaid.state.is_some()
        {
            self.world.fault_counters.mattered_if(FaultClass::RowRot, host.store.has_rot());
            self.world.fault_counters.mattered_if(FaultClass::Mislay, host.mislaid.state.is_some());
            return true;
        }
        let checker = if found == StateFound::Damaged { Checker::Health } else { Checker::StateBehindLog };
        let text = format!(
            "discards its state as {} without a fault; {}",
            words::variant(found),
            describe_state(state)
        );
        self.world.verdict.blame(checker, member, text);
        false
    }

    /// The process refuses to start. The operator follows the advice in the error: waits, moves directories
    /// back, or names the other members.
    fn on_start_refused(
        &mut self,
        member: usize,
        refused: StartError,
        log: &Option<String>,
        state: &Result<Option<Mark>, ReadFailed>,
    ) {
        let (log, stored) = (log.as_deref().unwrap_or("no error"), describe_state(state));
        self.world.log(|| {
            let refused = words::variant(refused);
            about!([member], "{member} does not start ({refused}); {stored}; reading its log: {log}")
        });
        let host = &mut self.world.members[member];
        let mislaid = std::mem::take(&mut host.mislaid);
        let (was_mislaid, failed) = (mislaid.is_any(), state.as_ref().err());
        match refused {
            StartError::LogUnreadable | StartError::StateUnreadable => {
                host.mislaid = mislaid;
                if host.faults.short > 0 {
                    self.world.fault_counters.mattered(FaultClass::Shortage);
                } else if failed
                    .and_then(|of| self.world.fault_counters.note_failed_read(of.reason()))
                    .is_none()
                {
                    let text = format!("cannot read its state without a fault; {stored}");
                    return self.world.verdict.blame(Checker::Health, member, text);
                }
            }
            StartError::StateLost => {
                host.mislaid = mislaid;
                host.names_members = true;
            }
            _ if was_mislaid => {
                if let Some(log) = mislaid.log {
                    host.disk = log;
                }
                if let Some(state) = mislaid.state {
                    host.store = state;
                }
                self.world.fault_counters.mattered(FaultClass::Mislay);
            }
            StartError::LogTooShort => {
                let text = format!("cannot start, because {stored}, beyond the end of its log");
                return self.world.verdict.blame(Checker::StateBehindLog, member, text);
            }
            StartError::LogDamaged | StartError::LogMissing | StartError::LogUnfinished => {
                if host.disk.has_rot() {
                    self.world.fault_counters.mattered(FaultClass::BitRot);
                    return self.world.lose(member, log);
                }
                let text = format!("rejects its log, although it has no flipped bit: {log}");
                return self.world.verdict.blame(Checker::DurableLogSurvives, member, text);
            }
        }
        let down = self.world.members[member].rng.long_tail(20 * MILLISECOND, SECOND);
        self.world.restart_after(member, down);
    }
}

fn describe_state(state: &Result<Option<Mark>, ReadFailed>) -> String {
    match state {
        Ok(Some(applied)) => format!("its stored state is at {}", words::position(applied.id())),
        Ok(None) => "its state store is empty".into(),
        Err(failed) => format!("its state store fails with \"{}\"", failed.reason()),
    }
}

pub fn open_machine(
    world: &World,
    member: usize,
    log: &Recovered,
) -> Result<Machine<MemoryStore>, ReadFailed> {
    let (host, limits) = (&world.members[member], &world.parameters.machine);
    let checked_bytes = if host.store.is_suspect { u64::MAX } else { limits.checked_bytes };
    let limits = MachineLimits {
        feature_level: feature_level(world, member, log.incarnation),
        checked_bytes,
        ..*limits
    };
    let settings = MachineSettings { member: log.identity.member, incarnation: log.incarnation, limits };
    Machine::open(settings, host.store.reader())
}

/// The newest feature level of the release that the member starts with. In a run with upgrades, a member that began
/// with the earlier release may change its release at each restart, until the operator finalizes the upgrade. Other
/// runs need the newest level only for quotas.
fn feature_level(world: &World, member: usize, incarnation: Incarnation) -> FeatureLevel {
    if let Some(release) = world.release {
        return release;
    }
    let mut rng = Rng::new(world.outline.seed, Purpose::Start, u64::MAX - 1 - member as u64);
    let began_later = rng.permille(400);
    let is_later = (1..incarnation.0).fold(false, |_, _| rng.permille(700));
    let is_upgraded = match world.parameters.upgrades {
        true => world.is_finalizing || began_later || is_later,
        false => world.outline.mix.quotas,
    };
    if is_upgraded { FeatureLevel::NEWEST } else { FeatureLevel::FIRST }
}

/// The log continues from a received state, which replaces the older one. Reports a violation if the
/// member does not have that state.
pub fn switch_to_received(world: &mut World, member: usize, recovered: &Recovered) -> bool {
    let host = &mut world.members[member];
    match host.receiving.take() {
        Some((number, store)) if number == recovered.state => {
            // The log that refers to the new state must be durable before the old state is deleted.
            for op in recovered.rewrites.iter().chain([&WalOp::SyncDirectory]) {
                host.disk.apply(op).expect("it was killed, and has not failed since");
            }
            (host.store, host.state) = (store, number);
            true
        }
        found => {
            let text = about!(
                [member],
                "the log of {member} continues from state {}, but the received state on its disk is {}",
                recovered.state,
                words::or_none(found.map(|found| found.0))
            );
            world.verdict.report(Checker::StateBehindLog, text);
            false
        }
    }
}

pub fn read_log(world: &World, member: usize, applied: LogIndex) -> Result<Recovered, NoLog> {
    recover(world, member, &world.members[member].disk.segments(), applied)
}

/// Reads a log from these segments, as a start does.
pub fn recover(
    world: &World,
    member: usize,
    segments: &[(SegmentId, Bytes)],
    applied: LogIndex,
) -> Result<Recovered, NoLog> {
    if segments.is_empty() {
        return Err((LogFound::Missing, "there is no segment".into()));
    }
    let mut recovery = Recovery::new(applied, world.parameters.wal, wal_seed(world, member));
    let fed = segments.iter().try_for_each(|(segment, bytes)| recovery.segment(*segment, bytes));
    fed.and_then(|()| recovery.finish()).map_err(|damage| match damage {
        WalDamage::Empty => (LogFound::Unfinished, damage.to_string()),
        damage => (LogFound::Damaged, damage.to_string()),
    })
}

fn wal_seed(world: &World, member: usize) -> [u8; 32] {
    bytes(world.outline.seed, Purpose::Wal, (member as u64) << 32 ^ world.members[member].incarnation)
}
