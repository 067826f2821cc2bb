//! Proves to other members that this process has the member's current log, and not an old copy.
//!
//! A member records in the replicated state that its log is durable up to a certain committed entry: the
//! *confirmed entry*. After every later start, the member sends the end of its log in its hello, the first
//! message on a connection. If the log ends before the confirmed entry, acknowledged entries are missing.
//! The other members detect this at every start of this member, even after they have restarted themselves.

use crate::command::{Command, ConfirmedLog};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{LogId, LogIndex, MemberId, Monotonic};
use core::time::Duration;

/// A running member confirms its log again after this time. A copy of the data is recognised as old if it was
/// made before the last confirmation.
const CONFIRM_INTERVAL: Duration = Duration::from_mins(10);

/// Tracks how far this process can prove to other members that it has the member's log.
#[derive(Debug)]
pub struct OwnLog {
    member: MemberId,
    /// The last entry when the process started.
    begun: LogId,
    proven: LogId,
    /// When this process last proposed a confirmation.
    proposed: Monotonic,
}

impl OwnLog {
    /// `end`: the last entry of the recovered log.
    #[must_use]
    pub const fn new(member: MemberId, end: LogId, now: Monotonic) -> Self {
        Self { member, begun: end, proven: end, proposed: now }
    }

    /// The last entry when the process started.
    #[must_use]
    pub const fn begun(&self) -> LogId {
        self.begun
    }

    /// The entry to send in a hello. Invariant: at or after everything that this member has confirmed.
    #[must_use]
    pub const fn proven(&self) -> LogId {
        self.proven
    }

    /// The confirmation that this member must propose now, if one is due: after a start as soon as there is a
    /// new entry, and then at intervals. `durable`: the log is durable through this entry.
    pub fn confirm<R: StateReader>(
        &mut self,
        view: &View<R>,
        durable: LogIndex,
        now: Monotonic,
    ) -> Option<Command> {
        let member = self.member;
        let last = view.applied();
        let members = view.configuration().members().len() as u64;
        let confirmed = view.confirmed_logs().get(&member).copied().unwrap_or_default();
        let is_first = confirmed <= self.begun && last > self.begun;
        // The confirmations of the members are entries too. They must not count as growth, or an idle cluster
        // would keep confirming its logs forever.
        let has_grown = last.index.0 > confirmed.index.0 + 2 * members;
        let is_due = is_first
            || has_grown && now.since(self.proposed) >= knob!(CONFIRM_INTERVAL, Duration::from_secs(5));
        if !is_due || members < 2 || last.index > durable {
            return None;
        }
        self.proposed = now;
        if last > self.proven || last.index > self.proven.index {
            self.proven = last;
        }
        Some(Command::ConfirmLog(ConfirmedLog { member, last }))
    }
}
