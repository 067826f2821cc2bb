//! Syncs that take longer than an election timeout on all members delay an election, but neither cancel nor cause one.

use crate::scenarios::world::{ELECTION_TIMEOUT, HEARTBEAT, Options, World};
use quorate_core::consensus::{ConsensusEffect, ConsensusInput, Role};
use quorate_core::types::MemberId;

/// Worlds that member 1 leads, with syncs of 0.4 to 2 election timeouts.
fn slow_worlds(members: u64, pre_vote: bool) -> impl Iterator<Item = World> {
    let cases = [4, 7, 11, 20].into_iter().flat_map(|tenths| (0..5).map(move |seed| (tenths, seed)));
    cases.map(move |(tenths, seed)| {
        let mut world = World::with(members, Options { pre_vote, seed, ..Options::default() });
        world.traced = false;
        world.elect(1);
        world.fsync = ELECTION_TIMEOUT * tenths / 10;
        world
    })
}

fn write_for(world: &mut World, heartbeats: u32) {
    for _ in 0..heartbeats {
        world.propose(1);
        world.run(HEARTBEAT);
    }
}

#[test]
fn a_dead_leader_is_replaced_in_one_term() {
    for (members, dead) in [(3, 1), (5, 1), (5, 2)] {
        for mut world in slow_worlds(members, true) {
            let term = world.term(1);
            (1..=dead).for_each(|id| world.crash(id));
            world.run(20 * ELECTION_TIMEOUT);
            let leader = (dead + 1..=members).find(|id| world.role(*id) == Role::Leader);
            assert_eq!(leader.map(|id| world.term(id)), Some(term + 1), "{members}, {:?}", world.fsync);
        }
    }
}

#[test]
fn a_member_that_grants_a_pre_vote_waits_for_the_vote_of_its_rival() {
    for mut world in slow_worlds(5, true) {
        write_for(&mut world, 50);
        world.run(10 * ELECTION_TIMEOUT);
        world.crash(1);
        world.clear();
        world.run(20 * ELECTION_TIMEOUT);
        let is_candidacy = |effect: &ConsensusEffect| {
            matches!(effect, ConsensusEffect::RoleChanged { role: Role::Candidate, .. })
        };
        let candidates = world.effects.iter().filter(|(_, effect)| is_candidacy(effect)).count();
        assert_eq!(candidates, 1, "{:?}", world.fsync);
    }
}

#[test]
fn without_pre_votes_the_timeout_grows_until_an_election_ends() {
    for mut world in slow_worlds(3, false) {
        world.crash(1);
        world.run(100 * ELECTION_TIMEOUT);
        assert!([2, 3].iter().any(|id| world.role(*id) == Role::Leader), "{:?}", world.fsync);
    }
}

#[test]
fn a_leader_stays_if_all_disks_are_slow_or_stall() {
    for mut world in slow_worlds(3, true) {
        let term = world.term(1);
        write_for(&mut world, 50);
        (1..=3).for_each(|id| world.stall_disk(id));
        write_for(&mut world, 100);
        (1..=3).for_each(|id| world.resume_disk(id));
        write_for(&mut world, 50);
        assert_eq!((world.role(1), world.term(1)), (Role::Leader, term), "{:?}", world.fsync);
    }
}

#[test]
fn a_leader_stays_if_the_other_disks_stall_a_moment_after_its_own() {
    let mut world = World::new(3);
    world.elect(1);
    let term = world.term(1);
    world.stall_disk(1);
    write_for(&mut world, 1);
    [2, 3].into_iter().for_each(|id| world.stall_disk(id));
    world.run(10 * ELECTION_TIMEOUT);
    assert_eq!((1..=3).map(|id| world.term(id)).max(), Some(term));
}

#[test]
fn a_transfer_under_writes_takes_one_term() {
    for mut world in slow_worlds(3, true) {
        let term = world.term(1);
        write_for(&mut world, 50);
        world.step(1, ConsensusInput::Transfer(MemberId(3)));
        write_for(&mut world, 100);
        assert_eq!((world.role(3), world.term(3)), (Role::Leader, term + 1), "{:?}", world.fsync);
    }
}
