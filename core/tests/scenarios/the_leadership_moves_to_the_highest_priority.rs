//! A leader yields to the healthy voter with the highest priority, and an unhealthy one causes few elections.

use crate::scenarios::world::{ELECTION_TIMEOUT, Options, World};
use quorate_core::consensus::{ConsensusEffect, ConsensusInput, Role};
use quorate_core::types::{LogIndex, MemberId};

fn led_by_1(priorities: &'static [u8]) -> World {
    let mut world = World::with(priorities.len() as u64, Options { priorities, ..Options::default() });
    world.traced = false;
    world.elect(1);
    world
}

fn attempts(world: &World) -> usize {
    world.effects.iter().filter(|(_, effect)| matches!(effect, ConsensusEffect::Yielding { .. })).count()
}

#[test]
fn the_leadership_moves_to_the_highest_priority() {
    for (priorities, leader, moves) in [(&[1_u8, 2, 3], 3, 1), (&[0, 1, 0], 2, 1), (&[2, 2, 1], 1, 0)] {
        let mut world = led_by_1(priorities);
        world.run(4 * ELECTION_TIMEOUT);
        assert_eq!(attempts(&world), 0);
        world.run(20 * ELECTION_TIMEOUT);
        assert_eq!((world.role(leader), attempts(&world)), (Role::Leader, moves), "{priorities:?}");
    }
}

#[test]
fn an_unhealthy_member_does_not_get_the_leadership() {
    let troubles: [fn(&mut World); 4] = [
        |world| world.cut(3, 2),
        |world| world.isolate(3),
        |world| world.stall_disk(3),
        |world| world.step(3, ConsensusInput::AskForState { first: LogIndex(1) }),
    ];
    for trouble in troubles {
        let mut world = led_by_1(&[1, 1, 2]);
        for _ in 0..5 {
            trouble(&mut world);
            world.propose(1);
            world.run(ELECTION_TIMEOUT);
            world.heal();
            world.resume_disk(3);
            world.run(3 * ELECTION_TIMEOUT);
        }
        assert_eq!(attempts(&world), 0);
        world.run(60 * ELECTION_TIMEOUT);
        assert_eq!(world.role(3), Role::Leader);
    }
}

#[test]
fn each_attempt_to_yield_doubles_the_next_wait() {
    let mut world = led_by_1(&[1, 1, 2]);
    for wait in [5_u32, 10, 20] {
        world.run((wait - 1) * ELECTION_TIMEOUT);
        assert_eq!(world.role(1), Role::Leader);
        world.run(2 * ELECTION_TIMEOUT);
        assert_eq!(world.role(3), Role::Leader);
        world.step(3, ConsensusInput::Transfer(MemberId(1)));
    }
}

#[test]
fn priority_zero_leads_only_while_no_other_member_can() {
    for (is_3_behind, successor) in [(false, 3), (true, 2)] {
        let mut world = led_by_1(&[1, 0, 1]);
        world.run(ELECTION_TIMEOUT);
        assert_eq!(world.consensus(1).successor(), Some(MemberId(3)));
        if is_3_behind {
            world.cut(1, 3);
        }
        world.propose(1);
        world.settle();
        world.crash(1);
        world.run(4 * ELECTION_TIMEOUT);
        assert_eq!(world.role(successor), Role::Leader);
        world.run(6 * ELECTION_TIMEOUT);
        assert_eq!(world.role(3), Role::Leader);
    }
}
