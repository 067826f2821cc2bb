//! A member forwards the removal of the leader, which transfers leadership once the removal is committed. The
//! member receives the vote request of the new term before it learns of the commit. The change stays pending,
//! and the member replies when it receives the entry from the next leader.

use crate::scenarios::world::World;
use quorate_core::consensus::{
    ConsensusEffect, Envelope, MembershipChange, Message, RaftMessage, Role, ToStateHalf,
};
use quorate_core::types::MemberId;

/// Whether a message informs member 2 that the removal is committed.
fn informs_2_of_the_commit(envelope: &Envelope) -> bool {
    let is_notice =
        matches!(&envelope.message, Message::Raft(RaftMessage::Append { entries, .. }) if entries.is_empty());
    is_notice && (envelope.from, envelope.to) == (MemberId(1), MemberId(2))
}

#[test]
fn a_forwarded_change_outlives_the_leader_it_removes() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    world.hold(informs_2_of_the_commit);
    let removal = world.change(2, MembershipChange::Remove(MemberId(1)));
    world.settle();
    assert_eq!([2, 3].iter().filter(|id| world.role(**id) == Role::Leader).count(), 1);
    assert_eq!(world.occurrences(removal), 1);
    let rejected = world
        .effects
        .iter()
        .find(|(_, effect)| matches!(effect, ConsensusEffect::Reject(request, ..) if *request == removal));
    assert_eq!(rejected, None, "{}", world.trace());
    let is_handed_over = |(id, effect): &(u64, ConsensusEffect)| match effect {
        ConsensusEffect::State(ToStateHalf::Apply { entries, .. }) => {
            *id == 2 && entries.iter().any(|entry| entry.payload.request() == Some(removal))
        }
        _ => false,
    };
    assert!(world.effects.iter().any(is_handed_over), "n2 must apply the change");
    assert_eq!(world.consensus(2).status().proposals_pending, 0);
}
