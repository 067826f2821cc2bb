//! Quotas: limits for the keys with a prefix, so that one team cannot fill the store of all.
//!
//! A command that would exceed a limit is rejected when it is applied, so all members decide alike. Each quota whose
//! prefix a key has applies to it. The index and the v2 tree know the size of each prefix. Only the written bytes and
//! the holders of leases need a ledger.
//!
//! A put carries no time. So the leader proposes [`QuotaChange::Tick`] when a period must begin or end:
//!
//! ```text
//!  put put   Tick         put put rejected        Tick             put   Tick
//!  ──────────│ the period gets its end ───────────│ written = 0 ─────────│ ..
//! ```

pub(crate) mod growth;
mod leases;
pub(crate) mod ledger;

use crate::kv::auth::Interval;
use crate::kv::browse::Size;
use crate::storage::StateReader;
use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;
use growth::{Charge, Contents, Growth};
use serde::{Deserialize, Serialize};

/// Bytes that a put counts as written besides its key and its encoded value. No encoded key-value has more overhead.
pub const PUT_BYTES: u64 = 64;
/// The longest period, in seconds.
pub const PERIOD_MAX_S: u32 = 86_400;
/// Bytes that a quota counts against [`crate::command::SizeLimit::QUOTAS`] besides its prefix.
const QUOTA_BYTES: usize = 64;

/// The limits of one prefix. It is in the log, in the state store and in backups, so its fields never change.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Also matches the paths of v2 nodes. The empty prefix matches everything.
    pub prefix: Bytes,
    /// Encoded bytes of the existing keys with their newest values.
    pub bytes: Option<u64>,
    /// The number of existing keys.
    pub keys: Option<u64>,
    /// Bounds the history, which only a compaction frees.
    pub written: Option<Rate>,
}

/// A limit for the bytes that puts write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rate {
    /// Keys and values, and [`PUT_BYTES`] for each put.
    pub bytes: u64,
    /// From 1 to [`PERIOD_MAX_S`].
    pub period_s: u32,
}

/// Stored in the log, so variants are append-only.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum QuotaChange {
    /// Replaces the quota of this prefix. A quota without limits is removed.
    Set(Quota),
    /// Proposed by the leader, with the cluster's time. Begins and ends the periods that are due.
    Tick,
}

/// The reason why a quota rejects a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exceeded {
    /// The prefix of the quota.
    pub prefix: Bytes,
    /// The limit that the command would exceed.
    pub limit: ExceededLimit,
}

/// A limit of a [`Quota`], with its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExceededLimit {
    /// [`Quota::bytes`]
    Bytes(u64),
    /// [`Quota::keys`]
    Keys(u64),
    /// [`Quota::written`]
    Written(Rate),
    /// The leases that one user may hold.
    Leases(u64),
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the quota of the prefix \"{}\" allows ", self.prefix.escape_ascii())?;
        match self.limit {
            ExceededLimit::Bytes(bytes) => write!(f, "{bytes} bytes; delete keys"),
            ExceededLimit::Keys(1) => write!(f, "1 key; delete it"),
            ExceededLimit::Keys(keys) => write!(f, "{keys} keys; delete keys"),
            ExceededLimit::Written(Rate { bytes, period_s }) => {
                write!(f, "{bytes} written bytes in {period_s} s; write less")
            }
            ExceededLimit::Leases(1) => write!(f, "1 lease for each user; revoke yours"),
            ExceededLimit::Leases(leases) => write!(f, "{leases} leases for each user; revoke leases"),
        }?;
        write!(f, ", or ask root for a higher quota")
    }
}

impl Quota {
    /// Whether the quota has any limit.
    #[must_use]
    pub const fn limits(&self) -> bool {
        self.bytes.is_some() || self.keys.is_some() || self.written.is_some()
    }

    /// The keys with the prefix.
    #[must_use]
    pub fn interval(&self) -> Interval {
        Interval::with_prefix(&self.prefix)
    }

    fn exceeded(&self, limit: ExceededLimit) -> Arc<Exceeded> {
        Arc::new(Exceeded { prefix: self.prefix.clone(), limit })
    }

    /// A prefix that is above a lowered limit may still shrink, and keep its size.
    fn check_size(&self, before: Size, after: Size) -> Result<(), Arc<Exceeded>> {
        let broken =
            |limit: Option<u64>, before, after| limit.filter(|limit| after > *limit && after > before);
        let keys = broken(self.keys, before.keys, after.keys).map(ExceededLimit::Keys);
        let bytes = broken(self.bytes, before.bytes, after.bytes).map(ExceededLimit::Bytes);
        keys.or(bytes).map_or(Ok(()), |limit| Err(self.exceeded(limit)))
    }
}

/// A quota with the present use of each limit.
#[derive(Clone, Copy, Debug)]
pub struct Usage<'a> {
    /// The prefix and the limits.
    pub quota: &'a Quota,
    /// The keys and v2 nodes with the prefix.
    pub size: Size,
    /// Bytes in the current period; 0 without [`Quota::written`].
    pub written: u64,
}

/// All quotas, as a view has them. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub struct Quotas {
    /// Sorted by prefix. Each has the position of the longest other prefix that its own begins with.
    sorted: Arc<Vec<(Quota, Option<usize>)>>,
    /// The bytes of each quota's current period.
    written: Arc<Vec<u64>>,
    /// The quotas that have rejected their last write. Members may differ in this: it only tells which commands
    /// are worth a check before they are proposed.
    rejecting: Arc<BTreeSet<usize>>,
    revision: u64,
}

impl Quotas {
    /// `quotas` must be sorted by prefix.
    fn of(quotas: Vec<Quota>, written: Vec<u64>, revision: u64) -> Self {
        let mut sorted = Vec::with_capacity(quotas.len());
        for quota in quotas {
            let outer = innermost(&sorted, &quota.prefix);
            sorted.push((quota, outer));
        }
        Self { sorted: Arc::new(sorted), written: Arc::new(written), rejecting: Arc::default(), revision }
    }

    /// Ordered by prefix.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Quota> {
        self.sorted.iter().map(|(quota, _)| quota)
    }

    /// Whether no prefix has a quota.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sorted.is_empty()
    }

    /// Rises with each change of a quota; 0 if there never was one.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The size of all quotas after this change, if it adds one. Otherwise 0.
    pub(crate) fn bytes_with(&self, new: &Quota) -> u64 {
        let is_added = new.limits() && self.position(&new.prefix).is_err();
        let all = self.iter().chain([new]).map(|quota| (QUOTA_BYTES + quota.prefix.len()) as u64);
        if is_added { all.sum() } else { 0 }
    }

    pub(crate) fn usage<'a, R: StateReader>(
        &'a self,
        contents: Contents<'a, R>,
    ) -> impl Iterator<Item = Usage<'a>> {
        let usage = move |(quota, &written)| Usage { quota, size: contents.size(quota), written };
        self.iter().zip(self.written.iter()).map(usage)
    }

    /// Whether a quota of this key has rejected its last write.
    pub(crate) fn is_rejecting(&self, key: &[u8]) -> bool {
        !self.rejecting.is_empty() && self.covering(key).any(|at| self.rejecting.contains(&at))
    }

    /// Decides as `Ledger::admit` does, but counts nothing.
    pub(crate) fn check<R: StateReader>(&self, growth: &Growth<'_, R>) -> Result<(), Arc<Exceeded>> {
        let mut charges = Vec::new();
        growth.charges(self, &mut charges);
        charges.iter().try_for_each(|charge| {
            self.check_written(charge)?;
            let quota = self.at(charge.at);
            let before = growth.contents.size(quota);
            quota.check_size(before, growth.size_after(quota, before))
        })
    }

    fn check_written(&self, charge: &Charge) -> Result<(), Arc<Exceeded>> {
        let quota = self.at(charge.at);
        let written = self.written[charge.at].saturating_add(charge.written);
        match quota.written {
            Some(rate) if written > rate.bytes => Err(quota.exceeded(ExceededLimit::Written(rate))),
            _ => Ok(()),
        }
    }

    fn at(&self, position: usize) -> &Quota {
        &self.sorted[position].0
    }

    fn position(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.sorted.binary_search_by(|(quota, _)| quota.prefix[..].cmp(prefix))
    }

    /// The positions of the quotas that apply to a key, from the longest prefix to the shortest.
    fn covering(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        core::iter::successors(innermost(&self.sorted, key), |at| self.sorted[*at].1)
    }
}

/// The position of the longest prefix of `key`. Everything that sorts between a prefix and its key has this prefix, too.
fn innermost(sorted: &[(Quota, Option<usize>)], key: &[u8]) -> Option<usize> {
    let last = sorted.partition_point(|(quota, _)| quota.prefix[..] <= *key).checked_sub(1);
    core::iter::successors(last, |at| sorted[*at].1).find(|at| key.starts_with(&sorted[*at].0.prefix))
}
