//! The state half syncs its store and reports its progress when a limit is reached, and not earlier.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::Entry;
use quorate_core::member::{SpaceAlarms, StateEffect, StoreDone, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::types::{BatchNumber, LogIndex, Monotonic};

#[derive(Debug, Default)]
pub(super) struct Batching {
    /// The last index and the size of each delivery that may still count against a limit.
    delivered: Vec<(LogIndex, usize)>,
    unsynced: Vec<(BatchNumber, LogIndex)>,
    /// The indexes of the last two syncs, the older one first.
    synced: [LogIndex; 2],
    wanted: LogIndex,
    /// The stored and the applied index when the last sync was due.
    begun: [LogIndex; 2],
    row_bytes: usize,
    is_syncing: bool,
    is_switching: bool,
    is_cleaned: bool,
    report: Option<(LogIndex, SpaceAlarms, Monotonic)>,
    awaited: LogIndex,
}

impl Batching {
    pub fn new(applied: LogIndex) -> Self {
        Self { wanted: applied, begun: [applied; 2], ..Self::default() }
    }

    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        self.on_input(step)?;
        let (applied, limits, mut syncs) = (step.state.applied(), step.settings.batch, false);
        for effect in step.effects {
            match *effect {
                StateEffect::Publish(_) => self.is_cleaned = false,
                StateEffect::Store(StoreWork::Sync) => syncs = true,
                StateEffect::Store(StoreWork::Persist { number, ref batch, applied, .. }) => {
                    self.unsynced.push((number, applied.index));
                    self.row_bytes += batch.bytes;
                }
                StateEffect::Store(StoreWork::SwitchState { .. }) => {
                    (self.unsynced, self.synced, self.begun) = (Vec::new(), [applied; 2], [applied; 2]);
                    (self.row_bytes, self.is_syncing, self.is_switching) = (0, false, true);
                }
                StateEffect::Log(ToLogHalf::Applied { index, alarms, .. }) => {
                    let Some((last, raised, at)) = self.report.replace((index, alarms, step.now)) else {
                        continue;
                    };
                    let is_due = index.0 >= last.0 + limits.report_entries
                        || self.bytes_after(last) >= limits.report_bytes
                        || self.awaited > last
                        || (index != last && step.now >= at + limits.report_delay);
                    ensure!(!step.is_flush || is_due || alarms != raised, "reports {index} early");
                }
                _ => {}
            }
        }
        if step.is_flush {
            ensure!(!self.is_cleaned, "keeps a published state that holds deleted rows on disk");
            self.check_sync(step, syncs)?;
        }
        self.is_syncing |= syncs;
        Ok(())
    }

    fn on_input(&mut self, step: &StateStep) -> Result<(), String> {
        match (step.message, step.stored) {
            (Some(ToStateHalf::Apply { entries, .. }), _) => {
                let bytes: usize = entries.iter().map(Entry::bytes).sum();
                self.delivered.extend(entries.last().map(|last| (last.id.index, bytes)));
            }
            (Some(ToStateHalf::SyncThrough(index)), _) => self.wanted = self.wanted.max(*index),
            (Some(ToStateHalf::ReportApplied { index }), _) => self.awaited = self.awaited.max(*index),
            (_, Some(StoreDone::Switched)) => self.is_switching = false,
            (_, Some(StoreDone::Cleaned { .. })) => self.is_cleaned |= !self.is_switching,
            (_, Some(&StoreDone::Synced(number))) if !self.is_switching => {
                self.is_syncing = false;
                let covered = self.unsynced.partition_point(|batch| batch.0 <= number);
                let Some((_, index)) = self.unsynced.drain(..covered).next_back() else { return Ok(()) };
                self.synced = [self.synced[1], index];
                let due = ToLogHalf::Synced(self.synced[0]);
                let reports = step.effects.iter().any(|of| matches!(of, StateEffect::Log(of) if *of == due));
                ensure!(reports, "does not report {due:?}");
            }
            _ => {}
        }
        Ok(())
    }

    fn check_sync(&mut self, step: &StateStep, syncs: bool) -> Result<(), String> {
        let (limits, newest) = (step.settings.sync, self.unsynced.last().map(|batch| batch.1));
        let is_possible = newest.is_some() && !self.is_syncing;
        let is_due = self.synced[0] < self.wanted
            || newest >= Some(LogIndex(self.begun[0].0.saturating_add(limits.entries)))
            || self.row_bytes >= limits.bytes;
        ensure!(syncs || !is_possible || !is_due, "does not sync despite {limits:?}: {self:?}");
        if syncs {
            let has_reason = is_due || self.bytes_after(self.begun[1]) >= limits.bytes;
            ensure!(is_possible && has_reason, "syncs needlessly with {limits:?}: {self:?}");
            (self.begun, self.row_bytes) = ([newest.unwrap_or_default(), step.state.applied()], 0);
            self.delivered.retain(|(last, _)| self.report.is_none_or(|report| *last > report.0));
        }
        Ok(())
    }

    /// At least the size of the applied entries after this one.
    fn bytes_after(&self, index: LogIndex) -> usize {
        self.delivered.iter().rev().take_while(|of| of.0 > index).map(|of| of.1).sum()
    }
}
