//! Two voters are replaced by two others. The old majority commits the joint configuration; from then on,
//! both majorities must agree. Once a majority of the new voters has caught up, the leader ends the joint
//! configuration, and the removed members learn of it before the leader stops sending to them.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::MembershipChange;
use quorate_core::types::MemberId;
use quorate_testkit::peer_urls;

#[test]
fn several_voters_change_at_once_by_a_joint_configuration() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    let removed = [2, 3].map(MemberId).into();
    let added = [4, 5].map(|id| (MemberId(id), peer_urls(id))).into();
    let swapped = world.change(1, MembershipChange::Replace { removed, added });
    world.settle();
    assert_eq!(world.occurrences(swapped), 1);
    let request = world.propose(1);
    world.settle();
    assert_eq!(world.occurrences(request), 0, "the old majority must not suffice");
    assert!(world.configuration().is_joint());
    world.note("n4 starts");
    world.join(4);
    world.wake(1);
    world.settle();
    assert_eq!(world.occurrences(request), 1);
    world.wake(1);
    world.settle();
    assert!(!world.configuration().is_joint());
    assert_eq!(world.configuration().members(), [1, 4, 5].map(MemberId));
    assert_eq!(world.committed(2), world.committed(1), "the removed members must receive the change");
    insta::assert_snapshot!(world.trace(), @r"
      165ms n1 replace n2 n3 by n4 n5 [1:1:1]
              n1 → n2 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              n1 → n4 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              n1 → n5 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              write 4
      166ms n1 → n2 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              write 4
      166ms n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
              write 4
      168ms n1 durable 4
      169ms n2 durable 4
              n2 → n1 Appended@2 matched=5 round=0
      169ms n3 durable 4
              n3 → n1 Appended@2 matched=5 round=0
      170ms n2 → n1 Appended@2 matched=5 round=0
              n1 → n2 Append@2 after=2/5 [] commit=5 round=0
              n1 → n3 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:configuration:n1#1]
      170ms n3 → n1 Appended@2 matched=5 round=0
      171ms n1 → n2 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:configuration:n1#1]
      171ms n1 → n3 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:configuration:n1#1]
      171ms n1 propose [1:1:2]
              n1 → n2 Append@2 after=2/5 [2/6:n1#2] commit=5 round=0
              n1 → n3 Append@2 after=2/5 [2/6:n1#2] commit=5 round=0
              write 5
      172ms n1 → n2 Append@2 after=2/5 [2/6:n1#2] commit=5 round=0
              write 5
      172ms n1 → n3 Append@2 after=2/5 [2/6:n1#2] commit=5 round=0
              write 5
      174ms n1 durable 5
      175ms n2 durable 5
              n2 → n1 Appended@2 matched=6 round=0
      175ms n3 durable 5
              n3 → n1 Appended@2 matched=6 round=0
      176ms n2 → n1 Appended@2 matched=6 round=0
      176ms n3 → n1 Appended@2 matched=6 round=0
    -- n4 starts
              write 1
      176ms n1 wake
              n1 → n2 Heartbeat@2 commit=5 round=0
              n1 → n3 Heartbeat@2 commit=5 round=0
              n1 → n4 Heartbeat@2 commit=0 round=0
              n1 → n5 Heartbeat@2 commit=0 round=0
      177ms n1 → n2 Heartbeat@2 commit=5 round=0
              n2 → n1 HeartbeatReply@2 round=0
      177ms n1 → n3 Heartbeat@2 commit=5 round=0
              n3 → n1 HeartbeatReply@2 round=0
      177ms n1 → n4 Heartbeat@2 commit=0 round=0
              became follower(n1)@2
              write 2
      178ms n2 → n1 HeartbeatReply@2 round=0
      178ms n3 → n1 HeartbeatReply@2 round=0
      179ms n4 durable 1
      180ms n4 durable 2
              n4 → n1 HeartbeatReply@2 round=0
      181ms n4 → n1 HeartbeatReply@2 round=0
              n1 → n4 Append@2 after=2/5 [] commit=5 round=0
      182ms n1 → n4 Append@2 after=2/5 [] commit=5 round=0
              n4 → n1 AppendRejected@2 after=2/5 hint=0/0
      183ms n4 → n1 AppendRejected@2 after=2/5 hint=0/0
              n1 → n4 Append@2 after=0/0 [1/1:configuration 1/2:configuration 1/3:configuration 2/4 2/5:configuration:n1#1 2/6:n1#2] commit=5 round=0
      184ms n1 → n4 Append@2 after=0/0 [1/1:configuration 1/2:configuration 1/3:configuration 2/4 2/5:configuration:n1#1 2/6:n1#2] commit=5 round=0
              write 3
              committed [1/1:configuration 1/2:configuration 1/3:configuration 2/4 2/5:configuration:n1#1]
      187ms n4 durable 3
              n4 → n1 Appended@2 matched=6 round=0
      188ms n4 → n1 Appended@2 matched=6 round=0
              n1 → n2 Append@2 after=2/6 [2/7:configuration] commit=6 round=0
              n1 → n3 Append@2 after=2/6 [2/7:configuration] commit=6 round=0
              n1 → n4 Append@2 after=2/6 [2/7:configuration] commit=6 round=0
              write 6
              committed [2/6:n1#2]
      189ms n1 → n2 Append@2 after=2/6 [2/7:configuration] commit=6 round=0
              write 6
              committed [2/6:n1#2]
      189ms n1 → n3 Append@2 after=2/6 [2/7:configuration] commit=6 round=0
              write 6
              committed [2/6:n1#2]
      189ms n1 → n4 Append@2 after=2/6 [2/7:configuration] commit=6 round=0
              write 4
              committed [2/6:n1#2]
      191ms n1 durable 6
      192ms n2 durable 6
              n2 → n1 Appended@2 matched=7 round=0
      192ms n3 durable 6
              n3 → n1 Appended@2 matched=7 round=0
      192ms n4 durable 4
              n4 → n1 Appended@2 matched=7 round=0
      193ms n2 → n1 Appended@2 matched=7 round=0
      193ms n3 → n1 Appended@2 matched=7 round=0
      193ms n4 → n1 Appended@2 matched=7 round=0
              n1 → n2 Append@2 after=2/7 [] commit=7 round=0
              n1 → n3 Append@2 after=2/7 [] commit=7 round=0
              n1 → n4 Append@2 after=2/7 [] commit=7 round=0
              committed [2/7:configuration]
      194ms n1 → n2 Append@2 after=2/7 [] commit=7 round=0
              committed [2/7:configuration]
      194ms n1 → n3 Append@2 after=2/7 [] commit=7 round=0
              committed [2/7:configuration]
      194ms n1 → n4 Append@2 after=2/7 [] commit=7 round=0
              committed [2/7:configuration]
      194ms n1 wake
              n1 → n4 Heartbeat@2 commit=7 round=0
              n1 → n5 Heartbeat@2 commit=0 round=0
      195ms n1 → n4 Heartbeat@2 commit=7 round=0
              n4 → n1 HeartbeatReply@2 round=0
      196ms n4 → n1 HeartbeatReply@2 round=0
    ");
    world.traced = false;
    let term = world.term(1);
    world.run(5 * ELECTION_TIMEOUT);
    assert_eq!(world.term(1), term, "no new election");
}
