//! While a member's disk is stalled, the number of writes in progress and of messages that wait for them is
//! limited.

use crate::scenarios::world::{Options, World};
use quorate_core::consensus::{ConsensusEffect, WalWork};
use quorate_core::consensus::{Entry, Message, Payload, RaftMessage};
use quorate_core::types::{LogId, LogIndex, Term};

/// The value of `OUTSTANDING_WRITES_MAX`.
const WRITES_MAX: usize = 128;
/// The value of `WAITING_MESSAGES_MAX`.
const MESSAGES_MAX: usize = 4_096;

#[test]
fn writes_to_a_stalled_disk_are_limited() {
    let mut world = World::with(3, Options::default());
    world.elect(1);
    world.stall_disk(1);
    world.clear();
    for _ in 0..2 * WRITES_MAX {
        world.propose(1);
    }
    let writes = world
        .effects
        .iter()
        .filter(|(id, effect)| *id == 1 && matches!(effect, ConsensusEffect::Wal(WalWork::Write { .. })))
        .count();
    assert_eq!(writes, WRITES_MAX);
    world.resume_disk(1);
    world.settle();
    assert_eq!(world.committed(1) as usize, 4 + 2 * WRITES_MAX, "waiting writes must follow");
}

#[test]
fn messages_waiting_for_a_stalled_disk_are_limited() {
    let mut world = World::with(3, Options::default());
    world.elect(1);
    world.stall_disk(2);
    world.clear();
    let last = world.mark(LogIndex(4));
    let entries = vec![Entry { id: LogId { term: Term(2), index: LogIndex(5) }, payload: Payload::Empty }];
    for round in 0..MESSAGES_MAX as u64 + 100 {
        let append = Message::Raft(RaftMessage::Append {
            previous: last,
            entries: entries.clone(),
            commit: last.index,
            round,
        });
        world.receive(1, 2, 2, append);
    }
    let sent = |world: &World| {
        let answers = |effect: &ConsensusEffect| match effect {
            ConsensusEffect::Send(envelope) => {
                usize::from(matches!(envelope.message, Message::Raft(RaftMessage::Appended { .. })))
            }
            _ => 0,
        };
        world.effects.iter().filter(|(id, _)| *id == 2).map(|(_, effect)| answers(effect)).sum::<usize>()
    };
    assert_eq!(sent(&world), 0);
    world.resume_disk(2);
    world.settle();
    assert_eq!(sent(&world), MESSAGES_MAX);
}
