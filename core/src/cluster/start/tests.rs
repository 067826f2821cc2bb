//! Tests of the decision for every combination of facts, and of how the facts are found.

use super::*;
use crate::consensus::{
    Consensus, ConsensusEffect, ConsensusInput, Entry, Envelope, Limits, MemberHistory, Message, RaftMessage,
    Settings,
};
use crate::types::{ClusterId, Incarnation, MemberId, Now, RequestId, Term};
use crate::wal::{Identity, Planner, Record, WalSettings, bootstrap_entries};
use alloc::{string::ToString, vec, vec::Vec};
use core::time::Duration;

const LOGS: [LogFound; 6] = [
    LogFound::Missing,
    LogFound::Unfinished,
    LogFound::Damaged,
    LogFound::Unreadable,
    LogFound::Complete,
    LogFound::Released,
];
const STATES: [StateFound; 7] = [
    StateFound::Empty,
    StateFound::Damaged,
    StateFound::Unreadable,
    StateFound::Fitting,
    StateFound::Behind,
    StateFound::Ahead,
    StateFound::Foreign,
];

fn starts() -> impl Iterator<Item = (LogFound, StateFound, bool, Start)> {
    let all = LOGS.into_iter().flat_map(|log| {
        STATES.into_iter().flat_map(move |state| [false, true].map(|others| (log, state, others)))
    });
    all.map(|(log, state, others)| (log, state, others, decide(log, state, others)))
}

#[test]
fn every_combination_of_facts_has_a_decision() {
    use {LogFound as Log, Start::*, StartError::*};
    // One row per log, with the result for each of STATES. Where other members matter, the last row is for a
    // member that is alone.
    let table = [
        (
            Log::Missing,
            [
                BeginAsNew,
                Reject(LogMissing),
                Reject(StateUnreadable),
                Reject(LogMissing),
                Reject(LogMissing),
                Reject(LogMissing),
                Reject(LogMissing),
            ],
        ),
        (
            Log::Unfinished,
            [
                BeginAsNew,
                Reject(LogUnfinished),
                Reject(StateUnreadable),
                Reject(LogUnfinished),
                Reject(LogUnfinished),
                Reject(LogUnfinished),
                Reject(LogUnfinished),
            ],
        ),
        (
            Log::Damaged,
            [
                Reject(LogDamaged),
                Reject(LogDamaged),
                Reject(StateUnreadable),
                Reject(LogDamaged),
                Reject(LogDamaged),
                Reject(LogDamaged),
                Reject(LogDamaged),
            ],
        ),
        (Log::Unreadable, [Reject(LogUnreadable); 7]),
        (Log::Complete, [Replay, Replay, Reject(StateUnreadable), GoOn, Replay, Reject(LogTooShort), Replay]),
        (
            Log::Released,
            [
                AwaitState,
                AwaitState,
                Reject(StateUnreadable),
                GoOn,
                AwaitState,
                Reject(LogTooShort),
                AwaitState,
            ],
        ),
    ];
    for (log, state, others, start) in starts() {
        let (_, row) = table.iter().find(|(of, _)| *of == log).unwrap();
        let expected = row[STATES.iter().position(|of| *of == state).unwrap()];
        let expected = if expected == AwaitState && !others { Reject(StateLost) } else { expected };
        assert_eq!(start, expected, "{log:?} {state:?} others: {others}");
    }
}

#[test]
fn unreadable_data_never_counts_as_lost() {
    for (log, state, _, start) in
        starts().filter(|(log, state, ..)| *log == LogFound::Unreadable || *state == StateFound::Unreadable)
    {
        let Start::Reject(rejected) = start else { panic!("{log:?} {state:?}: {start:?}") };
        let place = Place { directory: "/data", found: "Too many open files" };
        assert!(rejected.explain(place, place).contains("Nothing was changed, and the data may be intact"));
    }
}

#[test]
fn every_error_names_directory_fault_and_remedy() {
    let log = Place { directory: "/log", found: "found-log" };
    let state = Place { directory: "/state", found: "found-state" };
    for (.., start) in starts() {
        let Start::Reject(rejected) = start else { continue };
        let text = rejected.explain(log, state);
        let remedies = ["start this member again", "Restore the ", "found-log"];
        assert!(
            (text.contains("/log") || text.contains("/state"))
                && remedies.iter().any(|part| text.contains(part)),
            "{text}"
        );
    }
}

const OWN: MemberId = MemberId(1);

/// A log that continues after the founders' entries, in term 2.
fn log(members: &[u64], payloads: Vec<Payload>) -> Recovered {
    let members: Vec<_> = members.iter().map(|id| (MemberId(*id), vec![id.to_string()])).collect();
    let identity = Identity { cluster: ClusterId(1), member: OWN };
    let mut log =
        Planner::bootstrap(identity, bootstrap_entries(&members).0, WalSettings::default(), [1; 32]);
    for payload in payloads {
        let entry = Entry { id: LogId { term: Term(2), index: log.planner.end().index.next() }, payload };
        log.planner.append(&Record::Entry(entry.clone()));
        log.entries.push(entry);
    }
    log
}

fn configuration(members: &[u64]) -> Payload {
    let voters = members.iter().copied().map(MemberId).collect();
    Payload::Configuration {
        request: None,
        configuration: Configuration { voters, ..Configuration::default() },
    }
}

fn command(member: u64) -> Payload {
    let request = RequestId { member: MemberId(member), incarnation: Incarnation(1), sequence: 1 };
    Payload::Command { request, command: bytes::Bytes::new() }
}

#[test]
fn state_is_compared_with_the_log_by_index_term_and_chain() {
    let log = log(&[1, 2], vec![command(1), command(1)]);
    let at = |term, index| Some(Mark::from(LogId { term: Term(term), index: LogIndex(index) }));
    for (applied, expected) in [
        (None, StateFound::Empty),
        (at(0, 0), StateFound::Empty),
        (at(1, 2), StateFound::Fitting),
        (at(2, 4), StateFound::Fitting),
        (at(3, 4), StateFound::Foreign),
        (at(2, 4).map(|mark| Mark { chain: crate::history::Chain(7), ..mark }), StateFound::Foreign),
        (at(2, 5), StateFound::Ahead),
    ] {
        assert_eq!(StateFound::of(Ok(applied), Some(&log)), expected, "{applied:?}");
    }
    assert_eq!(
        StateFound::of(Ok(at(0, 0)), None),
        StateFound::Ahead,
        "a state without a log is no new member's"
    );
    assert_eq!(StateFound::of(Err(&ReadFailed::Damaged(String::new())), Some(&log)), StateFound::Damaged);
    assert_eq!(StateFound::of(Err(&ReadFailed::Rejected(String::new())), Some(&log)), StateFound::Unreadable);
}

#[test]
fn log_tells_whether_there_are_other_members() {
    assert_eq!(has_others(&log(&[1], vec![])), Some(false));
    assert_eq!(has_others(&log(&[1, 2], vec![])), Some(true));
    assert_eq!(
        has_others(&log(&[1], vec![configuration(&[1, 2])])),
        Some(true),
        "a change that may come to be committed"
    );
    let mut left = log(&[1, 2], vec![configuration(&[1])]);
    assert_eq!(has_others(&left), Some(true), "a removal that may yet be overruled");
    left.commit = LogIndex(3);
    assert_eq!(has_others(&left), Some(false));
    // A log without the founders' entries, which were released.
    let released = |payloads| {
        let mut log = log(&[1], payloads);
        log.entries.remove(0);
        log
    };
    assert_eq!(has_others(&released(vec![command(1)])), None);
    assert_eq!(has_others(&released(vec![command(1), command(2)])), Some(true));
    let mut voted = released(vec![]);
    voted.vote = Some(MemberId(2));
    assert_eq!(has_others(&voted), Some(true));
}

#[test]
fn new_state_starts_with_the_founders() {
    let members = |log: &Recovered| first_members(log).map(Configuration::members);
    let mut log = log(&[1, 2], vec![configuration(&[1, 2, 3]), configuration(&[1, 3])]);
    assert_eq!(members(&log), Some(vec![MemberId(1), MemberId(2)]));
    log.entries.drain(..2);
    assert_eq!(members(&log), Some(vec![MemberId(1), MemberId(2), MemberId(3)]));
    log.entries.clear();
    assert_eq!(members(&log), None);
}

/// The others may need this vote to elect a leader, which then sends this member a state.
#[test]
fn member_without_state_votes_for_unknown_candidates() {
    for is_state_lost in [true, false] {
        let mut log = log(&[1], vec![command(1)]);
        log.term = Term(2);
        let end = log.planner.end();
        let settings = Settings {
            member: OWN,
            incarnation: Incarnation(1),
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            pre_vote: true,
            advance_first_election: false,
            priority: 1,
            strict_reconfig: true,
            learners_max: 1,
            seed: [1; 32],
            limits: Limits::default(),
        };
        let history = MemberHistory::default();
        let applied = LogIndex(1);
        let now = Now::default();
        let mut consensus = Consensus::new(settings, log, Configuration::default(), history, applied, now);
        if is_state_lost {
            consensus.lose_state();
        }
        // A member takes part in elections only once its first write is durable.
        consensus.flush(now, &mut Vec::new());
        consensus.step(now, ConsensusInput::Durable(crate::types::WriteNumber(1)), &mut Vec::new());
        let message = RaftMessage::PreVote { end }.into();
        let mut effects = Vec::new();
        consensus.step(
            now,
            ConsensusInput::Receive(Envelope { from: MemberId(9), to: OWN, term: Term(3), message }),
            &mut effects,
        );
        let votes = |effect: &ConsensusEffect| {
            matches!(
                effect,
                ConsensusEffect::Send(Envelope {
                    message: Message::Raft(RaftMessage::PreVoteReply { granted: true }),
                    ..
                })
            )
        };
        assert_eq!(effects.iter().any(votes), is_state_lost, "{effects:?}");
    }
}
