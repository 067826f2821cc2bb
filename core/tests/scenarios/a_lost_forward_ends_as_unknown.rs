//! A forwarded proposal without a reply eventually times out with an unknown outcome, so that it does not
//! stay pending for ever.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::command::RequestError;
use quorate_core::consensus::ConsensusEffect;

#[test]
fn a_lost_forward_ends_as_unknown() {
    let mut world = World::new(3);
    world.elect(1);
    world.cut(2, 1);
    let request = world.propose(2);
    world.settle();
    world.heal();
    world.run(4 * ELECTION_TIMEOUT);
    let rejected = (2, ConsensusEffect::Reject(request, None, RequestError::outcome_unknown(false)));
    assert!(!world.effects.contains(&rejected));
    assert_eq!(world.consensus(2).status().proposals_pending, 1);
    world.run(2 * ELECTION_TIMEOUT);
    assert!(world.effects.contains(&rejected));
    assert_eq!(world.consensus(2).status().proposals_pending, 0);
    assert_eq!(world.occurrences(request), 0);
}
