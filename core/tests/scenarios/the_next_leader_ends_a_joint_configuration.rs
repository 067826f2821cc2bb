//! A leader is lost while a joint configuration is in force. The next leader needs both majorities until it
//! has ended the joint configuration, which it does by itself.

use crate::scenarios::world::World;
use quorate_core::consensus::{MembershipChange, Role};
use quorate_core::types::MemberId;
use quorate_testkit::peer_urls;

#[test]
fn the_next_leader_ends_a_joint_configuration() {
    let mut world = World::new(3);
    world.elect(1);
    let removed = [1, 3].map(MemberId).into();
    let added = [4, 5].map(|id| (MemberId(id), peer_urls(id))).into();
    world.change(1, MembershipChange::Replace { removed, added });
    world.settle();
    assert!(world.configuration().is_joint());
    world.crash(1);
    world.clear();
    world.pass(2 * crate::scenarios::world::ELECTION_TIMEOUT);
    world.wake(2);
    world.settle();
    assert_eq!(world.role(2), Role::Follower, "the old majority must not suffice");
    world.note("n4 starts");
    world.join(4);
    world.elect(2);
    world.wake(2);
    world.settle();
    assert_eq!(world.configuration().members(), [2, 4, 5].map(MemberId));
    assert!(!world.configuration().is_joint());
    insta::assert_snapshot!(world.trace(), @r"
      371ms n2 wake
              n2 → n1 PreVote@3 end=2/5
              n2 → n3 PreVote@3 end=2/5
              n2 → n4 PreVote@3 end=2/5
              n2 → n5 PreVote@3 end=2/5
              became pre-candidate@2
      372ms n2 → n3 PreVote@3 end=2/5
              n3 → n2 PreVoteReply@3 granted=true
      373ms n3 → n2 PreVoteReply@3 granted=true
    -- n4 starts
              write 1
      473ms n2 wake
              n2 → n1 PreVote@3 end=2/5
              n2 → n4 PreVote@3 end=2/5
              n2 → n5 PreVote@3 end=2/5
      473ms n4 durable 1
      474ms n2 → n4 PreVote@3 end=2/5
              n4 → n2 PreVoteReply@3 granted=true
      475ms n4 → n2 PreVoteReply@3 granted=true
              became candidate@3
              write 5
      478ms n2 durable 5
              n2 → n1 RequestVote@3 end=2/5
              n2 → n3 RequestVote@3 end=2/5
              n2 → n4 RequestVote@3 end=2/5
              n2 → n5 RequestVote@3 end=2/5
      479ms n2 → n3 RequestVote@3 end=2/5
              became follower@3
              write 5
      479ms n2 → n4 RequestVote@3 end=2/5
              became follower@3
              write 2
      482ms n3 durable 5
              n3 → n2 Vote@3 granted=true
      482ms n4 durable 2
              n4 → n2 Vote@3 granted=true
      483ms n3 → n2 Vote@3 granted=true
      483ms n4 → n2 Vote@3 granted=true
              became leader@3
              n2 → n1 Append@3 after=2/5 [3/6] commit=5 round=0
              n2 → n3 Append@3 after=2/5 [3/6] commit=5 round=0
              n2 → n4 Append@3 after=2/5 [3/6] commit=5 round=0
              n2 → n5 Append@3 after=2/5 [3/6] commit=5 round=0
              write 6
      484ms n2 → n3 Append@3 after=2/5 [3/6] commit=5 round=0
              became follower(n2)@3
              write 6
      484ms n2 → n4 Append@3 after=2/5 [3/6] commit=5 round=0
              n4 → n2 AppendRejected@3 after=2/5 hint=0/0
              became follower(n2)@3
      485ms n4 → n2 AppendRejected@3 after=2/5 hint=0/0
              n2 → n4 Append@3 after=0/0 [1/1:configuration 1/2:configuration 1/3:configuration 2/4 2/5:configuration:n1#1 3/6] commit=5 round=0
      486ms n2 durable 6
      486ms n2 → n4 Append@3 after=0/0 [1/1:configuration 1/2:configuration 1/3:configuration 2/4 2/5:configuration:n1#1 3/6] commit=5 round=0
              write 3
              committed [1/1:configuration 1/2:configuration 1/3:configuration 2/4 2/5:configuration:n1#1]
      487ms n3 durable 6
              n3 → n2 Appended@3 matched=6 round=0
      488ms n3 → n2 Appended@3 matched=6 round=0
      489ms n4 durable 3
              n4 → n2 Appended@3 matched=6 round=0
      490ms n4 → n2 Appended@3 matched=6 round=0
              n2 → n3 Append@3 after=3/6 [3/7:configuration] commit=6 round=0
              n2 → n4 Append@3 after=3/6 [3/7:configuration] commit=6 round=0
              write 7
              committed [3/6]
      491ms n2 → n3 Append@3 after=3/6 [3/7:configuration] commit=6 round=0
              write 7
              committed [3/6]
      491ms n2 → n4 Append@3 after=3/6 [3/7:configuration] commit=6 round=0
              write 4
              committed [3/6]
      493ms n2 durable 7
      494ms n3 durable 7
              n3 → n2 Appended@3 matched=7 round=0
      494ms n4 durable 4
              n4 → n2 Appended@3 matched=7 round=0
      495ms n3 → n2 Appended@3 matched=7 round=0
      495ms n4 → n2 Appended@3 matched=7 round=0
              n2 → n3 Append@3 after=3/7 [] commit=7 round=0
              n2 → n4 Append@3 after=3/7 [] commit=7 round=0
              committed [3/7:configuration]
      496ms n2 → n3 Append@3 after=3/7 [] commit=7 round=0
              committed [3/7:configuration]
      496ms n2 → n4 Append@3 after=3/7 [] commit=7 round=0
              committed [3/7:configuration]
      496ms n2 wake
              n2 → n1 Heartbeat@3 commit=0 round=0
              n2 → n4 Heartbeat@3 commit=7 round=0
              n2 → n5 Heartbeat@3 commit=0 round=0
      497ms n2 → n4 Heartbeat@3 commit=7 round=0
              n4 → n2 HeartbeatReply@3 round=0
      498ms n4 → n2 HeartbeatReply@3 round=0
    ");
}
