//! Tests of whole runs: they are repeatable, faults have effects, and no check fails.

use crate::campaign::{regressions::saved, shrink::neighbour};
use crate::checks::history::check_history;
use crate::checks::invariants::Checker;
use crate::checks::situations::Situation;
use crate::clients::mix::Mix;
use crate::engine::run::run;
use crate::engine::simulation::Outcomes;
use crate::engine::trace::SharedTraceLog;
use crate::faults::nemesis;
use crate::faults::schedule::{Arrival, Change, Directory, Fault, FaultClass, Schedule, ScheduledFault};
use quorate_checker::history::{Outcome, Record, Refused};
use std::{collections::BTreeSet, path::Path, sync::Arc};

/// The schedule of a rare situation must reach it with one of this many sets of random delays.
const SITUATION_NEIGHBOURS: u64 = 100;

/// The number of runs of a test: `long` if the variable `QUORATE_LONG` is set.
pub(crate) fn runs(short: u64, long: u64) -> u64 {
    std::env::var_os("QUORATE_LONG").map_or(short, |_| long)
}

fn quiet(seed: u64, faults: Vec<ScheduledFault>) -> Schedule {
    Schedule { seed, members: 3, chaos_end_ms: 20_000, faults, ..Schedule::default() }
}

fn at_ms(at_ms: u64, fault: Fault) -> ScheduledFault {
    ScheduledFault { at_ms, fault }
}

/// Runs a schedule that must have no violation.
#[track_caller]
fn pass(schedule: &Schedule) -> Outcomes {
    let outcomes = run(schedule, None, None);
    assert_eq!(outcomes.violation, None, "the schedule for --replay:\n{}", schedule.to_text());
    outcomes
}

/// A file in `sim/schedules`.
fn load(name: &str) -> Schedule {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("schedules/{name}.jsonl"));
    Schedule::load(&path).expect("a saved schedule")
}

#[test]
fn a_seed_and_its_saved_schedule_give_equal_traces_and_histories() {
    for seed in 0..runs(1, 4) {
        let schedule = nemesis::schedule(seed);
        let saved = Schedule::from_text(&schedule.to_text()).expect("our own text");
        let (first, second) = (pass(&schedule), pass(&saved));
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.recorded.history, second.recorded.history, "seed {seed}");
    }
}

#[test]
fn random_faults_cause_no_violation() {
    let mut traces = BTreeSet::new();
    for seed in 10..10 + runs(4, 8) {
        let outcomes = run(&nemesis::schedule(seed), None, None);
        assert_eq!(outcomes.violation, None, "cargo run -p sim -- --seed {seed}");
        assert!(traces.insert(outcomes.hash.to_string()), "seed {seed} has the trace of another seed");
    }
}

#[test]
fn a_power_cut_after_a_kill_and_a_cleaning_leaves_the_state_intact() {
    pass(&load("power_cut_after_kill"));
}

#[test]
fn replayed_client_steps_give_the_same_log() {
    // Replayed clients skip what they did after they were told to stop, so some seeds end differently.
    let is_same = |seed: &u64| {
        let schedule = nemesis::schedule(*seed);
        let log = SharedTraceLog::default();
        let drawn = run(&schedule, None, Some(Arc::clone(&log)));
        let steps = std::mem::take(&mut log.lock().expect("the run is over").steps);
        let replayed = pass(&Schedule { scripted: true, steps, ..schedule });
        replayed.recorded.witness.entries == drawn.recorded.witness.entries
    };
    assert!((0..10).filter(is_same).nth(runs(1, 2) as usize - 1).is_some());
}

/// See [`crate::campaign::regressions`].
#[test]
fn saved_regressions_find_no_violation() {
    let saved = saved(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).expect("schedules");
    assert!(saved.len() >= 5, "{} regressions", saved.len());
    for (file, schedule) in saved {
        for number in 0..runs(1, 3) {
            let outcomes = run(&neighbour(&schedule, number), None, None);
            assert_eq!(outcomes.violation, None, "{file}, neighbour {number}");
        }
    }
}

/// No lease expires before its time to live on the fastest clock, nor later than 2 s after it on the slowest
/// clock or after the last election.
#[test]
fn leases_expire_in_time_despite_drift_and_new_leaders() {
    let drift = at_ms(0, Fault::LeaseDrift { ppm: 100_000, ms: 20_000 });
    let kills = (1..9)
        .map(|at| at_ms(2_000 * at, Fault::Kill { member: at as usize % 3, down_ms: 500, at_write: false }));
    let faults: Vec<ScheduledFault> = std::iter::once(drift).chain(kills).collect();
    for seed in 0..runs(2, 5) {
        check_matter([quiet(seed, faults.clone())], &[FaultClass::LeaseDrift]);
    }
}

#[test]
fn jumps_of_the_wall_clock_change_nothing_under_one_leader() {
    let steps = |wall_ms| {
        (0..24).map(move |at| at_ms(3_000 + 700 * at, Fault::ClockStep { member: at as usize % 3, wall_ms }))
    };
    let [still, jumping] = [0, 3_600_000].map(|wall_ms| pass(&quiet(9, steps(wall_ms).collect())));
    assert_eq!(still.hash, jumping.hash);
}

#[test]
fn a_wiped_member_is_rejected_while_others_serve() {
    let faults = vec![at_ms(9_000, Fault::Wipe { member: 1, down_ms: 500 })];
    check_matter([quiet(4, faults)], &[FaultClass::Wipe]);
}

#[test]
fn a_cluster_without_faults_has_one_leader_and_no_violation() {
    let outcomes = pass(&quiet(1, Vec::new()));
    assert_eq!(outcomes.elections, 1);
    assert!(outcomes.completed > 1_000, "{} operations", outcomes.completed);
}

#[test]
fn a_history_has_locks_and_events_and_needs_its_whole_log() {
    let mut recorded = pass(&quiet(0, Vec::new())).recorded;
    let history = serde_json::to_string(&recorded.history).expect("a history is JSON");
    // Only the owner of a lock writes this key.
    assert!(history.contains("l.guarded") && history.contains("Events"), "clients get locks and events");

    // A log without some acknowledged writes is a violation. Some entries change nothing that a client sees.
    recorded.witness.entries.drain(100..110);
    assert!(matches!(check_history(&recorded, None), Some((Checker::Linearizability, _))));
}

#[test]
fn a_partition_of_a_dead_member_does_not_matter() {
    let side = 0b001;
    let faults = vec![
        at_ms(5_000, Fault::Kill { member: 0, down_ms: 8_000, at_write: false }),
        // The partition begins so long after the kill that no message to the member is in flight, and ends
        // before the member restarts.
        at_ms(9_000, Fault::Symmetric { side, ms: 1_000 }),
    ];
    let outcomes = pass(&quiet(3, faults));
    assert_eq!(outcomes.fault_counters.fired.get(&FaultClass::Symmetric), Some(&1));
    assert_eq!(outcomes.fault_counters.mattered.get(&FaultClass::Symmetric), None);
}

#[test]
fn a_partition_of_a_running_member_matters() {
    let faults = vec![at_ms(9_000, Fault::Symmetric { side: 0b001, ms: 1_000 })];
    check_matter([quiet(3, faults)], &[FaultClass::Symmetric]);
}

#[test]
fn membership_changes_cause_no_violation() {
    let changes = [
        Change::Replace { voter: 2 },
        Change::Grow { learner: true },
        Change::Depose,
        Change::Move { voter: 1 },
        Change::Swap { voter: 0 },
    ];
    let faults: Vec<_> =
        (1..).zip(changes).map(|(at, change)| at_ms(3_000 * at, Fault::Reconfigure(change))).collect();
    let schedules = (0..4).map(|seed| quiet(seed, faults.clone()));
    check_matter(schedules, &[FaultClass::Move, FaultClass::Swap, FaultClass::Replace]);
}

#[test]
fn members_replace_and_add_themselves() {
    let arrivals = [Arrival::Twin, Arrival::Damaged, Arrival::TwoNew, Arrival::TwoWiped];
    let faults: Vec<_> = (1..)
        .zip(arrivals)
        .map(|(at, arrival)| at_ms(4_000 * at, Fault::AutoJoin { arrival, voter: 1 }))
        .collect();
    check_matter((0..4).map(|seed| quiet(seed, faults.clone())), &[FaultClass::AutoJoin]);
}

#[test]
fn a_cluster_recovers_after_a_majority_is_lost_for_good() {
    for seed in 0..runs(2, 6) {
        let outcomes =
            pass(&Schedule { members: 5, lost_quorum_ms: Some(12_000), ..quiet(seed, Vec::new()) });
        assert!(outcomes.fault_counters.mattered.contains_key(&FaultClass::LostQuorum), "seed {seed}");
        let recorded = outcomes.recorded_after.expect("the cluster was recovered");
        assert!(recorded.witness.entries.len() > outcomes.recorded.witness.entries.len() / 2, "seed {seed}");
    }
}

#[test]
fn users_can_do_what_their_roles_allow_and_nothing_else() {
    for seed in 0..runs(1, 3) {
        let outcomes =
            pass(&Schedule { authenticates: true, chaos_end_ms: 46_000, ..quiet(seed, Vec::new()) });
        let is_denied = |record: &&Record| match record {
            Record::Return { outcome: Outcome::Refused(Refused::Other(why)), .. } => {
                why.contains("PermissionDenied")
            }
            _ => false,
        };
        let denied = outcomes.recorded.history.iter().filter(is_denied).count();
        assert!(
            denied > 10 && outcomes.completed > 1_000,
            "seed {seed}: {denied} denied, {} completed",
            outcomes.completed
        );
    }
}

#[test]
fn many_keys_survive_a_cut_segment_and_a_backup() {
    let cut = Fault::Mislay { member: 1, directory: Directory::BadLogCopy, down_ms: 300 };
    let faults = vec![at_ms(10_000, cut), at_ms(19_000, Fault::Inspect { member: 1 })];
    let mix = Mix { binary_keys: true, bulk_keys: 1_000, ..Mix::default() };
    check_matter([Schedule { mix, ..quiet(5, faults) }], &[FaultClass::Mislay, FaultClass::Inspect]);
}

#[test]
fn a_member_with_a_failed_read_stops_and_restarts() {
    let fault = |at: u64| at_ms(2_000 * at, Fault::ReadError { member: 1, reads: 3 });
    // A member that has all rows in memory reads none.
    check_matter((1..10).map(|seed| quiet(seed, (1..9).map(fault).collect())), &[FaultClass::ReadError]);
}

#[test]
fn members_catch_up_although_reads_of_the_log_fail() {
    let kill = |at: u64| at_ms(4_000 * at, Fault::Kill { member: 1, down_ms: 3_000, at_write: false });
    // The parameters of these seeds let reads of the log fail.
    let schedules = (52..400).step_by(28).map(|seed| quiet(seed, (1..4).map(kill).collect()));
    check_matter(schedules, &[FaultClass::ReadError]);
}

#[test]
fn a_member_with_damaged_state_stops_while_others_serve() {
    for rot in [Fault::RowRot { member: 1 }, Fault::JournalRot { member: 1, down_ms: 300 }] {
        let class = rot.class();
        // Some damaged rows are never read again.
        let outcomes = (0..6).map(|seed| pass(&quiet(seed, vec![at_ms(15_000, rot.clone())])));
        let mut mattered = outcomes.filter(|of| of.fault_counters.mattered.contains_key(&class));
        assert!(mattered.nth(runs(1, 2) as usize - 1).is_some(), "{class}");
    }
}

#[test]
fn members_that_cannot_open_their_files_keep_their_states() {
    let faults =
        |ms| (0..3).map(move |member| at_ms(ms, Fault::Shortage { member, down_ms: 100, ms: 3_000 }));
    let faults: Vec<ScheduledFault> = faults(6_000).chain(faults(14_000)).collect();
    for seed in 0..runs(1, 4) {
        check_matter([Schedule { short_log: true, ..quiet(seed, faults.clone()) }], &[FaultClass::Shortage]);
    }
}

#[test]
fn a_moved_directory_is_put_back_or_replaced_by_a_snapshot() {
    for directory in [Directory::Log, Directory::State, Directory::EarlierState, Directory::OtherState] {
        let faults = vec![at_ms(15_000, Fault::Mislay { member: 1, directory, down_ms: 300 })];
        // The state of another member may fit the log as well as the member's own.
        let may_fit = directory == Directory::OtherState;
        let mattered = (0..if may_fit { runs(1, 4) } else { 4 }).any(|seed| {
            let schedule = Schedule { short_log: true, ..quiet(seed, faults.clone()) };
            pass(&schedule).fault_counters.mattered.contains_key(&FaultClass::Mislay)
        });
        assert!(mattered || may_fit, "{directory:?}");
    }
}

/// The flags of this member name no founder, and its log may name no member at all.
#[test]
fn a_member_that_joined_later_gets_its_lost_state_back() {
    let faults = vec![
        at_ms(3_000, Fault::Reconfigure(Change::Grow { learner: false })),
        at_ms(15_000, Fault::Mislay { member: 3, directory: Directory::State, down_ms: 300 }),
    ];
    let schedules = (0..4).map(|seed| Schedule { short_log: true, ..quiet(seed, faults.clone()) });
    check_matter(schedules, &[FaultClass::Snapshot]);
}

/// The only member with a state has the shortest log, so it cannot be elected.
#[test]
fn members_without_a_state_get_one_although_there_is_no_leader() {
    let schedules = (11..40).map(|seed| {
        let fault = Fault::LoseStates { spared: seed as usize % 3, lag_ms: 60, down_ms: 300 };
        Schedule { short_log: true, chaos_end_ms: 30_000, ..quiet(seed, vec![at_ms(15_000, fault)]) }
    });
    check_matter(schedules, &[FaultClass::LoseStates]);
}

/// If a schedule misses its situation, replace it: `--seeds` prints a seed for each situation that it
/// reaches.
#[test]
fn rare_situations_are_reached_and_raise_no_false_alarm() {
    for situation in [
        Situation::LateMessageAtWipedMember,
        Situation::LeftBehindWithoutState,
        Situation::LossBeforeFirstWrite,
        Situation::MoveAfterHealing,
        Situation::RemovedMemberKnowsNobody,
        Situation::SlowMeasuredWrite,
        Situation::SparedMemberHasNoState,
        Situation::SurvivorLostEntries,
        Situation::SurvivorWithFullDisk,
    ] {
        let schedule = load(&format!("situations/{situation:?}"));
        let mut outcomes = (0..SITUATION_NEIGHBOURS).map(|number| pass(&neighbour(&schedule, number)));
        let is_reached = outcomes.any(|of| of.fault_counters.situations.contains(&situation));
        assert!(is_reached, "the schedule of {situation:?} no longer reaches this situation");
    }
}

#[test]
fn every_scenario_creates_its_situation() {
    use FaultClass::{DeposedRead, LateAcks, LateForwards, OldReplies, RivalChanges, Stutter, TwoVotes};
    check_matter(
        neighbours("scenarios"),
        &[RivalChanges, TwoVotes, LateAcks, LateForwards, OldReplies, DeposedRead, Stutter],
    );
}

#[test]
fn members_survive_lost_syncs_and_repair_flipped_bits() {
    check_matter(neighbours("disk"), &[FaultClass::FsyncError, FaultClass::LoseSync, FaultClass::LogRot]);
}

#[test]
fn writes_and_failovers_meet_their_latency_bounds() {
    let outcomes = pass(&load("latency"));
    assert!(outcomes.elections > 1, "the measurement kills a leader");
}

/// A saved schedule and its first neighbours.
fn neighbours(name: &str) -> impl Iterator<Item = Schedule> {
    let schedule = load(name);
    (0..8).map(move |number| neighbour(&schedule, number))
}

/// Each class must matter in one of the schedules. Only the long form runs the rest of them, too.
fn check_matter(schedules: impl IntoIterator<Item = Schedule>, classes: &[FaultClass]) {
    let mut missing = classes.to_vec();
    for (number, schedule) in (1..).zip(schedules) {
        let outcomes = pass(&schedule);
        missing.retain(|class| !outcomes.fault_counters.mattered.contains_key(class));
        if missing.is_empty() && number >= runs(1, u64::MAX) {
            break;
        }
    }
    assert!(missing.is_empty(), "{missing:?} never mattered");
}
