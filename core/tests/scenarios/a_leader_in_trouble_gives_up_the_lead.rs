//! A leader that cannot do its work gives up the lead, unless the other members have the same trouble. Puts are
//! rejected only if no quorum has room.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::{Role, Room, Trouble};
use quorate_core::types::MemberId;

fn led_by_1() -> World {
    let mut world = World::new(3);
    world.traced = false;
    world.elect(1);
    world
}

#[test]
fn a_leader_in_trouble_gives_up_the_lead() {
    let troubles: [fn(&mut World, u64); 2] =
        [World::stall_machine, |world, id| world.consensus_mut(id).set_room(Room::Low)];
    for trouble in troubles {
        for (troubled, leader, elections) in [(&[1, 2][..], 3, 1), (&[1, 3], 2, 1), (&[1, 2, 3], 1, 0)] {
            let mut world = led_by_1();
            let term = world.term(1);
            troubled.iter().for_each(|id| trouble(&mut world, *id));
            world.propose(1);
            world.run(60 * ELECTION_TIMEOUT);
            assert_eq!((world.role(leader), world.term(1) - term), (Role::Leader, elections), "{troubled:?}");
        }
    }
}

#[test]
fn a_leader_in_trouble_hands_over_only_to_a_member_that_reaches_a_quorum() {
    let troubles: [fn(&mut World, u64); 3] =
        [World::stall_disk, World::stall_machine, |world, id| world.consensus_mut(id).set_room(Room::Low)];
    for (number, trouble) in troubles.into_iter().enumerate() {
        // Followers reach each other only through the member `hub`.
        for (hub, leader, elections) in [(1, 1, 0), (4, 4, 1)] {
            let mut world = World::new(7);
            world.traced = false;
            world.elect(1);
            let term = world.term(1);
            for (from, to) in (2..=7).flat_map(|from| (2..=7).map(move |to| (from, to))) {
                if from != hub && to != hub {
                    world.cut(from, to);
                }
            }
            trouble(&mut world, 1);
            for _ in 0..300 {
                world.propose(leader);
                world.run(ELECTION_TIMEOUT / 5);
            }
            let result = (world.role(leader), world.term(leader) - term);
            assert_eq!(result, (Role::Leader, elections), "trouble {number}, hub {hub}");
        }
    }
}

#[test]
fn a_leader_steps_down_if_only_its_heartbeats_pass() {
    let mut world = led_by_1();
    world.hold(|envelope| envelope.message.is_bulk() && [envelope.from, envelope.to].contains(&MemberId(1)));
    world.propose(1);
    world.run(30 * ELECTION_TIMEOUT);
    assert_eq!(world.consensus(1).status().trouble, Some(Trouble::CommitStalls));
    let request = world.propose(2);
    world.run(ELECTION_TIMEOUT);
    assert_eq!(world.occurrences(request), 1);
}

#[test]
fn a_leader_stays_if_the_disks_of_its_followers_stall() {
    let mut world = led_by_1();
    world.stall_disk(2);
    world.stall_disk(3);
    world.propose(1);
    world.run(30 * ELECTION_TIMEOUT);
    assert_eq!(world.role(1), Role::Leader);
}

#[test]
fn puts_are_rejected_only_if_no_quorum_has_room() {
    use Room::{AtQuota, Enough, Full, Low};
    for (second, third, is_rejected) in [
        (Full, Some(Enough), false),
        (Low, Some(Low), true),
        (AtQuota, Some(AtQuota), true),
        (Low, None, true),
        (AtQuota, None, false),
    ] {
        let mut world = led_by_1();
        world.consensus_mut(2).set_room(second);
        match third {
            Some(room) => world.consensus_mut(3).set_room(room),
            None => world.crash(3),
        }
        world.run(2 * ELECTION_TIMEOUT);
        let short = world.consensus(1).voter_without_room();
        assert_eq!(short, is_rejected.then_some(MemberId(2)), "{second:?} and {third:?}");
    }
}
