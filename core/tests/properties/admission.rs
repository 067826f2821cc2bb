//! A member that lacks its state accepts any peer, and checks the connection once it has a state.

use quorate_core::cluster::admission::{Announced, PeerIdentity, Roster};
use quorate_core::command::Member;
use quorate_core::types::MemberId;

const OWN: MemberId = MemberId(1);
const PEER: MemberId = MemberId(2);

fn roster(started: &[MemberId], awaits_state: bool) -> Roster {
    let member = |id| Member {
        id,
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let announced = Announced { started: started.iter().copied().collect(), lineage: None };
    Roster { members: vec![member(OWN), member(PEER)], announced, awaits_state, ..Roster::default() }
}

#[test]
fn a_new_state_ends_the_connection_to_a_wiped_member() {
    let peer = |fresh| PeerIdentity { member: PEER, fresh, ..PeerIdentity::default() };
    assert_eq!(roster(&[], true).doubts(OWN, &peer(true)), None);
    assert_eq!(roster(&[OWN, PEER], false).doubts(OWN, &peer(true)), Some(true));
    assert_eq!(roster(&[OWN, PEER], false).doubts(OWN, &peer(false)), Some(false));
    assert_eq!(roster(&[OWN], false).doubts(OWN, &peer(true)), Some(false), "a new member has no data yet");
}
