//! Prepares a command for the log: validates it, measures it, and encodes it. The member that receives the
//! request does this before the request reaches the log half, because the work grows with the command.

use super::duplicate_keys::Duplicates;
use super::walk::{Branches, Visitor, walk};
use super::{Command, LEASE_TTL_MAX_S, Op, Put, RequestError, TXN_DEPTH_MAX, Txn, encode_for};
use crate::kv::auth::Caller;
use crate::kv::lease::LEASE_BYTES;
use crate::storage::codec::varint_bytes;
use crate::types::{KeyRange, MemberId};
use crate::v2;
use alloc::vec::Vec;
use bytes::Bytes;
use core::convert::Infallible;

/// A command ready to be proposed: encoded once, and measured.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prepared {
    /// The framed [`Command`], see [`encode_for`].
    pub command: Bytes,
    /// Bytes that the command may add to the state store. With 0, the quota does not apply.
    pub growth_bytes: u64,
    /// Disk space of the values that the command writes again, although it does not contain them.
    pub kept_bytes: u64,
}

/// The longest encoded command. Every member accepts one of this size from another, with any flags.
pub const COMMAND_BYTES: usize = 240 << 20;

/// Validates a command: limits, duplicate keys and empty keys (etcd API error table). Needs no state.
///
/// # Errors
/// The first rule that the command breaks. Duplicate keys are checked last.
pub fn validate(command: &Command, txn_ops_max: usize) -> Result<(), RequestError> {
    match command {
        Command::Put(put) => validate_put(put),
        Command::DeleteRange(request) => validate_range(&request.range),
        Command::Txn(txn) => txn.validate(txn_ops_max),
        Command::LeaseGrant(grant) if grant.ttl_s > LEASE_TTL_MAX_S => Err(RequestError::LeaseTtlTooLarge),
        Command::LeaseGrant(_)
        | Command::LeaseRevoke(_)
        | Command::LeaseExpire(_)
        | Command::LeaseCheckpoint(_) => Ok(()),
        Command::Compact(_)
        | Command::Alarm(_)
        | Command::Publish(_)
        | Command::ConfirmLog(_)
        | Command::Superseded(_)
        | Command::AnnounceLevel(_)
        | Command::FinalizeUpgrade(_)
        | Command::V2(_)
        | Command::V2Guarded(_)
        | Command::Auth(_)
        | Command::BumpRevision(_)
        | Command::Lineage(_)
        | Command::Quota(_)
        | Command::Import(_) => Ok(()),
    }
}

impl Txn {
    /// As [`validate`], for a txn that may never become a command.
    ///
    /// # Errors
    /// The first exceeded limit or invalid op, or else a duplicate key.
    pub fn validate(&self, ops_max: usize) -> Result<(), RequestError> {
        walk(self, &mut Shape { budgets: alloc::vec![ops_max] })?;
        walk(self, &mut Duplicates::default())
    }
}

fn validate_range(range: &KeyRange) -> Result<(), RequestError> {
    if range.key.is_empty() { Err(RequestError::EmptyKey) } else { Ok(()) }
}

fn validate_put(put: &Put) -> Result<(), RequestError> {
    if put.key.is_empty() {
        Err(RequestError::EmptyKey)
    } else if put.ignore_value && !put.value.is_empty() {
        Err(RequestError::ValueProvided)
    } else if put.ignore_lease && put.lease.0 != 0 {
        Err(RequestError::LeaseProvided)
    } else {
        Ok(())
    }
}

/// Measures and encodes a command.
#[must_use]
pub fn prepare(caller: Caller, command: &Command) -> Prepared {
    Prepared { command: encode_for(caller, command), growth_bytes: growth_bytes(command), kept_bytes: 0 }
}

/// The size that `--max-request-bytes` limits: that of the message in etcd's log. This message wraps the
/// request in one field and adds a header with an id. The id starts with the low 16 bits of the member id,
/// and its encoded length depends on its value.
pub(crate) fn raft_request_bytes(member: MemberId, request_bytes: usize) -> usize {
    const TAG: usize = 1;
    const HEADER_TAG: usize = 2;
    let id = member.0 << 48 | 1 << 47;
    let id_field = TAG + varint_bytes(id);
    let header = HEADER_TAG + varint_bytes(id_field as u64) + id_field;
    header + TAG + varint_bytes(request_bytes as u64) + request_bytes
}

/// Bytes that a command may add to the store, approximately as etcd counts them. Of a txn, only the larger
/// branch counts.
#[must_use]
pub fn growth_bytes(command: &Command) -> u64 {
    match command {
        Command::Put(_) | Command::Txn(_) => sum_over_puts(command, put_bytes),
        Command::V2(request) => request.growth_bytes(),
        Command::V2Guarded(guarded) => match &guarded.change {
            v2::GuardedChange::Key { request, .. } => request.growth_bytes(),
            v2::GuardedChange::Auth(change) if change.grows() => v2::NODE_BYTES + 2 * change.bytes() as u64,
            v2::GuardedChange::Auth(_) => 0,
        },
        Command::LeaseGrant(_) => LEASE_BYTES,
        Command::LeaseRevoke(_) | Command::LeaseExpire(_) | Command::LeaseCheckpoint(_) => 0,
        Command::DeleteRange(_)
        | Command::Compact(_)
        | Command::Alarm(_)
        | Command::Publish(_)
        | Command::ConfirmLog(_)
        | Command::Superseded(_)
        | Command::AnnounceLevel(_)
        | Command::FinalizeUpgrade(_)
        | Command::Auth(_)
        | Command::BumpRevision(_)
        | Command::Lineage(_)
        | Command::Quota(_)
        | Command::Import(_) => 0,
    }
}

/// The sum of `bytes` over the puts of a command. Of a txn, only the larger branch counts.
pub(crate) fn sum_over_puts(command: &Command, bytes: impl Fn(&Put) -> u64) -> u64 {
    match command {
        Command::Put(put) => bytes(put),
        Command::Txn(txn) => {
            let mut growth = Growth { bytes, open: Vec::new(), whole: 0 };
            let Ok(()) = walk(txn, &mut growth);
            growth.whole
        }
        _ => 0,
    }
}

fn put_bytes(put: &Put) -> u64 {
    const ROW: u64 = 48;
    ROW + (put.key.len() + put.value.len()) as u64
}

/// Validates the ops and limits of a txn and of all txns nested in it.
struct Shape {
    /// The remaining ops for each open txn, outermost first.
    budgets: Vec<usize>,
}

impl Visitor<'_> for Shape {
    type Error = RequestError;

    /// A txn uses as much of the op limit as the longest of its three lists (compares, success, failure). Its
    /// nested txns may use the rest of the limit. So a small limit also bounds the nesting depth. With a
    /// large limit, `TXN_DEPTH_MAX` bounds the depth.
    fn enter(&mut self, txn: &Txn) -> Result<Branches, RequestError> {
        let budget = self.budgets.last().copied().unwrap_or(0);
        let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
        if ops > budget || self.budgets.len() > TXN_DEPTH_MAX {
            return Err(RequestError::TooManyOps);
        }
        if txn.compare.iter().any(|compare| compare.range.key.is_empty()) {
            return Err(RequestError::EmptyKey);
        }
        self.budgets.push(budget - ops);
        Ok(Branches::Both)
    }

    fn op(&mut self, op: &Op) -> Result<(), RequestError> {
        match op {
            Op::Range(request) => validate_range(&request.range),
            Op::Put(put) => validate_put(put),
            Op::DeleteRange(request) => validate_range(&request.range),
            Op::Txn(_) => Ok(()),
        }
    }

    fn leave(&mut self) -> Result<(), RequestError> {
        self.budgets.pop();
        Ok(())
    }
}

struct Growth<F> {
    bytes: F,
    /// For each open txn, innermost last: bytes of the current branch, and of the other one.
    open: Vec<(u64, u64)>,
    whole: u64,
}

impl<F> Growth<F> {
    fn innermost(&mut self) -> &mut (u64, u64) {
        self.open.last_mut().expect("every operation is in an open txn")
    }
}

impl<F: Fn(&Put) -> u64> Visitor<'_> for Growth<F> {
    type Error = Infallible;

    fn enter(&mut self, _: &Txn) -> Result<Branches, Infallible> {
        self.open.push((0, 0));
        Ok(Branches::Both)
    }

    fn second_branch(&mut self) -> Result<(), Infallible> {
        let (walked, other) = self.innermost();
        core::mem::swap(walked, other);
        Ok(())
    }

    fn op(&mut self, op: &Op) -> Result<(), Infallible> {
        if let Op::Put(put) = op {
            self.innermost().0 += (self.bytes)(put);
        }
        Ok(())
    }

    fn leave(&mut self) -> Result<(), Infallible> {
        let (walked, other) = self.open.pop().expect("a txn is open");
        let larger = walked.max(other);
        match self.open.last_mut() {
            Some((outer, _)) => *outer += larger,
            None => self.whole = larger,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measured: etcd 3.7.1 with default limits accepts these sizes and rejects one byte more.
    #[test]
    fn largest_request_has_the_same_size_as_in_etcd() {
        let put_of_k = |value: usize| 7 + value;
        for (member, value) in [
            (0x5663_7616_80a7_c179, 1_572_839),
            (0xe35e_bf91_6691_774e, 1_572_840),
            (0x31ac_3508_ac80_2ae6, 1_572_840),
        ] {
            assert_eq!(raft_request_bytes(MemberId(member), put_of_k(value)), 1_572_864, "member {member:x}");
        }
    }

    #[test]
    fn txn_growth_counts_the_larger_branch_of_each_nested_txn() {
        let put = |value: usize| {
            Op::Put(Put { key: "k".into(), value: alloc::vec![0; value].into(), ..Put::default() })
        };
        let txn = |success, failure| Txn { success, failure, ..Txn::default() };
        let inner = || Op::Txn(txn(alloc::vec![put(50)], alloc::vec![put(10), put(10)]));
        let outer = |more| Command::Txn(txn(alloc::vec![inner(), put(1)], alloc::vec![put(more), inner()]));
        let of = |values: &[usize]| values.iter().map(|value| 48 + 1 + *value as u64).sum::<u64>();
        assert_eq!(growth_bytes(&outer(0)), of(&[10, 10, 1]));
        assert_eq!(growth_bytes(&outer(2)), of(&[2, 10, 10]));
        assert_eq!(growth_bytes(&Command::Txn(Txn::default())), 0);
    }

    #[test]
    fn varint_has_seven_bits_per_byte() {
        for (value, bytes) in [(0, 1), (1, 1), (127, 1), (128, 2), (16_383, 2), (16_384, 3), (u64::MAX, 10)] {
            assert_eq!(varint_bytes(value), bytes, "{value}");
        }
    }
}
