//! A cluster of one member needs no special case: the member's own vote and entries count once they are
//! durable.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::{MembershipChange, Role};
use quorate_core::types::MemberId;

#[test]
fn a_single_member_commits_once_its_entry_is_durable() {
    let mut world = World::new(1);
    world.wake(1);
    world.settle();
    world.propose(1);
    world.settle();
    world.read(1);
    insta::assert_snapshot!(world.trace(), @r"
     3ms n1 wake
           became candidate@2
           write 2
     6ms n1 durable 2
           became leader@2
           write 3
     9ms n1 durable 3
           committed [2/2]
     9ms n1 propose [1:1:1]
           write 4
    12ms n1 durable 4
           committed [2/3:n1#1]
    12ms n1 read 1:1:2
           read 1:1:2 ready at 3
    ");
}

#[test]
fn a_leader_serves_reads_after_it_removes_the_only_other_voter() {
    let mut world = World::new(2);
    world.elect(1);
    world.run(ELECTION_TIMEOUT);
    world.isolate(2);
    world.read(1);
    assert_eq!(world.reads_answered, 0, "the round waits for n2");
    world.change(1, MembershipChange::Remove(MemberId(2)));
    world.settle();
    world.read(1);
    assert_eq!(world.reads_answered, 2);
}

#[test]
fn a_sole_voter_leads_although_its_vote_takes_several_election_timeouts() {
    let mut world = World::new(1);
    world.stall_disk(1);
    world.run(ELECTION_TIMEOUT * 3);
    assert_ne!(world.role(1), Role::Leader);
    world.resume_disk(1);
    world.settle();
    assert_eq!((world.role(1), world.term(1)), (Role::Leader, 2));
}
