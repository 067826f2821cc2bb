//! Draws a schedule from a seed. Each seed uses only a random part of the fault classes (swarm testing),
//! because a mixture of all classes can hide bugs that a few classes would trigger together.

use crate::engine::randomness::{Purpose, Rng};
use crate::faults::directories::{self, Directory};
use crate::faults::operator::Change;
use crate::faults::schedule::{CHAOS_BEGIN_MS, Schedule, ScheduledFault, SlowReturn};
use crate::faults::snapshots::RECEIVER_PHASES;
use crate::faults::{
    ApplyReadError, BitRot, Bridge, Chain, ClockDrift, ClockOffset, ClockStep, ClockStrobe, Compaction,
    DelayTail, DiskFull, Duplicate, Fault, FsyncError, JournalRot, Kill, KillAll, KillTogether, LeaseDrift,
    LogRot, LoseSync, Loss, MemoryRot, Mislay, OneWay, Pause, ReadError, ReceiverKill, Reconfigure, Reorder,
    RowRot, SenderKill, SlowCpu, SlowDisk, SnapshotCut, SnapshotFlip, Star, Storm, Stutter, Symmetric, Tiny,
    Transfer, Wipe, auto_join, illness, lost_quorum, lost_states, old_copy, operator, scenarios, stall,
    stories,
};
use crate::setting::machines::Machines;
use crate::setting::mix::Mix;

const CHAOS_END_MS: u64 = 46_000;
/// The minimum number of faults per run, without those that are added below.
const FAULTS_MIN: u64 = 12;
const FAULTS_MAX: u64 = 26;
/// How many of a thousand runs end with a cut that stays for a while.
const STANDING_CUT_PERMILLE: u64 = 100;
/// The number of cases in [`draw`].
const KINDS: u64 = 30;
/// How many of a thousand runs have storms, in which leaders die one after another while entries travel one
/// by one.
const STORMY_PERMILLE: u64 = 80;

/// How many of a thousand runs have a member that restarts after clients have stopped.
const LATE_RETURN_PERMILLE: u64 = 300;
/// How many of a thousand runs have a member that catches up over a slow link while clients write.
const SLOW_RETURN_PERMILLE: u64 = 300;
/// How many of a thousand runs have an operator who changes the members.
const RECONFIGURING_PERMILLE: u64 = 400;
/// The maximum number of membership changes per run.
const CHANGES_MAX: u64 = 12;
/// How many of a thousand runs have users and roles.
const AUTHENTICATING_PERMILLE: u64 = 400;

/// How many of a thousand runs have members so far behind that they need snapshots, with faults in the
/// transfers.
const LAGGING_PERMILLE: u64 = 250;

/// How many of a thousand runs without membership changes have members in which bits flip again and again.
const ROTTING_PERMILLE: u64 = 300;
/// How many of a thousand suitable runs have a repair during a membership change or the loss of the quorum.
const OVERLAPPING_PERMILLE: u64 = 500;

/// How many of a thousand runs end with a measurement of latencies. The measurement kills a leader, which
/// ends its watches before they are checked for missing events.
const MEASURING_PERMILLE: u64 = 300;

/// How many of a thousand runs with the usual limits have slow machines.
const SLOW_MACHINES_PERMILLE: u64 = 400;
/// Of the runs that can have quotas.
const QUOTAS_PERMILLE: u64 = 250;
/// Faults are at most this many times further apart on slow machines.
const STRETCH_MAX: u64 = 3;

pub fn schedule(seed: u64) -> Schedule {
    let mut rng = Rng::new(seed, Purpose::Schedule, 0);
    let members = if rng.permille(600) { 3 } else { 5 };
    let allowed: Vec<u64> = (0..KINDS).filter(|_| rng.permille(650)).collect();
    let allowed = if allowed.is_empty() { vec![0] } else { allowed };
    let mut faults: Vec<ScheduledFault> = Vec::new();
    // Only a minority of the members may have disks that end beyond repair.
    let mut condemned: Vec<usize> = (0..members).collect();
    for at in 0..members {
        condemned.swap(at, at + rng.below((members - at) as u64) as usize);
    }
    condemned.truncate((members - 1) / 2);
    let stormy = rng.permille(STORMY_PERMILLE);
    if stormy || rng.permille(300) {
        faults.push(ScheduledFault { at_ms: 0, fault: Fault::Tiny(Tiny {}) });
    }
    if stormy {
        faults.extend([4_000, 18_000, 32_000].map(|at_ms| ScheduledFault { at_ms, fault: storm(&mut rng) }));
    }
    if rng.permille(LAGGING_PERMILLE) {
        for at_ms in [5_000, 16_000, 27_000, 38_000] {
            faults.extend(lag(&mut rng, at_ms, members));
        }
    }
    for _ in 0..rng.between(FAULTS_MIN, FAULTS_MAX) {
        let at_ms = rng.between(CHAOS_BEGIN_MS, CHAOS_END_MS - 1_000);
        let fault = draw(&mut rng, &allowed, members, &condemned);
        faults.push(ScheduledFault { at_ms, fault });
    }
    let after_failures = power_cuts(seed, &faults);
    faults.extend(after_failures);
    faults.sort_by_key(|item| item.at_ms);
    let standing_cut = rng.permille(STANDING_CUT_PERMILLE).then(|| standing_cut(&mut rng, members));
    let late_return = rng.permille(LATE_RETURN_PERMILLE).then(|| rng.below(members as u64) as usize);
    let needs_snapshots = late_return.is_some()
        || faults.iter().any(|item| {
            matches!(
                item.fault,
                Fault::SnapshotCut(_)
                    | Fault::SnapshotFlip(_)
                    | Fault::SenderKill(_)
                    | Fault::ReceiverKill(_)
            )
        });
    let slow_return =
        slow_return(seed, members).filter(|_| faults.iter().all(|item| item.fault != Fault::Tiny(Tiny {})));
    let short_log = needs_snapshots || rng.permille(500) || slow_return.is_some();
    if standing_cut.is_none() && rng.permille(RECONFIGURING_PERMILLE) {
        reconfigure(&mut rng, &mut faults);
    } else if rng.permille(ROTTING_PERMILLE) {
        keep_rotting(&mut rng, &condemned, &mut faults);
    }
    scenarios::draw(seed, members, &mut faults);
    directories::draw(seed, members, &condemned, &mut faults);
    old_copy::draw(seed, members, &mut faults);
    faults.sort_by_key(|item| item.at_ms);
    let lost_quorum_ms = lost_quorum::draw(seed, &faults);
    let loses_states = lost_quorum_ms.is_none() && lost_states::draw(seed, members, &mut faults);
    let authenticates = Rng::new(seed, Purpose::Auth, 0).permille(AUTHENTICATING_PERMILLE);
    let mut schedule = Schedule {
        seed,
        members,
        chaos_end_ms: CHAOS_END_MS,
        standing_cut,
        late_return,
        slow_return,
        lost_quorum_ms,
        short_log: short_log || loses_states,
        authenticates,
        measures_latency: rng.permille(MEASURING_PERMILLE),
        faults,
        ..Schedule::default()
    };
    // Large data would fill a small quota for good, and would not fit through a slow link.
    let has_room = slow_return.is_none() && schedule.parameters().member.quota_bytes.is_none();
    schedule.mix = Mix::draw(seed, has_room);
    Fault::draw_each(&mut schedule);
    overlap_repair(&mut schedule, condemned[0]);
    auto_join::draw(&mut schedule);
    illness::draw(&mut schedule);
    stall::draw(&mut schedule);
    schedule.faults.sort_by_key(|item| item.at_ms);
    slow_down(&mut schedule);
    schedule.mix.quotas = has_quotas(&schedule);
    stories::draw(&mut schedule);
    schedule
}

/// The model of quotas follows one log from its beginning, trusts the first member that applies an entry, and knows
/// no users.
fn has_quotas(schedule: &Schedule) -> bool {
    let rots = schedule.faults.iter().any(|item| matches!(item.fault, Fault::MemoryRot(_)));
    let fits = !rots && !schedule.authenticates && schedule.lost_quorum_ms.is_none();
    fits && Rng::new(schedule.seed, Purpose::Client, u64::MAX - 1).permille(QUOTAS_PERMILLE)
}

/// Gives some runs slow machines. Tiny windows would let less through them than the clients write.
fn slow_down(schedule: &mut Schedule) {
    let parameters = schedule.parameters();
    if parameters.tiny || !Rng::new(schedule.seed, Purpose::Machines, 1).permille(SLOW_MACHINES_PERMILLE) {
        return;
    }
    schedule.machines = Machines::draw(schedule.seed, parameters.election);
    // These two set the speed of the machines themselves.
    schedule.measures_latency = false;
    schedule.slow_return = None;
    // Otherwise the next fault would always come before the end of an election.
    let stretch = (schedule.machines.write_delay() / (2 * parameters.election)).clamp(1, STRETCH_MAX);
    let times = schedule.faults.iter_mut().map(|item| &mut item.at_ms);
    times
        .chain([&mut schedule.chaos_end_ms])
        .chain(&mut schedule.lost_quorum_ms)
        .for_each(|at| *at *= stretch);
}

/// Deletes the state of a member shortly before a membership change or the loss of the quorum.
fn overlap_repair(schedule: &mut Schedule, member: usize) {
    let mut rng = Rng::new(schedule.seed, Purpose::Schedule, 2);
    let mut moments = Vec::from_iter(schedule.lost_quorum_ms);
    for item in &schedule.faults {
        match item.fault {
            // These faults rely on the states of all other members.
            Fault::Reconfigure(Reconfigure(Change::Replace { .. })) | Fault::OldCopy(_) => return,
            Fault::Reconfigure(_) => moments.push(item.at_ms),
            _ => {}
        }
    }
    moments.retain(|at_ms| (CHAOS_BEGIN_MS..CHAOS_END_MS).contains(at_ms));
    if !moments.is_empty() && rng.permille(OVERLAPPING_PERMILLE) {
        let at_ms = *rng.pick(&moments) - rng.long_tail(30, 600);
        let fault = Fault::Mislay(Mislay { member, directory: Directory::State, down_ms: 20 });
        schedule.faults.push(ScheduledFault { at_ms, fault });
    }
}

/// A machine with a failed sync often loses power soon after, and with it everything that only the page cache
/// has.
fn power_cuts(seed: u64, faults: &[ScheduledFault]) -> Vec<ScheduledFault> {
    let mut rng = Rng::new(seed, Purpose::Disk, u64::MAX);
    let cut = |item: &ScheduledFault| match item.fault {
        Fault::FsyncError(FsyncError { member, down_ms }) if rng.permille(700) => {
            let at_ms = item.at_ms + down_ms + rng.between(100, 2_000);
            (at_ms < CHAOS_END_MS).then_some(ScheduledFault {
                at_ms,
                fault: Fault::Kill(Kill { member, down_ms, at_write: false }),
            })
        }
        _ => None,
    };
    faults.iter().filter_map(cut).collect()
}

/// Adds an operator who changes the members. Faults that can damage a member beyond repair are replaced by
/// membership changes, because both kinds together could cost the cluster its quorum.
fn reconfigure(rng: &mut Rng, faults: &mut Vec<ScheduledFault>) {
    for item in faults.iter_mut().filter(|item| item.fault.condemns().is_some()) {
        item.fault = operator::change(rng);
    }
    let cuts: Vec<u64> =
        faults.iter().filter(|item| item.fault.class().is_cut()).map(|item| item.at_ms).collect();
    for _ in 0..rng.between(2, CHANGES_MAX) {
        // Many changes come right after a network cut, while a leader may be cut off without knowing it yet.
        let at_ms = if !cuts.is_empty() && rng.permille(600) {
            *rng.pick(&cuts) + rng.below(700)
        } else {
            rng.between(CHAOS_BEGIN_MS, CHAOS_END_MS - 4_000)
        };
        faults.push(ScheduledFault { at_ms, fault: operator::change(rng) });
    }
}

/// Adds damage that a running member can repair. The last bit flips so late that only this repair, and not
/// the usual release of the log, removes it in time.
fn keep_rotting(rng: &mut Rng, condemned: &[usize], faults: &mut Vec<ScheduledFault>) {
    let in_memory = rng.permille(500);
    for _ in 0..rng.between(2, 6) {
        let (at_ms, member) = (rng.between(CHAOS_BEGIN_MS, CHAOS_END_MS - 1_000), *rng.pick(condemned));
        let fault = match rng.below(4) {
            0 => Fault::RowRot(RowRot { member }),
            1 | 2 if in_memory => Fault::MemoryRot(MemoryRot { member, of_value: rng.permille(500) }),
            _ => Fault::LogRot(LogRot { member }),
        };
        faults.push(ScheduledFault { at_ms, fault });
    }
    let member = *rng.pick(condemned);
    faults.push(ScheduledFault { at_ms: CHAOS_END_MS - 1, fault: Fault::LogRot(LogRot { member }) });
}

fn slow_return(seed: u64, members: usize) -> Option<SlowReturn> {
    let mut rng = Rng::new(seed, Purpose::Snapshot, 1);
    rng.permille(SLOW_RETURN_PERMILLE).then(|| SlowReturn {
        member: rng.below(members as u64) as usize,
        state_ms: rng.between(1_000, 4_000),
        delay_ms: rng.below(100),
    })
}

fn standing_cut(rng: &mut Rng, members: usize) -> Fault {
    let middle = rng.below(members as u64) as usize;
    match rng.below(3) {
        0 => Fault::Bridge(Bridge { middle, ms: 0 }),
        1 => Fault::Star(Star { middle, ms: 0 }),
        _ => Fault::Chain(Chain { first: middle, ms: 0 }),
    }
}

fn draw(rng: &mut Rng, allowed: &[u64], members: usize, condemned: &[usize]) -> Fault {
    let member = rng.below(members as u64) as usize;
    let ms = rng.long_tail(500, 9_000);
    let down_ms = rng.long_tail(50, 6_000);
    let kind = *rng.pick(allowed);
    match kind {
        0 | 1 => Fault::Kill(Kill { member, down_ms, at_write: rng.permille(600) }),
        2 => Fault::KillAll(KillAll { down_ms }),
        3 => Fault::Pause(Pause { member, ms }),
        4 => Fault::OneWay(OneWay { member, inbound: rng.permille(500), ms }),
        5 => Fault::Symmetric(Symmetric { side: rng.between(1, (1 << members) - 2), ms }),
        6 => Fault::Bridge(Bridge { middle: member, ms }),
        7 if rng.below(2) == 0 => Fault::Star(Star { middle: member, ms }),
        7 => Fault::Chain(Chain { first: member, ms }),
        8 => Fault::Loss(Loss { permille: rng.between(10, 300), ms }),
        9 => Fault::Duplicate(Duplicate { permille: rng.between(20, 400), ms }),
        10 => {
            Fault::Reorder(Reorder { permille: rng.between(20, 400), spread_ms: rng.long_tail(2, 400), ms })
        }
        11 => Fault::DelayTail(DelayTail {
            permille: rng.between(10, 300),
            most_ms: rng.long_tail(150, 3_000),
            ms,
        }),
        12 => Fault::SlowDisk(SlowDisk { member, sync_ms: rng.long_tail(20, 2_500), ms }),
        13 => Fault::FsyncError(FsyncError { member, down_ms }),
        14 => Fault::DiskFull(DiskFull { member, ms }),
        15 => rot(rng, condemned, down_ms),
        16 => Fault::ClockDrift(ClockDrift { member, ppm: drift(rng), ms: 3 * ms }),
        17 => Fault::ClockOffset(ClockOffset { member, wall_ms: hour(rng) }),
        18 => Fault::ClockStep(ClockStep { member, wall_ms: hour(rng) }),
        19 => Fault::Compaction(Compaction { times: rng.between(1, 4) }),
        20 => Fault::Transfer(Transfer {
            target: member,
            deaf_ms: if rng.permille(500) { rng.between(300, 2_500) } else { 0 },
        }),
        21 if rng.permille(500) => Fault::ApplyReadError(ApplyReadError { member }),
        21 => Fault::ReadError(ReadError { member, reads: rng.long_tail(0, 500) }),
        22 => snapshot(rng, ms, down_ms),
        23 => storm(rng),
        24 => Fault::LeaseDrift(LeaseDrift { ppm: rng.between(20_000, 100_000), ms: 3 * ms }),
        25 => Fault::ClockStrobe(ClockStrobe {
            member,
            wall_ms: hour(rng),
            period_ms: rng.long_tail(1, 500),
            ms: 3 * ms,
        }),
        26 => Fault::SlowCpu(SlowCpu { member, turn_us: rng.long_tail(200, 20_000), ms }),
        27 => Fault::LoseSync(LoseSync { member, down_ms, at_release: rng.permille(700) }),
        28 => Fault::Stutter(Stutter { member, gap_us: rng.long_tail(200, 20_000), ms }),
        _ => {
            let (all, within_ms) = ((1 << members) - 1, rng.between(1, 10));
            // All members, or a majority: all but one, or all but two of five.
            let spared = 1 << member | if members == 5 { 1 << rng.below(5) } else { 0 };
            Fault::KillTogether(KillTogether {
                side: if rng.permille(400) { all } else { all & !spared },
                within_ms,
                down_ms,
            })
        }
    }
}

/// All faults that can damage a member beyond repair share one case in [`draw`], so that they are rare: a
/// member that is lost cannot have other faults.
fn rot(rng: &mut Rng, condemned: &[usize], down_ms: u64) -> Fault {
    let member = *rng.pick(condemned);
    match rng.below(7) {
        0 => Fault::BitRot(BitRot { member, down_ms }),
        1 => Fault::RowRot(RowRot { member }),
        2 | 3 => Fault::MemoryRot(MemoryRot { member, of_value: rng.permille(500) }),
        4 => Fault::LogRot(LogRot { member }),
        5 => Fault::JournalRot(JournalRot { member, down_ms }),
        _ => Fault::Wipe(Wipe { member, down_ms }),
    }
}

fn snapshot(rng: &mut Rng, ms: u64, down_ms: u64) -> Fault {
    match rng.below(6) {
        0 => Fault::SnapshotCut(SnapshotCut { ms }),
        1 => Fault::SnapshotFlip(SnapshotFlip {}),
        2 => Fault::SenderKill(SenderKill { down_ms }),
        _ => Fault::ReceiverKill(ReceiverKill { phase: rng.below(RECEIVER_PHASES), down_ms }),
    }
}

/// Stops a member for a long time, and adds a fault in the transfer that brings it up to date.
fn lag(rng: &mut Rng, at_ms: u64, members: usize) -> [ScheduledFault; 2] {
    let (member, down_ms) = (rng.below(members as u64) as usize, rng.between(3_000, 8_000));
    let (ms, again_ms) = (rng.long_tail(200, 4_000), rng.long_tail(50, 2_000));
    let away = ScheduledFault { at_ms, fault: Fault::Kill(Kill { member, down_ms, at_write: false }) };
    [away, ScheduledFault { at_ms: at_ms + 1, fault: snapshot(rng, ms, again_ms) }]
}

/// Up to an hour ahead or behind, in milliseconds.
fn hour(rng: &mut Rng) -> i64 {
    rng.between(0, 7_200_000).cast_signed() - 3_600_000
}

/// Mostly as bad as a broken oscillator, sometimes far worse: no response may depend on clocks.
fn drift(rng: &mut Rng) -> i64 {
    let most: u64 = if rng.permille(500) { 100_000 } else { 500_000 };
    rng.between(0, 2 * most).cast_signed() - most.cast_signed()
}

fn storm(rng: &mut Rng) -> Fault {
    Fault::Storm(Storm { times: rng.between(3, 12), most_ms: rng.long_tail(3, 250) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_schedule_equals_its_parsed_text() {
        for seed in 0..200 {
            let schedule = schedule(seed);
            let read = Schedule::from_text(&schedule.to_text()).expect("our own text");
            assert_eq!(read, schedule);
        }
    }

    #[test]
    fn an_invalid_schedule_is_rejected_with_the_line_number() {
        let mut text = schedule(1).to_text();
        text.push_str("{\"at_ms\":1,\"fault\":\"Nonsense\"}\n");
        let lines = text.lines().count();
        let error = Schedule::from_text(&text).expect_err("not a fault");
        assert!(error.starts_with(&format!("line {lines}: unknown variant")), "{error}");
    }

    #[test]
    fn only_a_minority_loses_disks_and_seeds_have_ten_faults() {
        for seed in 0..2_000 {
            let schedule = schedule(seed);
            assert!(schedule.faults.len() >= 10);
            let rotten: BTreeSet<_> =
                schedule.faults.iter().filter_map(|item| item.fault.condemns()).collect();
            assert!(rotten.len() <= (schedule.members - 1) / 2, "seed {seed}: {rotten:?}");
        }
    }
}
