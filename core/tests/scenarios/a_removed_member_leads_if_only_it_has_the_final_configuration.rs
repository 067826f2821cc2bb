//! Only one follower has received the entry that ends a joint configuration, and this entry removes that
//! follower. Then the leader is lost. The removed member has the longest log, so it is elected, although its
//! own vote does not count. It then completes the change (Raft thesis §4.2.2).

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::{Envelope, MembershipChange, Message, Payload, RaftMessage, Role};
use quorate_core::types::MemberId;
use quorate_testkit::peer_urls;

/// Whether a message has the final configuration for a member that stays.
fn is_final_for_remaining(envelope: &Envelope) -> bool {
    let is_final = |payload: &Payload| match payload {
        Payload::Configuration { configuration, .. } => {
            configuration.contains(MemberId(4)) && !configuration.is_joint()
        }
        _ => false,
    };
    let Message::Raft(RaftMessage::Append { entries, .. }) = &envelope.message else { return false };
    envelope.to != MemberId(3) && entries.iter().any(|entry| is_final(&entry.payload))
}

#[test]
fn a_removed_member_leads_if_only_it_has_the_final_configuration() {
    let mut world = World::new(3);
    world.elect(1);
    world.hold(is_final_for_remaining);
    let removed = [1, 3].map(MemberId).into();
    let added = [4, 5].map(|id| (MemberId(id), peer_urls(id))).into();
    world.change(1, MembershipChange::Replace { removed, added });
    world.join(4);
    world.join(5);
    world.run(ELECTION_TIMEOUT);
    assert!(world.consensus(2).configuration().is_joint() && !world.consensus(3).configuration().is_joint());
    world.crash(1);
    world.unhold();
    world.run(10 * ELECTION_TIMEOUT);
    assert_eq!(world.configuration().members(), [2, 4, 5].map(MemberId));
    assert!([2, 4, 5].iter().any(|id| world.role(*id) == Role::Leader), "{}", world.trace());
}
