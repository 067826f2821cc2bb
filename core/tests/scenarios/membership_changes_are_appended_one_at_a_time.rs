//! Membership changes are made one at a time. A change is appended once the previous one is applied. A new
//! leader appends no change until it has committed an entry of its own term. The number of waiting changes is
//! limited.

use crate::scenarios::world::{World, add};
use quorate_core::command::RequestError;
use quorate_core::command::limit::Limit;
use quorate_core::consensus::{ConsensusEffect, ConsensusInput, MembershipChange, Reconfiguration};
use quorate_core::types::{Incarnation, MemberId, RequestId};

#[test]
fn membership_changes_are_appended_one_at_a_time() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    let first = world.change(1, add(4, true));
    let second = world.change(1, MembershipChange::Remove(MemberId(4)));
    assert_eq!(world.consensus(1).configuration().members(), [1, 2, 3, 4].map(MemberId));
    world.settle();
    world.wake(1);
    world.settle();
    assert_eq!((world.occurrences(first), world.occurrences(second)), (1, 1));
    assert_eq!(world.configuration().members(), [1, 2, 3].map(MemberId));
    let again = world.change(1, add(4, true));
    world.wake(1);
    assert!(
        world.effects.contains(&(1, ConsensusEffect::Reject(again, None, RequestError::MemberNotFound))),
        "the id of a removed member must not be reused"
    );
    insta::assert_snapshot!(world.trace(), @r"
    165ms n1 add learner n4 [1:1:1]
            n1 → n2 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
            n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
            n1 → n4 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
            write 4
    165ms n1 remove n4 [1:1:2]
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
            n1 → n2 Append@2 after=2/5 [2/6:configuration:n1#2] commit=5 round=0
            n1 → n3 Append@2 after=2/5 [2/6:configuration:n1#2] commit=5 round=0
            write 5
    171ms n1 → n2 Append@2 after=2/5 [] commit=5 round=0
            committed [2/5:configuration:n1#1]
    171ms n1 → n3 Append@2 after=2/5 [] commit=5 round=0
            committed [2/5:configuration:n1#1]
    171ms n1 → n2 Append@2 after=2/5 [2/6:configuration:n1#2] commit=5 round=0
            write 5
    171ms n1 → n3 Append@2 after=2/5 [2/6:configuration:n1#2] commit=5 round=0
            write 5
    173ms n1 durable 5
    174ms n2 durable 5
            n2 → n1 Appended@2 matched=6 round=0
    174ms n3 durable 5
            n3 → n1 Appended@2 matched=6 round=0
    175ms n2 → n1 Appended@2 matched=6 round=0
            n1 → n2 Append@2 after=2/6 [] commit=6 round=0
            n1 → n3 Append@2 after=2/6 [] commit=6 round=0
            committed [2/6:configuration:n1#2]
    175ms n3 → n1 Appended@2 matched=6 round=0
    176ms n1 → n2 Append@2 after=2/6 [] commit=6 round=0
            committed [2/6:configuration:n1#2]
    176ms n1 → n3 Append@2 after=2/6 [] commit=6 round=0
            committed [2/6:configuration:n1#2]
    176ms n1 wake
            n1 → n2 Heartbeat@2 commit=6 round=0
            n1 → n3 Heartbeat@2 commit=6 round=0
            n1 → n4 Heartbeat@2 commit=0 round=0
    177ms n1 → n2 Heartbeat@2 commit=6 round=0
            n2 → n1 HeartbeatReply@2 round=0
    177ms n1 → n3 Heartbeat@2 commit=6 round=0
            n3 → n1 HeartbeatReply@2 round=0
    178ms n2 → n1 HeartbeatReply@2 round=0
    178ms n3 → n1 HeartbeatReply@2 round=0
    178ms n1 add learner n4 [1:1:3]
            refuse 1:1:3: MemberNotFound
    186ms n1 wake
            n1 → n2 Heartbeat@2 commit=6 round=0
            n1 → n3 Heartbeat@2 commit=6 round=0
            n1 → n4 Heartbeat@2 commit=0 round=0
            write 6
    ");
}

#[test]
fn waiting_membership_changes_are_limited() {
    const CHANGES_WAITING_MAX: u64 = 64;
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(1);
    world.clear();
    let change = |sequence| {
        let request =
            RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1_000 + sequence };
        ConsensusInput::Reconfigure(Reconfiguration { request, change: add(4, true) }, None)
    };
    // The first change is appended, and the others wait behind it.
    world.step_all(1, vec![change(0)]);
    world.step_all(1, (1..=CHANGES_WAITING_MAX + 3).map(change).collect());
    let rejected = |(_, effect): &&(u64, ConsensusEffect)| {
        matches!(effect, ConsensusEffect::Reject(_, _, RequestError::TooManyRequests(Limit::ChangesWaiting)))
    };
    assert_eq!(world.effects.iter().filter(rejected).count(), 3);
}
