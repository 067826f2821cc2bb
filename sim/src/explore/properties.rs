//! The safety properties of Raft (Figure 3), checked in every explored state.

use super::host::MEMBERS;
use super::old_disks;
use crate::checks::invariants::is_quorum;
use crate::engine::checker::Checker;
use quorate_core::consensus::{Configuration, Entry};
use quorate_core::history::{Mark, Receipts};
use quorate_core::types::{MemberId, Term};
use std::collections::BTreeMap;

/// A broken property, with the facts that contradict it.
pub type Broken = (Checker, String);

/// Everything that the properties need to know about one member.
#[derive(Debug)]
pub struct Facts {
    pub log: Vec<Entry>,
    /// The log that recovery reads from the disk.
    pub durable: Vec<Entry>,
    pub receipts: Receipts,
    pub history: History,
}

/// The past of a member, across all its crashes.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Each term that the member has led, with its log at the election.
    pub led: Vec<(Term, Vec<Entry>)>,
    pub commits: Vec<Commit>,
    pub rollbacks: u8,
    /// Only in scopes with rollbacks, as the next two: the logs that the member has had as a leader.
    pub written: Vec<Vec<Entry>>,
    /// For each vote, the newest receipt that the member knew.
    pub votes: BTreeMap<(Term, MemberId), Mark>,
    /// Its first report of an old disk or an invalid message.
    pub complaint: Option<String>,
}

/// An entry that a member has passed to its state machine.
#[derive(Clone, Debug)]
pub struct Commit {
    pub entry: Entry,
    /// The member's term at that time. The entry was committed in this term or an earlier one.
    pub term: Term,
    /// Set if the member committed this entry as leader, by counting its copies: the leader's configuration,
    /// and the last configuration before the entry. A quorum of either must have the entry.
    pub quorums: Option<[Configuration; 2]>,
}

pub fn check(members: [&Facts; MEMBERS]) -> Result<(), Broken> {
    old_disks::check(members)?;
    // Raft assumes that a disk keeps its data.
    if members.iter().any(|member| member.history.rollbacks > 0) {
        return Ok(());
    }
    for (a, first) in (1..).zip(members) {
        committed_is_durable(a, first, members)?;
        for (b, second) in (1..).zip(members) {
            if a < b {
                election_safety((a, first), (b, second))?;
                log_matching((a, first), (b, second))?;
            }
            leader_completeness((a, first), (b, second))?;
            state_machine_safety((a, first), (b, second))?;
        }
    }
    Ok(())
}

/// The id of a member, and its facts.
type Member<'a> = (u64, &'a Facts);

/// At most one leader is elected in a term.
fn election_safety((a, first): Member<'_>, (b, second): Member<'_>) -> Result<(), Broken> {
    for (term, _) in &first.history.led {
        if second.history.led.iter().any(|(other, _)| other == term) {
            return Err((Checker::ElectionSafety, format!("n{a} and n{b} were both elected in term {term}")));
        }
    }
    Ok(())
}

/// If two logs have an entry with the same index and term, they are equal through this entry.
fn log_matching((a, first): Member<'_>, (b, second): Member<'_>) -> Result<(), Broken> {
    let pairs = || first.log.iter().zip(&second.log);
    let Some(shared) = pairs().rposition(|(own, other)| own.id == other.id) else { return Ok(()) };
    let Some((own, other)) = pairs().take(shared + 1).find(|(own, other)| own != other) else {
        return Ok(());
    };
    let id = first.log[shared].id;
    Err((
        Checker::LogMatching,
        format!("n{a} and n{b} both have entry {id}, but differ in {own} and {other}"),
    ))
}

/// A committed entry is in the log of every leader of a later term.
fn leader_completeness((a, first): Member<'_>, (b, second): Member<'_>) -> Result<(), Broken> {
    for (led, log) in &first.history.led {
        let mut earlier = second.history.commits.iter().filter(|commit| commit.term < *led);
        if let Some(Commit { entry, term, .. }) = earlier.find(|commit| !log.contains(&commit.entry)) {
            let text = format!(
                "n{a} was elected in term {led} without entry {entry}, which n{b} committed in term {term}"
            );
            return Err((Checker::LeaderCompleteness, text));
        }
    }
    Ok(())
}

/// No two different entries are ever applied at one index.
fn state_machine_safety((a, first): Member<'_>, (b, second): Member<'_>) -> Result<(), Broken> {
    for Commit { entry: own, .. } in &first.history.commits {
        let mut others = second.history.commits.iter().map(|commit| &commit.entry);
        if let Some(other) = others.find(|other| other.id.index == own.id.index && *other != own) {
            return Err((
                Checker::StateMachineSafety,
                format!("n{a} applied {own}, but n{b} applied {other}"),
            ));
        }
    }
    Ok(())
}

/// From its commit on, an entry is on the disks of a quorum.
fn committed_is_durable(id: u64, facts: &Facts, members: [&Facts; MEMBERS]) -> Result<(), Broken> {
    for Commit { entry, quorums, .. } in &facts.history.commits {
        let Some(quorums) = quorums else { continue };
        let holders = || (1..).zip(members).filter(|(_, facts)| facts.durable.contains(entry));
        let holds = |member: MemberId| holders().any(|(holder, _)| holder == member.0);
        if !quorums.iter().any(|configuration| is_quorum(configuration, holds)) {
            let names: Vec<String> = holders().map(|(holder, _)| format!("n{holder}")).collect();
            let text =
                format!("n{id} committed entry {entry}, which is durable only on [{}]", names.join(" "));
            return Err((Checker::CommittedIsDurable, text));
        }
    }
    Ok(())
}
