//! On a slow link, entries may take longer than many heartbeats. They are still sent only once.

use crate::scenarios::world::World;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use std::time::Duration;

#[test]
fn entries_in_flight_are_not_sent_again() {
    let mut world = World::new(3);
    world.elect(1);
    world.hold(|envelope| envelope.to.0 == 3 && envelope.message.is_bulk());
    world.elect(2);
    world.run(Duration::from_millis(200));
    let sent = world.unhold();
    let has_entries = |envelope: &&Envelope| match &envelope.message {
        Message::Raft(RaftMessage::Append { entries, .. }) => envelope.from.0 == 2 && !entries.is_empty(),
        _ => false,
    };
    assert_eq!(sent.iter().filter(has_entries).count(), 1, "{}", world.trace());
    world.send(sent);
    world.run(Duration::from_millis(100));
    assert_eq!(world.committed(3), world.committed(2));
}
