//! Tests that need hundreds of runs in all: each fault has its effect, and no check fails. They need an optimised build,
//! so only the feature `slow-tests` compiles them. `.ci/run simulator` runs them.

use super::{pass, runs};
use crate::campaign::{self, cli::Arguments, regressions::saved, shrink::neighbour};
use crate::checks::history::check_history;
use crate::clients::script;
use crate::engine::checker::Checker;
use crate::engine::counters::FaultClass;
use crate::engine::situations::Situation;
use crate::engine::verdict::CLEAN;
use crate::faults::nemesis;
use crate::faults::{
    AutoJoin, ClockStep, Inspect, JournalRot, Kill, LeaseDrift, LoseStates, ReadError, Reconfigure, RowRot,
    Shortage, Wipe,
};
use crate::faults::{CutStarts, Mislay, Symmetric, inject::Inject as _};
use crate::faults::{
    Fault,
    auto_join::Arrival,
    directories::Directory,
    operator::Change,
    schedule::{Schedule, ScheduledFault},
};
use crate::recording::trace::SharedTraceLog;
use crate::run::run;
use crate::run::simulation::Outcomes;
use crate::seeds::seeds;
use crate::setting::mix::Mix;
use clap::Parser as _;
use quorate_checker::history::{Outcome, Record, Refused};
use std::{path::Path, sync::Arc};

/// The schedule of a rare situation must reach it with one of this many sets of random delays.
const SITUATION_NEIGHBOURS: u64 = 100;

/// A test that needs a certain event searches this many runs for it, so that it depends on no single seed.
const SEARCHED_RUNS: usize = 100;

/// Runs of three members with only these faults, one for each seed. There are enough for a filter.
fn quiet(faults: Vec<ScheduledFault>) -> impl Iterator<Item = Schedule> {
    let schedule = Schedule { members: 3, chaos_end_ms: 20_000, faults, ..Schedule::default() };
    seeds(100_000).map(move |seed| Schedule { seed, ..schedule.clone() })
}

/// A run in which no priority moves the leadership, and no quota or stall delays the clients.
fn plain(faults: Vec<ScheduledFault>) -> Schedule {
    let is_plain = |schedule: &Schedule| {
        let parameters = schedule.parameters();
        parameters.priorities.is_empty()
            && parameters.member.quota_bytes.is_none()
            && parameters.apply_stall == 0
    };
    quiet(faults).find(is_plain).expect("most parameters are plain")
}

fn with_short_log(schedule: Schedule) -> Schedule {
    Schedule { short_log: true, ..schedule }
}

fn at_ms(at_ms: u64, fault: Fault) -> ScheduledFault {
    ScheduledFault { at_ms, fault }
}

/// A file in `sim/schedules`.
fn load(name: &str) -> Schedule {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("schedules/{name}.jsonl"));
    Schedule::load(&path).expect("a saved schedule")
}

/// The seeds of the gate, which begin at `QUORATE_SEED`. A failure prints the command that replays it.
#[test]
fn a_campaign_of_300_seeds_finds_no_violation() {
    let first: u64 = std::env::var("QUORATE_SEED").map_or(1, |text| text.parse().expect("a number"));
    let jobs = std::thread::available_parallelism().expect("the number of processors");
    let arguments = format!("sim --seeds {first}..{} --jobs {jobs}", first + 300);
    assert_eq!(campaign::execute(&Arguments::parse_from(arguments.split(' ')), None), Ok(CLEAN));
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
        let steps = script::recorded(&log);
        let replayed = pass(&Schedule { scripted: true, steps, ..schedule });
        replayed.recorded.witness.entries == drawn.recorded.witness.entries
    };
    assert!(seeds(SEARCHED_RUNS as u64).filter(is_same).nth(runs(1, 2) as usize - 1).is_some());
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
    let drift = at_ms(0, Fault::LeaseDrift(LeaseDrift { ppm: 100_000, ms: 20_000 }));
    let kills = (1..9).map(|at| {
        at_ms(2_000 * at, Fault::Kill(Kill { member: at as usize % 3, down_ms: 500, at_write: false }))
    });
    let faults: Vec<ScheduledFault> = std::iter::once(drift).chain(kills).collect();
    check_matter(quiet(faults), &[FaultClass::LeaseDrift]);
}

#[test]
fn jumps_of_the_wall_clock_change_nothing_under_one_leader() {
    let steps = |wall_ms| {
        (0..24).map(move |at| {
            at_ms(3_000 + 700 * at, Fault::ClockStep(ClockStep { member: at as usize % 3, wall_ms }))
        })
    };
    let [still, jumping] = [0, 3_600_000].map(|wall_ms| pass(&plain(steps(wall_ms).collect())));
    assert_eq!(still.hash, jumping.hash);
}

#[test]
fn a_wiped_member_is_rejected_while_others_serve() {
    let faults = vec![at_ms(9_000, Fault::Wipe(Wipe { member: 1, down_ms: 500 }))];
    check_matter(quiet(faults), &[FaultClass::Wipe]);
}

#[test]
fn a_cluster_without_faults_has_one_leader_and_no_violation() {
    let outcomes = pass(&plain(Vec::new()));
    assert_eq!(outcomes.elections, 1);
    assert!(outcomes.completed > 500, "{} operations", outcomes.completed);
}

#[test]
fn a_history_has_locks_and_events_and_needs_its_whole_log() {
    let found = search(quiet(Vec::new()), |outcomes| {
        let history = serde_json::to_string(&outcomes.recorded.history).expect("a history is JSON");
        // Only the owner of a lock writes this key.
        history.contains("l.guarded") && history.contains("Events")
    });
    let mut recorded = found.expect("clients get locks and events").recorded;

    // A log without some acknowledged writes is a violation. Some entries change nothing that a client sees.
    let entries = &mut recorded.witness.entries;
    entries.drain(entries.len() / 4..entries.len() / 2);
    assert!(matches!(check_history(&recorded, None), Some((Checker::Linearizability, _))));
}

#[test]
fn a_partition_of_a_dead_member_does_not_matter() {
    let side = 0b001;
    let faults = vec![
        at_ms(5_000, Fault::Kill(Kill { member: 0, down_ms: 8_000, at_write: false })),
        // The partition begins so long after the kill that no message to the member is in flight, and ends
        // before the member restarts.
        at_ms(9_000, Fault::Symmetric(Symmetric { side, ms: 1_000 })),
    ];
    let outcomes = pass(&plain(faults));
    assert_eq!(outcomes.fault_counters.fired.get(&FaultClass::Symmetric), Some(&1));
    assert_eq!(outcomes.fault_counters.mattered.get(&FaultClass::Symmetric), None);
}

#[test]
fn a_partition_of_a_running_member_matters() {
    let faults = vec![at_ms(9_000, Fault::Symmetric(Symmetric { side: 0b001, ms: 1_000 }))];
    check_matter(quiet(faults), &[FaultClass::Symmetric]);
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
    let faults: Vec<_> = (1..)
        .zip(changes)
        .map(|(at, change)| at_ms(3_000 * at, Fault::Reconfigure(Reconfigure(change))))
        .collect();
    let schedules = quiet(faults);
    check_matter(schedules, &[FaultClass::Move, FaultClass::Swap, FaultClass::Replace]);
}

#[test]
fn members_replace_and_add_themselves() {
    let arrivals = [Arrival::Twin, Arrival::Damaged, Arrival::TwoNew, Arrival::TwoWiped];
    let faults: Vec<_> = (1..)
        .zip(arrivals)
        .map(|(at, arrival)| at_ms(4_000 * at, Fault::AutoJoin(AutoJoin { arrival, voter: 1 })))
        .collect();
    check_matter(quiet(faults), &[FaultClass::AutoJoin]);
}

#[test]
fn a_cluster_recovers_after_a_majority_is_lost_for_good() {
    for schedule in quiet(Vec::new()).take(runs(2, 6) as usize) {
        let outcomes = pass(&Schedule { members: 5, lost_quorum_ms: Some(12_000), ..schedule });
        assert!(outcomes.fault_counters.mattered.contains_key(&FaultClass::LostQuorum));
        let recorded = outcomes.recorded_after.expect("the cluster was recovered");
        assert!(recorded.witness.entries.len() > outcomes.recorded.witness.entries.len() / 2);
    }
}

#[test]
fn users_can_do_what_their_roles_allow_and_nothing_else() {
    let is_denied = |record: &&Record| match record {
        Record::Return { outcome: Outcome::Refused(Refused::Other(why)), .. } => {
            why.contains("PermissionDenied")
        }
        _ => false,
    };
    let schedules =
        quiet(Vec::new()).map(|quiet| Schedule { authenticates: true, chaos_end_ms: 46_000, ..quiet });
    let found = search(schedules, |outcomes| {
        let denied = outcomes.recorded.history.iter().filter(is_denied).count();
        denied > 10 && outcomes.completed > 1_000
    });
    assert!(found.is_some(), "no run has both denied and completed requests");
}

#[test]
fn many_keys_survive_a_cut_segment_and_a_backup() {
    let cut = Fault::Mislay(Mislay { member: 1, directory: Directory::BadLogCopy, down_ms: 300 });
    let faults = vec![at_ms(10_000, cut), at_ms(19_000, Fault::Inspect(Inspect { member: 1 }))];
    let mix = Mix { binary_keys: true, bulk_keys: 1_000, ..Mix::default() };
    check_matter(
        quiet(faults).map(|quiet| Schedule { mix, ..quiet }),
        &[FaultClass::Mislay, FaultClass::Inspect],
    );
}

#[test]
fn a_member_with_a_failed_read_stops_and_restarts() {
    let fault = |at: u64| at_ms(2_000 * at, Fault::ReadError(ReadError { member: 1, reads: 3 }));
    // A member that has all rows in memory reads none.
    check_matter(quiet((1..9).map(fault).collect()), &[FaultClass::ReadError]);
}

#[test]
fn members_catch_up_although_reads_of_the_log_fail() {
    let kill = |at: u64| at_ms(4_000 * at, Fault::Kill(Kill { member: 1, down_ms: 3_000, at_write: false }));
    let schedules = quiet((1..4).map(kill).collect()).filter(|quiet| quiet.parameters().fails_log_reads);
    check_matter(schedules, &[FaultClass::ReadError]);
}

#[test]
fn a_member_with_damaged_state_stops_while_others_serve() {
    for rot in
        [Fault::RowRot(RowRot { member: 1 }), Fault::JournalRot(JournalRot { member: 1, down_ms: 300 })]
    {
        let class = rot.class();
        // Some damaged rows are never read again.
        check_matter(quiet(vec![at_ms(15_000, rot)]), &[class]);
    }
}

#[test]
fn members_that_cannot_open_their_files_keep_their_states() {
    let faults = |ms| {
        (0..3).map(move |member| at_ms(ms, Fault::Shortage(Shortage { member, down_ms: 100, ms: 3_000 })))
    };
    let faults: Vec<ScheduledFault> = faults(6_000).chain(faults(14_000)).collect();
    check_matter(quiet(faults).map(with_short_log), &[FaultClass::Shortage]);
}

#[test]
fn a_moved_directory_is_put_back_or_replaced_by_a_snapshot() {
    for directory in [Directory::Log, Directory::State, Directory::EarlierState, Directory::OtherState] {
        // The member falls behind first, because the state of another member would fit an equal log.
        let faults = vec![
            at_ms(12_000, Fault::Symmetric(Symmetric { side: 0b010, ms: 3_100 })),
            at_ms(15_000, Fault::Mislay(Mislay { member: 1, directory, down_ms: 300 })),
        ];
        let found = search(quiet(faults).map(with_short_log), |outcomes| {
            outcomes.fault_counters.mattered.contains_key(&FaultClass::Mislay)
        });
        assert!(found.is_some(), "no member has noticed {directory:?}");
    }
}

/// The flags of this member name no founder, and its log may name no member at all.
#[test]
fn a_member_that_joined_later_gets_its_lost_state_back() {
    let faults = vec![
        at_ms(3_000, Fault::Reconfigure(Reconfigure(Change::Grow { learner: false }))),
        at_ms(15_000, Fault::Mislay(Mislay { member: 3, directory: Directory::State, down_ms: 300 })),
    ];
    let schedules = quiet(faults).map(with_short_log);
    check_matter(schedules, &[FaultClass::Snapshot]);
}

/// The only member with a state has the shortest log, so it cannot be elected.
#[test]
fn members_without_a_state_get_one_although_there_is_no_leader() {
    let schedules = quiet(Vec::new()).map(|quiet| {
        let fault =
            Fault::LoseStates(LoseStates { spared: quiet.seed as usize % 3, lag_ms: 60, down_ms: 300 });
        Schedule { short_log: true, chaos_end_ms: 30_000, faults: vec![at_ms(15_000, fault)], ..quiet }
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
    check_matter(
        neighbours("scenarios"),
        &[
            FaultClass::RivalChanges,
            FaultClass::TwoVotes,
            FaultClass::LateAcks,
            FaultClass::LateForwards,
            FaultClass::OldReplies,
            FaultClass::DeposedRead,
            FaultClass::Stutter,
        ],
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

#[test]
fn several_clusters_stay_apart_and_small_machines_recover() {
    for seed in seeds(runs(10, 100)) {
        pass(&nemesis::schedule(seed).only_stories());
    }
}

#[test]
fn a_member_starts_although_the_power_fails_at_each_step() {
    let cut = |at| at_ms(at, Fault::CutStarts(CutStarts { member: 1, ms: 8_000 }));
    check_matter(quiet(vec![cut(0), cut(10_000)]), &[CutStarts::CLASS]);
}

/// A saved schedule with other random delays.
fn neighbours(name: &str) -> impl Iterator<Item = Schedule> {
    let schedule = load(name);
    seeds(SEARCHED_RUNS as u64).map(move |number| neighbour(&schedule, number))
}

/// Runs schedules, which must all pass, until one is as wanted. The long form continues for a few more.
fn search(
    schedules: impl Iterator<Item = Schedule>,
    is_wanted: impl FnMut(&Outcomes) -> bool,
) -> Option<Outcomes> {
    let mut outcomes = schedules.take(SEARCHED_RUNS).map(|schedule| pass(&schedule));
    let found = outcomes.find(is_wanted);
    outcomes.take(runs(0, 7) as usize).for_each(drop);
    found
}

/// Each class must matter in one of the schedules.
fn check_matter(schedules: impl Iterator<Item = Schedule>, classes: &[FaultClass]) {
    let mut missing = classes.to_vec();
    search(schedules, |outcomes| {
        missing.retain(|class| !outcomes.fault_counters.mattered.contains_key(class));
        missing.is_empty()
    });
    assert!(missing.is_empty(), "{missing:?} never mattered");
}
