//! Every queue of the actor is limited. Requests above a limit are rejected at once, and are certainly in no
//! log.

use crate::scenarios::world::{Options, World};
use quorate_core::command::RequestError;
use quorate_core::command::limit::Limit;
use quorate_core::consensus::{ConsensusEffect, ConsensusInput};
use quorate_core::consensus::{Limits, Message, ReadMessage};
use quorate_core::types::{Incarnation, MemberId, ReadId};

/// The value of `READS_PER_MESSAGE`.
const READS_PER_MESSAGE: usize = 4_096;

#[test]
fn proposals_and_reads_are_limited() {
    let limits = Limits { pending_proposals: 3, pending_reads: 3, ..Limits::default() };
    let mut world = World::with(3, Options { limits, ..Options::default() });
    world.elect(1);
    world.isolate(1);
    world.clear();
    let requests: Vec<_> = (0..5).map(|_| world.propose(1)).collect();
    let rejected: Vec<_> = requests
        .iter()
        .filter(|request| {
            world.effects.contains(&(
                1,
                ConsensusEffect::Reject(
                    **request,
                    None,
                    RequestError::TooManyRequests(Limit::PendingProposals),
                ),
            ))
        })
        .collect();
    assert_eq!(rejected, [&requests[3], &requests[4]]);
}

#[test]
fn unapplied_proposals_are_limited_in_number() {
    let limits = Limits { unapplied_entries: 4, ..Limits::default() };
    let mut world = World::with(3, Options { limits, ..Options::default() });
    world.elect(1);
    world.isolate(1);
    world.clear();
    let requests: Vec<_> = (0..6).map(|_| world.propose(1)).collect();
    let rejections = world.effects.iter().filter(|(_, effect)| {
        matches!(
            effect,
            ConsensusEffect::Reject(_, _, RequestError::TooManyRequests(Limit::UnappliedEntries))
        )
    });
    assert_eq!(rejections.count(), requests.len() - 4);
}

#[test]
fn unapplied_proposals_are_limited_in_bytes() {
    // Each entry counts 164 bytes, so the fourth proposal finds more than 400.
    let limits = Limits { unapplied_bytes: 400, ..Limits::default() };
    let mut world = World::with(3, Options { limits, ..Options::default() });
    world.elect(1);
    world.isolate(1);
    world.clear();
    let requests: Vec<_> = (0..6).map(|_| world.propose(1)).collect();
    let rejected: Vec<_> = requests
        .iter()
        .filter(|request| {
            world.effects.contains(&(
                1,
                ConsensusEffect::Reject(
                    **request,
                    None,
                    RequestError::TooManyRequests(Limit::UnappliedBytes),
                ),
            ))
        })
        .collect();
    assert_eq!(rejected, requests[3..].iter().collect::<Vec<_>>());
}

#[test]
fn reads_waiting_for_a_quorum_are_limited() {
    let limits = Limits { pending_reads: 3, ..Limits::default() };
    let mut world = World::with(3, Options { limits, ..Options::default() });
    world.elect(1);
    world.isolate(1);
    for sequence in 1..=5 {
        let read =
            ConsensusInput::Read(ReadId { member: MemberId(1), incarnation: Incarnation(1), sequence });
        world.expect_reads(std::slice::from_ref(&read));
        world.step(1, read);
    }
    let rejected = |sequence| {
        let read = ReadId { member: MemberId(1), incarnation: Incarnation(1), sequence };
        world.effects.contains(&(
            1,
            ConsensusEffect::RejectRead(read, RequestError::TooManyRequests(Limit::PendingReads)),
        ))
    };
    assert_eq!([1, 2, 3, 4, 5].map(rejected), [false, false, false, true, true]);
}

#[test]
fn reads_without_a_leader_are_limited() {
    let limits = Limits { pending_reads: 2, ..Limits::default() };
    let mut world = World::with(3, Options { limits, ..Options::default() });
    let inputs: Vec<_> = (1..=3)
        .map(|sequence| {
            ConsensusInput::Read(ReadId { member: MemberId(1), incarnation: Incarnation(1), sequence })
        })
        .collect();
    let last = ReadId { member: MemberId(1), incarnation: Incarnation(1), sequence: 3 };
    world.expect_reads(&inputs);
    world.step_all(1, inputs);
    assert!(world.effects.contains(&(
        1,
        ConsensusEffect::RejectRead(last, RequestError::TooManyRequests(Limit::PendingReads))
    )));
}

#[test]
fn reads_per_message_are_limited() {
    let mut world = World::with(3, Options::default());
    world.elect(1);
    world.clear();
    let read = |sequence| {
        ConsensusInput::Read(ReadId { member: MemberId(2), incarnation: Incarnation(1), sequence })
    };
    let inputs: Vec<_> = (1..=READS_PER_MESSAGE as u64 + 1).map(read).collect();
    world.expect_reads(&inputs);
    world.step_all(2, inputs);
    let asked = |effect: &ConsensusEffect| match effect {
        ConsensusEffect::Send(envelope) => match &envelope.message {
            Message::Read(ReadMessage::Request(reads)) => Some(reads.len()),
            _ => None,
        },
        _ => None,
    };
    let asked: Vec<_> =
        world.effects.iter().filter(|(id, _)| *id == 2).filter_map(|(_, effect)| asked(effect)).collect();
    assert_eq!(asked, [READS_PER_MESSAGE, 1]);
    world.settle();
    assert_eq!(world.reads_answered, READS_PER_MESSAGE + 1);
}
