//! A forwarded proposal that no client waits for is never sent again. It is given up once the follower has a
//! committed entry of a later term.

use crate::scenarios::world::World;
use quorate_core::command::RequestError;
use quorate_core::consensus::ConsensusEffect;

#[test]
fn a_forwarded_proposal_that_the_next_leader_lacks_is_unknown() {
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(1);
    let request = world.propose(2);
    world.settle();
    world.clear();
    world.elect(3);
    assert!(
        world
            .effects
            .contains(&(2, ConsensusEffect::Reject(request, None, RequestError::outcome_unknown(true))))
    );
    assert_eq!(world.occurrences(request), 0);
    insta::assert_snapshot!(world.trace(), @r"
    282ms n3 wake
            n3 → n1 PreVote@3 end=2/4
            n3 → n2 PreVote@3 end=2/4
            became pre-candidate@2
    283ms n3 → n2 PreVote@3 end=2/4
            n2 → n3 PreVoteReply@3 granted=true
    284ms n2 → n3 PreVoteReply@3 granted=true
            became candidate@3
            write 4
    287ms n3 durable 4
            n3 → n1 RequestVote@3 end=2/4
            n3 → n2 RequestVote@3 end=2/4
    288ms n3 → n2 RequestVote@3 end=2/4
            became follower@3
            write 4
    291ms n2 durable 4
            n2 → n3 Vote@3 granted=true
    292ms n2 → n3 Vote@3 granted=true
            became leader@3
            n3 → n1 Append@3 after=2/4 [3/5] commit=4 round=0
            n3 → n2 Append@3 after=2/4 [3/5] commit=4 round=0
            write 5
    293ms n3 → n2 Append@3 after=2/4 [3/5] commit=4 round=0
            became follower(n3)@3
            write 5
    295ms n3 durable 5
    296ms n2 durable 5
            n2 → n3 Appended@3 matched=5 round=0
    297ms n2 → n3 Appended@3 matched=5 round=0
            n3 → n2 Append@3 after=3/5 [] commit=5 round=0
            committed [3/5]
    298ms n3 → n2 Append@3 after=3/5 [] commit=5 round=0
            committed [3/5]
            refuse 2:1:1: OutcomeUnknown { leader_failed: true }
    ");
}
