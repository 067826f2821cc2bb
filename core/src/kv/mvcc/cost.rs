//! Bounds how many keys a command visits and what it writes, using the index, before any value is read.

use super::index::Size;
use super::read;
use super::store::{KeyBounds, Store};
use super::tree::Sum;
use crate::command::walk::{Branches, Visitor, walk};
use crate::command::{ApplyError, COMMAND_KEYS_MAX, Command, Op, Put, Txn, sum_over_puts};
use crate::storage::StateReader;
use crate::types::KeyRange;
use core::convert::Infallible;

/// How to estimate the number of keys that an interval had at an older revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Older {
    /// Keys that exist now. This is equal on every member, as apply requires, but misses keys deleted since
    /// then.
    AsNow,
    /// Keys in this member's index, deleted ones included. This bounds the work of a read here, but differs
    /// between members, because it depends on the progress of background compaction.
    AllIndexed,
}

impl Older {
    const fn of(self, sum: Sum) -> u64 {
        match self {
            Self::AsNow => sum.count,
            Self::AllIndexed => sum.entries,
        }
    }
}

/// The maximum number of keys that the compares, ranges and deletes of a command visit, counting the larger
/// branch of each txn. Puts are not counted, because the limit on the number of ops already bounds them.
/// Takes logarithmic time per op.
pub(crate) fn cost<R: StateReader>(store: &Store<R>, command: &Command, older: Older) -> u64 {
    match command {
        Command::DeleteRange(request) => count(store, &request.range),
        Command::Txn(txn) => {
            let mut sum = CostOfTxn { store, older, open: alloc::vec![BranchCost::default()] };
            let Ok(()) = walk(txn, &mut sum);
            sum.open.first().map_or(0, |whole| whole.keys)
        }
        // Ending a lease visits each of its keys once, which is always allowed.
        Command::LeaseGrant(_)
        | Command::LeaseRevoke(_)
        | Command::LeaseExpire(_)
        | Command::LeaseCheckpoint(_) => 0,
        Command::Put(_)
        | Command::Compact(_)
        | Command::Alarm(_)
        | Command::Publish(_)
        | Command::ConfirmLog(_)
        | Command::Superseded(_)
        | Command::AnnounceLevel(_)
        | Command::FinalizeUpgrade(_)
        | Command::Import(_) => 0,
        Command::V2(_)
        | Command::V2Guarded(_)
        | Command::Auth(_)
        | Command::Quota(_)
        | Command::BumpRevision(_)
        | Command::Lineage(_) => 0,
    }
}

/// Returns an error if a command may visit more than every key once plus [`COMMAND_KEYS_MAX`].
pub(crate) fn check<R: StateReader>(
    store: &Store<R>,
    command: &Command,
    older: Older,
) -> Result<(), ApplyError> {
    let allowed = store.index.sum().count.saturating_add(COMMAND_KEYS_MAX);
    if cost(store, command, older) > allowed { Err(ApplyError::TooManyKeys) } else { Ok(()) }
}

/// The most disk space of the rows that the puts with `ignore_value` in a command write.
pub(crate) fn kept_bytes<R: StateReader>(store: &Store<R>, command: &Command) -> u64 {
    let of_put = |put: &Put| {
        let kept = put.ignore_value.then(|| store.index.get(&put.key)?.live()).flatten();
        kept.map_or(0, |version| Size::of(&version).stored_bytes)
    };
    sum_over_puts(command, of_put)
}

fn count<R: StateReader>(store: &Store<R>, range: &KeyRange) -> u64 {
    let bounds = KeyBounds::of(range);
    if bounds.single().is_some() { 1 } else { store.measure(&bounds).count }
}

/// Keys visited by the branch being walked and, during the second branch, by the first one.
#[derive(Clone, Copy, Default)]
struct BranchCost {
    keys: u64,
    first: u64,
}

struct CostOfTxn<'s, R: StateReader> {
    store: &'s Store<R>,
    older: Older,
    /// The command itself, followed by one element for each open txn.
    open: alloc::vec::Vec<BranchCost>,
}

impl<R: StateReader> CostOfTxn<'_, R> {
    fn add(&mut self, keys: u64) {
        if let Some(branch) = self.open.last_mut() {
            branch.keys = branch.keys.saturating_add(keys);
        }
    }
}

impl<R: StateReader> Visitor<'_> for CostOfTxn<'_, R> {
    type Error = Infallible;

    fn enter(&mut self, txn: &Txn) -> Result<Branches, Infallible> {
        let compares =
            txn.compare.iter().map(|compare| count(self.store, &compare.range)).fold(0, u64::saturating_add);
        self.add(compares);
        self.open.push(BranchCost::default());
        Ok(Branches::Both)
    }

    fn second_branch(&mut self) -> Result<(), Infallible> {
        if let Some(branch) = self.open.last_mut() {
            *branch = BranchCost { keys: 0, first: branch.keys };
        }
        Ok(())
    }

    fn op(&mut self, op: &Op) -> Result<(), Infallible> {
        let keys = match op {
            Op::Range(request) => read::visits(self.store, request, |sum| self.older.of(sum)),
            Op::DeleteRange(request) => count(self.store, &request.range),
            Op::Put(_) | Op::Txn(_) => 0,
        };
        self.add(keys);
        Ok(())
    }

    fn leave(&mut self) -> Result<(), Infallible> {
        let ended = self.open.pop().unwrap_or_default();
        self.add(ended.keys.max(ended.first));
        Ok(())
    }
}
