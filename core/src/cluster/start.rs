//! Decides how a member starts. The host collects the facts, asks the questions, and carries the decision out.
//!
//! ```text
//! log and state ── decide ──> Data ──┐
//! flags ─────────────────────────────┴─ Starter ──> Way ──> the member runs ── Readiness ──> it serves clients
//! ```
//!
//! [`decide`] tells whether log and state fit each other. [`Starter`] has all ways into a cluster, with their guards.
//! [`Readiness`] has the steps of the running member.

mod guards;
mod outlook;
mod plan;
mod readiness;

use crate::consensus::{Configuration, Payload};
use crate::history::{Mark, Relation, compare};
use crate::storage::ReadFailed;
use crate::types::{LogId, LogIndex};
use crate::wal::{BOOTSTRAP_TERM, Recovered};
use alloc::{format, string::String, vec::Vec};
pub use guards::{Answer, Founder, Presence, Refusal, check_restored};
pub use outlook::{Finding, Severity, outlook};
pub use plan::{Breakage, Data, MemberData, Replaced, StartFlags, Starter, Step, Way};
pub use readiness::{Duties, Readiness, Task, announcements};

/// The condition of the write-ahead log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFound {
    /// There is no segment.
    Missing,
    /// There are segments, but no complete first write.
    Unfinished,
    /// Synced data is missing or corrupt.
    Damaged,
    /// The log cannot be read. Its content may be intact.
    Unreadable,
    /// The log holds all entries from the first on.
    Complete,
    /// The oldest entries were released.
    Released,
}

impl LogFound {
    /// The condition of a log that was recovered without an error.
    #[must_use]
    pub fn of(log: &Recovered) -> Self {
        if log.base.index == LogIndex(0) { Self::Complete } else { Self::Released }
    }
}

/// The condition of the state store that the log names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateFound {
    /// The store is missing or was never written.
    Empty,
    /// Synced data is missing or corrupt.
    Damaged,
    /// The store cannot be read. Its content may be intact.
    Unreadable,
    /// The last applied entry is in the log, or is the one before the log's first.
    Fitting,
    /// The log starts after the next entry to apply: the store is an old copy.
    Behind,
    /// The last applied entry is beyond the end of the log.
    Ahead,
    /// The last applied entry differs from the log's: the store belongs to another member or cluster.
    Foreign,
}

impl StateFound {
    /// `applied` is the store's last applied entry, `None` for an empty store, or the reason why the store
    /// cannot be read.
    #[must_use]
    pub fn of(applied: Result<Option<Mark>, &ReadFailed>, log: Option<&Recovered>) -> Self {
        let applied = match applied {
            Ok(Some(applied)) => applied,
            Ok(None) => return Self::Empty,
            Err(ReadFailed::Damaged(_)) => return Self::Damaged,
            Err(ReadFailed::Rejected(_)) => return Self::Unreadable,
        };
        let Some(log) = log else { return Self::Ahead };
        if applied.index == LogIndex(0) {
            // The store of a member that waits for another member's state has no applied entry.
            Self::Empty
        } else if applied.index > log.planner.end().index {
            Self::Ahead
        } else if applied.index < log.base.index {
            Self::Behind
        } else if compare(&log.planner, &applied) == Relation::Forked {
            Self::Foreign
        } else {
            Self::Fitting
        }
    }

    /// Whether a member can continue with this state, provided that all of it can be read.
    #[must_use]
    pub const fn is_usable(self) -> bool {
        matches!(self, Self::Empty | Self::Fitting)
    }
}

/// How a member starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// With its state and its log.
    GoOn,
    /// As a new member, which founds its cluster or joins one.
    BeginAsNew,
    /// By applying its whole log to an empty state.
    Replay,
    /// With its log only. It serves no requests until another member has sent a state.
    AwaitState,
    /// Not at all. Nothing on disk is changed.
    Reject(StartError),
}

/// Why a member must not start. [`Self::explain`] has the text for the operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartError {
    /// Reading the WAL failed, although its data may be intact.
    LogUnreadable,
    /// Reading the state store failed, although its data may be intact.
    StateUnreadable,
    /// Recovery has rejected the WAL, see [`crate::wal::WalDamage`].
    LogDamaged,
    /// The state store has data, but there is no WAL.
    LogMissing,
    /// The state store has data, but the WAL has no complete first write.
    LogUnfinished,
    /// The state store has applied entries that the WAL lacks.
    LogTooShort,
    /// The WAL cannot rebuild the lost state, and no other member is known that could send one.
    StateLost,
}

/// The decision table. `has_others`: the cluster has other members, which can send a state.
#[must_use]
pub fn decide(log: LogFound, state: StateFound, has_others: bool) -> Start {
    use {LogFound as Log, StateFound as State};
    match (log, state) {
        (Log::Unreadable, _) => Start::Reject(StartError::LogUnreadable),
        (_, State::Unreadable) => Start::Reject(StartError::StateUnreadable),
        (Log::Damaged, _) => Start::Reject(StartError::LogDamaged),
        // The state store is written only after the log's first write is durable.
        (Log::Missing | Log::Unfinished, State::Empty) => Start::BeginAsNew,
        (Log::Missing, _) => Start::Reject(StartError::LogMissing),
        (Log::Unfinished, _) => Start::Reject(StartError::LogUnfinished),
        (Log::Complete | Log::Released, State::Fitting) => Start::GoOn,
        (Log::Complete | Log::Released, State::Ahead) => Start::Reject(StartError::LogTooShort),
        (Log::Complete, State::Empty | State::Damaged | State::Behind | State::Foreign) => Start::Replay,
        (Log::Released, State::Empty | State::Damaged | State::Behind | State::Foreign) if has_others => {
            Start::AwaitState
        }
        (Log::Released, State::Empty | State::Damaged | State::Behind | State::Foreign) => {
            Start::Reject(StartError::StateLost)
        }
    }
}

/// A directory and the problem found there.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// The path, as the operator sees it.
    pub directory: &'a str,
    /// A phrase that [`StartError::explain`] inserts into its text.
    pub found: &'a str,
}

impl StartError {
    /// The text for the operator: the fault, the directory, and the next step.
    #[must_use]
    pub fn explain(self, log: Place<'_>, state: Place<'_>) -> String {
        const RETRY: &str = "Nothing was changed, and the data may be intact: check the disk, the free \
             memory and the limit of open files (ulimit -n), then start this member again";
        const REPLACE: &str = "replace this member: run `quorate member remove` and `quorate member add` (not with --auto-join), \
             and start it with an empty data directory (and an empty --wal-dir)";
        const PROMISES: &str = "data that this member has acknowledged is lost. Nothing was changed";
        let Place { directory: log, found: in_log } = log;
        let Place { directory: state, found: in_state } = state;
        match self {
            Self::LogUnreadable => format!("cannot read the write-ahead log in {log}: {in_log}. {RETRY}"),
            Self::StateUnreadable => format!("cannot read the state store in {state}: {in_state}. {RETRY}"),
            Self::LogDamaged => format!("write-ahead log in {log}: {in_log}"),
            Self::LogMissing => {
                format!(
                    "{log} has no write-ahead log, but the state store in {state} has data: {PROMISES}. \
                     Restore the log (check --wal-dir), or {REPLACE}"
                )
            }
            Self::LogUnfinished => format!(
                "the write-ahead log in {log} has no complete first write ({in_log}), but the state store \
                 in {state} has data: {PROMISES}. Restore the log segments, or {REPLACE}"
            ),
            Self::LogTooShort => format!(
                "the state store in {state} {in_state}, but the write-ahead log in {log} {in_log}: \
                 {PROMISES}. Restore the log, or {REPLACE}"
            ),
            Self::StateLost => format!(
                "the state store in {state} is lost ({in_state}), and the write-ahead log in {log} \
                 {in_log}, which is not enough to rebuild the state. Nothing was changed. Restore the \
                 state store. Or, if the cluster has other members, list them in --initial-cluster and \
                 start this member again: they send it a snapshot"
            ),
        }
    }
}

/// Whether the cluster has other members according to the log; `None` if the log does not tell.
#[must_use]
pub fn has_others(log: &Recovered) -> Option<bool> {
    let own = log.identity.member;
    // The newest committed configuration counts, and all later ones, which may still be committed.
    let committed =
        configurations(log).rfind(|(id, _)| id.index <= log.commit).map_or(LogIndex(0), |(id, _)| id.index);
    let mut known = configurations(log).filter(|(id, _)| id.index >= committed).peekable();
    if known.peek().is_some() {
        return Some(
            known.any(|(_, configuration)| configuration.members().iter().any(|member| *member != own)),
        );
    }
    let asked =
        log.entries.iter().filter_map(|entry| entry.payload.request()).any(|request| request.member != own);
    (asked || log.vote.is_some_and(|vote| vote != own)).then_some(true)
}

/// The members for a state store that has no configuration: the founders or, if their entries were released,
/// the first configuration in the log. `None` if the log has none.
#[must_use]
pub fn first_members(log: &Recovered) -> Option<&Configuration> {
    let founders = configurations(log).take_while(|(id, _)| id.term == BOOTSTRAP_TERM).last();
    founders.or_else(|| configurations(log).next()).map(|(_, configuration)| configuration)
}

/// The newest list of members: that of the log or, if the entries after the applied one have none, that of
/// the state.
#[must_use]
pub fn newest_members<'a>(
    log: &'a Recovered,
    stored: Option<&'a Configuration>,
) -> Option<&'a Configuration> {
    configurations(log).next_back().map(|(_, configuration)| configuration).or(stored)
}

/// The newest peer URLs of the member with this log. Older configurations are searched too, because the last
/// change may have removed this member.
#[must_use]
pub fn newest_urls<'a>(log: &'a Recovered, stored: Option<&'a Configuration>) -> Option<&'a Vec<String>> {
    let mut configurations = configurations(log).rev().map(|(_, configuration)| configuration).chain(stored);
    configurations.find_map(|configuration| configuration.peer_urls.get(&log.identity.member))
}

fn configurations(log: &Recovered) -> impl DoubleEndedIterator<Item = (LogId, &Configuration)> {
    log.entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Configuration { configuration, .. } => Some((entry.id, configuration)),
        Payload::Empty | Payload::Begin(_) | Payload::Command { .. } => None,
    })
}

#[cfg(test)]
mod tests;
