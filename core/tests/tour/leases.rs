//! Tests how the log half handles lease requests from its clients and from other members.

use crate::tour::member::{ELECTION_TIMEOUT, Member, errors};
use quorate_core::command::{Command, LeaseRevoke, RequestError, decode_command, prepare};
use quorate_core::consensus::{Envelope, LeaseMessage, Message, Payload, RaftMessage};
use quorate_core::kv::auth::Caller;
use quorate_core::kv::lease::{Lease, LeaseCall, LeaseChange, LeaseLimits, LeaseTime};
use quorate_core::member::{
    Body, LocalRequestId, LogEffect, LogInput, MemberLimits, MemberReply, MemberSettings, ToLogHalf,
    ToStateHalf,
};
use quorate_core::types::{Incarnation, LeaseId, LogId, LogIndex, MemberId, ReadId, Revision, Term};
use std::time::Duration;

const LEASE: LeaseId = LeaseId(7);
const TTL: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(100);

fn keep_alive() -> Body {
    Body::Lease(LeaseCall::KeepAlive(LEASE))
}

fn whole() -> Option<LeaseTime> {
    Some(LeaseTime { ttl_s: 5, remaining_s: 5 })
}

/// A request id of member 2.
fn theirs(sequence: u64) -> ReadId {
    ReadId { member: MemberId(2), incarnation: Incarnation(1), sequence }
}

fn lease_messages(effects: &[LogEffect]) -> Vec<LeaseMessage> {
    let lease_message = |effect: &LogEffect| match effect {
        LogEffect::Send(Envelope { to: MemberId(2), message: Message::Lease(message), .. }) => {
            Some(message.clone())
        }
        _ => None,
    };
    effects.iter().filter_map(lease_message).collect()
}

fn replies(effects: &[LogEffect]) -> Vec<(LocalRequestId, Option<LeaseTime>)> {
    let reply = |effect: &LogEffect| match effect {
        LogEffect::Reply(local_id, Ok(MemberReply::Lease(time)), _) => Some((*local_id, *time)),
        _ => None,
    };
    effects.iter().filter_map(reply).collect()
}

/// The lease requests that were sent to member 2.
fn sent_calls(effects: &[LogEffect]) -> Vec<(ReadId, LeaseCall)> {
    lease_messages(effects)
        .into_iter()
        .flat_map(|message| if let LeaseMessage::Request(calls) = message { calls } else { vec![] })
        .collect()
}

/// Member 1 is the leader and has applied its first entry and a lease.
fn leading(settings: MemberSettings) -> Member {
    let mut member = Member::starting(settings);
    member.durable();
    member.pass(2 * ELECTION_TIMEOUT);
    member.receive(Message::Raft(RaftMessage::PreVoteReply { granted: true }));
    member.durable();
    member.receive(Message::Raft(RaftMessage::Vote { granted: true }));
    member.durable();
    member.receive(Message::Raft(RaftMessage::Appended { matched: LogIndex(4), round: 0 }));
    assert_eq!(member.half.status().committed, LogIndex(4), "the member must lead");
    applied(
        &mut member,
        vec![LeaseChange::Is(LEASE, Lease { ttl_s: 5, granted: LogIndex(3), remaining_s: None })],
        4,
    );
    member.take_effects();
    member
}

/// Reports entries as applied by the state half.
fn applied(member: &mut Member, changes: Vec<LeaseChange>, index: u64) {
    member.step(LogInput::State(ToLogHalf::Leases(changes)));
    member.step(LogInput::State(ToLogHalf::Applied {
        index: LogIndex(index),
        revision: Revision(0),
        compacted: Revision(0),
        size: Default::default(),
        alarms: quorate_core::member::SpaceAlarms::default(),
    }));
}

fn confirm(member: &mut Member, round: u64) {
    member.receive(Message::Raft(RaftMessage::HeartbeatReply { round }));
}

/// The leader's command about a lease in the log.
fn appended(member: &Member, index: u64) -> Option<Command> {
    let entry = member.half.consensus().entry(LogIndex(index))?;
    let Payload::Command { command, .. } = &entry.payload else { return None };
    Some(decode_command(command).unwrap())
}

#[test]
fn a_sole_voter_answers_a_keepalive_in_the_flush_of_its_arrival() {
    let mut member = Member::starting_among(1, MemberSettings::default());
    member.durable();
    member.pass(2 * ELECTION_TIMEOUT);
    // The vote, then the first entry of the term.
    member.durable();
    member.durable();
    assert_eq!(member.half.status().committed, LogIndex(2), "the member must lead");
    let lease = Lease { ttl_s: 5, granted: LogIndex(1), remaining_s: None };
    applied(&mut member, vec![LeaseChange::Is(LEASE, lease)], 2);
    let local_id = member.request(keep_alive(), None);
    assert_eq!(replies(&member.take_effects()), [(local_id, whole())]);
}

#[test]
fn a_follower_forwards_keepalives_and_retries_with_a_new_id() {
    let mut member = Member::following(MemberSettings::default());
    let local_id = member.request(keep_alive(), None);
    let first = sent_calls(&member.take_effects());
    member.pass(MemberLimits::default().read_retry);
    member.receive_heartbeat();
    let second = sent_calls(&member.take_effects());
    assert_eq!([first.len(), second.len()], [1, 1]);
    assert_ne!(first, second);
    member.receive(Message::Lease(LeaseMessage::Reply(vec![(first[0].0, whole())])));
    assert_eq!(replies(&member.take_effects()), [(local_id, whole())], "a distant leader answers late");
    member.receive(Message::Lease(LeaseMessage::Reply(vec![(second[0].0, whole())])));
    assert_eq!(replies(&member.take_effects()), [], "a request gets one reply");
}

#[test]
fn a_rejected_keepalive_is_retried_until_it_times_out() {
    let mut member = Member::following(MemberSettings::default());
    let local_id = member.request(keep_alive(), Some(ELECTION_TIMEOUT * 3));
    let first = sent_calls(&member.take_effects());
    member.receive(Message::Lease(LeaseMessage::Rejected(vec![first[0].0])));
    member.pass(MemberLimits::default().read_pause);
    assert_eq!(sent_calls(&member.take_effects()).len(), 1);
    for _ in 0..40 {
        member.pass(ELECTION_TIMEOUT / 10);
    }
    assert_eq!(errors(&member.take_effects()), [(local_id, RequestError::timed_out())]);
}

#[test]
fn a_keepalive_waits_until_a_quorum_confirms_the_leader() {
    let mut member = leading(MemberSettings::default());
    let local_id = member.request(keep_alive(), None);
    assert_eq!(replies(&member.take_effects()), []);
    confirm(&mut member, 1);
    assert_eq!(replies(&member.take_effects()), [(local_id, whole())]);
}

#[test]
fn lease_requests_share_a_round_and_return_to_their_member() {
    let mut member = leading(MemberSettings::default());
    let unknown = LeaseId(99);
    let calls = vec![(theirs(1), LeaseCall::KeepAlive(LEASE)), (theirs(2), LeaseCall::TimeToLive(unknown))];
    member.receive(Message::Lease(LeaseMessage::Request(calls)));
    assert_eq!(lease_messages(&member.take_effects()), []);
    confirm(&mut member, 1);
    assert_eq!(
        lease_messages(&member.take_effects()),
        [LeaseMessage::Reply(vec![(theirs(1), whole()), (theirs(2), None)])]
    );
}

#[test]
fn waiting_keepalives_are_limited() {
    let leases = LeaseLimits { calls: 2, ..LeaseLimits::default() };
    let mut member = leading(MemberSettings { leases, ..MemberSettings::default() });
    let calls = |ids: &[u64]| ids.iter().map(|id| (theirs(*id), LeaseCall::KeepAlive(LEASE))).collect();
    member.receive(Message::Lease(LeaseMessage::Request(calls(&[1, 2]))));
    member.receive(Message::Lease(LeaseMessage::Request(calls(&[3]))));
    assert_eq!(lease_messages(&member.take_effects()), [LeaseMessage::Rejected(vec![theirs(3)])]);
    confirm(&mut member, 1);
    assert_eq!(lease_messages(&member.take_effects()).len(), 1);
    member.receive(Message::Lease(LeaseMessage::Request(calls(&[3]))));
    confirm(&mut member, 2);
    assert_eq!(lease_messages(&member.take_effects()), [LeaseMessage::Reply(vec![(theirs(3), whole())])]);
}

#[test]
fn a_keepalive_waits_for_a_committed_entry_about_its_lease() {
    let revoke = Command::LeaseRevoke(LeaseRevoke { lease: LEASE });
    let (mut member, kept) = renewing_behind(Body::Propose(prepare(Caller::Anonymous, &revoke)));
    let effects = member.take_effects();
    assert_eq!(replies(&effects), []);
    assert!(effects.contains(&LogEffect::State(ToStateHalf::ReportApplied { index: LogIndex(5) })));
    applied(&mut member, vec![LeaseChange::Ended(LEASE)], 5);
    assert_eq!(replies(&member.take_effects()), [(kept, None)]);
}

#[test]
fn a_keepalive_waits_for_no_unrelated_entry() {
    let other = Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(8) });
    for write in [crate::tour::member::put(), Body::Propose(prepare(Caller::Anonymous, &other))] {
        let (mut member, kept) = renewing_behind(write);
        assert_eq!(replies(&member.take_effects()), [(kept, whole())]);
    }
}

/// A leader that has confirmed a keepalive, while this write is committed but not applied.
fn renewing_behind(write: Body) -> (Member, LocalRequestId) {
    let mut member = leading(MemberSettings::default());
    member.request(write, None);
    member.durable();
    member.receive(Message::Raft(RaftMessage::Appended { matched: LogIndex(5), round: 0 }));
    let kept = member.request(keep_alive(), None);
    member.take_effects();
    confirm(&mut member, 1);
    (member, kept)
}

#[test]
fn only_the_leader_appends_expiries() {
    let mut member = leading(MemberSettings::default());
    let mut pass = |time: Duration| {
        for _ in 0..(time.as_millis() / STEP.as_millis()) {
            member.receive(Message::Raft(RaftMessage::HeartbeatReply { round: 0 }));
            member.pass(STEP);
            member.durable();
        }
        appended(&member, 5)
    };
    assert_eq!(pass(TTL - STEP), None, "the lease expired early");
    let expired = pass(STEP);
    let Some(Command::LeaseExpire(expire)) = expired else { panic!("{expired:?}") };
    assert_eq!((expire.lease, expire.granted, expire.term.0), (LEASE, LogIndex(3), 2));

    let mut follower = Member::following(MemberSettings::default());
    follower.step(LogInput::State(ToLogHalf::Leases(vec![LeaseChange::Is(
        LEASE,
        Lease { ttl_s: 1, granted: LogIndex(3), remaining_s: None },
    )])));
    for _ in 0..30 {
        follower.receive_heartbeat();
        follower.pass(ELECTION_TIMEOUT / 10);
    }
    assert_eq!(follower.half.consensus().last(), LogId { term: Term(1), index: LogIndex(3) });
}

#[test]
fn keepalives_at_a_deposed_leader_are_retried() {
    let mut member = leading(MemberSettings::default());
    member.receive(Message::Lease(LeaseMessage::Request(vec![(theirs(1), LeaseCall::KeepAlive(LEASE))])));
    let local_id = member.request(keep_alive(), None);
    member.take_effects();
    let heartbeat = RaftMessage::Heartbeat {
        commit: Default::default(),
        receipts: Default::default(),
        round: 0,
        replicated: LogIndex(0),
    };
    let term = Term(3);
    member.step(LogInput::Peer(Envelope {
        from: MemberId(2),
        to: MemberId(1),
        term,
        message: Message::Raft(heartbeat),
    }));
    member.pass(MemberLimits::default().read_pause);
    let effects = member.take_effects();
    assert!(lease_messages(&effects).contains(&LeaseMessage::Rejected(vec![theirs(1)])), "{effects:?}");
    assert_eq!(sent_calls(&effects).len(), 1, "{local_id} must be sent to the new leader");
}
