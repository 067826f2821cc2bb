//! The promises that remain if disks go back in time, checked in every explored state.

use super::host::MEMBERS;
use super::properties::{Broken, Facts};
use crate::checks::ensure::ensure;
use crate::engine::checker::Checker;
use quorate_core::consensus::Entry;
use quorate_core::history::Mark;
use quorate_core::types::MemberId;

type Members<'a> = [&'a Facts; MEMBERS];

pub fn check(members: Members<'_>) -> Result<(), Broken> {
    for (id, member) in (1..).map(MemberId).zip(members) {
        let blame = |checker| move |text| (checker, format!("n{id} {text}"));
        has_true_receipts(member, members).map_err(blame(Checker::CommittedIsDurable))?;
        elects_no_forgetful_leader(member, members).map_err(blame(Checker::LeaderCompleteness))?;
        if members.iter().any(|other| other.history.rollbacks > 0) {
            keeps_one_history(member, members).map_err(blame(Checker::LastCopy))?;
        } else if let Some(complaint) = &member.history.complaint {
            return Err(blame(Checker::Health)(format!("reports without an old disk: {complaint}")));
        }
    }
    Ok(())
}

fn has(log: &[Entry], wanted: Mark) -> bool {
    let through = log.iter().take_while(|entry| entry.id.index <= wanted.index);
    through.fold(Mark::default(), Mark::then) == wanted
}

fn facts_of(id: MemberId, members: Members<'_>) -> &Facts {
    members[id.0 as usize - 1]
}

/// A receipt is on the disk of its member, unless that went back.
fn has_true_receipts(member: &Facts, members: Members<'_>) -> Result<(), String> {
    for (owner, receipt) in member.receipts.iter() {
        let facts = facts_of(owner, members);
        ensure!(
            facts.history.rollbacks > 0 || has(&facts.durable, receipt),
            "has the receipt {receipt} for n{owner}, whose disk lacks it"
        );
    }
    Ok(())
}

/// No leader lacks an entry for which one of its voters had a receipt.
fn elects_no_forgetful_leader(member: &Facts, members: Members<'_>) -> Result<(), String> {
    for ((term, leader), known) in &member.history.votes {
        let mut led = facts_of(*leader, members).history.led.iter().filter(|(led, _)| led == term);
        ensure!(
            led.all(|(_, log)| has(log, *known)),
            "has the receipt {known}, but elects n{leader} without that entry"
        );
    }
    Ok(())
}

/// A log never mixes two histories, and a member with its newest disk keeps all that it has committed.
fn keeps_one_history(member: &Facts, members: Members<'_>) -> Result<(), String> {
    let mut written = members.iter().flat_map(|other| &other.history.written);
    ensure!(
        member.log.len() == 1 || written.any(|log| log.starts_with(&member.log)),
        "has a log that no leader had"
    );
    let mut commits = member.history.commits.iter().filter(|_| member.history.rollbacks == 0);
    let lost = commits.find(|commit| !member.log.contains(&commit.entry));
    lost.map_or(Ok(()), |lost| Err(format!("has dropped the committed entry {}", lost.entry)))
}
