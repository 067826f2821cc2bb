//! Reads the log and the state store of a starting process, and opens them once it has chosen its way.

use crate::engine::checker::Checker;
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng, bytes};
use crate::engine::text::about;
use crate::member::event::StartStep;
use crate::member::hardware::Hardware;
use crate::member::host::{Member, Mislaid};
use crate::member::hosts::Hosts;
use crate::member::world::World;
use crate::recording::words;
use bytes::Bytes;
use quorate_core::cluster::auto_join::is_beyond_repair;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::cluster::joining::Place;
use quorate_core::cluster::lineage;
use quorate_core::cluster::start::{self, Breakage, Data, LogFound, MemberData, Start, StateFound};
use quorate_core::consensus::Configuration;
use quorate_core::history::Mark;
use quorate_core::machine::{Machine, MachineLimits, MachineSettings, stored_applied, stored_revision};
use quorate_core::storage::{ReadFailed, WalOp};
use quorate_core::types::{Incarnation, LineageId, LogIndex, SegmentId};
use quorate_core::wal::{Planner, Recovered, Recovery, WalDamage, bootstrap_entries};
use quorate_testkit::{MemoryStore, READ_ERROR};

/// How many of a thousand starts have flags that name no other member.
const CHANGED_FLAGS_PERMILLE: u64 = 300;
/// While the fault that keeps files from being opened is active, one read fails during a start. It is drawn
/// from this many first reads.
const READS_OF_A_START: u64 = 60;

/// Why there is no usable log.
pub(crate) type NoLog = (LogFound, String);

/// The files of a host before the decision of a start.
#[derive(Debug)]
pub(super) struct Inspected {
    pub log: Result<Recovered, NoLog>,
    pub state: Result<Option<Mark>, ReadFailed>,
    pub decision: Start,
    state_found: StateFound,
    /// Open if log and state fit each other.
    machine: Option<Machine<MemoryStore>>,
    /// The flags of this start name no other member.
    has_changed_flags: bool,
}

/// The source of the ids of a starting member, and of the members to connect to.
pub(super) enum Origin {
    Log,
    Founders,
    Place(Place),
}

/// The data with which a member runs.
pub(super) struct Opened {
    pub log: Recovered,
    pub machine: Machine<MemoryStore>,
    /// The members to connect to until the state contains them.
    pub configuration: Configuration,
}

impl Inspected {
    /// The lineage of data with which the member can start.
    pub fn lineage(&self) -> Option<LineageId> {
        let log = self.log.as_ref().ok().filter(|_| !matches!(self.decision, Start::Reject(_)))?;
        lineage::of_data(log, self.machine.as_ref().and_then(|machine| machine.view().lineage().id))
    }

    /// The facts for [`start::Starter`].
    pub fn data(&self, host: &Member) -> Data {
        if let Start::Reject(error) = self.decision {
            return Data::Broken(Breakage {
                error,
                is_beyond_repair: is_beyond_repair(error, None),
                revision: self.state.as_ref().ok().and_then(|_| stored_revision(&host.store.reader()).ok()),
                text: words::variant(error),
            });
        }
        let Ok(log) = &self.log else { return Data::Empty };
        let (identity, view) = (log.identity.clone(), self.machine.as_ref().map(Machine::view));
        let is_imported = view.as_ref().is_some_and(|view| view.import_check().is_some());
        if host.has_left || view.is_some_and(|view| view.removed().contains(&identity.member)) {
            Data::Removed
        } else if !log.holds_only_bootstrap() || is_imported || host.marks.outdated.is_some() {
            let stored = self.machine.as_ref().and_then(Machine::configuration);
            let members = start::newest_members(log, stored).cloned().unwrap_or_default();
            Data::Member(MemberData { identity, members, outdated: host.marks.outdated.clone() })
        } else if log.planner.end().index == LogIndex(0) {
            Data::Joining(identity)
        } else {
            Data::Founding(identity)
        }
    }
}

impl Hosts<'_> {
    /// `None` if the process has ended meanwhile, or a check has failed.
    pub(super) fn inspect(&mut self, member: usize) -> Option<Inspected> {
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
            return self.finish_installation(member, log).then(|| self.inspect(member))?;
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
        let state_found = StateFound::of(state.as_ref().copied(), log.as_ref().ok());
        let log_found = log.as_ref().map_or_else(|(found, _)| *found, LogFound::of);
        let others = log.as_ref().ok().and_then(start::has_others).unwrap_or(!has_changed_flags);
        let decision = start::decide(log_found, state_found, others);
        if !matches!(decision, Start::GoOn | Start::BeginAsNew) {
            self.world.log(|| {
                let (state, log, decision) =
                    (words::variant(state_found), words::variant(log_found), words::variant(decision));
                about!(
                    [member],
                    "{member} finds its state {state} and its log {log}, and decides to {decision}"
                )
            });
        }
        let is_explained = !matches!(decision, Start::Replay | Start::AwaitState)
            || self.check_state_loss(member, state_found, &state, log.as_ref().ok());
        is_explained.then_some(Inspected { log, state, decision, state_found, machine, has_changed_flags })
    }

    /// As [`switch_to_received`], one step at a time.
    fn finish_installation(&mut self, member: usize, log: &Recovered) -> bool {
        for op in log.rewrites.iter().chain([&WalOp::SyncDirectory]) {
            self.world.members[member].disk.apply(op).expect("it was killed, and has not failed since");
            if !self.survives(member, StartStep::Files("switches to a received state")) {
                return false;
            }
        }
        take_received(self.world, member, log)
    }

    /// Repairs the files. `None` if the process has ended meanwhile.
    pub(super) fn open(&mut self, member: usize, mut found: Inspected, origin: Origin) -> Option<Opened> {
        if matches!(found.decision, Start::Replay | Start::AwaitState)
            && found.state_found != StateFound::Empty
        {
            let host = &mut self.world.members[member];
            host.store.reset();
            host.state_lost = true;
            if !self.survives(member, StartStep::Files("reads its emptied state store")) {
                return None;
            }
            found = self.inspect(member)?;
        }
        if let Start::Reject(error) = found.decision {
            self.on_broken(member, error, &found);
            return None;
        }
        let Inspected { log, machine, decision, has_changed_flags, .. } = found;
        let host = &mut self.world.members[member];
        host.state_lost = decision == Start::AwaitState;
        host.mislaid = Mislaid::default();
        let flags = &self.world.members[member].flags;
        let begin = |identity, entries| {
            Planner::bootstrap(identity, entries, self.world.parameters.wal, wal_seed(self.world, member))
        };
        let (mut log, named, joined) = match origin {
            Origin::Log => {
                let log = log.expect("only data has this origin");
                let founds = !flags.is_existing && !has_changed_flags && log.identity == flags.identity();
                (log, founds.then(|| bootstrap_entries(&flags.founders()).1), None)
            }
            Origin::Founders => {
                let (entries, configuration) = bootstrap_entries(&flags.founders());
                (begin(flags.identity(), entries), Some(configuration), None)
            }
            Origin::Place(Place { identity, configuration, lineage }) => {
                (log.unwrap_or_else(|_| begin(identity, Vec::new())), Some(configuration), lineage)
            }
        };
        let configuration = start::first_members(&log).cloned().or(named).unwrap_or_default();
        let machine = machine.map_or_else(|| open_machine(self.world, member, &log), Ok);
        let mut machine = machine.expect("an empty store");
        log.learn_lineage(lineage::of_data(&log, machine.view().lineage().id).or(joined));
        if decision == Start::AwaitState {
            machine.mark_diverged();
        }
        self.world.members[member].marks.owner = Some(log.identity.member);
        Some(Opened { log, machine, configuration })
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
}

pub(super) fn describe_state(state: &Result<Option<Mark>, ReadFailed>) -> String {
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
    let host = &world.members[member];
    let limits = host.hardware.map_or(world.parameters.machine, Hardware::machine_limits);
    let checked_bytes = if host.store.is_suspect { u64::MAX } else { limits.checked_bytes };
    let limits = MachineLimits {
        feature_level: feature_level(world, member, log.incarnation),
        checked_bytes,
        ..limits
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

/// The log continues from a received state, which replaces the older one. The log must be durable before the older
/// state is deleted.
pub fn switch_to_received(world: &mut World, member: usize, recovered: &Recovered) -> bool {
    for op in recovered.rewrites.iter().chain([&WalOp::SyncDirectory]) {
        world.members[member].disk.apply(op).expect("it was killed, and has not failed since");
    }
    take_received(world, member, recovered)
}

/// Reports a violation if the member does not have the state from which its log continues.
fn take_received(world: &mut World, member: usize, recovered: &Recovered) -> bool {
    let host = &mut world.members[member];
    match host.receiving.take() {
        Some((number, store)) if number == recovered.state => {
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

pub(super) fn wal_seed(world: &World, member: usize) -> [u8; 32] {
    bytes(world.outline.seed, Purpose::Wal, (member as u64) << 32 ^ world.members[member].incarnation)
}
