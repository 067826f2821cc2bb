//! A message leaves only once the incarnation, term, vote and entries in it are durable (Raft Figure 2:
//! persistent state is updated before responding). Without a durable incarnation, a member could use the same
//! request ids again after a crash.

use super::{Checker, Facts, Judged};
use crate::engine::subject::Subject;
use crate::engine::text::about;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::types::{LogIndex, WriteNumber};

pub(super) fn check(facts: &mut Facts, member: usize, reported: WriteNumber, sent: &Envelope) -> Judged {
    let subject = match sent.message {
        Message::Raft(RaftMessage::Appended { matched, .. }) => Subject::from(matched),
        _ => Subject::from(sent.term),
    };
    let wrong = |checker: Checker, why: String| {
        Err((checker, about!([member], "{member} sends `{sent}`, but {why}").with(subject.clone())))
    };
    if reported == WriteNumber(0) {
        return wrong(Checker::IncarnationGate, "its incarnation is not durable".into());
    }
    let Message::Raft(message) = &sent.message else { return Ok(()) };
    let (vote, matched) = match *message {
        RaftMessage::Vote { granted: true } => (Some(sent.to), LogIndex(0)),
        RaftMessage::RequestVote { .. } | RaftMessage::Append { .. } => (Some(sent.from), LogIndex(0)),
        RaftMessage::Appended { matched, .. } => (None, matched),
        RaftMessage::AppendRejected { .. } | RaftMessage::HeartbeatReply { .. } => (None, LogIndex(0)),
        _ => return Ok(()),
    };
    let mirror = &facts.members[member];
    if !mirror.durable_state.covers(sent.term, vote) {
        return wrong(Checker::VoteOnce, format!("its disk has {}", mirror.durable_state));
    }
    // A second vote of a wiped member shows that other members have wrongly accepted it.
    if matches!(message, RaftMessage::Vote { .. })
        && let Some(first) =
            facts.votes.insert((member, sent.term), sent.to).filter(|first| *first != sent.to)
    {
        return wrong(Checker::VoteOnce, format!("has voted for n{first} in this term"));
    }
    // A later leader may have overruled the entries while their acknowledgement waited for the disk.
    if matched == LogIndex(0) || mirror.hard_state.term > sent.term {
        return Ok(());
    }
    let durable = mirror.durable_end();
    if durable < matched {
        return wrong(
            Checker::CommittedIsDurable,
            format!("its log is durable only through entry {durable}"),
        );
    }
    let leader = facts.leaders.get(&sent.term).map(|leader| &facts.members[*leader]);
    let theirs = leader.filter(|log| log.hard_state.term == sent.term).and_then(|log| log.at(matched.0));
    if theirs.is_some() && theirs != mirror.at(matched.0) {
        return wrong(Checker::LogMatching, format!("its entry {matched} differs from that of the leader"));
    }
    Ok(())
}
