//! Stickiness: for an election timeout after each message from its leader, a member neither grants pre-votes
//! nor joins a campaign with a higher term (Raft §6).

use crate::scenarios::world::World;
use quorate_core::consensus::{Message, RaftMessage};
use quorate_core::types::{LogId, LogIndex, Term};

#[test]
fn a_follower_with_a_live_leader_ignores_campaigns() {
    let mut world = World::new(3);
    world.elect(1);
    world.clear();
    let end = LogId { term: Term(2), index: LogIndex(100) };
    world.receive(3, 2, 3, Message::Raft(RaftMessage::PreVote { end }));
    world.receive(3, 2, 9, Message::Raft(RaftMessage::RequestVote { end, transfer: false }));
    world.receive(3, 1, 9, Message::Raft(RaftMessage::RequestVote { end, transfer: false }));
    assert_eq!((world.term(1), world.term(2)), (2, 2));
    insta::assert_snapshot!(world.trace(), @r"
    165ms n3 → n2 PreVote@3 end=2/100
            n2 → n3 PreVoteReply@2 granted=false
    165ms n3 → n2 RequestVote@9 end=2/100
    165ms n3 → n1 RequestVote@9 end=2/100
    ");
}
