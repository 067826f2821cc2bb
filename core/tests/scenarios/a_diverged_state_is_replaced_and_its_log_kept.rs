//! A member with a diverged state receives another state, although its log has reached the same index. Later
//! entries that it has acknowledged stay in its log, also after a crash.

use crate::scenarios::world::World;
use quorate_core::consensus::{
    ConsensusEffect, ConsensusInput, Envelope, Installable, Message, RaftMessage, ToStateHalf,
};
use quorate_core::types::{StateNumber, WallMs};

fn is_notice(envelope: &Envelope) -> bool {
    matches!(&envelope.message, Message::Raft(RaftMessage::Append { entries, .. }) if entries.is_empty())
}

#[test]
fn a_diverged_state_is_replaced_and_its_log_kept() {
    let mut world = World::new(3);
    world.elect(1);
    world.propose(1);
    world.settle();
    let last = world.consensus(2).last();
    world.hold(is_notice);
    world.propose(1);
    world.settle();
    let end = world.consensus(2).last();
    assert_eq!(
        (world.committed(1), world.committed(2)),
        (end.index.0, last.index.0),
        "n2 must have acknowledged uncommitted entries"
    );
    let configuration = world.consensus(2).configuration().clone();
    let installable = Installable {
        last: world.mark(last.index),
        configuration,
        time: WallMs(0),
        state: StateNumber(1),
        replaces: true,
    };
    world.clear();
    world.step(2, ConsensusInput::Install(installable));
    let installs = |effect: &ConsensusEffect| match effect {
        ConsensusEffect::State(ToStateHalf::Install { last: through, .. }) => *through == last,
        _ => false,
    };
    assert!(world.effects.iter().any(|(id, effect)| *id == 2 && installs(effect)));
    world.settle();
    assert_eq!(world.consensus(2).last(), end);
    world.crash(2);
    world.restart(2);
    world.settle();
    assert_eq!(world.consensus(2).last(), end);
}
