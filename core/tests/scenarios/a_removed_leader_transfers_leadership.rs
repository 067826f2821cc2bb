//! A removed leader leads until its removal is committed, without counting its own copy. Then it transfers
//! leadership to the most up-to-date member.

use crate::scenarios::world::World;
use quorate_core::consensus::{MembershipChange, Role};
use quorate_core::types::MemberId;

#[test]
fn a_removed_leader_transfers_leadership() {
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(3);
    world.clear();
    let removed = world.change(1, MembershipChange::Remove(MemberId(1)));
    world.settle();
    assert_eq!(world.occurrences(removed), 0, "the removed leader's copy must not count");
    assert_eq!(world.role(1), Role::Leader);
    world.note("n3 is back");
    world.heal();
    world.wake(1);
    world.settle();
    assert_eq!(world.occurrences(removed), 1);
    world.wake(1);
    world.settle();
    let leads = |id: &u64| world.role(*id) == Role::Leader;
    assert_eq!([1, 2, 3].iter().filter(|id| leads(id)).count(), 1);
    assert_eq!(world.role(1), Role::Follower);
    let term = world.term(2);
    let leader = if leads(&2) { 2 } else { 3 };
    world.traced = false;
    world.run(5 * crate::scenarios::world::ELECTION_TIMEOUT);
    assert_eq!((world.term(leader), world.role(leader)), (term, Role::Leader), "the leader must not change");
    insta::assert_snapshot!(world.trace(), @r"
      165ms n1 remove n1 [1:1:1]
              n1 → n2 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              write 4
      166ms n1 → n2 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              write 4
      168ms n1 durable 4
      169ms n2 durable 4
              n2 → n1 Appended@2 matched=5 round=0
      170ms n2 → n1 Appended@2 matched=5 round=0
    -- n3 is back
      170ms n1 wake
              n1 → n2 Heartbeat@2 commit=4 round=0
              n1 → n3 Heartbeat@2 commit=4 round=0
      171ms n1 → n2 Heartbeat@2 commit=4 round=0
              n2 → n1 HeartbeatReply@2 round=0
      171ms n1 → n3 Heartbeat@2 commit=4 round=0
              n3 → n1 HeartbeatReply@2 round=0
              write 4
      172ms n2 → n1 HeartbeatReply@2 round=0
      172ms n3 → n1 HeartbeatReply@2 round=0
              n1 → n3 Append@2 after=2/5 [] commit=4 round=0
      173ms n1 → n3 Append@2 after=2/5 [] commit=4 round=0
              n3 → n1 AppendRejected@2 after=2/5 hint=2/4
      174ms n3 durable 4
      174ms n3 → n1 AppendRejected@2 after=2/5 hint=2/4
              n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
      175ms n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              write 5
      178ms n3 durable 5
              n3 → n1 Appended@2 matched=5 round=0
      179ms n3 → n1 Appended@2 matched=5 round=0
              n1 → n2 Append@2 after=2/5 [] commit=5 round=0
              n1 → n3 Append@2 after=2/5 [] commit=5 round=0
              n1 → n3 TimeoutNow@2
              committed [2/5:configuration:n1#1]
      180ms n1 → n2 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:configuration:n1#1]
      180ms n1 → n3 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:configuration:n1#1]
      180ms n1 → n3 TimeoutNow@2
              n3 → n2 Receipt@3 2/4
              became candidate@3
              write 6
      181ms n3 → n2 Receipt@3 2/4
      183ms n3 durable 6
              n3 → n2 Receipt@3 2/4
              n3 → n2 RequestVote@3 end=2/5 transfer
      184ms n3 → n2 Receipt@3 2/4
      184ms n3 → n2 RequestVote@3 end=2/5 transfer
              n2 → n3 Receipt@2 2/4
              became follower@3
              write 5
      185ms n2 → n3 Receipt@2 2/4
      187ms n2 durable 5
              n2 → n3 Vote@3 granted=true
      188ms n2 → n3 Vote@3 granted=true
              became leader@3
              n3 → n2 Append@3 after=2/5 [3/6] commit=5 round=0
              write 7
      189ms n3 → n2 Append@3 after=2/5 [3/6] commit=5 round=0
              became follower(n3)@3
              write 6
      191ms n3 durable 7
      192ms n2 durable 6
              n2 → n3 Appended@3 matched=6 round=0
      193ms n2 → n3 Appended@3 matched=6 round=0
              n3 → n2 Append@3 after=3/6 [] commit=6 round=0
              committed [3/6]
      194ms n3 → n2 Append@3 after=3/6 [] commit=6 round=0
              committed [3/6]
      194ms n1 wake
              n1 → n2 Heartbeat@2 commit=5 round=0
              n1 → n3 Heartbeat@2 commit=5 round=0
              write 5
      195ms n1 → n2 Heartbeat@2 commit=5 round=0
              n2 → n1 HeartbeatReply@3 round=0
      195ms n1 → n3 Heartbeat@2 commit=5 round=0
              n3 → n1 HeartbeatReply@3 round=0
      196ms n2 → n1 HeartbeatReply@3 round=0
              became follower@3
              write 6
      196ms n3 → n1 HeartbeatReply@3 round=0
      197ms n1 durable 5
      199ms n1 durable 6
    ");
}
