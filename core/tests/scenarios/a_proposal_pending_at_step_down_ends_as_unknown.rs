//! A deposed leader does not repeat a lost proposal that no client waits for. It reports an unknown outcome.

use crate::scenarios::world::World;
use quorate_core::command::RequestError;
use quorate_core::consensus::ConsensusEffect;

#[test]
fn a_proposal_pending_at_step_down_ends_as_unknown() {
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(1);
    let request = world.propose(1);
    world.settle();
    world.elect(2);
    world.clear();
    world.heal();
    world.wake(2);
    world.settle();
    assert!(
        world
            .effects
            .contains(&(1, ConsensusEffect::Reject(request, None, RequestError::outcome_unknown(true))))
    );
    assert_eq!(world.occurrences(request), 0);
    insta::assert_snapshot!(world.trace(), @r"
    297ms n2 wake
            n2 → n1 Heartbeat@3 commit=0 round=0
            n2 → n3 Heartbeat@3 commit=5 round=0
            write 6
    298ms n2 → n1 Heartbeat@3 commit=0 round=0
            became follower(n2)@3
            write 5
    298ms n2 → n3 Heartbeat@3 commit=5 round=0
            n3 → n2 HeartbeatReply@3 round=0
            write 6
    299ms n3 → n2 HeartbeatReply@3 round=0
    300ms n2 durable 6
    301ms n1 durable 5
            n1 → n2 HeartbeatReply@3 round=0
    301ms n3 durable 6
    302ms n1 → n2 HeartbeatReply@3 round=0
            n2 → n1 Append@3 after=3/5 [] commit=5 round=0
    303ms n2 → n1 Append@3 after=3/5 [] commit=5 round=0
            n1 → n2 AppendRejected@3 after=3/5 hint=2/5
    304ms n1 → n2 AppendRejected@3 after=3/5 hint=2/5
            n2 → n1 Append@3 after=2/4 [3/5] commit=5 round=0
    305ms n2 → n1 Append@3 after=2/4 [3/5] commit=5 round=0
            write 6
            committed [3/5]
            refuse 1:1:1: OutcomeUnknown { leader_failed: true }
    308ms n1 durable 6
            n1 → n2 Appended@3 matched=5 round=0
    309ms n1 → n2 Appended@3 matched=5 round=0
    ");
}
