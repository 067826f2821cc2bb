//! A member that was partitioned during its own removal still campaigns. The others ignore it, and their term
//! does not change.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::{ConsensusEffect, MembershipChange, Role};
use quorate_core::types::MemberId;

#[test]
fn a_removed_member_that_does_not_know_it_disturbs_no_leader() {
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(3);
    let removed = world.change(1, MembershipChange::Remove(MemberId(3)));
    world.settle();
    assert_eq!(world.occurrences(removed), 1);
    let term = world.term(1);
    let leader = world.role(1);
    world.traced = false;
    world.run(2 * ELECTION_TIMEOUT);
    world.heal();
    world.run(2 * ELECTION_TIMEOUT);
    world.traced = true;
    world.clear();
    world.note("n3 is connected again and requests votes");
    world.wake(3);
    world.settle();
    world.run(2 * ELECTION_TIMEOUT / 10);
    assert_eq!((world.term(1), world.role(1), leader), (term, Role::Leader, Role::Leader));
    let distrusted =
        |(_, effect): &(u64, ConsensusEffect)| matches!(effect, ConsensusEffect::InvalidMessage { .. });
    assert!(
        !world.effects.iter().any(distrusted),
        "messages of a former member are valid\n{}",
        world.trace()
    );
    insta::assert_snapshot!(world.trace(), @r"
    -- n3 is connected again and requests votes
      579ms n3 wake
              n3 → n1 PreVote@3 end=2/4
              n3 → n2 PreVote@3 end=2/4
      579ms n1 → n2 Heartbeat@2 commit=6 round=0
              n2 → n1 HeartbeatReply@2 round=0
      580ms n3 → n1 PreVote@3 end=2/4
      580ms n3 → n2 PreVote@3 end=2/4
      580ms n2 → n1 HeartbeatReply@2 round=0
      581ms n1 wake
              n1 → n2 Heartbeat@2 commit=6 round=0
      582ms n1 → n2 Heartbeat@2 commit=6 round=0
              n2 → n1 HeartbeatReply@2 round=0
      583ms n2 → n1 HeartbeatReply@2 round=0
      589ms n3 wake
              n3 → n1 PreVote@3 end=2/4
              n3 → n2 PreVote@3 end=2/4
      590ms n3 → n1 PreVote@3 end=2/4
      590ms n3 → n2 PreVote@3 end=2/4
      591ms n1 wake
              n1 → n2 Heartbeat@2 commit=6 round=0
      592ms n1 → n2 Heartbeat@2 commit=6 round=0
              n2 → n1 HeartbeatReply@2 round=0
      593ms n2 → n1 HeartbeatReply@2 round=0
      599ms n3 wake
              n3 → n1 PreVote@3 end=2/4
              n3 → n2 PreVote@3 end=2/4
      600ms n3 → n1 PreVote@3 end=2/4
      600ms n3 → n2 PreVote@3 end=2/4
    ");
}
