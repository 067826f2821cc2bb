//! A majority of the voters loses its disks for good. An operator stops the other members, chooses the best
//! survivor with the code of `quorate recover`, and continues with it as a new cluster of one.
//!
//! The loss is simulated separately, and the original run continues with all its disks. At the moment chosen
//! for the loss, [`Remains`] only copies the data of the members that are to survive. After the run, a second
//! world begins with the copies. So the loss does not disturb the first world, and both worlds have all
//! checks.
//!
//! The second world checks these properties, too:
//!
//! - The new cluster has every committed entry that any survivor had. Its log continues that of the best
//!   survivor.
//! - No client sees a revision twice with different content. Watches from before the recovery are cancelled
//!   with the error for a compacted revision.
//! - After the new leader's election, a lease lasts at least for the time in the survivor's log: its time to
//!   live, or the remaining time in its checkpoint.
//! - No process with data of the lost cluster gets a connection to a member of the new one
//!   ([`crate::faults::left_behind`]).

use crate::checks::invariants::{Facts, Invariants};
use crate::checks::recovered::RecoveredChecks;
use crate::clients::v2;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::situations::Situation;
use crate::engine::text::{Text, about};
use crate::faults::left_behind::intrude;
use crate::faults::lost_quorum::{NEWCOMERS, SECOND_CHAOS_MS, second_faults};
use crate::faults::operator::Operator;
use crate::faults::scene::Step;
use crate::faults::schedule::Schedule;
use crate::faults::{Fault, Tiny};
use crate::member::connections::Connections;
use crate::member::files::{open_machine, read_log, switch_to_received};
use crate::member::host::Member;
use crate::member::members::{index_of, peer_urls};
use crate::member::world::World;
use crate::recording::trace::SharedTraceLog;
use crate::recording::words;
use crate::recording::words::names;
use crate::run::simulation::Simulation;
use crate::setting::parameters::Parameters;
use quorate_checker::history::{OpId, Record};
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::cluster::lineage::of_data;
use quorate_core::cluster::start::{LogFound, StateFound, newest_members, newest_urls};
use quorate_core::cluster::survivors::Choice;
use quorate_core::cluster::survivors::{
    AloneError, ChoiceError, Objection, Survivor, choose, continue_alone, is_usable, needs_state,
};
use quorate_core::command::{Command, decode_command};
use quorate_core::machine::{Machine, stored_applied};
use quorate_core::types::{LogId, LogIndex, RequestId, Revision};
use quorate_core::wal::Recovered;
use quorate_testkit::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};

/// How many of a thousand attempts to change the data of the survivor are interrupted.
const INTERRUPTED_PERMILLE: u64 = 200;
const POWER_LOSS_PERMILLE: u64 = 500;
/// More revisions than any run makes.
const BUMP: i64 = 5_000;
/// Seeds of second worlds differ from all others in this bit.
const SECOND_WORLD: u64 = 1 << 40;
/// The numbers of operations in the second world start here.
const OPS_START: u64 = 500_000;
/// The process number of a copy, which no process of a member has.
const COPY: u64 = u64::MAX;

/// The data that the loss leaves, and the facts that the checks of the second world need.
#[derive(Debug)]
pub struct Remains {
    pub at: Nanos,
    schedule: Schedule,
    parameters: Parameters,
    /// The number of members that ever existed, and those with intact disks.
    members: usize,
    spared: Vec<(usize, Member)>,
    facts: Facts,
    /// The requests of clients that may be in a log, with their calls.
    proposed: BTreeMap<RequestId, OpId>,
    calls: Vec<Record>,
    denied: BTreeSet<LogIndex>,
    newest: Revision,
}

/// A stopped member, as `quorate check` sees it.
struct Found {
    survivor: Survivor,
    log: Recovered,
    state: Machine<MemoryStore>,
}

impl Remains {
    /// Copies the data that the loss leaves. `None` if an operator could not recover the cluster.
    pub(super) fn copy(simulation: &Simulation, at: Nanos) -> Option<Box<Self>> {
        let Simulation { world, rooms, schedule, .. } = simulation;
        let logs = &rooms.checks.logs;
        let is_unsynced = |member| logs.log_end(member).index > LogIndex(0) && !logs.has_durable_log(member);
        if world.members.current().into_iter().any(is_unsynced) {
            world.fault_counters.reached(Situation::LossBeforeFirstWrite);
        }
        let seed = schedule.seed;
        let spared = Self::draw_spared(world, logs, &mut Rng::new(seed, Purpose::LostQuorum, 1));
        if spared.is_empty() || world.members.damage.any || world.members.len() + NEWCOMERS > MEMBERS_MAX {
            return None;
        }
        if spared.iter().any(|member| world.members[*member].faults.full > 0) {
            world.fault_counters.reached(Situation::SurvivorWithFullDisk);
        }
        let of_keys = |(_, op): &(&RequestId, &OpId)| !v2::is_op(**op);
        let proposed: BTreeMap<_, _> =
            world.proposed.iter().filter(of_keys).map(|(request, op)| (*request, *op)).collect();
        let logged: BTreeSet<OpId> = proposed.values().copied().collect();
        let is_logged = |record: &&Record| matches!(record, Record::Invoke { op, .. } if logged.contains(op));
        Some(Box::new(Self {
            at,
            schedule: schedule.clone(),
            parameters: world.parameters.clone(),
            members: world.members.len(),
            spared: spared
                .into_iter()
                .map(|member| (member, world.members[member].copied(seed ^ SECOND_WORLD, member)))
                .collect(),
            facts: logs.facts.clone(),
            calls: rooms.clients.sessions.history.iter().filter(is_logged).cloned().collect(),
            proposed,
            denied: rooms.checks.auth.denied.clone(),
            newest: world.newest_revision,
        }))
    }

    /// The operator recovers the cluster. `None` if `quorate recover` advises against it.
    pub(crate) fn recover(
        self,
        ignored: Option<Checker>,
        trace_log: Option<SharedTraceLog>,
    ) -> Option<Simulation> {
        let mut rng = Rng::new(self.schedule.seed, Purpose::LostQuorum, 2);
        let mut sim = Simulation::new(self.second_schedule(), ignored, trace_log);
        (sim.world.now, sim.world.parameters) = (self.at, self.parameters);
        sim.world.trace.ignores_steps = true;
        while sim.world.members.len() < self.members {
            sim.world.add_host();
        }
        for host in sim.world.members.iter_mut() {
            (host.lost, host.has_run) = (true, true);
        }
        let spared: Vec<usize> = self.spared.iter().map(|(member, _)| *member).collect();
        for (member, host) in self.spared {
            sim.world.members[member] = host;
            Self::stop_copy(&mut sim.world, member);
        }
        sim.world.log(|| format!("the quorum is lost: only the disks of {} are left", names(spared.clone())));
        let release = release(&self.facts, self.schedule.members, sim.world.parameters.upgrades, &mut rng);
        sim.world.release = Some(release);

        let mut found: Vec<Found> =
            spared.iter().filter_map(|member| Self::survey(&mut sim.world, *member)).collect();
        let survivors: Vec<Survivor> = found.iter().map(|found| found.survivor.clone()).collect();
        let choice = choose(&survivors, &BTreeMap::new(), None);
        sim.world.log(|| describe_choice(&survivors, &choice));
        let is_accepted =
            |reason: &Objection| matches!(reason, Objection::Learner | Objection::Repairable(_));
        let position = match choice {
            Ok(choice) if choice.objections.iter().all(is_accepted) => choice.position,
            // The cluster is not recovered. The world is returned only if it has a violation to report.
            Ok(_) | Err(ChoiceError::Nobody) => return sim.world.verdict.has_found().then_some(sim),
            Err(error) => panic!("members of one cluster, each once: {error}"),
        };
        if let Err(text) = check_choice(&self.facts, &found, position) {
            sim.world.verdict.report(Checker::DurableLogSurvives, text);
        }
        let chosen = found.swap_remove(position);
        let survivor = index_of(chosen.survivor.member);
        // A survivor that does not continue returns later with its old data and flags.
        for left in found.iter().map(|found| index_of(found.survivor.member)) {
            sim.rooms.checks.logs.ignore(left);
            sim.world.members[left].left_behind = true;
            sim.world.restart_after(left, rng.between(3 * SECOND, 14 * SECOND));
        }
        let host = &sim.world.members[survivor];
        let copy = Connections::new(host.id, COPY, &chosen.log, host.moves, sim.world.parameters.election);
        let end = chosen.survivor.log_end;
        let agreed = committed_in(&self.facts, &chosen).last().unwrap_or_default().index;
        sim.rooms.checks.auth.denied = self.denied.into_iter().filter(|index| *index <= agreed).collect();
        let Some(Found { log, state, .. }) = Self::leave_others(&mut sim.world, survivor, chosen, &mut rng)
        else {
            return Some(sim);
        };
        let members = newest_members(&log, state.configuration()).cloned().unwrap_or_default();
        let (old, new) = (sim.world.cluster, log.identity.cluster);
        sim.world.log(|| about!([survivor], "{survivor} of cluster {old} continues as cluster {new}"));
        sim.world.cluster = new;
        if self.facts.log_length(survivor) > end.index.0 {
            sim.world.fault_counters.reached(Situation::SurvivorLostEntries);
        }
        sim.rooms.checks.logs.continue_from(self.facts, survivor, end.index);
        sim.world.members.configuration = members;
        sim.rooms.configured = end.index;
        sim.rooms.faults.script::<Operator>().ops = OPS_START;
        sim.world.proposed = self.proposed;
        sim.rooms.clients.sessions.continue_from(self.calls, OPS_START);
        for client in &sim.rooms.clients.all {
            client.port.continue_from(OPS_START, self.newest.0);
        }
        sim.schedule.faults.extend(second_faults(self.at / MILLISECOND, survivor, &mut rng));
        sim.world.outline = sim.schedule.outline();
        sim.rooms.checks.inheritance = Some((survivor, end.index));
        sim.rooms
            .checks
            .others
            .push(Box::new(RecoveredChecks { newest: self.newest, end: log.planner.end().index }));
        let start = rng.between(100 * MILLISECOND, 2 * SECOND);
        sim.world.restart_after(survivor, start);
        let intrusion = Step { item: 0, run: Box::new(|scene| intrude(scene, copy)) };
        sim.world.after(start + rng.between(SECOND, 8 * SECOND), intrusion);
        sim.world.fault_counters.fired(FaultClass::LostQuorum);
        Some(sim)
    }

    /// The second world has the parameters and clients of the first.
    fn second_schedule(&self) -> Schedule {
        let first = &self.schedule;
        Schedule {
            seed: first.seed ^ SECOND_WORLD,
            parameters_of: first.parameters_of.or(Some(first.seed)),
            members: first.members,
            chaos_end_ms: self.at / MILLISECOND + SECOND_CHAOS_MS,
            short_log: first.short_log,
            authenticates: first.authenticates,
            mix: first.mix,
            machines: first.machines,

            horizon: first.horizon,
            faults: first.faults.iter().filter(|item| item.fault == Fault::Tiny(Tiny {})).cloned().collect(),
            ..Schedule::default()
        }
    }

    /// Draws the members whose disks are spared: too few voters for a quorum, and any learners. If possible,
    /// chooses two voters such that one has the longer log and the other has the newer last term. A voter
    /// that has its own removal in its log is spared alone.
    fn draw_spared(world: &World, logs: &Invariants, rng: &mut Rng) -> Vec<usize> {
        let most = world.members.voters().len() / 2;
        let end = |member: usize| logs.log_end(member);
        // A power cut may leave nothing of a log whose first write is not durable yet.
        let has_log = |member: usize| logs.has_durable_log(member) && end(member).index > LogIndex(0);
        let is_intact = |member: &usize| world.members[*member].is_intact() && has_log(*member);
        let intact = world.members.current().into_iter().filter(is_intact);
        let (mut voters, learners): (Vec<usize>, Vec<usize>) =
            intact.partition(|member| world.members.voters().contains(member));
        for at in 0..voters.len() {
            let other = at + rng.below((voters.len() - at) as u64) as usize;
            voters.swap(at, other);
        }
        let is_leaving = |voter: &&usize| {
            let host = &world.members[**voter];
            host.process.as_ref().is_some_and(|run| !run.log.consensus().configuration().contains(host.id))
        };
        if let Some(leaving) = voters.iter().find(is_leaving) {
            return vec![*leaving];
        }
        let pairs = voters.iter().flat_map(|a| voters.iter().map(move |b| (*a, *b)));
        let differ = |(a, b): &(usize, usize)| end(*a).term > end(*b).term && end(*a).index < end(*b).index;
        let mut spared = match pairs.into_iter().find(differ).filter(|_| most > 1) {
            Some((newer, longer)) => vec![newer, longer],
            None => {
                voters[..voters.len().min(rng.between(most.min(1) as u64, most as u64) as usize)].to_vec()
            }
        };
        spared.extend(learners.into_iter().filter(|_| rng.permille(500)));
        spared
    }

    /// The machine of the member is switched off, or only its process ends.
    fn stop_copy(world: &mut World, member: usize) {
        let host = &mut world.members[member];
        host.incarnation += 1;
        host.store.fail_read(0);
        if !host.disk_rng.permille(POWER_LOSS_PERMILLE) {
            return host.disk.kill(host.disk_rng.stream());
        }
        host.disk.crash(host.disk_rng.stream());
        let states = std::iter::once(&mut host.store).chain(host.receiving.as_mut().map(|(_, store)| store));
        for store in states {
            store.crash(&mut host.store_rng, false);
        }
    }

    /// Reads the data of a stopped member. Reports a violation if that fails, because the data is intact.
    fn survey(world: &mut World, member: usize) -> Option<Found> {
        let stored = stored_applied(&world.members[member].store.reader());
        let applied = stored.as_ref().ok().copied().flatten().unwrap_or_default();
        let log = match read_log(world, member, applied.index) {
            Ok(log) => log,
            Err((_, why)) => {
                let text = about!([member], "the log of the intact {member} cannot be read: {why}");
                world.verdict.report(Checker::DurableLogSurvives, text);
                return None;
            }
        };
        if log.state > world.members[member].state {
            return switch_to_received(world, member, &log).then(|| Self::survey(world, member)).flatten();
        }
        let found = StateFound::of(stored.as_ref().copied(), Some(&log));
        let state = match open_machine(world, member, &log) {
            Ok(state) => state,
            Err(failed) => {
                let text = about!([member], "the state of the intact {member} cannot be opened: {failed}");
                world.verdict.report(Checker::Health, text);
                return None;
            }
        };
        let survivor = Survivor {
            cluster: log.identity.cluster,
            lineage: of_data(&log, None),
            member: log.identity.member,
            log_end: log.planner.end(),
            committed: log.commit,
            history: state.view().outline().clone(),
            members: newest_members(&log, state.configuration()).cloned().unwrap_or_default(),
            is_damaged: !is_usable(LogFound::of(&log), found) || state.is_diverged(),
            needs_state: needs_state(LogFound::of(&log), found).then_some(log.before.index),
        };
        Some(Found { survivor, log, state })
    }

    /// `quorate recover --yes` on the data of the survivor. If it is interrupted, the operator repeats it.
    fn leave_others(world: &mut World, member: usize, mut found: Found, rng: &mut Rng) -> Option<Found> {
        // The operator gives the address if the member has moved, or if an error asks for it.
        let address = peer_urls(world.members[member].id, world.members[member].moves);
        let logged = newest_urls(&found.log, found.state.configuration());
        let mut gives_address = logged.is_some_and(|logged| *logged != address);
        let lost = found.survivor.cluster;
        loop {
            let Found { log, state, .. } = &mut found;
            match continue_alone(log, state, gives_address.then(|| address.clone()), BUMP, rng.lineage()) {
                Ok(true) if log.identity.cluster == lost => {
                    let text = about!([member], "{member} continues alone with the id of the lost cluster");
                    world.verdict.report(Checker::Membership, text);
                    return None;
                }
                Ok(true) => {}
                Ok(false) => return Some(found),
                Err(AloneError::NoPeerUrls) if !gives_address => {
                    gives_address = true;
                    continue;
                }
                Err(error) => {
                    world.verdict.report(Checker::Health, about!([member], "{member}: {error}"));
                    return None;
                }
            }
            let (_, ops) = log.planner.seal().expect("there are new records");
            let is_interrupted = rng.permille(INTERRUPTED_PERMILLE);
            let written = if is_interrupted { rng.below(ops.len() as u64) as usize } else { ops.len() };
            for op in &ops[..written] {
                world.members[member].disk.apply(op).expect("the disk works");
            }
            if !is_interrupted {
                return Some(found);
            }
            world.log(|| about!([member], "the recovery of {member} is interrupted"));
            Self::stop_copy(world, member);
            found = Self::survey(world, member)?;
        }
    }
}

/// The release that the operator installs everywhere. During an upgrade, that may be the earlier one, unless
/// all members have announced the later one.
fn release(facts: &Facts, founders: usize, upgrades: bool, rng: &mut Rng) -> FeatureLevel {
    let announced: BTreeSet<_> = facts
        .commands()
        .filter_map(|command| match decode_command(command) {
            Ok(Command::AnnounceLevel(announcement)) => Some(announcement.member),
            _ => None,
        })
        .collect();
    let may_return = announced.len() < founders;
    let is_later = upgrades && !(may_return && rng.permille(700));
    if is_later { FeatureLevel::NEWEST } else { FeatureLevel::FIRST }
}

/// The committed entries of the lost cluster that a survivor has.
fn committed_in(facts: &Facts, found: &Found) -> impl Iterator<Item = LogId> {
    let log = &found.log.planner;
    // Entries before the first one in the segments were committed and applied.
    let has = move |entry: &LogId| {
        entry.index <= log.end().index && log.term(entry.index).is_none_or(|own| own == entry.term)
    };
    facts.committed_entries().take_while(has)
}

/// The chosen survivor must have every committed entry that any intact survivor has. A client may have seen
/// its effect.
fn check_choice(facts: &Facts, found: &[Found], position: usize) -> Result<(), Text> {
    let end = |found: &Found| committed_in(facts, found).last().unwrap_or_default();
    let (chosen, kept) = (found[position].survivor.member, end(&found[position]));
    let better = found.iter().find(|other| !other.survivor.is_damaged && end(other).index > kept.index);
    let Some((other, end)) = better.map(|other| (other.survivor.member, end(other))) else { return Ok(()) };
    Err(about!(
        [chosen, end],
        "{chosen} continues with the committed entries up to {kept}, but n{other} has them up to {end}"
    ))
}

fn describe_choice(survivors: &[Survivor], choice: &Result<Choice, ChoiceError>) -> String {
    let survivor = |of: &Survivor| {
        let damage = if of.is_damaged { ", damaged" } else { "" };
        format!("n{} (log up to {}{damage})", of.member, words::position(of.log_end))
    };
    let all = words::list(survivors.iter().map(survivor));
    match choice {
        Ok(Choice { position, objections, .. }) => {
            let objections: String = objections.iter().map(|objection| format!("; {objection}")).collect();
            format!("the recovery chooses n{} among {all}{objections}", survivors[*position].member)
        }
        Err(error) => format!("the recovery chooses no member among {all}: {error}"),
    }
}
