//! Runs the recipes in virtual time against three members: the production actors behind the production handlers. Members
//! and clients die, requests and answers are lost or late, and history is compacted. A seed determines a run.
//!
//! `SEEDS=500 cargo test --test simulated` runs more seeds, and `SEED=N` repeats one.

mod cluster;
mod costs;
mod elections;
mod histories;
mod link;
mod member;
mod messages;
mod queues;
#[path = "../../../../core/tests/support/seeds.rs"]
mod seeds;
mod services;
mod world;

use world::{Run, World};

/// Runs a workload with each seed.
fn campaign<F: Future<Output = ()>>(workload: fn(World) -> F) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seeds =
        number("SEED").map_or_else(|| seeds::seeds(number("SEEDS").unwrap_or(10)), |seed| seed..seed + 1);
    for seed in seeds {
        let Run { violations, diary } = World::run(seed, workload);
        assert!(violations.is_empty(), "SEED={seed}: {}\n{}", violations.join("\n"), diary.join("\n"));
    }
}

#[test]
fn no_job_is_lost_and_none_has_two_owners() {
    campaign(queues::run);
}

#[test]
fn a_message_arrives_once_and_in_order_or_its_gap_is_reported() {
    campaign(messages::run);
}

#[test]
fn living_instances_stay_listed_and_dead_ones_leave() {
    campaign(services::run);
}

#[test]
fn an_election_has_one_leader_and_rejects_writes_of_earlier_ones() {
    campaign(elections::run);
}

#[test]
fn the_checker_accepts_a_recorded_history_unless_it_is_tampered_with() {
    campaign(histories::run);
}

#[test]
fn a_seed_determines_the_run() {
    for seed in seeds::seeds(2) {
        assert_eq!(World::run(seed, queues::run).diary, World::run(seed, queues::run).diary);
    }
}
