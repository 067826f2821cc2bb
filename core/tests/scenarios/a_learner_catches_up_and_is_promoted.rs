//! A new member is added as a learner and promoted to a voter once it has most of the log. Earlier promotions
//! are rejected.

use crate::scenarios::world::{World, add};
use quorate_core::command::RequestError;
use quorate_core::consensus::{ConsensusEffect, MembershipChange};
use quorate_core::types::MemberId;

#[test]
fn a_learner_catches_up_and_is_promoted() {
    let mut world = World::new(2);
    world.elect(1);
    for _ in 0..8 {
        world.propose(1);
    }
    world.settle();
    world.clear();
    world.note("a follower receives the change");
    let added = world.change(2, add(3, true));
    world.settle();
    assert_eq!(world.occurrences(added), 1);
    let early = world.change(1, MembershipChange::Promote(MemberId(3)));
    world.wake(1);
    let rejected = (1, ConsensusEffect::Reject(early, None, RequestError::LearnerNotReady));
    assert!(world.effects.contains(&rejected), "n3 has no entries yet\n{}", world.trace());
    world.note("n3 starts");
    world.join(3);
    world.wake(1);
    world.settle();
    let promoted = world.change(1, MembershipChange::Promote(MemberId(3)));
    world.settle();
    assert_eq!(world.occurrences(promoted), 1);
    let counted =
        [1, 2].map(|id| world.consensus(id).status().led).map(|led| (led.promoted, led.rejected_promotions));
    assert_eq!(counted, [(1, [0, 0, 1, 0]), (0, [0; 4])]);
    world.isolate(2);
    let request = world.propose(1);
    world.settle();
    assert_eq!(world.occurrences(request), 1, "n1 and n3 are a majority");
    insta::assert_snapshot!(world.trace(), @r"
    -- a follower receives the change
      171ms n2 add learner n3 [2:1:9]
              n2 → n1 Forward@2 [2:1:9: add learner n3]
      172ms n2 → n1 Forward@2 [2:1:9: add learner n3]
              n1 → n2 Append@2 after=2/11 [2/12:configuration:n2#9] commit=11 round=0
              n1 → n3 Append@2 after=2/11 [2/12:configuration:n2#9] commit=11 round=0
              write 12
      173ms n1 → n2 Append@2 after=2/11 [2/12:configuration:n2#9] commit=11 round=0
              write 12
      175ms n1 durable 12
      176ms n2 durable 12
              n2 → n1 Appended@2 matched=12 round=0
      177ms n2 → n1 Appended@2 matched=12 round=0
              n1 → n2 Append@2 after=2/12 [] commit=12 round=0
              committed [2/12:configuration:n2#9]
      178ms n1 → n2 Append@2 after=2/12 [] commit=12 round=0
              committed [2/12:configuration:n2#9]
      178ms n1 promote n3 [1:1:10]
              refuse 1:1:10: LearnerNotReady
      178ms n1 wake
              n1 → n2 Heartbeat@2 commit=12 round=0
              n1 → n3 Heartbeat@2 commit=0 round=0
    -- n3 starts
              write 1
      188ms n1 wake
              n1 → n2 Heartbeat@2 commit=12 round=0
              n1 → n3 Heartbeat@2 commit=0 round=0
              write 13
      188ms n1 → n2 Heartbeat@2 commit=12 round=0
              n2 → n1 HeartbeatReply@2 round=0
              write 13
      188ms n1 → n3 Heartbeat@2 commit=0 round=0
              became follower(n1)@2
              write 2
      188ms n3 durable 1
      189ms n1 → n2 Heartbeat@2 commit=12 round=0
              n2 → n1 HeartbeatReply@2 round=0
      189ms n1 → n3 Heartbeat@2 commit=0 round=0
      189ms n2 → n1 HeartbeatReply@2 round=0
      190ms n2 → n1 HeartbeatReply@2 round=0
      191ms n1 durable 13
      191ms n2 durable 13
      191ms n3 durable 2
              n3 → n1 HeartbeatReply@2 round=0
              n3 → n1 HeartbeatReply@2 round=0
      192ms n3 → n1 HeartbeatReply@2 round=0
              n1 → n3 Append@2 after=2/12 [] commit=12 round=0
      192ms n3 → n1 HeartbeatReply@2 round=0
              n1 → n3 Append@2 after=2/12 [] commit=12 round=0
      193ms n1 → n3 Append@2 after=2/12 [] commit=12 round=0
              n3 → n1 AppendRejected@2 after=2/12 hint=0/0
      193ms n1 → n3 Append@2 after=2/12 [] commit=12 round=0
              n3 → n1 AppendRejected@2 after=2/12 hint=0/0
      194ms n3 → n1 AppendRejected@2 after=2/12 hint=0/0
              n1 → n3 Append@2 after=0/0 [1/1:configuration .. 2/12:configuration:n2#9 (12)] commit=12 round=0
      194ms n3 → n1 AppendRejected@2 after=2/12 hint=0/0
      195ms n1 → n3 Append@2 after=0/0 [1/1:configuration .. 2/12:configuration:n2#9 (12)] commit=12 round=0
              write 3
              committed [1/1:configuration .. 2/12:configuration:n2#9 (12)]
      198ms n3 durable 3
              n3 → n1 Appended@2 matched=12 round=0
      199ms n3 → n1 Appended@2 matched=12 round=0
      199ms n1 promote n3 [1:1:11]
              n1 → n2 Append@2 after=2/12 [2/13:configuration:n1#11] commit=12 round=0
              n1 → n3 Append@2 after=2/12 [2/13:configuration:n1#11] commit=12 round=0
              write 14
      200ms n1 → n2 Append@2 after=2/12 [2/13:configuration:n1#11] commit=12 round=0
              write 14
      200ms n1 → n3 Append@2 after=2/12 [2/13:configuration:n1#11] commit=12 round=0
              write 4
      202ms n1 durable 14
      203ms n2 durable 14
              n2 → n1 Appended@2 matched=13 round=0
      203ms n3 durable 4
              n3 → n1 Appended@2 matched=13 round=0
      204ms n2 → n1 Appended@2 matched=13 round=0
              n1 → n2 Append@2 after=2/13 [] commit=13 round=0
              n1 → n3 Append@2 after=2/13 [] commit=13 round=0
              committed [2/13:configuration:n1#11]
      204ms n3 → n1 Appended@2 matched=13 round=0
      205ms n1 → n2 Append@2 after=2/13 [] commit=13 round=0
              committed [2/13:configuration:n1#11]
      205ms n1 → n3 Append@2 after=2/13 [] commit=13 round=0
              committed [2/13:configuration:n1#11]
      205ms n1 propose [1:1:12]
              n1 → n2 Append@2 after=2/13 [2/14:n1#12] commit=13 round=0
              n1 → n3 Append@2 after=2/13 [2/14:n1#12] commit=13 round=0
              write 15
      206ms n1 → n3 Append@2 after=2/13 [2/14:n1#12] commit=13 round=0
              write 5
      208ms n1 durable 15
      209ms n3 durable 5
              n3 → n1 Appended@2 matched=14 round=0
      210ms n3 → n1 Appended@2 matched=14 round=0
              n1 → n2 Append@2 after=2/14 [] commit=14 round=0
              n1 → n3 Append@2 after=2/14 [] commit=14 round=0
              committed [2/14:n1#12]
      211ms n1 → n3 Append@2 after=2/14 [] commit=14 round=0
              committed [2/14:n1#12]
    ");
}
