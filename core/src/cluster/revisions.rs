//! Chooses the revision at which a restored or recovered cluster continues.
//!
//! Clients may have seen revisions that the data lacks, and use them as fencing tokens. A fixed bump would repeat the
//! revisions of an earlier restore of the same data, and no disk remembers that restore. So the revision follows the
//! clock. The premises: the clock does not go back between two restores, and the cluster has written fewer than
//! 100,000 revisions per second on average.

use crate::cluster::start::newest_members;
use crate::command::{Command, decode_command};
use crate::machine::Machine;
use crate::storage::StateReader;
use crate::types::entry::Payload;
use crate::types::{Revision, WallMs};
use crate::wal::Recovered;

/// The default of the flags. No cluster writes this many revisions between its last backup and its loss.
pub const BUMP: i64 = 1_000_000_000;
/// The beginning of 2025.
const EPOCH: WallMs = WallMs(1_735_689_600_000);
/// Revisions keep 14 digits until 2056. Clients in Lua print no more, and JavaScript is exact up to 15.
const REVISIONS_PER_MS: u64 = 100;

/// The part of a requested bump that a restore writes to the files. The members must have equal files, so they
/// choose the rest together, at their first start.
///
/// That choice covers the usual bump. Adding it, too, would put the revision ahead of the clock for hours.
#[must_use]
pub fn stored_bump(requested: i64) -> i64 {
    if requested > BUMP { requested } else { requested.min(1) }
}

/// The revision at which data with the revision `reached` continues.
#[must_use]
pub fn skip_to(reached: Revision, now: WallMs) -> Revision {
    // With the limit, a wrong clock leaves room for later revisions.
    let clock = now.0.saturating_sub(EPOCH.0).saturating_mul(REVISIONS_PER_MS).min(1 << 50).cast_signed();
    Revision(if clock > reached.0.max(BUMP) { clock } else { reached.0.saturating_add(clock.max(BUMP)) })
}

/// The argument for [`super::survivors::continue_alone`]. `requested`: the value of the flag, if it is set.
#[must_use]
pub fn bump_of_recovery<R: StateReader>(
    log: &Recovered,
    state: &Machine<R>,
    requested: Option<i64>,
    now: WallMs,
) -> i64 {
    let own = [log.identity.member];
    // No other member can have newer revisions. Launchers of etcd force such members after each restore.
    let is_alone = newest_members(log, state.configuration()).is_some_and(|all| all.members() == own);
    // A recovery names the lineage, so it takes the place of the draw that would skip revisions after a restore.
    let is_restored = state.view().lineage().awaits_skip(state.view().revision());
    let requested = requested.unwrap_or(if is_alone && !is_restored { 0 } else { BUMP });
    if requested == 0 {
        return 0;
    }
    // The state may lack the bump of an earlier recovery. Its other unapplied entries add too little to matter.
    let bumps = log.entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Command { command, .. } => match decode_command(command) {
            Ok(Command::BumpRevision(bump)) => Some(bump.revisions),
            _ => None,
        },
        Payload::Empty | Payload::Begin(_) | Payload::Configuration { .. } => None,
    });
    let reached = bumps.fold(state.view().revision().0, i64::saturating_add);
    skip_to(Revision(reached.saturating_add(stored_bump(requested))), now).0 - reached
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMs = WallMs(1_800_000_000_000);
    const LATER: WallMs = WallMs(NOW.0 + 1_000);

    #[test]
    fn a_later_restore_of_any_data_continues_above_an_earlier_one() {
        let restore = |revision: i64, now| skip_to(Revision(revision + stored_bump(BUMP)), now).0;
        let first = restore(500_000_000, NOW);
        for saved in [1, 500_000_000, first + 50] {
            assert_eq!(restore(saved, LATER), first + 100_000);
        }
    }

    #[test]
    fn a_clock_that_is_behind_still_skips_revisions() {
        assert_eq!(skip_to(Revision(7), WallMs(0)), Revision(7 + BUMP));
        let ahead = Revision(1 << 60);
        assert!(
            Revision(ahead.0 + BUMP) < skip_to(ahead, NOW) && skip_to(ahead, NOW) < skip_to(ahead, LATER)
        );
    }
}
