//! If a follower does not reply, the leader sends it only as many messages and bytes as the follower's window
//! allows.

use crate::scenarios::world::{Options, World};
use quorate_core::consensus::ConsensusEffect;
use quorate_core::consensus::{Limits, Message, RaftMessage};

fn sent_entries(limits: Limits) -> usize {
    let mut world = World::with(3, Options { limits, ..Options::default() });
    world.elect(1);
    world.cut(2, 1);
    world.clear();
    for _ in 0..20 {
        world.propose(1);
    }
    let to_2 = |effect: &ConsensusEffect| match effect {
        ConsensusEffect::Send(envelope) if envelope.to.0 == 2 => match &envelope.message {
            Message::Raft(RaftMessage::Append { entries, .. }) => entries.len(),
            _ => 0,
        },
        _ => 0,
    };
    world.effects.iter().map(|(_, effect)| to_2(effect)).sum()
}

#[test]
fn appends_in_flight_are_limited() {
    assert_eq!(sent_entries(Limits::default()), 20);
    assert_eq!(sent_entries(Limits { inflight_appends: 3, ..Limits::default() }), 3);
    // Each entry counts 164 bytes. The window closes once it is full.
    assert_eq!(sent_entries(Limits { inflight_bytes: 300, ..Limits::default() }), 2);
    assert_eq!(sent_entries(Limits { append_bytes: 1, inflight_appends: 5, ..Limits::default() }), 5);
}
