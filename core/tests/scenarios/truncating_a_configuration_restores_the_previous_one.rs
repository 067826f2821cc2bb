//! A configuration is in force as soon as it is in the log. If its entry is overruled, the previous
//! configuration is in force again.

use crate::scenarios::world::{ELECTION_TIMEOUT, World, add};
use quorate_core::command::RequestError;
use quorate_core::consensus::ConsensusEffect;
use quorate_core::types::MemberId;

#[test]
fn truncating_a_configuration_restores_the_previous_one() {
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(1);
    world.clear();
    let lost = world.change(1, add(4, false));
    world.settle();
    let members = |world: &World, id| world.consensus(id).configuration().members();
    assert_eq!(members(&world, 1), [1, 2, 3, 4].map(MemberId));
    world.pass(ELECTION_TIMEOUT);
    world.elect(2);
    world.heal();
    world.wake(2);
    world.settle();
    assert_eq!(members(&world, 1), [1, 2, 3].map(MemberId));
    assert_eq!(world.occurrences(lost), 0);
    assert!(
        world
            .effects
            .contains(&(1, ConsensusEffect::Reject(lost, None, RequestError::outcome_unknown(true))))
    );
    insta::assert_snapshot!(world.trace(), @r"
    165ms n1 add n4 [1:1:1]
            n1 → n2 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
            n1 → n3 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
            n1 → n4 Append@2 after=2/4 [2/5:configuration:n1#1] commit=4 round=0
            write 4
    168ms n1 durable 4
    368ms n2 wake
            n2 → n1 PreVote@3 end=2/4
            n2 → n3 PreVote@3 end=2/4
            became pre-candidate@2
    369ms n2 → n3 PreVote@3 end=2/4
            n3 → n2 PreVoteReply@3 granted=true
    370ms n3 → n2 PreVoteReply@3 granted=true
            became candidate@3
            write 4
    373ms n2 durable 4
            n2 → n1 RequestVote@3 end=2/4
            n2 → n3 RequestVote@3 end=2/4
    374ms n2 → n3 RequestVote@3 end=2/4
            became follower@3
            write 4
    377ms n3 durable 4
            n3 → n2 Vote@3 granted=true
    378ms n3 → n2 Vote@3 granted=true
            became leader@3
            n2 → n1 Append@3 after=2/4 [3/5] commit=4 round=0
            n2 → n3 Append@3 after=2/4 [3/5] commit=4 round=0
            write 5
    379ms n2 → n3 Append@3 after=2/4 [3/5] commit=4 round=0
            became follower(n2)@3
            write 5
    381ms n2 durable 5
    382ms n3 durable 5
            n3 → n2 Appended@3 matched=5 round=0
    383ms n3 → n2 Appended@3 matched=5 round=0
            n2 → n3 Append@3 after=3/5 [] commit=5 round=0
            committed [3/5]
    384ms n2 → n3 Append@3 after=3/5 [] commit=5 round=0
            committed [3/5]
    388ms n2 wake
            n2 → n1 Heartbeat@3 commit=0 round=0
            n2 → n3 Heartbeat@3 commit=5 round=0
            write 6
    389ms n2 → n1 Heartbeat@3 commit=0 round=0
            became follower(n2)@3
            write 5
    389ms n2 → n3 Heartbeat@3 commit=5 round=0
            n3 → n2 HeartbeatReply@3 round=0
            write 6
    390ms n3 → n2 HeartbeatReply@3 round=0
    391ms n2 durable 6
    392ms n1 durable 5
            n1 → n2 HeartbeatReply@3 round=0
    392ms n3 durable 6
    393ms n1 → n2 HeartbeatReply@3 round=0
            n2 → n1 Append@3 after=3/5 [] commit=5 round=0
    394ms n2 → n1 Append@3 after=3/5 [] commit=5 round=0
            n1 → n2 AppendRejected@3 after=3/5 hint=2/5
    395ms n1 → n2 AppendRejected@3 after=3/5 hint=2/5
            n2 → n1 Append@3 after=2/4 [3/5] commit=5 round=0
    396ms n2 → n1 Append@3 after=2/4 [3/5] commit=5 round=0
            write 6
            committed [3/5]
            refuse 1:1:1: OutcomeUnknown { leader_failed: true }
    399ms n1 durable 6
            n1 → n2 Appended@3 matched=5 round=0
    400ms n1 → n2 Appended@3 matched=5 round=0
    ");
}
