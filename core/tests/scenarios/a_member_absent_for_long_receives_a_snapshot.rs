//! The log is not kept for a member that is absent for long. When the member returns, it receives a snapshot
//! and the entries after it. Its own old log is discarded, also after a crash.

use crate::scenarios::world::{Options, World};
use quorate_core::consensus::{ConsensusEffect, Limits, ToStateHalf};
use quorate_core::types::{LogId, LogIndex, MemberId, Term};
use std::time::Duration;

const ABSENT_AFTER: Duration = Duration::from_millis(300);

fn world() -> World {
    let limits =
        Limits { retained_entries: 2, tail_bytes: 400, absent_after: ABSENT_AFTER, ..Limits::default() };
    let mut world = World::with(3, Options { limits, segment_bytes: 2 << 10, ..Options::default() });
    world.elect(1);
    world
}

/// Adds entries that all members but `away` store and sync, with heartbeats of the leader.
fn go_on(world: &mut World, leader: u64, away: u64, entries: usize) {
    for _ in 0..entries {
        world.propose(leader);
        world.settle();
    }
    (1..=3).filter(|&id| id != away).for_each(|id| world.sync_state(id));
    for _ in 0..3 {
        world.wake(leader);
        world.settle();
    }
}

fn installed(world: &World) -> Vec<(u64, LogId)> {
    let installed = world.effects.iter().filter_map(|(id, effect)| match effect {
        ConsensusEffect::State(ToStateHalf::Install { last, .. }) => Some((*id, *last)),
        _ => None,
    });
    installed.collect()
}

#[test]
fn a_member_absent_for_long_receives_a_snapshot() {
    let mut world = world();
    let lacks = world.committed(3);
    world.isolate(3);
    go_on(&mut world, 1, 3, 20);
    assert!(
        world.consensus(1).status().first.0 <= lacks,
        "the log is kept for a member that was present recently"
    );
    world.run(ABSENT_AFTER);
    go_on(&mut world, 1, 3, 20);
    for id in [1, 2] {
        assert!(
            world.consensus(id).status().first.0 > lacks + 1,
            "n{id} still has the entries that n3 lacks"
        );
    }
    world.heal();
    world.clear();
    world.run(Duration::from_millis(100));
    assert_eq!(world.committed(3), world.committed(1));
    let [(3, last)] = installed(&world)[..] else { panic!("{:?}", installed(&world)) };
    assert!(last.index.0 > lacks, "{last}");
    // The member's log now begins at the snapshot, and the member can restart from this snapshot.
    world.propose(1);
    world.settle();
    world.crash(3);
    world.restart(3);
    world.run(Duration::from_millis(100));
    assert_eq!(world.consensus(3).status().first, last.index.next());
    assert_eq!(world.committed(3), world.committed(1));
    assert_eq!(installed(&world).len(), 1);
}

#[test]
fn a_snapshot_that_is_not_durable_is_lost_in_a_crash() {
    let mut world = world();
    world.isolate(3);
    world.run(ABSENT_AFTER);
    go_on(&mut world, 1, 3, 20);
    world.heal();
    world.stall_disk(3);
    world.clear();
    world.run(Duration::from_millis(60));
    assert_eq!(installed(&world).len(), 1);
    let acknowledges = |effect: &ConsensusEffect| match effect {
        ConsensusEffect::Send(message) => message.to_string().contains("Appended"),
        _ => false,
    };
    assert!(
        !world.effects.iter().any(|(id, effect)| *id == 3 && acknowledges(effect)),
        "n3 must not acknowledge entries that are not durable\n{}",
        world.trace()
    );
    world.crash(3);
    world.resume_disk(3);
    world.restart(3);
    world.run(Duration::from_millis(200));
    assert_eq!(installed(&world).len(), 2);
    assert_eq!(world.committed(3), world.committed(1));
}

/// If overruled entries stayed in the log, they would follow the snapshot as if they continued its history.
#[test]
fn a_snapshot_discards_overruled_entries() {
    let mut world = world();
    world.isolate(1);
    for _ in 0..40 {
        world.propose(1);
    }
    world.settle();
    let overruled = world.consensus(1).last();
    world.elect(2);
    world.run(ABSENT_AFTER);
    go_on(&mut world, 2, 1, 20);
    assert!(world.committed(2) < overruled.index.0, "n1's log must be the longer one");
    world.heal();
    world.clear();
    world.run(Duration::from_millis(200));
    assert_eq!(installed(&world).len(), 1, "{}", world.trace());
    assert_eq!(world.committed(1), world.committed(2));
    assert_eq!(world.consensus(1).last(), world.consensus(2).last());
    world.crash(1);
    world.restart(1);
    assert_eq!(world.consensus(1).last(), world.consensus(2).last());
}

/// Above the limit, old entries are released even if a live member needs them.
#[test]
fn the_log_kept_for_slow_members_is_limited_in_bytes() {
    let limits = Limits { retained_entries: 2, tail_bytes: 400, kept_bytes: 8 << 10, ..Limits::default() };
    let mut world = World::with(3, Options { limits, segment_bytes: 2 << 10, ..Options::default() });
    world.elect(1);
    world.isolate(3);
    for _ in 0..6 {
        go_on(&mut world, 1, 3, 20);
        world.propose(1);
        world.settle();
        for id in [1, 2] {
            let kept = world.consensus(id).kept_for_others().bytes;
            assert!(kept <= 10 << 10, "n{id} keeps {kept} bytes");
        }
    }
    assert_eq!(world.consensus(1).kept_for_others().slowest, Some(MemberId(3)));
    world.heal();
    world.run(Duration::from_millis(200));
    assert_eq!(installed(&world).len(), 1);
    assert_eq!(world.committed(3), world.committed(1));
}

/// With a smaller limit, the entries after a large snapshot could be released before the snapshot has
/// arrived.
#[test]
fn the_log_kept_for_slow_members_may_be_as_large_as_the_state() {
    let limits = Limits { retained_entries: 2, tail_bytes: 400, kept_bytes: 4 << 10, ..Limits::default() };
    let mut world = World::with(3, Options { limits, segment_bytes: 2 << 10, ..Options::default() });
    world.state_bytes = 64 << 10;
    world.elect(1);
    world.isolate(3);
    (0..4).for_each(|_| go_on(&mut world, 1, 3, 20));
    assert!(world.consensus(1).kept_for_others().bytes > 8 << 10);
    world.heal();
    world.run(Duration::from_millis(200));
    assert_eq!(installed(&world), [], "n3 must catch up from the log");
    assert_eq!(world.committed(3), world.committed(1));
}

#[test]
fn a_snapshot_behind_the_log_is_not_installed() {
    let mut world = world();
    for _ in 0..5 {
        world.propose(1);
        world.settle();
    }
    let configuration = world.consensus(2).configuration().clone();
    let last = world.mark(LogIndex(world.committed(2)));
    let install = |last| {
        let installable = quorate_core::consensus::Installable {
            last,
            configuration: configuration.clone(),
            time: quorate_core::types::WallMs(0),
            state: quorate_core::types::StateNumber(1),
            replaces: false,
        };
        quorate_core::consensus::ConsensusInput::Install(installable)
    };
    world.clear();
    world.step(2, install(last));
    world.step(1, install(LogId { term: Term(2), index: LogIndex(1_000) }.into()));
    assert!(installed(&world).is_empty());
    let rejected = world
        .effects
        .iter()
        .filter(|(_, effect)| *effect == ConsensusEffect::State(ToStateHalf::NotInstalled))
        .count();
    assert_eq!(rejected, 2, "n2 has these entries, and a leader has all committed entries");
}
