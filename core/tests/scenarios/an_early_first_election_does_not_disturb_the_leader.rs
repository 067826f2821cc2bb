//! An early first election (etcd's `--initial-election-tick-advance`) shortens the outage when all members
//! restart, but does not depose a live leader.

use crate::scenarios::world::{ELECTION_TIMEOUT, HEARTBEAT, Options, World};
use quorate_core::consensus::Role;

#[test]
fn an_early_first_election_does_not_disturb_the_leader() {
    let mut world = World::with(3, Options { advance_first_election: true, ..Options::default() });
    for id in 1..=3 {
        let waits = world.consensus(id).deadline().0;
        assert!((2 * HEARTBEAT..2 * HEARTBEAT + ELECTION_TIMEOUT / 4).contains(&waits), "n{id}: {waits:?}");
    }
    world.elect(1);
    world.crash(3);
    world.restart(3);
    world.settle();
    world.clear();
    world.cut(1, 3);
    world.wake(3);
    world.settle();
    assert_eq!(world.role(1), Role::Leader);
    insta::assert_snapshot!(world.trace(), @r"
    157ms n3 wake
            n3 → n1 PreVote@3 end=2/4
            n3 → n2 PreVote@3 end=2/4
            became pre-candidate@2
    158ms n3 → n1 PreVote@3 end=2/4
            n1 → n3 PreVoteReply@2 granted=false
    158ms n3 → n2 PreVote@3 end=2/4
            n2 → n3 PreVoteReply@2 granted=false
    159ms n2 → n3 PreVoteReply@2 granted=false
    ");
}
