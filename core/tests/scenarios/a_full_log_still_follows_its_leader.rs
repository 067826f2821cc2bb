//! A follower pauses appends only while it has committed entries to apply, because only those will be
//! released. Uncommitted entries are released when a leader commits or overrules them, so the follower must
//! accept that leader's appends.

use crate::scenarios::world::{Options, World};
use quorate_core::consensus::{Limits, Role};
use quorate_core::types::LogIndex;

/// An entry of these scenarios counts 164 bytes, so the third one exceeds this limit.
const UNAPPLIED_BYTES: usize = 400;

fn world(count: u64) -> World {
    let limits = Limits { unapplied_bytes: UNAPPLIED_BYTES, ..Limits::default() };
    World::with(count, Options { limits, ..Options::default() })
}

/// Proposes until the leader rejects further proposals, and delivers the entries.
fn fill(world: &mut World, id: u64) {
    (0..5).for_each(|_| {
        world.propose(id);
    });
    world.settle();
}

#[test]
fn uncommitted_entries_do_not_block_the_next_leader() {
    let mut world = world(5);
    world.elect(1);
    (2..=5).for_each(|id| world.stall_disk(id));
    let committed = world.committed(1);
    fill(&mut world, 1);
    assert_eq!(world.committed(1), committed, "the entries are durable on no quorum");
    (2..=5).for_each(|id| {
        assert!(world.consensus(id).last().index.0 >= committed + 3, "n{id} must have the entries")
    });
    world.crash(1);
    (2..=5).for_each(|id| world.resume_disk(id));
    world.settle();
    world.elect(2);
    world.run(crate::scenarios::world::ELECTION_TIMEOUT);
    let last = world.consensus(2).last().index.0;
    (2..=5).for_each(|id| assert_eq!(world.committed(id), last, "n{id}"));
}

#[test]
fn a_member_that_restarts_with_a_full_log_follows() {
    let mut world = world(3);
    world.elect(1);
    world.cut(2, 1);
    world.cut(3, 1);
    fill(&mut world, 1);
    world.crash(1);
    (2..=3).for_each(|id| {
        world.crash(id);
        world.restart(id);
    });
    world.heal();
    world.settle();
    world.elect(2);
    world.run(crate::scenarios::world::ELECTION_TIMEOUT);
    let last = world.consensus(2).last().index.0;
    (2..=3).for_each(|id| assert_eq!(world.committed(id), last, "n{id}"));
}

#[test]
fn a_full_log_is_truncated_by_the_next_leader() {
    let mut world = world(3);
    world.elect(1);
    world.isolate(1);
    fill(&mut world, 1);
    world.elect(2);
    world.propose(2);
    world.settle();
    world.heal();
    world.run(crate::scenarios::world::ELECTION_TIMEOUT);
    assert_eq!((world.role(1), world.role(2)), (Role::Follower, Role::Leader));
    assert_eq!(world.consensus(1).last(), world.consensus(2).last());
    assert_eq!(world.committed(1), world.committed(2));
}

#[test]
fn a_member_pauses_appends_while_too_much_is_unapplied() {
    let mut world = world(3);
    world.elect(1);
    world.stall_machine(3);
    let begun = world.consensus(3).last().index.0;
    for _ in 0..8 {
        world.propose(1);
        world.settle();
        world.run(crate::scenarios::world::ELECTION_TIMEOUT / 4);
    }
    assert_eq!(world.committed(1), begun + 8, "the other members must commit entries");
    let taken = world.consensus(3).last().index.0 - begun;
    assert!((3..8).contains(&taken), "n3 accepted {taken} of 8 entries");
    assert!(world.consensus(3).status().applied <= LogIndex(begun));
    world.resume_machine(3);
    world.run(crate::scenarios::world::ELECTION_TIMEOUT);
    assert_eq!(world.committed(3), begun + 8);
    assert_eq!(world.consensus(3).status().applied, LogIndex(begun + 8));
}
