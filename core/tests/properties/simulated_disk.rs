//! The simulated disk loses exactly the data that a real disk may lose.

use crate::seeds::seeds;
use quorate_core::storage::WalOp;
use quorate_core::types::SegmentId;
use quorate_testkit::disk::{DiskError, SimDisk};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use std::ops::Range;

fn create(segment: u64, length: u64) -> WalOp {
    WalOp::Create { segment: SegmentId(segment), length }
}

fn write(segment: u64, offset: u64, bytes: Vec<u8>) -> WalOp {
    WalOp::WriteAt { segment: SegmentId(segment), offset, bytes: bytes.into() }
}

fn sync(segment: u64) -> WalOp {
    WalOp::Sync { segment: SegmentId(segment) }
}

fn disk(ops: &[WalOp]) -> SimDisk {
    let mut disk = SimDisk::default();
    ops.iter().try_for_each(|op| disk.apply(op)).unwrap();
    disk
}

fn partly_synced() -> SimDisk {
    let unsynced = write(1, 600, vec![7; 1_000]);
    disk(&[create(1, 4_096), write(1, 0, vec![1; 600]), sync(1), WalOp::SyncDirectory, unsynced])
}

fn rng(seed: u64) -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(seed)
}

#[test]
fn synced_data_survives_every_crash() {
    let ops = [create(1, 4_096), write(1, 100, vec![7; 1_000]), sync(1), WalOp::SyncDirectory];
    for seed in seeds(100) {
        let mut disk = disk(&ops);
        assert!(!disk.crash(&mut rng(seed)).any);
        assert_eq!(disk.read(SegmentId(1), 100, 1_000), vec![7; 1_000]);
    }
}

#[test]
fn a_crash_keeps_any_combination_of_unsynced_sectors() {
    let ops = [create(1, 4_096), sync(1), WalOp::SyncDirectory, write(1, 500, vec![7; 1_000])];
    let mut seen = std::collections::BTreeSet::new();
    for seed in seeds(500) {
        let mut disk = disk(&ops);
        let damage = disk.crash(&mut rng(seed));
        let bytes = disk.read(SegmentId(1), 0, 4_096);
        let landed = [500..512, 512..1_024, 1_024..1_500].map(|range: Range<usize>| {
            assert!(bytes[range.clone()].iter().all(|byte| *byte == bytes[range.start]), "a sector was torn");
            bytes[range.start] == 7
        });
        assert_eq!(bytes.iter().filter(|byte| **byte != 0).count() > 0, landed.contains(&true));
        assert_eq!(damage.any, landed != [true; 3]);
        seen.insert(landed);
    }
    assert_eq!(seen.len(), 8);
}

#[test]
fn garbage_stays_within_the_bytes_of_the_write() {
    let mut garbled = 0;
    for seed in seeds(200) {
        let mut disk = partly_synced();
        disk.garbage = true;
        let damage = disk.crash(&mut rng(seed));
        assert_eq!(disk.read(SegmentId(1), 0, 600), vec![1; 600]);
        assert!(damage.sectors_garbled <= 1);
        garbled += damage.sectors_garbled;
    }
    assert!(garbled > 20);
}

#[test]
fn a_crash_keeps_any_unsynced_file_names() {
    let mut ops = vec![create(1, 512), create(2, 512), sync(1), sync(2), WalOp::SyncDirectory];
    ops.push(WalOp::Recycle { from: SegmentId(1), to: SegmentId(4) });
    ops.push(create(3, 512));
    ops.push(WalOp::Remove { segment: SegmentId(2) });
    let outcomes = |ops: &[WalOp]| -> std::collections::BTreeSet<Vec<u64>> {
        seeds(300)
            .map(|seed| {
                let mut disk = disk(ops);
                disk.crash(&mut rng(seed));
                disk.segments().iter().map(|(segment, _)| segment.0).collect()
            })
            .collect()
    };
    assert_eq!(outcomes(&ops).len(), 8);
    ops.push(WalOp::SyncDirectory);
    assert_eq!(outcomes(&ops), [vec![3, 4]].into());
}

#[test]
fn disk_faults_fail_operations() {
    let mut disk = disk(&[create(1, 512)]);
    disk.full = true;
    assert_eq!(disk.apply(&write(1, 0, vec![1])), Err(DiskError::Full));
    assert_eq!(disk.apply(&create(2, 512)), Err(DiskError::Full));
    assert_eq!(disk.apply(&sync(1)), Ok(()));
    disk.failing_sync = true;
    assert_eq!(disk.apply(&sync(1)), Err(DiskError::SyncFailed));
    assert_eq!(disk.apply(&WalOp::SyncDirectory), Err(DiskError::SyncFailed));
    disk.kill(&mut rng(1));
    assert_eq!(disk.apply(&write(1, 512, vec![1])), Err(DiskError::BeyondEnd(SegmentId(1))));
    assert_eq!(disk.apply(&sync(9)), Err(DiskError::NoSuchSegment(SegmentId(9))));
}

#[test]
fn after_a_failed_sync_data_is_only_in_the_page_cache() {
    let mut disk = partly_synced();
    let read = |disk: &SimDisk| disk.read(SegmentId(1), 600, 1_000);
    disk.failing_sync = true;
    assert_eq!(disk.apply(&sync(1)), Err(DiskError::SyncFailed));
    disk.failing_sync = false;
    disk.apply(&sync(1)).unwrap();
    assert_eq!(read(&disk), vec![7; 1_000]);
    let mut again = disk.clone();
    disk.crash(&mut rng(1));
    assert_eq!((read(&disk), disk.read(SegmentId(1), 0, 600)), (vec![0; 1_000].into(), vec![1; 600].into()));
    // A new write and sync make the data durable.
    [write(1, 600, vec![7; 1_000]), sync(1)].iter().try_for_each(|op| again.apply(op)).unwrap();
    again.crash(&mut rng(1));
    assert_eq!(read(&again), vec![7; 1_000]);
}

#[test]
fn rot_ends_when_the_byte_is_rewritten_or_its_segment_removed() {
    for is_removed in [false, true] {
        let mut disk = disk(&[create(1, 4_096), write(1, 600, vec![7; 10]), sync(1), WalOp::SyncDirectory]);
        let before = disk.read(SegmentId(1), 0, 4_096).to_vec();
        disk.rot(&mut rng(1), (SegmentId(u64::MAX), 0)).unwrap();
        let repair = match is_removed {
            true => [WalOp::Remove { segment: SegmentId(1) }, WalOp::SyncDirectory],
            false => [write(1, 0, before), sync(1)],
        };
        for op in repair {
            assert!(disk.has_rot(), "the repair is not durable yet");
            disk.apply(&op).unwrap();
        }
        assert!(!disk.has_rot());
    }
}

#[test]
fn zeroed_sectors_take_no_memory() {
    // No machine has this much memory.
    let length = 1 << 60;
    let disk = disk(&[create(1, length), write(1, length - 1, vec![1]), sync(1)]);
    assert_eq!(disk.read(SegmentId(1), length - 2, 2), vec![0, 1]);
}
