//! If the leader cannot read log entries that a follower needs, it sends a snapshot at once.

use crate::scenarios::world::{Options, World};
use quorate_core::consensus::{ConsensusEffect, Limits, ToStateHalf};
use std::time::Duration;

fn world_with_a_member_behind() -> World {
    let limits = Limits { tail_bytes: 400, append_bytes: 700, ..Limits::default() };
    let mut world = World::with(3, Options { limits, segment_bytes: 4 << 10, ..Options::default() });
    world.elect(1);
    world.isolate(3);
    for _ in 0..12 {
        world.propose(1);
        world.settle();
    }
    world.heal();
    world.clear();
    world.has_unreadable_log = true;
    world
}

fn snapshots(world: &World) -> usize {
    world
        .effects
        .iter()
        .filter(|(_, effect)| matches!(effect, ConsensusEffect::State(ToStateHalf::SendSnapshot { .. })))
        .count()
}

#[test]
fn a_snapshot_replaces_an_unreadable_log() {
    let mut world = world_with_a_member_behind();
    world.run(Duration::from_millis(200));
    assert_eq!(snapshots(&world), 1);
    assert_eq!(world.committed(3), world.committed(1));
}

#[test]
fn a_failed_snapshot_is_retried_once_per_heartbeat() {
    let mut world = world_with_a_member_behind();
    world.sends_no_snapshots = true;
    world.run(Duration::from_millis(200));
    // Heartbeats are 10 ms apart.
    assert!((2..=21).contains(&snapshots(&world)), "{} times", snapshots(&world));
}
