//! The start of a member. The production code decides how to start from the data on the simulated disk. If
//! the member refuses to start, the simulated operator follows the advice in the error.

use crate::checks::invariants::Checker;
use crate::checks::steps::StepChecks;
use crate::clients::{backend::SimBackend, worker::Worker};
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::event::Job;
use crate::engine::randomness::{Purpose, Rng, bytes};
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::faults::schedule::{Directory, Fault, FaultClass, ScheduledFault};
use crate::member::connections::Connections;
use crate::member::host::{Mislaid, Process};
use crate::member::members::{CLUSTER, founders};
use crate::recording::text::about;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::cluster::joining::Place;
use quorate_core::cluster::lineage;
use quorate_core::cluster::start::{self, LogFound, Start, StartError, StateFound};
use quorate_core::consensus::{Configuration, Settings};
use quorate_core::machine::{Machine, MachineLimits, MachineSettings, stored_applied};
use quorate_core::member;
use quorate_core::storage::{ReadFailed, WalOp};
use quorate_core::types::{LogId, LogIndex};
use quorate_core::wal::{Identity, Planner, Recovered, Recovery, WalDamage, bootstrap_entries};
use quorate_core::watch::Hub;
use quorate_testkit::{MemoryStore, READ_ERROR};
use std::{sync::Arc, time::Duration};

/// How many of a thousand starts have flags that name no other member.
const CHANGED_FLAGS_PERMILLE: u64 = 300;
/// While the fault that keeps files from being opened is active, one read fails during a start. It is drawn
/// from this many first reads.
const READS_OF_A_START: u64 = 60;

/// How many of a thousand runs have members whose data is missing or unreadable at a start.
const MISSING_DATA_PERMILLE: u64 = 300;
/// When such faults happen.
const MISSING_DATA_MS: (u64, u64) = (2_000, 42_000);

/// Adds faults that make data missing or unreadable at a start. They have their own random stream. If an
/// operator changes the members, it is unknown which member can afford to lose its state. In such runs, only
/// the log is moved away and put back.
pub(crate) fn draw(seed: u64, members: usize, condemned: &[usize], faults: &mut Vec<ScheduledFault>) {
    let mut rng = Rng::new(seed, Purpose::Start, u64::MAX);
    if !rng.permille(MISSING_DATA_PERMILLE) {
        return;
    }
    let may_lose = !faults.iter().any(|item| matches!(item.fault, Fault::Reconfigure(_)));
    for _ in 0..rng.between(1, 4) {
        let at_ms = rng.between(MISSING_DATA_MS.0, MISSING_DATA_MS.1);
        let (member, down_ms, ms) =
            (rng.below(members as u64) as usize, rng.long_tail(50, 3_000), rng.long_tail(500, 4_000));
        let state = *rng.pick(&[Directory::State, Directory::EarlierState, Directory::OtherState]);
        let mut add = |fault| faults.push(ScheduledFault { at_ms, fault });
        match rng.below(4) {
            0 => add(Fault::Shortage { member, down_ms, ms }),
            1 => (0..members).for_each(|member| add(Fault::Shortage { member, down_ms, ms })),
            2 if may_lose => add(Fault::Mislay { member: *rng.pick(condemned), directory: state, down_ms }),
            _ => add(Fault::Mislay { member, directory: Directory::Log, down_ms }),
        }
    }
}

/// Why there is no usable log.
pub(crate) type NoLog = (LogFound, String);

impl Simulation {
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
            Rng::new(self.world.schedule.seed, Purpose::Start, (member as u64) << 32 ^ host.incarnation);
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
            self.world.read_log(member, state.as_ref().ok().copied().flatten().unwrap_or_default().index)
        };
        if let Ok(log) = &log
            && log.state > host.state
        {
            if self.world.switch_to_received(member, log) {
                self.start(member, None);
            }
            return;
        }
        let machine = match (&log, &state) {
            (Ok(log), Ok(applied)) if StateFound::of(Ok(*applied), Some(log)).is_usable() => {
                self.world.open_machine(member, log).map(Some)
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
            let log = log.as_ref().map(LogFound::of);
            self.world.log(|| about!([member], "{member} finds state {found:?}, log {log:?}: {decision:?}"));
        }
        if let Start::Reject(refused) = decision {
            return self.world.on_start_refused(member, refused, &log.err().map(|(_, why)| why), &state);
        }
        if !matches!(decision, Start::GoOn | Start::BeginAsNew)
            && !self.world.check_state_loss(member, found, &state, log.as_ref().ok())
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
        if !has_entries && member >= self.world.schedule.members && place.is_none() {
            if self.arrivals.on_start(&mut self.world, member) {
                return;
            }
            return self.world.begin_joining(member, log.ok().map(|log| log.identity));
        }
        let joined = place.as_ref().and_then(|place| place.lineage);
        let mut recovered = log.unwrap_or_else(|_| self.world.begin_log(member, place.as_ref()));
        let configuration = self.world.known_members(member, &recovered, place, has_changed_flags);
        let machine = machine.map_or_else(|| self.world.open_machine(member, &recovered), Ok);
        let mut machine = machine.expect("an empty store");
        recovered.learn_lineage(lineage::of_data(&recovered, machine.view().lineage().id).or(joined));
        if decision == Start::AwaitState {
            machine.mark_diverged();
        }
        if self.world.schedule.authenticates {
            machine.observe(self.auth.observer());
        }
        self.run_process(member, recovered, machine, configuration);
    }

    fn run_process(
        &mut self,
        member: usize,
        recovered: Recovered,
        machine: Machine<MemoryStore>,
        configuration: Configuration,
    ) {
        if let Some(tail) = &recovered.torn_tail {
            self.world.log(|| about!([member], "{member} truncates a torn tail of its log: {tail:?}"));
            self.world.fault_counters.mattered(FaultClass::Torn);
        }
        self.old_copies.on_start(&self.world, member);
        self.directory_faults.on_start(&self.world, member);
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
            seed: bytes(self.world.schedule.seed, Purpose::Core, (member as u64) << 32 ^ incarnation.0),
            limits: self.world.parameters.limits,
        };
        let term = recovered.term;
        let process = (member as u64) << 32 | host.incarnation;
        let silence = self.world.parameters.election;
        let connections = Connections::new(host.id, process, &recovered, host.moves, silence, now.monotonic);
        let (settings, stored_bytes) = (self.world.parameters.member.clone(), machine.size_bytes());
        host.store.is_suspect = false;
        // fjall syncs its journal when it is opened. The first cleaning relies on that.
        host.store.sync();
        let (log, state) =
            member::open(consensus.clone(), settings.clone(), recovered, configuration, machine, now);
        let view = state.view();
        self.steps.insert(member, StepChecks::new(member, consensus, settings, &log, &view));
        let hub = Hub::new(self.world.parameters.hub, Arc::clone(&view), now);
        let backend = SimBackend::new(view, log.status());
        let worker = Worker::new(backend, &self.world.parameters, self.world.schedule.seed, self.world.now);
        let process =
            Process::new(incarnation, log, state, hub, worker, stored_bytes, connections, self.world.now);
        let process = host.process.insert(Box::new(process));
        self.world.checks.on_recovered(member, process.log.consensus(), term);
        self.effort.on_start(member);
        self.repairs.on_start(member);
        self.inherit_log(member);
        self.world.members[member].running_since = Some(self.world.now);
        self.world.plan_log_turn(member, 0);
        self.world.plan_state_turn(member);
        if !self.world.members.is_member(member) {
            self.world.plan(member, SECOND, Job::CheckRemoval);
        }
    }
}

impl World {
    pub fn open_machine(&self, member: usize, log: &Recovered) -> Result<Machine<MemoryStore>, ReadFailed> {
        let (host, limits) = (&self.members[member], &self.parameters.machine);
        let checked_bytes = if host.store.is_suspect { u64::MAX } else { limits.checked_bytes };
        let limits = MachineLimits { feature_level: self.feature_level(member), checked_bytes, ..*limits };
        let settings = MachineSettings { member: log.identity.member, incarnation: log.incarnation, limits };
        Machine::open(settings, host.store.reader())
    }

    /// The newest feature level of the release that the member runs. In a run with upgrades, it rises at the
    /// member's first start or at one of its restarts.
    pub fn feature_level(&self, member: usize) -> FeatureLevel {
        if let Some(release) = self.release {
            return release;
        }
        let part = u64::MAX - 1 - member as u64;
        let upgraded_in = Rng::new(self.schedule.seed, Purpose::Start, part).below(4);
        let is_upgraded = self.parameters.upgrades && self.members[member].incarnation >= upgraded_in;
        FeatureLevel(FeatureLevel::NEWEST.0 + u32::from(is_upgraded))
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
        let founds = member < self.schedule.members && log.identity.cluster == CLUSTER && !has_changed_flags;
        let founding = || founds.then(|| bootstrap_entries(&founders(self.schedule.members)).1);
        let named = place.map(|place| place.configuration).or_else(founding);
        start::first_members(log).cloned().or(named).unwrap_or_default()
    }

    /// The log continues from a received state, which replaces the older one. Reports a violation if the
    /// member does not have that state.
    pub fn switch_to_received(&mut self, member: usize, recovered: &Recovered) -> bool {
        let host = &mut self.members[member];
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
                    "the log of {member} continues from state {}, but the member has {:?}",
                    recovered.state,
                    found.map(|found| found.0)
                );
                self.checks.report(Checker::StateBehindLog, text);
                false
            }
        }
    }

    pub fn read_log(&self, member: usize, applied: LogIndex) -> Result<Recovered, NoLog> {
        let host = &self.members[member];
        let segments = host.disk.segments();
        if segments.is_empty() {
            return Err((LogFound::Missing, "there is no segment".into()));
        }
        let mut recovery = Recovery::new(applied, self.parameters.wal, self.wal_seed(member));
        let fed = segments.iter().try_for_each(|(segment, bytes)| recovery.segment(*segment, bytes));
        fed.and_then(|()| recovery.finish()).map_err(|damage| match damage {
            WalDamage::Empty => (LogFound::Unfinished, damage.to_string()),
            damage => (LogFound::Damaged, damage.to_string()),
        })
    }

    /// A founder takes its identity and first entries from its flags, a joining member from its place.
    fn begin_log(&self, member: usize, place: Option<&Place>) -> Recovered {
        let (identity, entries) = match place {
            Some(place) => (place.identity.clone(), Vec::new()),
            None => (
                Identity { cluster: CLUSTER, member: self.members[member].id },
                bootstrap_entries(&founders(self.schedule.members)).0,
            ),
        };
        Planner::bootstrap(identity, entries, self.parameters.wal, self.wal_seed(member))
    }

    fn wal_seed(&self, member: usize) -> [u8; 32] {
        bytes(self.schedule.seed, Purpose::Wal, (member as u64) << 32 ^ self.members[member].incarnation)
    }

    /// Whether a fault explains that a state is missing or discarded. Reports a violation otherwise.
    fn check_state_loss(
        &mut self,
        member: usize,
        found: StateFound,
        state: &Result<Option<LogId>, ReadFailed>,
        log: Option<&Recovered>,
    ) -> bool {
        let host = &self.members[member];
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
            self.fault_counters.mattered_if(FaultClass::RowRot, host.store.has_rot());
            self.fault_counters.mattered_if(FaultClass::Mislay, host.mislaid.state.is_some());
            return true;
        }
        let checker = if found == StateFound::Damaged { Checker::Health } else { Checker::StateBehindLog };
        let text = format!("discards its state without a fault: {found:?}, {state:?}");
        self.checks.blame(checker, member, text);
        false
    }

    /// The process refuses to start. The operator follows the advice in the error: waits, moves directories
    /// back, or names the other members.
    fn on_start_refused(
        &mut self,
        member: usize,
        refused: StartError,
        log: &Option<String>,
        state: &Result<Option<LogId>, ReadFailed>,
    ) {
        self.log(|| about!([member], "{member} does not start: {refused:?}, {log:?}, {state:?}"));
        let host = &mut self.members[member];
        let mislaid = std::mem::take(&mut host.mislaid);
        let (was_mislaid, failed) = (mislaid.is_any(), state.as_ref().err());
        match refused {
            StartError::LogUnreadable | StartError::StateUnreadable => {
                host.mislaid = mislaid;
                if host.faults.short > 0 {
                    self.fault_counters.mattered(FaultClass::Shortage);
                } else if failed.and_then(|of| self.fault_counters.note_failed_read(of.reason())).is_none() {
                    let text = format!("cannot read its state without a fault: {state:?}");
                    return self.checks.blame(Checker::Health, member, text);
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
                self.fault_counters.mattered(FaultClass::Mislay);
            }
            StartError::LogTooShort => {
                let text = format!("has applied {state:?}, beyond the end of its log");
                return self.checks.blame(Checker::StateBehindLog, member, text);
            }
            StartError::LogDamaged | StartError::LogMissing | StartError::LogUnfinished => {
                if host.disk.has_rot() {
                    self.fault_counters.mattered(FaultClass::BitRot);
                    return self.lose(member, &format!("{log:?}"));
                }
                let text = format!("rejects its log, although it has no flipped bit: {log:?}");
                return self.checks.blame(Checker::DurableLogSurvives, member, text);
            }
        }
        let down = self.members[member].rng.long_tail(20 * MILLISECOND, SECOND);
        self.restart_after(member, down);
    }
}
