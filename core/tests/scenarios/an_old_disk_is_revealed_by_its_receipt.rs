//! Members remember what the others have acknowledged, so a log that went back in time helps to elect nobody.

use crate::scenarios::world::{ELECTION_TIMEOUT, HEARTBEAT, World};
use quorate_core::consensus::{
    ConsensusEffect, ConsensusInput, Envelope, Message, RaftMessage, Role, WalWork,
};
use quorate_core::history::{Chain, Mark, Receipts};
use quorate_core::types::entry::Payload;
use quorate_core::types::{LogIndex, MemberId, Term};

fn is_old_copy(world: &World, id: u64) -> bool {
    world.effects.iter().any(|(of, effect)| *of == id && matches!(effect, ConsensusEffect::LostEntries(_)))
}

#[test]
fn a_member_that_lags_is_a_witness_even_after_its_restart() {
    let mut world = World::new(3);
    world.elect(1);
    let copy = world.copy_log(2);
    world.hold(|envelope| envelope.to == MemberId(3) && envelope.message.is_bulk());
    world.propose(1);
    world.run(3 * HEARTBEAT);
    world.crash(1);
    world.crash(3);
    world.unhold();
    world.restart(3);
    world.roll_back(2, copy);
    world.run(10 * ELECTION_TIMEOUT);
    assert_eq!([2, 3].map(|id| is_old_copy(&world, id)), [true, false]);
    assert_eq!([2, 3].map(|id| world.term(id)), [2, 2], "no election may begin without the write");
}

/// After a vote of the copy, the others would reject the newest directory of that member, too.
#[test]
fn an_old_copy_that_connects_during_a_campaign_gets_its_receipt_before_it_votes() {
    let mut world = World::new(3);
    world.elect(1);
    let copy = world.copy_log(1);
    world.propose(1);
    world.run(3 * HEARTBEAT);
    world.crash(1);
    world.stall_disk(2);
    world.run(ELECTION_TIMEOUT + 2 * HEARTBEAT);
    assert_eq!([2, 3].map(|id| world.term(id)), [3, 2], "member 2 waits for the sync of its own vote");
    world.roll_back(1, copy);
    world.settle();
    world.clear();
    world.resume_disk(2);
    world.settle();
    let first = world.effects.iter().find(|(of, _)| *of == 1).map(|(_, effect)| effect);
    assert!(matches!(first, Some(ConsensusEffect::LostEntries(_))), "{}", world.trace());
}

#[test]
fn a_sole_voter_that_has_forked_ignores_the_real_leader() {
    let mut world = World::new(1);
    world.elect(1);
    let term = world.term(1);
    let mut receipts = Receipts::default();
    receipts
        .raise(MemberId(1), Mark { term: Term(term), index: LogIndex(world.committed(1)), chain: Chain(7) });
    let heartbeat =
        RaftMessage::Heartbeat { commit: Mark::default(), receipts, round: 0, replicated: LogIndex(0) };
    world.receive(2, 1, term + 1, Message::Raft(heartbeat));
    world.receive(2, 1, term + 1, Message::Raft(RaftMessage::TimeoutNow));
    assert_eq!((world.term(1), world.role(1)), (term, Role::Leader));
    assert!(world.effects.contains(&(1, ConsensusEffect::WentBack { peer: MemberId(2) })));
}

#[test]
fn receipts_need_no_write_of_their_own_while_clients_write() {
    let mut world = World::new(3);
    world.elect(1);
    world.propose(1);
    world.settle();
    world.clear();
    for _ in 0..30 {
        world.run(HEARTBEAT / 2);
        world.propose(1);
        world.settle();
    }
    let writes = |world: &World| {
        world
            .effects
            .iter()
            .filter(|(_, effect)| matches!(effect, ConsensusEffect::Wal(WalWork::Write { .. })))
            .count()
    };
    assert_eq!(writes(&world), 3 * 30);
    world.run(5 * HEARTBEAT);
    world.clear();
    world.run(50 * HEARTBEAT);
    assert_eq!(writes(&world), 0, "an idle cluster writes nothing");
}

/// Member 3 knows of a commit that it lacks. Returns the append with that entry, as its leader has sent it at first.
fn witness_of_a_missing_entry() -> (World, Envelope) {
    let mut world = World::new(3);
    world.elect(1);
    world.run(3 * HEARTBEAT);
    world.hold(|envelope| envelope.to == MemberId(3) && envelope.message.is_bulk());
    world.propose(1);
    world.run(3 * HEARTBEAT);
    let append = world.unhold().remove(0);
    world.clear();
    (world, append)
}

#[test]
fn a_leader_that_may_have_old_memory_gets_its_receipt_before_an_acknowledgement() {
    let (mut world, append) = witness_of_a_missing_entry();
    let receipt = world.mark(LogIndex(world.committed(1)));
    world.send(vec![append]);
    world.settle();
    let first = world.effects.iter().find_map(|(of, effect)| match effect {
        ConsensusEffect::Send(envelope) if *of == 3 => Some(&envelope.message),
        _ => None,
    });
    assert_eq!(first, Some(&Message::Receipt(receipt)));
}

#[test]
fn a_witness_takes_no_other_entry_in_place_of_a_committed_one() {
    let (mut world, real) = witness_of_a_missing_entry();
    let (before, mut other) = (world.consensus(3).last(), real.clone());
    let Message::Raft(RaftMessage::Append { entries, .. }) = &mut other.message else { panic!("{other}") };
    entries[0].payload = Payload::Begin(7);
    world.step(3, ConsensusInput::Receive(other));
    assert_eq!(world.consensus(3).last(), before);
    world.step(3, ConsensusInput::Receive(real));
    assert_eq!(world.consensus(3).last(), world.consensus(1).last());
}
