//! The quotas as commands change them, with their rows in the state store.
//!
//! A put writes no row here. The row of a period has its written bytes through some revision, and the index has the
//! size of each later version. So the row is only written again before a compaction removes such versions.

use super::growth::{Charge, Growth, written_by};
use super::leases::Holders;
use super::{Exceeded, Quota, Quotas};
use crate::kv::auth::Interval;
use crate::kv::browse::Size;
use crate::kv::mvcc::index::Index;
use crate::storage::{ReadFailed, StateReader, WriteBatch, rows};
use crate::types::{Revision, WallMs};
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The row with [`Quotas::revision`] and [`Ledger::time`]. Missing if there never was a quota.
const MARK: &[u8] = b"quota";
/// Followed by a prefix. The row has its quota.
const LIMITS: &[u8] = b"quota/limits/";
/// Followed by a prefix. The row has its [`Period`].
const PERIOD: &[u8] = b"quota/period/";

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub quotas: Quotas,
    pub holders: Holders,
    /// The cluster's time at the last tick.
    pub time: WallMs,
    /// The cluster's time at which the next tick is due.
    pub next_tick: Option<WallMs>,
    /// One for each quota.
    accounts: Vec<Account>,
    /// Reused, so that a put allocates nothing.
    charges: Vec<Charge>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Period {
    /// The bytes of the puts through the revision `through`.
    written: u64,
    through: Revision,
    /// `None` until the first tick after a write.
    ends: Option<WallMs>,
}

#[derive(Debug)]
struct Account {
    /// As in its row.
    period: Period,
    /// The prefix is no larger. It is measured only when this bound reaches a limit, so no decision depends on it.
    at_most: Size,
}

impl Account {
    const fn new(period: Period) -> Self {
        Self { period, at_most: Size { keys: u64::MAX, bytes: u64::MAX } }
    }
}

impl Ledger {
    /// Call [`Self::recount`] next.
    pub fn read<R: StateReader>(reader: &R) -> Result<Self, ReadFailed> {
        let Some((revision, time)) = rows::get(reader, MARK)? else { return Ok(Self::default()) };
        let prefix = |prefix: &[u8]| Some(Bytes::copy_from_slice(prefix));
        let quotas: Vec<Quota> =
            rows::get_all(reader, LIMITS, prefix)?.into_iter().map(|(_, quota)| quota).collect();
        let periods: BTreeMap<Bytes, Period> = rows::get_all(reader, PERIOD, prefix)?.into_iter().collect();
        let account = |quota: &Quota| {
            let period = periods.get(&quota.prefix).copied().unwrap_or_default();
            (period.written, Account::new(period))
        };
        let (written, accounts) = quotas.iter().map(account).unzip();
        let quotas = Quotas::of(quotas, written, revision);
        Ok(Self { quotas, holders: Holders::read(reader)?, time, accounts, ..Self::default() })
    }

    /// Adds the puts that the rows of the periods lack. Visits all keys under a limit for written bytes.
    pub fn recount(&mut self, index: &Index) {
        let mut key = Vec::new();
        for at in self.with_periods() {
            let Interval { start, end } = self.quotas.at(at).interval();
            let through = self.accounts[at].period.through;
            let written = &mut Arc::make_mut(&mut self.quotas.written)[at];
            let records = index.range(Some(&start[..]), end.as_deref());
            for record in records.filter(|record| record.newest().id.main > through) {
                let key = record.key_in(&mut key);
                let puts = record.versions().filter(|put| put.id.main > through && !put.is_tombstone());
                *written += puts.map(|put| written_by(key, &put)).sum::<u64>();
            }
        }
        self.plan_tick();
    }

    /// Writes the rows of an imported state with these quotas.
    pub fn write_imported(quotas: &[Quota], batch: &mut WriteBatch) {
        quotas.iter().for_each(|quota| rows::put(row_key(LIMITS, quota), quota, batch));
        rows::put(Bytes::from_static(MARK), &(quotas.len() as u64, WallMs(0)), batch);
    }

    /// Counts a command that is about to be applied, unless it would exceed a limit.
    pub fn admit<R: StateReader>(&mut self, growth: &Growth<'_, R>) -> Result<(), Arc<Exceeded>> {
        let mut charges = core::mem::take(&mut self.charges);
        growth.charges(&self.quotas, &mut charges);
        let admitted = charges.iter().try_for_each(|charge| {
            self.check(charge, growth).inspect_err(|_| {
                Arc::make_mut(&mut self.quotas.rejecting).insert(charge.at);
            })
        });
        if admitted.is_ok() {
            charges.iter().for_each(|charge| self.count(charge));
        }
        self.charges = charges;
        admitted
    }

    fn check<R: StateReader>(
        &mut self,
        charge: &Charge,
        growth: &Growth<'_, R>,
    ) -> Result<(), Arc<Exceeded>> {
        self.quotas.check_written(charge)?;
        let quota = self.quotas.at(charge.at);
        let at_most = &mut self.accounts[charge.at].at_most;
        let most = plus(*at_most, charge.most);
        if quota.keys.is_none_or(|keys| most.keys < keys)
            && quota.bytes.is_none_or(|bytes| most.bytes < bytes)
        {
            return Ok(());
        }
        *at_most = growth.contents.size(quota);
        quota.check_size(*at_most, growth.size_after(quota, *at_most))
    }

    fn count(&mut self, &Charge { at, most, written }: &Charge) {
        let account = &mut self.accounts[at];
        account.at_most = plus(account.at_most, most);
        if self.quotas.rejecting.contains(&at) {
            Arc::make_mut(&mut self.quotas.rejecting).remove(&at);
        }
        if written > 0 && self.quotas.at(at).written.is_some() {
            let sum = &mut Arc::make_mut(&mut self.quotas.written)[at];
            *sum = sum.saturating_add(written);
            if account.period.ends.is_none() {
                self.next_tick = Some(WallMs(0));
            }
        }
    }

    /// Another limit for written bytes begins a new period. `revision` is the newest one, here and below.
    pub fn set(&mut self, new: &Quota, revision: Revision, batch: &mut WriteBatch) {
        let found = self.quotas.position(&new.prefix);
        if found.map_or(!new.limits(), |at| self.quotas.at(at) == new) {
            return;
        }
        let mut quotas: Vec<Quota> = self.quotas.iter().cloned().collect();
        let mut written = self.quotas.written.to_vec();
        let at = found.unwrap_or_else(|at| at);
        let old =
            found.is_ok().then(|| (quotas.remove(at), written.remove(at), self.accounts.remove(at).period));
        let kept = old.filter(|(old, ..)| old.written == new.written);
        let (bytes, period) = kept.map(|(_, bytes, period)| (bytes, period)).unwrap_or_default();
        if new.limits() {
            quotas.insert(at, new.clone());
            written.insert(at, bytes);
            self.accounts.insert(at, Account::new(period));
            rows::put(row_key(LIMITS, new), new, batch);
        } else {
            rows::delete(row_key(LIMITS, new), batch);
        }
        self.quotas = Quotas::of(quotas, written, self.quotas.revision + 1);
        match new.written {
            Some(_) => self.write_period(at, revision, batch),
            None => rows::delete(row_key(PERIOD, new), batch),
        }
        self.write_mark(batch);
        self.plan_tick();
    }

    /// Gives each period with writes an end, and ends those that are over.
    pub fn tick(&mut self, time: WallMs, revision: Revision, batch: &mut WriteBatch) {
        self.time = self.time.max(time);
        for at in 0..self.accounts.len() {
            let Some(rate) = self.quotas.at(at).written.filter(|_| self.quotas.written[at] > 0) else {
                continue;
            };
            let ends = &mut self.accounts[at].period.ends;
            match *ends {
                None => *ends = Some(WallMs(self.time.0.saturating_add(u64::from(rate.period_s) * 1_000))),
                Some(end) if end <= self.time => {
                    *ends = None;
                    Arc::make_mut(&mut self.quotas.written)[at] = 0;
                }
                Some(_) => continue,
            }
            self.write_period(at, revision, batch);
        }
        self.write_mark(batch);
        self.plan_tick();
    }

    /// Writes the periods with new puts, before a compaction removes these from the index.
    pub fn settle(&mut self, revision: Revision, batch: &mut WriteBatch) {
        for at in self.with_periods() {
            if self.quotas.written[at] != self.accounts[at].period.written {
                self.write_period(at, revision, batch);
            }
        }
    }

    /// Lets no period count the versions that an import has brought.
    pub fn begin_periods(&mut self, revision: Revision, batch: &mut WriteBatch) {
        self.with_periods().into_iter().for_each(|at| self.write_period(at, revision, batch));
    }

    fn with_periods(&self) -> Vec<usize> {
        (0..self.accounts.len()).filter(|at| self.quotas.at(*at).written.is_some()).collect()
    }

    fn write_period(&mut self, at: usize, through: Revision, batch: &mut WriteBatch) {
        let period = &mut self.accounts[at].period;
        *period = Period { written: self.quotas.written[at], through, ends: period.ends };
        rows::put(row_key(PERIOD, self.quotas.at(at)), period, batch);
    }

    fn write_mark(&self, batch: &mut WriteBatch) {
        rows::put(Bytes::from_static(MARK), &(self.quotas.revision, self.time), batch);
    }

    fn plan_tick(&mut self) {
        let running =
            self.accounts.iter().zip(self.quotas.written.iter()).filter(|(_, written)| **written > 0);
        self.next_tick = running.map(|(account, _)| account.period.ends.unwrap_or(WallMs(0))).min();
    }
}

const fn plus(size: Size, more: Size) -> Size {
    Size { keys: size.keys.saturating_add(more.keys), bytes: size.bytes.saturating_add(more.bytes) }
}

fn row_key(kind: &[u8], quota: &Quota) -> Bytes {
    [kind, &quota.prefix].concat().into()
}
