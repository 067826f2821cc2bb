//! The keys that a user may read and write, as disjoint ranges.

use super::interval::{Interval, is_before};
use super::{Permission, PermissionKind};
use crate::types::KeyRange;
use alloc::vec::Vec;

/// Invariant: sorted, disjoint, and with a gap between neighbours.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Intervals(Vec<Interval>);

impl Intervals {
    fn new(intervals: impl Iterator<Item = Interval>) -> Self {
        let mut all: Vec<_> = intervals.collect();
        all.sort_unstable();
        let mut merged: Vec<Interval> = Vec::new();
        for next in all {
            match merged.last_mut().filter(|last| !is_before(last.end.as_ref(), Some(&next.start))) {
                Some(last) if is_before(last.end.as_ref(), next.end.as_ref()) => last.end = next.end,
                Some(_) => {}
                None => merged.push(next),
            }
        }
        Self(merged)
    }

    fn covers(&self, wanted: &Interval) -> bool {
        let after = self.0.partition_point(|interval| interval.start <= wanted.start);
        after.checked_sub(1).is_some_and(|place| !is_before(self.0[place].end.as_ref(), wanted.end.as_ref()))
    }

    /// Whether these intervals contain every key of a set. `count` returns how many keys of the set are in a
    /// range.
    fn hold_all(&self, count: impl Fn(&[u8], Option<&[u8]>) -> u64) -> bool {
        let all = count(b"", None);
        all == 0
            || self.0.iter().map(|interval| count(&interval.start, interval.end.as_deref())).sum::<u64>()
                == all
    }
}

/// The merged permissions of a role, or of all roles of a user.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Grants {
    pub is_root: bool,
    read: Intervals,
    write: Intervals,
}

impl Grants {
    pub fn of_role(permissions: &[Permission]) -> Self {
        let merged = |allows: fn(PermissionKind) -> bool| {
            let allowing = permissions.iter().filter(|permission| allows(permission.kind));
            Intervals::new(allowing.map(|permission| Interval::of(&permission.range)))
        };
        Self { is_root: false, read: merged(PermissionKind::reads), write: merged(PermissionKind::writes) }
    }

    /// Shares the keys with `roles`, so that a long key is not copied for each user.
    pub fn of_user(is_root: bool, roles: &[&Self]) -> Self {
        let read = Intervals::new(roles.iter().flat_map(|role| &role.read.0).cloned());
        let write = Intervals::new(roles.iter().flat_map(|role| &role.write.0).cloned());
        Self { is_root, read, write }
    }

    pub fn may_read(&self, range: &KeyRange) -> bool {
        self.is_root || self.read.covers(&Interval::of(range))
    }

    /// The parts of `wanted` that the user may read, in ascending order.
    pub fn readable(&self, wanted: &Interval) -> Vec<Interval> {
        self.read.0.iter().filter_map(|interval| interval.intersection(wanted)).collect()
    }

    pub fn may_write(&self, range: &KeyRange) -> bool {
        self.is_root || self.write.covers(&Interval::of(range))
    }

    /// Checks a set of keys by counting, see [`Intervals::hold_all`].
    pub fn may_read_all(&self, count: impl Fn(&[u8], Option<&[u8]>) -> u64) -> bool {
        self.is_root || self.read.hold_all(count)
    }

    pub fn may_write_all(&self, count: impl Fn(&[u8], Option<&[u8]>) -> u64) -> bool {
        self.is_root || self.write.hold_all(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn range(key: &str, end: &str) -> KeyRange {
        KeyRange { key: Bytes::copy_from_slice(key.as_bytes()), end: Bytes::copy_from_slice(end.as_bytes()) }
    }

    fn reader(ranges: &[(&str, &str)]) -> Grants {
        let permissions: Vec<_> = ranges
            .iter()
            .map(|(key, end)| Permission { kind: PermissionKind::Read, range: range(key, end) })
            .collect();
        Grants::of_role(&permissions)
    }

    #[test]
    fn a_user_merges_its_roles_and_shares_their_keys() {
        let first = reader(&[("a", "c")]);
        let second = reader(&[("c", "")]);
        let user = Grants::of_user(false, &[&second, &first]);
        assert!(user.may_read(&range("a", "c\0")));
        let end = |grants: &Grants| grants.read.0[0].end.as_deref().map(<[u8]>::as_ptr);
        assert_eq!(end(&user), end(&second));
    }

    #[test]
    fn adjacent_permissions_cover_a_range_together() {
        let grants = reader(&[("c", "e"), ("a", "c"), ("x", ""), ("b", "b5")]);
        for (key, end) in [("a", ""), ("a", "e"), ("b", "d"), ("d9", ""), ("x", ""), ("x", "x\0")] {
            assert!(grants.may_read(&range(key, end)), "{key:?}..{end:?}");
        }
        for (key, end) in
            [("", ""), ("Z", "b"), ("a", "e\0"), ("e", ""), ("a", "\0"), ("x", "xa"), ("w", "y"), ("", "\0")]
        {
            assert!(!grants.may_read(&range(key, end)), "{key:?}..{end:?}");
        }
        assert!(!grants.may_write(&range("a", "")));
    }

    #[test]
    fn a_permission_without_an_end_covers_all_later_keys() {
        let grants = reader(&[("k", "\0"), ("m", "n")]);
        for (key, end) in [("k", "\0"), ("m", "z"), ("z", "\0")] {
            assert!(grants.may_read(&range(key, end)), "{key:?}..{end:?}");
        }
        assert!(!grants.may_read(&range("j", "\0")));
    }
}
