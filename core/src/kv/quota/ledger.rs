//! The quotas as commands change them, with their rows in the state store.

use super::growth::{Charge, Growth};
use super::leases::Holders;
use super::{Exceeded, Quota, Quotas};
use crate::kv::browse::Size;
use crate::kv::mvcc::RunningHash;
use crate::storage::{ReadFailed, StateReader, WriteBatch, rows};
use crate::types::WallMs;
use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use bytes::Bytes;

/// The row with [`Quotas::revision`] and [`Ledger::time`]. Missing if there never was a quota.
const MARK: &[u8] = b"quota";
/// Followed by a prefix. The row has its quota.
const LIMITS: &[u8] = b"quota/limits/";
/// Followed by a prefix. The row has the written bytes and the end of its period.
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
    /// The accounts whose row is outdated.
    changed: Vec<usize>,
    /// Reused, so that a put allocates nothing.
    charges: Vec<Charge>,
}

#[derive(Debug)]
struct Account {
    period_key: Bytes,
    /// `None` until the first tick after a write.
    ends: Option<WallMs>,
    /// The prefix is no larger. It is measured only when this bound reaches a limit, so no decision depends on it.
    at_most: Size,
    is_changed: bool,
}

impl Account {
    fn new(quota: &Quota, ends: Option<WallMs>) -> Self {
        let at_most = Size { keys: u64::MAX, bytes: u64::MAX };
        Self { period_key: row_key(PERIOD, quota), ends, at_most, is_changed: false }
    }
}

impl Ledger {
    pub fn read<R: StateReader>(reader: &R) -> Result<Self, ReadFailed> {
        let Some((revision, time)) = rows::get(reader, MARK)? else { return Ok(Self::default()) };
        let prefix = |prefix: &[u8]| Some(Bytes::copy_from_slice(prefix));
        let quotas: Vec<Quota> =
            rows::get_all(reader, LIMITS, prefix)?.into_iter().map(|(_, quota)| quota).collect();
        let periods: BTreeMap<Bytes, (u64, Option<WallMs>)> =
            rows::get_all(reader, PERIOD, prefix)?.into_iter().collect();
        let account = |quota: &Quota| {
            let (written, ends) = periods.get(&quota.prefix).copied().unwrap_or_default();
            (written, Account::new(quota, ends))
        };
        let (written, accounts) = quotas.iter().map(account).unzip();
        let quotas = Quotas::of(quotas, written, revision);
        let mut ledger = Self { quotas, holders: Holders::read(reader)?, time, accounts, ..Self::default() };
        ledger.plan_tick();
        Ok(ledger)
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
            if account.ends.is_none() {
                self.next_tick = Some(WallMs(0));
            }
            self.note_changed(at);
        }
    }

    /// Another limit for written bytes begins a new period. `batch` must follow the rows of [`Self::flush`].
    pub fn set(&mut self, new: &Quota, batch: &mut WriteBatch) {
        test_assert!(self.changed.is_empty(), "the positions of changed accounts would move");
        let found = self.quotas.position(&new.prefix);
        if found.map_or(!new.limits(), |at| self.quotas.at(at) == new) {
            return;
        }
        let mut quotas: Vec<Quota> = self.quotas.iter().cloned().collect();
        let mut written = self.quotas.written.to_vec();
        let at = found.unwrap_or_else(|at| at);
        let mut period = (0, None);
        if found.is_ok() {
            let old = (written.remove(at), self.accounts.remove(at).ends);
            if quotas.remove(at).written == new.written {
                period = old;
            } else {
                rows::delete(row_key(PERIOD, new), batch);
            }
        }
        if new.limits() {
            quotas.insert(at, new.clone());
            written.insert(at, period.0);
            self.accounts.insert(at, Account::new(new, period.1));
            rows::put(row_key(LIMITS, new), new, batch);
        } else {
            rows::delete(row_key(LIMITS, new), batch);
        }
        self.quotas = Quotas::of(quotas, written, self.quotas.revision + 1);
        self.write_mark(batch);
        self.plan_tick();
    }

    /// Gives each period with writes an end, and ends those that are over.
    pub fn tick(&mut self, time: WallMs, digest: &mut RunningHash, batch: &mut WriteBatch) {
        self.time = self.time.max(time);
        for at in 0..self.accounts.len() {
            let written = self.quotas.written[at];
            let Some(rate) = self.quotas.at(at).written.filter(|_| written > 0) else { continue };
            let ends = &mut self.accounts[at].ends;
            match *ends {
                None => *ends = Some(WallMs(self.time.0.saturating_add(u64::from(rate.period_s) * 1_000))),
                Some(end) if end <= self.time => {
                    *ends = None;
                    Arc::make_mut(&mut self.quotas.written)[at] = 0;
                }
                Some(_) => continue,
            }
            digest.word(written);
            self.note_changed(at);
        }
        self.write_mark(batch);
        self.plan_tick();
    }

    /// Writes the periods that have changed. The digest has none of these rows, because members flush at different
    /// entries.
    pub fn flush(&mut self, batch: &mut WriteBatch) {
        for at in self.changed.drain(..) {
            let account = &mut self.accounts[at];
            account.is_changed = false;
            rows::put(account.period_key.clone(), &(self.quotas.written[at], account.ends), batch);
        }
    }

    fn note_changed(&mut self, at: usize) {
        if !core::mem::replace(&mut self.accounts[at].is_changed, true) {
            self.changed.push(at);
        }
    }

    fn write_mark(&self, batch: &mut WriteBatch) {
        rows::put(Bytes::from_static(MARK), &(self.quotas.revision, self.time), batch);
    }

    fn plan_tick(&mut self) {
        let running =
            self.accounts.iter().zip(self.quotas.written.iter()).filter(|(_, written)| **written > 0);
        self.next_tick = running.map(|(account, _)| account.ends.unwrap_or(WallMs(0))).min();
    }
}

const fn plus(size: Size, more: Size) -> Size {
    Size { keys: size.keys.saturating_add(more.keys), bytes: size.bytes.saturating_add(more.bytes) }
}

fn row_key(kind: &[u8], quota: &Quota) -> Bytes {
    [kind, &quota.prefix].concat().into()
}
