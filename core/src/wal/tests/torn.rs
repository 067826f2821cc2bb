//! Tests of crashes and disk corruption: synced data survives or its loss is detected, unsynced data is cut
//! off.

use super::*;
use crate::wal::record::{RECORDS_START, SECTOR};

/// The disk before a write, and the bytes of the write with their position.
struct Unsynced {
    before: Disk,
    after: Disk,
    segment: SegmentId,
    from: usize,
    to: usize,
}

impl Unsynced {
    fn new(before: &Disk, ops: &[WalOp]) -> Self {
        let mut after = before.clone();
        after.apply(ops);
        let Some(WalOp::WriteAt { segment, offset, bytes }) =
            ops.iter().rev().find(|op| matches!(op, WalOp::WriteAt { .. }))
        else {
            panic!("no write in {ops:?}")
        };
        let mut before = before.clone();
        let last = ops.iter().rposition(|op| matches!(op, WalOp::WriteAt { .. })).unwrap();
        before.apply(&ops[..last]);
        let from = usize::try_from(*offset).unwrap();
        Self { before, after, segment: *segment, from, to: from + bytes.len() }
    }

    /// Writes only the bytes in `range` to the disk.
    fn landed(&self, range: core::ops::Range<usize>, disk: &mut Disk) {
        let file = disk.files.get_mut(&self.segment).unwrap();
        file[range.clone()].copy_from_slice(&self.after.files[&self.segment][range]);
    }

    /// All subsets of the write's sectors that may have reached the disk.
    fn sector_subsets(&self) -> impl Iterator<Item = Disk> {
        let sectors: Vec<_> = (self.from / SECTOR..self.to.div_ceil(SECTOR))
            .map(|sector| (sector * SECTOR).max(self.from)..((sector + 1) * SECTOR).min(self.to))
            .filter(|range| {
                self.before.files[&self.segment][range.clone()]
                    != self.after.files[&self.segment][range.clone()]
            })
            .collect();
        assert!((2..=12).contains(&sectors.len()), "{} sectors", sectors.len());
        (0_u32..1 << sectors.len()).map(move |subset| {
            let mut disk = self.before.clone();
            for (_, range) in sectors.iter().enumerate().filter(|(sector, _)| subset >> sector & 1 == 1) {
                self.landed(range.clone(), &mut disk);
            }
            disk
        })
    }

    fn prefixes(&self) -> impl Iterator<Item = Disk> {
        (self.from..=self.to).map(|end| {
            let mut disk = self.before.clone();
            self.landed(self.from..end, &mut disk);
            disk
        })
    }
}

/// Recovers twice, expects `synced` and a prefix of `unsynced`, then continues the log and checks that no cut
/// entry returns.
fn assert_torn_tail(disk: &Disk, synced: &[Entry], unsynced: &[Entry]) -> usize {
    let recovered = disk.recover().unwrap_or_else(|damage| panic!("{damage}"));
    assert_eq!(summary(&recovered), summary(&disk.recover().unwrap()));
    let kept = recovered.entries.len() - synced.len();
    assert_eq!(recovered.entries[..synced.len()], *synced);
    assert_eq!(recovered.entries[synced.len()..], unsynced[..kept]);

    let mut disk = disk.clone();
    let mut planner = recovered.planner;
    write(&mut planner, &mut disk);
    let next = planner.end().index.0 + 1;
    let later = [entry(7, next, 40), entry(7, next + 1, 40)];
    for entry in &later {
        planner.append(&Record::Entry(entry.clone()));
        write(&mut planner, &mut disk);
    }
    let again = disk.recover().unwrap_or_else(|damage| panic!("after the cut: {damage}"));
    assert_eq!(again.torn_tail, None);
    assert_eq!(again.incarnation, recovered.incarnation.next());
    assert_eq!(again.entries[..recovered.entries.len()], *recovered.entries);
    assert_eq!(again.entries[recovered.entries.len()..], later);
    kept
}

/// A write of six sectors to a log whose last sync is recorded.
fn batch(is_encrypted: bool) -> (Unsynced, Vec<Entry>, Vec<Entry>) {
    let (mut planner, mut disk) = started_as(is_encrypted);
    planner.append(&Record::Entry(entry(1, 3, 300)));
    write(&mut planner, &mut disk);
    planner.idle();
    write(&mut planner, &mut disk);
    let synced = [founders(), vec![entry(1, 3, 300)]].concat();
    let unsynced =
        vec![entry(1, 4, 10), entry(1, 5, 700), entry(1, 6, 30), entry(1, 7, 600), entry(1, 8, 500)];
    for entry in &unsynced {
        planner.append(&Record::Entry(entry.clone()));
    }
    let (_, ops) = planner.seal().unwrap();
    (Unsynced::new(&disk, &ops), synced, unsynced)
}

#[test]
fn every_prefix_of_an_unsynced_write_is_a_torn_tail() {
    for is_encrypted in [false, true] {
        let (batch, synced, unsynced) = batch(is_encrypted);
        let kept: Vec<usize> =
            batch.prefixes().map(|disk| assert_torn_tail(&disk, &synced, &unsynced)).collect();
        assert!(kept.is_sorted());
        assert_eq!((kept[0], kept[kept.len() - 1]), (0, unsynced.len()));
    }
}

#[test]
fn every_sector_subset_of_a_write_is_a_torn_tail() {
    for is_encrypted in [false, true] {
        let (batch, synced, unsynced) = batch(is_encrypted);
        let seen: alloc::collections::BTreeSet<usize> =
            batch.sector_subsets().map(|disk| assert_torn_tail(&disk, &synced, &unsynced)).collect();
        assert!(seen.len() >= 4, "{seen:?}");
    }
}

#[test]
fn every_sector_subset_of_a_new_segment_is_torn() {
    let (mut planner, mut disk) = started();
    planner.append(&Record::Entry(entry(1, 3, 3_000)));
    write(&mut planner, &mut disk);
    let synced = [founders(), vec![entry(1, 3, 3_000)]].concat();
    let unsynced = vec![entry(1, 4, 500), entry(1, 5, 600)];
    for entry in &unsynced {
        planner.append(&Record::Entry(entry.clone()));
    }
    let (_, ops) = planner.seal().unwrap();
    let batch = Unsynced::new(&disk, &ops);
    assert_eq!((batch.segment, batch.from), (SegmentId(2), 0));
    for disk in batch.sector_subsets() {
        assert_torn_tail(&disk, &synced, &unsynced);
    }
}

#[test]
fn every_sector_subset_of_a_reused_segment_is_torn() {
    let (mut planner, mut disk) = started();
    let mut synced = founders();
    let mut index = 3;
    // Until the next segment contains old records.
    while index < 8 {
        let next = entry(1, index, 3_000);
        planner.append(&Record::Entry(next.clone()));
        synced.push(next);
        planner.release(LogIndex(index - 1));
        write(&mut planner, &mut disk);
        index += 1;
    }
    let current = *disk.files.keys().nth(disk.files.len() - 2).unwrap();
    let spare = *disk.files.keys().last().unwrap();
    assert!(current < spare && disk.files[&spare].iter().any(|byte| *byte != 0));
    let unsynced = vec![entry(1, index, 1_000), entry(1, index + 1, 900)];
    for entry in &unsynced {
        planner.append(&Record::Entry(entry.clone()));
    }
    let synced: Vec<Entry> = synced.into_iter().filter(|entry| entry.id.index >= planner.first()).collect();
    let (_, ops) = planner.seal().unwrap();
    let batch = Unsynced::new(&disk, &ops);
    assert_eq!(batch.from, 0, "the batch begins the recycled segment");
    for disk in batch.sector_subsets() {
        assert_torn_tail(&disk, &synced, &unsynced);
    }
}

#[test]
fn torn_first_write_leaves_an_empty_log() {
    let (_, ops) = bootstrap().planner.seal().unwrap();
    let batch = Unsynced::new(&Disk::default(), &ops);
    let mut whole = 0;
    for disk in batch.sector_subsets() {
        match disk.recover() {
            Ok(recovered) => {
                assert_eq!(recovered.entries, founders());
                whole += 1;
            }
            Err(damage) => assert_eq!(damage, WalDamage::Empty),
        }
    }
    assert_eq!(whole, 3, "one copy of the preamble is enough");
    assert_eq!(Disk::default().recover().unwrap_err(), WalDamage::Empty);
}

#[test]
fn torn_write_after_a_cut_is_cut_too() {
    let (batch, synced, _) = batch(false);
    for torn in batch.sector_subsets().filter(|disk| disk.recover().unwrap().torn_tail.is_some()).step_by(5) {
        let (_, ops) = torn.recover().unwrap().planner.seal().unwrap();
        let fresh = Unsynced::new(&torn, &ops);
        for disk in fresh.sector_subsets() {
            let again = disk.recover().unwrap_or_else(|damage| panic!("{damage}"));
            assert_eq!(again.entries[..synced.len()], *synced);
            assert_torn_tail(&disk, &again.entries, &[]);
        }
    }
}

#[test]
fn log_survives_many_torn_starts_in_a_row() {
    let start = |disk: &Disk| Unsynced::new(disk, &disk.recover().unwrap().planner.seal().unwrap().1);
    let (batch, ..) = batch(false);
    let mut torn = batch.sector_subsets().find(|disk| disk.recover().unwrap().torn_tail.is_some()).unwrap();
    let entries = torn.recover().unwrap().entries;
    for _ in 0..10 {
        let fresh = start(&torn);
        torn = fresh.before.clone();
        fresh.landed(0..RECORDS_START, &mut torn);
    }
    let last = start(&torn);
    assert!(last.to > RECORDS_START + SECTOR, "the torn tails must fill more than one sector");
    for disk in last.sector_subsets() {
        assert_torn_tail(&disk, &entries, &[]);
    }
}

/// Three synced segments. All writes except the last are recorded as synced. Returns the newest recorded
/// position.
fn long_log() -> (Disk, SegmentId, usize) {
    long_log_as(false)
}

pub(super) fn long_log_as(is_encrypted: bool) -> (Disk, SegmentId, usize) {
    let (mut planner, mut disk) = started_as(is_encrypted);
    for index in 3..9 {
        planner.append(&Record::Entry(entry(1, index, 1_200)));
        write(&mut planner, &mut disk);
    }
    planner.idle();
    let ops = write(&mut planner, &mut disk);
    let Some(WalOp::WriteAt { segment, offset, .. }) = ops.first() else { panic!("{ops:?}") };
    assert_eq!(disk.files.len(), 3);
    (disk, *segment, usize::try_from(*offset).unwrap())
}

/// The end of each segment's records. Later bytes have no meaning.
fn written(disk: &Disk, last: SegmentId, mark: usize) -> Vec<(SegmentId, usize)> {
    let end =
        |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| (at + 1).next_multiple_of(8));
    disk.files
        .iter()
        .map(|(segment, bytes)| (*segment, if *segment == last { mark } else { end(bytes) }))
        .collect()
}

#[test]
fn every_flipped_bit_of_synced_data_is_detected() {
    flip_below_the_synced_mark(long_log());
}

/// Flips every relevant bit, one at a time.
pub(super) fn flip_below_the_synced_mark((mut disk, last, mark): (Disk, SegmentId, usize)) {
    let clean = disk.recover().unwrap();
    let mut flips = 0;
    for (segment, end) in written(&disk, last, mark) {
        for at in RECORDS_START..end {
            // Flips every bit of the headers and of one record's body, and one bit of every other byte.
            let bits = if at % 1_024 < 64 || at < 4_800 { 0..8 } else { at % 8..at % 8 + 1 };
            for bit in bits {
                disk.files.get_mut(&segment).unwrap()[at] ^= 1 << bit;
                match disk.recover() {
                    Err(WalDamage::Corrupt { segment: named, offset, .. }) => {
                        assert!(
                            named == segment && offset <= at as u64 && offset + 1_300 > at as u64,
                            "{named} {offset} for {at}"
                        );
                    }
                    other => panic!("bit {bit} of byte {at} of {segment}: {other:?}"),
                }
                disk.files.get_mut(&segment).unwrap()[at] ^= 1 << bit;
                flips += 1;
            }
        }
    }
    assert!(flips > 10_000);
    assert_eq!(summary(&disk.recover().unwrap()), summary(&clean));
}

#[test]
fn every_cut_of_the_newest_segment_is_detected() {
    // The large entry gets a longer segment than usual.
    for size in [10, 20_000] {
        let (mut planner, mut disk) = started();
        planner.append(&Record::Entry(entry(1, 3, size)));
        write(&mut planner, &mut disk);
        let newest = *disk.files.keys().last().unwrap();
        while disk.files.get_mut(&newest).unwrap().pop().is_some() {
            let end = (newest, disk.files[&newest].len() as u64);
            let Err(WalDamage::Corrupt { segment, offset, .. }) = disk.recover() else {
                panic!("the cut at {end:?} is not detected");
            };
            assert_eq!((segment, offset), end);
        }
    }
}

#[test]
fn damaged_preamble_is_repaired_from_its_copy() {
    let (disk, ..) = long_log();
    let clean = disk.recover().unwrap();
    for segment in disk.files.keys() {
        for at in 0..RECORDS_START {
            let mut rotten = disk.clone();
            rotten.files.get_mut(segment).unwrap()[at] ^= 1 << (at % 8);
            let mut recovered = rotten.recover().unwrap();
            assert_eq!((summary(&recovered), &recovered.mended), (summary(&clean), &vec![*segment]));
            write(&mut recovered.planner, &mut rotten);
            assert_eq!(rotten.files[segment][..RECORDS_START], disk.files[segment][..RECORDS_START]);
        }
    }
}

#[test]
fn a_synced_segment_that_has_lost_both_preambles_is_no_spare_file() {
    let (disk, ..) = long_log();
    let flip_both = |file: &mut [u8]| [23, 4_097].into_iter().for_each(|at| file[at] ^= 1);
    let damages: [fn(&mut [u8]); 3] =
        [flip_both, |file| file[..RECORDS_START].fill(0), |file| file[..RECORDS_START + 100].fill(0)];
    for segment in disk.files.keys() {
        for (number, damage) in damages.iter().enumerate() {
            let mut rotten = disk.clone();
            damage(rotten.files.get_mut(segment).unwrap());
            let found = rotten.recover();
            assert!(
                matches!(found, Err(WalDamage::Corrupt { segment: named, offset: 0, .. }) if named == *segment),
                "damage {number} of {segment}: {found:?}"
            );
        }
    }
}

#[test]
fn flipped_bits_of_unsynced_data_are_cut_or_harmless() {
    let (mut disk, last, mark) = long_log();
    let entries = disk.recover().unwrap().entries;
    let mut torn_tails = 0;
    for at in mark..disk.files[&last].len() {
        for bit in 0..8 {
            disk.files.get_mut(&last).unwrap()[at] ^= 1 << bit;
            let recovered =
                disk.recover().unwrap_or_else(|damage| panic!("bit {bit} of byte {at}: {damage}"));
            assert_eq!(recovered.entries, entries);
            torn_tails += usize::from(recovered.torn_tail.is_some());
            disk.files.get_mut(&last).unwrap()[at] ^= 1 << bit;
        }
    }
    assert!(torn_tails > 0);
}

#[test]
fn lost_block_of_synced_data_is_detected() {
    let (disk, last, mark) = long_log();
    for (segment, end) in written(&disk, last, mark) {
        for block in (0..end).step_by(4_096) {
            let mut rotten = disk.clone();
            let stop = (block + 4_096).min(rotten.files[&segment].len());
            rotten.files.get_mut(&segment).unwrap()[block..stop].fill(0);
            let only_mark = segment == last && block + 4_096 > mark;
            match rotten.recover() {
                Err(WalDamage::Corrupt { segment: named, .. }) => assert_eq!(named, segment),
                // The lost block contained the only record of that sync.
                Ok(_) if only_mark => {}
                Ok(recovered) if block == 0 => assert_eq!(recovered.mended, [segment]),
                other => panic!("block {block} of {segment}: {other:?}"),
            }
        }
    }
}

#[test]
fn missing_segment_is_named() {
    let (mut disk, ..) = long_log();
    disk.files.remove(&SegmentId(2));
    assert_eq!(disk.recover().unwrap_err(), WalDamage::Missing { segment: SegmentId(2) });
}

#[test]
fn the_newest_segment_under_another_name_is_no_spare_file() {
    let (mut disk, last, _) = long_log();
    let spare = vec![0; disk.files[&last].len()];
    disk.files.insert(last.next(), spare);
    for other in disk.files.keys().filter(|other| **other != last) {
        let mut swapped = disk.clone();
        swapped.files.extend([(last, disk.files[other].clone()), (*other, disk.files[&last].clone())]);
        assert!(matches!(swapped.recover(), Err(WalDamage::Corrupt { .. })), "swapped with {other}");
    }
}

#[test]
fn foreign_file_is_named() {
    let (mut disk, ..) = long_log();
    disk.files.insert(SegmentId(4), vec![0x55; 8_192]);
    assert_eq!(disk.recover().unwrap_err(), WalDamage::Foreign { segment: SegmentId(4) });
}

#[test]
fn log_of_another_member_is_rejected() {
    let (disk, ..) = long_log();
    let other = Identity { member: MemberId(0xd), ..identity() };
    let mut stranger = Disk::default();
    let mut planner = Planner::bootstrap(other, founders(), SETTINGS, [3; 32]).planner;
    for index in 3..20 {
        planner.append(&Record::Entry(entry(1, index, 3_000)));
    }
    write(&mut planner, &mut stranger);
    let mut mixed = disk;
    mixed.files.insert(SegmentId(4), stranger.files[&SegmentId(4)].clone());
    let damage = mixed.recover().unwrap_err();
    let WalDamage::Corrupt { segment, .. } = &damage else { panic!("{damage}") };
    assert!(*segment == SegmentId(4) || *segment == SegmentId(3), "{damage}");
}

#[test]
fn segment_that_continues_from_another_term_is_rejected() {
    let [mut mixed, other] = [1, 2].map(|term| {
        let (mut planner, mut disk) = started();
        // Each entry fills a segment.
        for index in [3, 4] {
            planner.append(&Record::Entry(entry(term, index, 3_000)));
            write(&mut planner, &mut disk);
        }
        disk
    });
    mixed.files.insert(SegmentId(2), other.files[&SegmentId(2)].clone());
    let damage = mixed.recover().unwrap_err();
    let WalDamage::Corrupt { segment, what, .. } = &damage else { panic!("{damage}") };
    assert!(*segment == SegmentId(2) && what.contains("continues from entry"), "{damage}");
}

#[test]
fn segment_of_a_newer_release_is_rejected() {
    let (mut disk, last, _) = long_log();
    let file = disk.files.get_mut(&last).unwrap();
    for at in [0, 4_096] {
        file[at + 8] = 2;
        let checksum = crc32c::crc32c(&file[at..at + 32]);
        file[at + 32..at + 36].copy_from_slice(&checksum.to_le_bytes());
    }
    assert_eq!(disk.recover().unwrap_err(), WalDamage::Newer { segment: last, offset: 0, version: 2 });
}

#[test]
fn record_of_a_newer_release_is_rejected_with_its_position() {
    let (mut disk, last, _) = long_log();
    let file = disk.files.get_mut(&last).unwrap();
    let head_length = u32::from_le_bytes(file[4_608 + 8..4_608 + 12].try_into().unwrap()) as usize;
    // The record after the segment header. Its own header has 48 bytes, with a checksum that starts from the
    // segment's seed.
    let at = 4_608 + 48 + head_length.next_multiple_of(8);
    let seed = u32::from_le_bytes(file[24..28].try_into().unwrap());
    assert_eq!(
        file[at..at + 4],
        crc32c::crc32c_append(seed, &file[at + 4..at + 48]).to_le_bytes(),
        "a record stands there"
    );
    file[at + 12] = WAL_VERSION + 1;
    let checksum = crc32c::crc32c_append(seed, &file[at + 4..at + 48]);
    file[at..at + 4].copy_from_slice(&checksum.to_le_bytes());
    assert_eq!(
        disk.recover().unwrap_err(),
        WalDamage::Newer { segment: last, offset: at as u64, version: WAL_VERSION + 1 }
    );
}

#[test]
fn value_that_looks_like_a_record_is_ignored() {
    let (mut planner, mut disk) = started();
    // A client's value that copies everything on disk, including headers.
    let forged = disk.files[&SegmentId(1)][4_608..5_100].to_vec();
    let request = RequestId { member: MemberId(0xa), incarnation: Incarnation(1), sequence: 1 };
    for index in 3..20 {
        let command = Bytes::from([vec![0; index % 8], forged.clone()].concat());
        let id = LogId { term: Term(1), index: LogIndex(index as u64) };
        planner.append(&Record::Entry(Entry { id, payload: Payload::Command { request, command } }));
        write(&mut planner, &mut disk);
    }
    let last = *disk.files.keys().last().unwrap();
    let recovered = disk.recover().unwrap();
    assert_eq!(recovered.entries.len(), 19);
    // Tears the newest record. Its body, which is full of headers of segment 1, stays.
    let end = disk.files[&last].iter().rposition(|byte| *byte != 0).unwrap();
    disk.files.get_mut(&last).unwrap()[end] ^= 1;
    assert_eq!(disk.recover().unwrap().entries.len(), 18);
}
