//! As with etcd's `--strict-reconfig-check`, changes are rejected if the running members would not be a
//! quorum afterwards.

use crate::scenarios::world::{ELECTION_TIMEOUT, Options, World, add};
use quorate_core::command::RequestError;
use quorate_core::consensus::{ConsensusEffect, MembershipChange};
use quorate_core::types::MemberId;
use quorate_testkit::peer_urls;

fn change_error(world: &mut World, change: MembershipChange) -> Option<RequestError> {
    let request = world.change(1, change);
    world.effects.iter().find_map(|(_, effect)| match effect {
        ConsensusEffect::Reject(rejected, _, error) if *rejected == request => Some(error.clone()),
        _ => None,
    })
}

/// Three members, of which the third does not respond.
fn with_one_silent(strict_reconfig: bool) -> World {
    let mut world = World::with(3, Options { strict_reconfig, ..Options::default() });
    world.elect(1);
    world.isolate(3);
    world.run(2 * ELECTION_TIMEOUT);
    world
}

#[test]
fn strict_reconfig_check_rejects_changes_that_lose_the_quorum() {
    let mut world = with_one_silent(true);
    assert_eq!(change_error(&mut world, add(4, false)), Some(RequestError::Unhealthy));
    assert_eq!(
        change_error(&mut world, MembershipChange::Remove(MemberId(2))),
        Some(RequestError::Unhealthy)
    );
    assert_eq!(
        change_error(&mut world, MembershipChange::Remove(MemberId(3))),
        None,
        "the quorum does not need n3"
    );
    let mut world = with_one_silent(false);
    assert_eq!(change_error(&mut world, add(4, false)), None);
}

#[test]
fn members_that_never_started_do_not_count_for_the_quorum() {
    let mut world = World::new(1);
    world.elect(1);
    assert_eq!(
        change_error(&mut world, MembershipChange::Remove(MemberId(1))),
        Some(RequestError::NotEnoughStarted)
    );
    assert_eq!(change_error(&mut world, add(2, false)), None, "a single member may be joined by another");
    world.join(2);
    world.run(ELECTION_TIMEOUT);
    assert_eq!(world.configuration().members(), [1, 2].map(MemberId));
    assert_eq!(change_error(&mut world, add(3, false)), None);
    world.run(ELECTION_TIMEOUT);
    assert_eq!(
        change_error(&mut world, add(4, false)),
        Some(RequestError::NotEnoughStarted),
        "n3 never started"
    );
}

#[test]
fn learners_are_limited() {
    let mut world = World::new(3);
    world.elect(1);
    assert_eq!(change_error(&mut world, add(4, true)), None);
    world.settle();
    world.wake(1);
    assert_eq!(change_error(&mut world, add(5, true)), Some(RequestError::TooManyLearners));
}

#[test]
fn a_joining_member_replaces_only_a_silent_member() {
    let mut world = with_one_silent(true);
    let replace = |old| MembershipChange::Join {
        member: MemberId(4),
        peer_urls: peer_urls(old),
        replaced: Some(MemberId(old)),
    };
    assert_eq!(change_error(&mut world, replace(2)), Some(RequestError::PeerUrlExists));
    assert_eq!(change_error(&mut world, replace(3)), None);
}

#[test]
fn joining_learners_are_limited() {
    let mut world = World::new(3);
    world.elect(1);
    for id in 4..=9 {
        world.settle();
        world.wake(1);
        let peer_urls = vec![format!("http://joining{id}")];
        let join = MembershipChange::Join { member: MemberId(id), peer_urls, replaced: None };
        assert_eq!(change_error(&mut world, join), (id == 9).then_some(RequestError::TooManyLearners));
    }
}
