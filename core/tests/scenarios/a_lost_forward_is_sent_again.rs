//! A forwarded write that a client waits for survives the loss of its message. Its leader appends it once.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::Message;

#[test]
fn a_lost_forward_is_sent_again() {
    let mut world = World::new(3);
    world.elect(1);
    world.hold(|envelope| matches!(envelope.message, Message::Forward(_)));
    let requests = [world.request(2), world.request(2)];
    world.settle();
    let late = world.unhold();
    world.run(ELECTION_TIMEOUT);
    assert_eq!(requests.map(|request| world.occurrences(request)), [1, 1]);
    world.send(late);
    world.run(ELECTION_TIMEOUT);
    assert_eq!(requests.map(|request| world.occurrences(request)), [1, 1]);
}

#[test]
fn a_write_that_only_waits_for_disks_is_not_sent_again() {
    let mut world = World::new(3);
    world.elect(1);
    world.fsync = 2 * ELECTION_TIMEOUT;
    let request = world.request(2);
    world.run(3 * ELECTION_TIMEOUT);
    assert_eq!(world.occurrences(request), 1);
    assert_eq!(world.trace().matches("        n2 → n1 Forward").count(), 1);
}
