//! A proposal without a known leader waits for five election timeouts. Then it is rejected and certainly in
//! no log.

use crate::scenarios::world::World;
use quorate_core::command::RequestError;
use quorate_core::consensus::ConsensusEffect;

#[test]
fn without_a_leader_proposals_wait_five_election_timeouts() {
    let mut world = World::new(3);
    world.pass(crate::scenarios::world::ELECTION_TIMEOUT);
    let waits = world.propose(1);
    world.wake(2);
    world.settle();
    assert_eq!(world.occurrences(waits), 1);
    world.isolate(1);
    world.pass(2 * crate::scenarios::world::ELECTION_TIMEOUT);
    world.wake(1);
    world.settle();
    world.clear();
    let request = world.propose(1);
    let read = world.read(1);
    world.pass(5 * crate::scenarios::world::ELECTION_TIMEOUT);
    world.wake(1);
    assert!(world.effects.contains(&(1, ConsensusEffect::Reject(request, None, RequestError::NoLeader))));
    assert!(world.effects.contains(&(1, ConsensusEffect::RejectRead(read, RequestError::NoLeader))));
    insta::assert_snapshot!(world.trace(), @r"
    369ms n1 propose [1:1:2]
    369ms n1 read 1:1:3
    869ms n1 wake
            n1 → n2 PreVote@3 end=2/5
            n1 → n3 PreVote@3 end=2/5
            refuse 1:1:2: NoLeader
            refuse read 1:1:3: NoLeader
    ");
}
