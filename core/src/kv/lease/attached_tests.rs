//! Compares the attached keys with a map, and checks the bounds on zones and chunks.

use super::*;
use crate::kv::lease::Lease;
use crate::kv::lease::table::LeaseTable;
use crate::kv::lease::zones::ZONE_KEYS_MAX;
use crate::kv::mvcc::index::Version;
use crate::kv::mvcc::revision_id::first_of;
use crate::types::{LogIndex, Revision, RevisionId};
use alloc::{collections::BTreeMap, format};
use core::ops::Range;
use proptest::prelude::*;
use proptest::sample::select;

const NO_LEASE: LeaseId = LeaseId(0);
const LEASES: [LeaseId; 4] = [LeaseId(i64::MIN), LeaseId(1), LeaseId(2), LeaseId(i64::MAX)];

fn key(number: u64) -> Vec<u8> {
    format!("/events/{number:020}").into_bytes()
}

fn scattered(number: u64) -> u64 {
    let number = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}

/// An index and a table of leases, changed as the store changes them.
#[derive(Clone, Default)]
struct Subject {
    index: Index,
    table: LeaseTable,
    revision: Revision,
}

impl Subject {
    fn grant(&mut self, lease: LeaseId) {
        self.table.set(lease, Lease { ttl_s: 60, granted: LogIndex(1), remaining_s: None });
    }

    /// `None` deletes the key.
    fn write(&mut self, key: &[u8], lease: Option<LeaseId>) {
        self.revision = self.revision.next();
        let id = first_of(self.revision);
        let to = lease.unwrap_or(NO_LEASE);
        let version = Version {
            id,
            saved: 0,
            checksum: 0,
            length: 1,
            create: id.main,
            number: lease.is_some().into(),
            lease: to,
        };
        let from = self.index.push(key, |before| (version, before.map(|before| before.lease)));
        self.table.move_key(&self.index, key, from, to);
    }

    /// Removes a deleted key from the index, as a compaction does.
    fn compact(&mut self, key: &[u8]) {
        self.index.remove_versions(key, RevisionId::default()..first_of(self.revision.next()));
    }

    fn restart(&mut self) {
        self.table = LeaseTable::of(self.table.iter().collect());
        self.table.attach_all(&self.index).expect("all leases exist");
    }

    fn keys(&self, lease: LeaseId) -> Vec<Vec<u8>> {
        self.table.keys(&self.index).of(lease).map(|record| record.key().to_vec()).collect()
    }

    fn zones(&self) -> u64 {
        self.table.attachments().zones.intervals().count() as u64
    }

    fn chunks(&self) -> u64 {
        self.table.attachments().chunks.sum().entries
    }
}

type Model = BTreeMap<Vec<u8>, LeaseId>;

#[derive(Clone, Debug)]
enum Step {
    /// Puts every nth key of an interval, in descending order if the flag is set.
    Put(Range<u64>, usize, bool, LeaseId),
    /// Deletes every nth key of an interval, and compacts the keys if the flag is set.
    Delete(Range<u64>, usize, bool),
    Revoke(LeaseId),
    Restart,
}

const MODEL_KEYS: u64 = 1_500;

fn step() -> impl Strategy<Value = Step> {
    let keys = || (0..MODEL_KEYS, select(&[1, 3, 20, 100, 900][..])).prop_map(|(at, keys)| at..at + keys);
    let nth = || select(&[1, 1, 2, 7, 50][..]);
    let lease = prop_oneof![1 => Just(NO_LEASE), 3 => select(&LEASES[..])];
    prop_oneof![
        10 => (keys(), nth(), any::<bool>(), lease).prop_map(|(keys, nth, back, to)| Step::Put(keys, nth, back, to)),
        5 => (keys(), nth(), any::<bool>()).prop_map(|(keys, nth, compacts)| Step::Delete(keys, nth, compacts)),
        1 => select(&LEASES[..]).prop_map(Step::Revoke),
        1 => Just(Step::Restart),
    ]
}

fn take(step: Step, subject: &mut Subject, model: &mut Model) {
    match step {
        Step::Put(numbers, nth, is_descending, lease) => {
            let mut keys: Vec<_> = numbers.step_by(nth).map(key).collect();
            if is_descending {
                keys.reverse();
            }
            for key in keys {
                subject.write(&key, Some(lease));
                model.insert(key, lease);
            }
        }
        Step::Delete(numbers, nth, compacts) => {
            for key in numbers.step_by(nth).map(key) {
                if model.remove(&key).is_some() {
                    subject.write(&key, None);
                }
                if compacts {
                    subject.compact(&key);
                }
            }
        }
        Step::Revoke(lease) => {
            subject.keys(lease).iter().for_each(|key| subject.write(key, None));
            subject.table.remove(lease);
            subject.grant(lease);
            model.retain(|_, of| *of != lease);
        }
        Step::Restart => subject.restart(),
    }
}

fn assert_equal(subject: &Subject, model: &Model, bounds: &[u64]) {
    subject.table.check_invariants(&subject.index);
    let attached = subject.table.keys(&subject.index);
    let all = model.iter().filter(|(_, lease)| **lease != NO_LEASE).map(|(key, lease)| (*lease, key.clone()));
    let mut found: Vec<_> = attached.all().map(|(lease, record)| (lease, record.key().to_vec())).collect();
    found.sort_by(|a, b| a.1.cmp(&b.1));
    assert!(found.into_iter().eq(all));
    for lease in LEASES {
        let keys: Vec<_> = model.iter().filter(|(_, of)| **of == lease).map(|(key, _)| key.clone()).collect();
        assert_eq!(subject.keys(lease), keys);
        assert_eq!(subject.table.key_bytes(lease), keys.iter().map(|key| key.len() as u64).sum::<u64>());
        assert_eq!(attached.count(lease, b"", None), keys.len() as u64);
        for pair in bounds.windows(2) {
            let start = key(pair[0]);
            let end = key(pair[1]);
            let expected = keys.iter().filter(|key| start <= **key && **key < end).count();
            assert_eq!(attached.count(lease, &start, Some(&end)), expected as u64);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn attached_keys_equal_a_map(
        steps in prop::collection::vec((step(), prop::collection::vec(0..2 * MODEL_KEYS, 12)), 1..40),
    ) {
        let mut subject = Subject::default();
        let mut model = Model::new();
        LEASES.into_iter().for_each(|lease| subject.grant(lease));
        for (step, bounds) in steps {
            let reader = subject.clone();
            let before = model.clone();
            take(step, &mut subject, &mut model);
            assert_equal(&subject, &model, &bounds);
            assert_equal(&reader, &before, &bounds[..2]);
        }
    }
}

#[test]
fn a_zone_that_spans_chunks_is_counted_once() {
    let mut subject = Subject::default();
    let mut model = Model::new();
    LEASES.into_iter().for_each(|lease| subject.grant(lease));
    take(Step::Put(0..2_000, 1, false, LEASES[1]), &mut subject, &mut model);
    for first in (0..2_000).step_by(20) {
        take(Step::Delete(first..first + 19, 1, true), &mut subject, &mut model);
    }
    // New zones make the member merge the old ones, which have shrunk.
    take(Step::Put(2_000..6_000, 1, false, LEASES[2]), &mut subject, &mut model);
    assert_equal(&subject, &model, &(0..2_000).step_by(10).collect::<Vec<_>>());
}

/// With its entries in two trees and its bound, a zone takes about 220 bytes, and a chunk about 110.
#[test]
fn many_keys_share_a_zone_and_a_chunk() {
    const KEYS: u64 = 20_000;
    let orders: [fn(u64) -> u64; 3] = [scattered, |number| number, |number| KEYS - number];
    for (order, per_lease) in orders.into_iter().flat_map(|order| [(order, 1_000), (order, KEYS)]) {
        let mut subject = Subject::default();
        for number in 0..KEYS {
            let lease = LeaseId((1 + number / per_lease).cast_signed());
            subject.grant(lease);
            subject.write(&key(order(number)), Some(lease));
        }
        for _ in 0..2 {
            subject.table.check_invariants(&subject.index);
            let zones = subject.zones();
            let chunks = subject.chunks();
            assert!(zones <= KEYS / 55 && chunks <= KEYS / 90, "{zones} zones, {chunks} chunks");
            subject.restart();
        }
    }
}

#[test]
fn keys_without_a_lease_do_not_lengthen_a_scan() {
    let mut subject = Subject::default();
    subject.grant(LEASES[1]);
    let ends = [key(0), key(u64::MAX)];
    ends.iter().for_each(|key| subject.write(key, Some(LEASES[1])));
    (1..40 * ZONE_KEYS_MAX).for_each(|number| subject.write(&key(scattered(number)), Some(NO_LEASE)));
    // This also checks the size of each zone.
    subject.table.check_invariants(&subject.index);
    assert_eq!((subject.keys(LEASES[1]), subject.zones()), (ends.into(), 2));
}

#[test]
fn zones_do_not_pile_up_as_keys_come_and_go() {
    const LIVE: u64 = 2_000;
    let mut subject = Subject::default();
    subject.grant(LEASES[1]);
    for number in 0..20 * LIVE {
        subject.write(&key(number), Some(LEASES[1]));
        if let Some(old) = number.checked_sub(LIVE) {
            subject.write(&key(old), None);
            subject.compact(&key(old));
        }
    }
    subject.table.check_invariants(&subject.index);
    assert!(subject.zones() <= LIVE / 40, "{} zones", subject.zones());
}

#[test]
fn a_start_reports_a_key_whose_lease_is_missing() {
    let mut subject = Subject::default();
    subject.grant(LEASES[1]);
    subject.write(&key(7), Some(LEASES[2]));
    assert_eq!(subject.table.attach_all(&subject.index), Err(key(7).into()));
}
