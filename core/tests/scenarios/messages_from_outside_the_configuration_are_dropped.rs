//! Messages from a process outside the configuration are dropped and logged, and the term does not change.
//! Some are dropped without a report: vote requests with a log that is not newer, and unexpected replies.
//! Their sender may have been added by an entry that this member does not have yet.

use crate::scenarios::world::World;
use quorate_core::consensus::{Message, RaftMessage, ReadMessage, Role};
use quorate_core::types::{LogId, LogIndex, Term};

#[test]
fn messages_from_outside_the_configuration_are_dropped() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    world.pass(crate::scenarios::world::ELECTION_TIMEOUT);
    let end = LogId { term: Term(2), index: LogIndex(4) };
    world.receive(9, 2, 50, Message::Raft(RaftMessage::RequestVote { end, transfer: false }));
    world.receive(9, 1, 50, Message::Raft(RaftMessage::Appended { matched: LogIndex(1), round: 0 }));
    world.receive(9, 1, 2, Message::Read(ReadMessage::Request(vec![])));
    assert_eq!((world.term(1), world.term(2), world.role(1)), (2, 2, Role::Leader));
    insta::assert_snapshot!(world.trace(), @r"
    265ms n9 → n2 RequestVote@50 end=2/4
    265ms n9 → n1 Appended@50 matched=1 round=0
    265ms n9 → n1 ReadIndex@2 []
            invalid message from n9: the sender is not a member of the cluster
    ");
}

#[test]
fn a_request_for_the_leader_of_an_older_term_is_not_reported() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    world.receive(9, 1, world.term(1) - 1, Message::Read(ReadMessage::Request(vec![])));
    assert_eq!(world.effects, []);
}
