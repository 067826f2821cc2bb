//! A member repeats the write of a waiting client once it knows that the earlier attempt is lost, and only
//! then.

use crate::scenarios::world::{ELECTION_TIMEOUT, Options, World};
use quorate_core::command::{RequestError, limit::Limit};
use quorate_core::consensus::{ConsensusEffect, ConsensusInput, Installable, Limits, Message, ToStateHalf};
use quorate_core::types::{LocalRequestId, MemberId, RequestId, StateNumber, WallMs};

fn led_by_1() -> World {
    let mut world = World::new(3);
    world.elect(1);
    world
}

fn committed(world: &World) -> Vec<RequestId> {
    world.ledger.iter().filter_map(|entry| entry.payload.request()).collect()
}

/// The responses to all clients, in order.
fn responses(world: &World) -> Vec<Result<(), RequestError>> {
    let of = |(_, effect): &(u64, ConsensusEffect)| match effect {
        ConsensusEffect::State(ToStateHalf::Apply { replies, .. }) => vec![Ok(()); replies.len()],
        ConsensusEffect::Reject(_, Some(_), error) => vec![Err(error.clone())],
        _ => Vec::new(),
    };
    world.effects.iter().flat_map(of).collect()
}

#[test]
fn lost_writes_are_repeated_before_newer_ones() {
    for successor in [2, 3] {
        let mut world = led_by_1();
        world.crash(1);
        let first = world.request(2);
        let second = world.request(2);
        world.step(2, ConsensusInput::PeerClosed(MemberId(1)));
        let third = world.request(2);
        world.elect(successor);
        assert_eq!(committed(&world), [first, second, third]);
        assert_eq!(responses(&world), [Ok(()), Ok(()), Ok(())]);
    }
}

#[test]
fn a_write_that_the_next_leader_has_is_not_repeated() {
    let mut world = led_by_1();
    world.cut(1, 2);
    let request = world.request(2);
    world.settle();
    world.crash(1);
    world.elect(3);
    assert_eq!((committed(&world), responses(&world)), (vec![request], vec![Ok(())]));
}

#[test]
fn late_copies_neither_fail_nor_double_a_repeated_write() {
    let mut world = led_by_1();
    world.hold(|envelope| matches!(envelope.message, Message::Forward(_)));
    let request = world.request(2);
    for (from, to) in [(1, 3), (3, 1)] {
        world.step(from, ConsensusInput::Transfer(MemberId(to)));
        world.settle();
    }
    // Member 1 rejects the first attempt in the term in which it appends the third.
    let attempts = world.unhold();
    assert_eq!(attempts.len(), 3);
    world.send(attempts.clone());
    world.send(attempts);
    world.settle();
    assert_eq!((committed(&world), responses(&world)), (vec![request], vec![Ok(())]));
}

#[test]
fn a_write_that_a_snapshot_may_contain_is_not_repeated() {
    let mut world = led_by_1();
    world.cut(1, 2);
    let request = world.request(2);
    world.settle();
    let last = world.mark(world.consensus(1).last().index);
    let configuration = world.configuration();
    let state = Installable { last, configuration, time: WallMs(0), state: StateNumber(1), replaces: false };
    world.step(2, ConsensusInput::Install(state));
    world.settle();
    world.crash(1);
    world.elect(3);
    assert_eq!(committed(&world), [request]);
    assert_eq!(responses(&world), [Err(RequestError::outcome_unknown(true))]);
}

#[test]
fn a_write_is_not_repeated_after_its_client_has_left() {
    let mut world = led_by_1();
    world.crash(1);
    world.request(2);
    assert_eq!(world.consensus_mut(2).expire_waiters(|_| true).len(), 1);
    let sent = world.request(2);
    world.step(2, ConsensusInput::PeerClosed(MemberId(1)));
    for request in [sent, world.request(2)] {
        world.consensus_mut(2).cancel(LocalRequestId(request.sequence));
    }
    world.elect(3);
    assert!(committed(&world).is_empty());
    assert_eq!((world.consensus(2).waiters(), world.consensus(2).status().proposals_pending), (0, 0));
}

#[test]
fn a_write_during_a_transfer_reaches_the_next_leader() {
    let mut world = led_by_1();
    world.step(1, ConsensusInput::Transfer(MemberId(3)));
    let request = world.request(2);
    world.settle();
    assert_eq!((committed(&world), responses(&world)), (vec![request], vec![Ok(())]));
}

#[test]
fn writes_wait_for_a_failing_transfer_within_a_limit() {
    // Each write counts 164 bytes, so the third finds more than 200.
    let limits = Limits { unapplied_bytes: 200, ..Limits::default() };
    let mut world = World::with(3, Options { limits, ..Options::default() });
    world.elect(1);
    world.crash(3);
    world.step(1, ConsensusInput::Transfer(MemberId(3)));
    let requests = [2; 3].map(|id| world.request(id));
    world.run(2 * ELECTION_TIMEOUT);
    assert_eq!(committed(&world), requests[..2]);
    assert_eq!(
        responses(&world),
        [Err(RequestError::TooManyRequests(Limit::UnappliedEntries)), Ok(()), Ok(())]
    );
}
