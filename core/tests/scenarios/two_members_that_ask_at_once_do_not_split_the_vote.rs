//! If two members ask for pre-votes within a round trip, the one with the higher id withdraws.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::{ConsensusInput, Role};

#[test]
fn two_members_that_ask_at_once_do_not_split_the_vote() {
    let mut world = World::new(3);
    world.elect(1);
    let term = world.term(1);
    world.crash(1);
    world.pass(2 * ELECTION_TIMEOUT);
    world.step(3, ConsensusInput::Wake);
    world.step(2, ConsensusInput::Wake);
    world.settle();
    assert_eq!((world.role(2), world.term(2)), (Role::Leader, term + 1));
}
