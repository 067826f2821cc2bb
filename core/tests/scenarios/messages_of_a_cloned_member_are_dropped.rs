//! A copied data directory creates a second process with the same member id. Its invalid messages are
//! dropped.

use crate::scenarios::world::World;
use quorate_core::consensus::{Message, RaftMessage, Role};
use quorate_core::types::{LogId, LogIndex, Term};

#[test]
fn messages_of_a_cloned_member_are_dropped() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    world.note("the leader itself as sender, another receiver, a second leader in the term");
    world.receive(1, 1, 7, Message::Raft(RaftMessage::HeartbeatReply { round: 0 }));
    world.receive(2, 3, 7, Message::Raft(RaftMessage::HeartbeatReply { round: 0 }));
    let append = Message::Raft(RaftMessage::Append {
        previous: Default::default(),
        entries: vec![],
        commit: LogIndex(0),
        round: 0,
    });
    world.receive(2, 1, 2, append.clone());
    world.receive(2, 3, 2, append);
    world.note("an acknowledgement of entries never sent, a commit of entries never acknowledged");
    world.receive(2, 1, 2, Message::Raft(RaftMessage::Appended { matched: LogIndex(99), round: 0 }));
    world.receive(
        1,
        2,
        2,
        Message::Raft(RaftMessage::Heartbeat {
            commit: LogId { term: Term(2), index: LogIndex(99) }.into(),
            receipts: Default::default(),
            round: 0,
            replicated: LogIndex(0),
        }),
    );
    assert_eq!((world.term(1), world.role(1)), (2, Role::Leader));
    insta::assert_snapshot!(world.trace(), @r"
    -- the leader itself as sender, another receiver, a second leader in the term
      165ms n1 → n1 HeartbeatReply@7 round=0
              invalid message from n1: the message has this member as its sender
      165ms n2 → n3 HeartbeatReply@7 round=0
              became follower@7
              write 4
      165ms n2 → n1 Append@2 after=0/0 [] commit=0 round=0
              invalid message from n2: claims to be leader in a term that already has a leader
      165ms n2 → n3 Append@2 after=0/0 [] commit=0 round=0
    -- an acknowledgement of entries never sent, a commit of entries never acknowledged
      165ms n2 → n1 Appended@2 matched=99 round=0
              invalid message from n2: acknowledged entries that were never sent
      165ms n1 → n2 Heartbeat@2 commit=99 round=0
              acknowledged entry 99 is missing
    ");
}
