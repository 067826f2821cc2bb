//! The state half writes, syncs and reports when a limit is reached, and not earlier.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use quorate_core::member::{SpaceAlarms, StateEffect, StoreDone, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::types::{BatchNumber, LogIndex, Monotonic};

#[derive(Debug, Default)]
pub(super) struct Batching {
    /// The index and size of each delivered entry that is not applied.
    delivered: Vec<(LogIndex, usize)>,
    unsynced: Vec<(BatchNumber, LogIndex)>,
    /// The indexes of the last two syncs, the older one first.
    synced: [LogIndex; 2],
    wanted: LogIndex,
    /// The stored index when the last sync was due.
    begun: LogIndex,
    row_bytes: usize,
    is_syncing: bool,
    is_switching: bool,
    is_cleaned: bool,
    report: Option<(LogIndex, SpaceAlarms)>,
    /// The size of the applied entries since the last report, and since the last sync.
    entry_bytes: [usize; 2],
    /// A snapshot has some entries that may count as well.
    skipped_bytes: usize,
    report_at: Option<Monotonic>,
    /// The last report of the next v2 expiry, and of the feature level.
    told: [Option<ToLogHalf>; 2],
    awaited: LogIndex,
    slices: u64,
    slice_at: Monotonic,
    idle_at: Monotonic,
}

impl Batching {
    pub fn new(applied: LogIndex) -> Self {
        Self { wanted: applied, begun: applied, ..Self::default() }
    }

    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        self.on_input(step)?;
        let (applied, limits, mut syncs) = (step.state.applied(), step.settings.batch, false);
        let count = self.delivered.partition_point(|entry| entry.0 <= applied);
        let bytes: usize = self.delivered.drain(..count).map(|entry| entry.1).sum();
        self.entry_bytes = self.entry_bytes.map(|sum| sum + if step.is_flush { bytes } else { 0 });
        self.skipped_bytes += if step.is_flush { 0 } else { bytes };
        if step.is_flush && self.report.is_some_and(|report| report.0 != applied) {
            self.report_at.get_or_insert(step.now + limits.report_delay);
        }
        let (is_large, mut written) = (self.entry_bytes[0] >= limits.report_bytes, None);
        for effect in step.effects {
            match *effect {
                StateEffect::Publish(_) => self.is_cleaned = false,
                StateEffect::Store(StoreWork::Sync) => syncs = true,
                StateEffect::Store(StoreWork::Persist { number, ref batch, applied: last, .. }) => {
                    let is_due = step.was_due || limits.persist_delay.is_zero() || step.state.is_congested();
                    let may_be_small = written.is_none() && (is_due || last.index < applied);
                    let bytes = written.replace(batch.bytes).unwrap_or(batch.bytes);
                    ensure!(may_be_small || bytes >= limits.persist_bytes, "stores {bytes} bytes early");
                    self.unsynced.push((number, last.index));
                    self.row_bytes += batch.bytes;
                }
                StateEffect::Store(StoreWork::SwitchState { .. }) => {
                    (self.unsynced, self.synced, self.begun) = (Vec::new(), [applied; 2], applied);
                    (self.row_bytes, self.is_syncing, self.is_switching) = (0, false, true);
                    self.entry_bytes = [0; 2];
                }
                StateEffect::Log(ToLogHalf::Applied { index, alarms, .. }) => {
                    let (at, bytes) = (self.report_at.take(), std::mem::take(&mut self.entry_bytes[0]));
                    let Some((last, raised)) = self.report.replace((index, alarms)) else { continue };
                    let is_due = index.0 >= last.0 + limits.report_entries
                        || bytes + self.skipped_bytes >= limits.report_bytes
                        || self.awaited > last
                        || at.is_some_and(|at| at <= step.now);
                    let is_known =
                        matches!(step.message, Some(ToStateHalf::Serve { index, .. }) if *index <= last);
                    ensure!(!is_known, "reports {index} for a read that needs only {last}");
                    ensure!(!step.is_flush || is_due || alarms != raised, "reports {index} early");
                }
                StateEffect::Reply(..) if step.is_flush && is_large => {
                    ensure!(self.entry_bytes[0] == 0, "responds before it reports large entries");
                }
                StateEffect::Log(ref news @ (ToLogHalf::V2End(_) | ToLogHalf::FeatureLevel { .. })) => {
                    let told = &mut self.told[usize::from(matches!(news, ToLogHalf::FeatureLevel { .. }))];
                    ensure!(told.replace(news.clone()).as_ref() != Some(news), "repeats {news:?}");
                }
                _ => {}
            }
        }
        if step.is_flush {
            ensure!(!self.is_cleaned, "keeps a published state that holds deleted rows on disk");
            let may_wait = |at: Monotonic| !is_large && step.now < at && step.state.deadline() <= at;
            ensure!(self.report_at.is_none_or(may_wait), "delays its report despite {limits:?}: {self:?}");
            step.state.check_flushed(step.now);
            self.check_sync(step, syncs)?;
        }
        self.is_syncing |= syncs;
        Ok(())
    }

    fn on_input(&mut self, step: &StateStep) -> Result<(), String> {
        let (pace, all) = (step.settings.pace, step.state.compaction_counts().slices);
        if let slices @ 1.. = all.saturating_sub(std::mem::replace(&mut self.slices, all)) {
            let is_due = self.slice_at <= step.now && (slices == 1 || self.idle_at <= step.now);
            ensure!(is_due, "compacts {slices} slices at {:?} despite {pace:?}: {self:?}", step.now);
            self.slice_at = step.now + pace.pause;
        }
        match (step.message, step.stored) {
            (Some(ToStateHalf::Apply { entries, .. }), _) => {
                self.delivered.extend(entries.iter().map(|entry| (entry.id.index, entry.bytes())));
                self.idle_at = step.now + pace.idle_after;
                let is_quiet = step.effects.iter().all(|effect| matches!(effect, StateEffect::Reply(..)));
                ensure!(is_quiet || step.was_due, "does timed work before its deadline");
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
            || newest >= Some(LogIndex(self.begun.0.saturating_add(limits.entries)))
            || self.row_bytes.max(self.entry_bytes[1]) >= limits.bytes;
        ensure!(syncs || !is_possible || !is_due, "does not sync despite {limits:?}: {self:?}");
        if syncs {
            let has_reason = is_due || self.entry_bytes[1] + self.skipped_bytes >= limits.bytes;
            ensure!(is_possible && has_reason, "syncs needlessly with {limits:?}: {self:?}");
            (self.begun, self.row_bytes, self.entry_bytes[1]) = (newest.unwrap_or_default(), 0, 0);
        }
        Ok(())
    }
}
