//! A leader that is delayed by more than a heartbeat interval counts the late heartbeats, one per member, as
//! a metric for operators.

use crate::scenarios::world::World;
use std::time::Duration;

#[test]
fn late_heartbeats_are_counted() {
    let mut world = World::new(3);
    world.elect(1);
    world.wake(1);
    let late = |world: &World| world.consensus(1).status().led.late_heartbeats;
    for (pause, expected) in [(0, 0), (10, 0), (25, 2), (0, 2), (50, 4)] {
        world.pass(Duration::from_millis(pause));
        world.wake(1);
        world.settle();
        assert_eq!(late(&world), expected, "after {pause} ms");
    }
}
