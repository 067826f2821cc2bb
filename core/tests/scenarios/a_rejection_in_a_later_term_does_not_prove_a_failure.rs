//! The network delivers a forwarded proposal twice. The leader appends the first copy, and rejects the second
//! one because a later term has begun. The member that forwarded it must not report a failure, because the
//! proposal is in the log.

use crate::scenarios::world::World;
use quorate_core::consensus::{ConsensusEffect, ConsensusInput, Envelope, ForwardMessage, Message};
use quorate_core::types::MemberId;

fn is_forward(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::Forward(ForwardMessage::Request(_)))
}

#[test]
fn a_rejection_in_a_later_term_does_not_prove_a_failure() {
    let mut world = World::new(3);
    world.elect(1);
    world.hold(is_forward);
    let request = world.propose(2);
    let copies = world.unhold();
    // The first copy is committed, but member 2 receives no message about it.
    world.cut(1, 2);
    world.send(copies.clone());
    world.settle();
    world.heal();
    world.isolate(2);
    world.step(1, ConsensusInput::Transfer(MemberId(3)));
    world.settle();
    world.clear();
    // Member 2 does not know the later term yet when the old leader rejects the second copy.
    world.heal();
    world.send(copies);
    world.settle();
    let rejected = world
        .effects
        .iter()
        .find(|(_, effect)| matches!(effect, ConsensusEffect::Reject(other, ..) if *other == request));
    assert_eq!(rejected, None, "{}", world.trace());
    assert_eq!(world.consensus(2).status().proposals_pending, 1);
    world.run(2 * crate::scenarios::world::ELECTION_TIMEOUT);
    assert_eq!(world.consensus(2).status().proposals_pending, 0);
}
