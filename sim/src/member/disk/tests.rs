use super::*;
use quorate_core::consensus::{Entry, Payload};
use quorate_core::types::{ClusterId, Incarnation, LogId, LogIndex, MemberId, RequestId, Term, WriteNumber};
use quorate_core::wal::{Identity, Planner, Record, WalSettings, bootstrap_entries};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use std::{collections::VecDeque, ops::Range};

const SETTINGS: WalSettings = WalSettings { segment_bytes: 16 << 10, spare_segments: 2 };
const SEEDS: u64 = 3_000;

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
    for seed in 0..100 {
        let mut disk = disk(&ops);
        assert!(!disk.crash(&mut rng(seed)).any);
        assert_eq!(disk.read(SegmentId(1), 100, 1_000), vec![7; 1_000]);
    }
}

#[test]
fn a_crash_keeps_any_combination_of_unsynced_sectors() {
    let ops = [create(1, 4_096), sync(1), WalOp::SyncDirectory, write(1, 500, vec![7; 1_000])];
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..500 {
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
    for seed in 0..200 {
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
        (0..300)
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
fn rot_flips_one_durable_bit() {
    let mut disk = disk(&[create(1, 4_096), write(1, 600, vec![7; 10]), sync(1), WalOp::SyncDirectory]);
    let before = disk.read(SegmentId(1), 0, 4_096);
    let (segment, offset) = disk.rot(&mut rng(1), (SegmentId(u64::MAX), 0)).unwrap();
    let after = disk.read(segment, 0, 4_096);
    let changed: Vec<usize> = (0..4_096).filter(|at| before[*at] != after[*at]).collect();
    assert_eq!(changed, [usize::try_from(offset).unwrap()]);
    assert_eq!((before[changed[0]] ^ after[changed[0]]).count_ones(), 1);
    assert_eq!(SimDisk::default().rot(&mut rng(1), (SegmentId(u64::MAX), 0)), None);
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
    let disk = disk(&[create(1, 64 << 20), sync(1), write(1, 60 << 20, vec![1])]);
    let sectors: usize = disk.files.values().map(|file| file.durable.len() + file.volatile.len()).sum();
    assert_eq!(sectors, 1);
}

/// The expected content of a log.
#[derive(Clone, Debug, Default)]
struct State {
    entries: Vec<Entry>,
    term: Term,
    incarnation: Incarnation,
}

impl State {
    fn begin_term(&mut self, planner: &mut Planner) {
        self.term = self.term.next();
        planner.append(&Record::HardState { term: self.term, vote: None });
    }

    fn work(&mut self, planner: &mut Planner, committed: u64, rng: &mut ChaCha8Rng) {
        let end = self.entries.len() as u64;
        match below(rng, 12) {
            0 => self.begin_term(planner),
            1 if end > committed => {
                // Only a new leader truncates, so the term increases.
                self.begin_term(planner);
                let kept = committed + below(rng, end - committed);
                planner.append(&Record::Truncate { from: LogIndex(kept + 1) });
                self.entries.truncate(kept as usize);
            }
            2 => planner.idle(),
            3 => planner.release(LogIndex(committed.saturating_sub(3))),
            _ => {
                let (id, sequence) = (LogId { term: self.term, index: LogIndex(end + 1) }, end + 1);
                let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence };
                let command = vec![sequence as u8; below(rng, 1_500) as usize].into();
                let entry = Entry { id, payload: Payload::Command { request, command } };
                planner.append(&Record::Entry(entry.clone()));
                self.entries.push(entry);
            }
        }
    }

    /// The number of leading entries that two logs have in common.
    fn common(&self, other: &Self) -> usize {
        self.entries.iter().zip(&other.entries).take_while(|(own, other)| own == other).count()
    }
}

/// A planned write, and the state of the log after it.
type Write = ((WriteNumber, Vec<WalOp>), State);

/// Returns the number of durable entries, and the durable state.
fn execute(disk: &mut SimDisk, planner: &mut Planner, ((number, ops), state): Write) -> (usize, State) {
    ops.iter().try_for_each(|op| disk.apply(op)).unwrap();
    planner.durable(number);
    (state.entries.len(), state)
}

/// During this write, the power fails, the process is killed, or a sync fails. `None` if the power stays on.
fn interrupt(disk: &mut SimDisk, ops: &[WalOp], rng: &mut ChaCha8Rng) -> Option<Damage> {
    let mut done = below(rng, ops.len() as u64 + 1) as usize;
    // Mostly right before a sync, when there is most to lose.
    while done < ops.len() && !matches!(ops[done], WalOp::Sync { .. }) && !one_in(rng, 4) {
        done += 1;
    }
    ops[..done].iter().try_for_each(|op| disk.apply(op)).unwrap();
    disk.failing_sync = matches!(ops.get(done), Some(WalOp::Sync { .. })) && one_in(rng, 3);
    if (disk.failing_sync && disk.apply(&ops[done]).is_err()) || one_in(rng, 5) {
        disk.kill(rng);
        return None;
    }
    Some(disk.crash(rng))
}

/// A member appends, truncates, releases and dies several times. Returns the damage of each power failure.
fn live(seed: u64) -> Vec<Damage> {
    let (rng, mut damages) = (&mut rng(seed), Vec::new());
    let mut disk = SimDisk { garbage: one_in(rng, 2), ..SimDisk::default() };
    let (entries, _) = bootstrap_entries(&[(MemberId(1), vec!["http://127.0.0.1:1".into()])]);
    let identity = Identity { cluster: ClusterId(1), member: MemberId(1) };
    let first = Planner::bootstrap(identity, entries, SETTINGS, [seed as u8; 32]);
    let mut state = State { entries: first.entries, term: Term(1), incarnation: Incarnation(1) };
    let (mut planner, mut durable) = (first.planner, State::default());
    // Of the durable entries, no write has begun to truncate the `safe` ones, and none will ever truncate the
    // `committed` ones.
    let (mut safe, mut committed) = (0_usize, 0_u64);
    let seal = |planner: &mut Planner, state: &State| planner.seal().map(|write| (write, state.clone()));
    for round in 0..3 + below(rng, 4) {
        // Up to four writes are planned before the first is executed.
        let mut queued = VecDeque::from_iter(seal(&mut planner, &state));
        if let Some(write) = queued.pop_front_if(|_| round > 0 && one_in(rng, 2)) {
            (safe, durable) = execute(&mut disk, &mut planner, write);
        }
        for _ in 0..below(rng, 40) {
            state.work(&mut planner, committed, rng);
            if one_in(rng, 3) && queued.len() < 4 {
                queued.extend(seal(&mut planner, &state));
            }
            if one_in(rng, 3) {
                if let Some(write) = queued.pop_front() {
                    (safe, durable) = execute(&mut disk, &mut planner, write);
                }
                committed = committed.max(durable.common(&state).saturating_sub(4) as u64);
            }
        }
        if queued.is_empty() {
            state.begin_term(&mut planner);
            queued.extend(seal(&mut planner, &state));
        }
        let ((_, ops), begun) = &queued[0];
        safe = safe.min(begun.common(&durable));
        let damage = interrupt(&mut disk, ops, rng);
        damages.extend(damage);

        let recover = || disk.recover(Recovery::new(LogIndex(0), SETTINGS, [(seed + 100 + round) as u8; 32]));
        let found = match recover() {
            Err(WalDamage::Empty) if durable.incarnation == Incarnation(0) => break,
            result => result.unwrap_or_else(|error| panic!("seed {seed}: {error}")),
        };
        let summary = |of: &Recovered| (of.entries.clone(), of.incarnation, of.term, of.base);
        assert_eq!(summary(&found), summary(&recover().unwrap()));
        let keeps_ballot = found.term >= durable.term && found.incarnation > durable.incarnation;
        assert!(keeps_ballot, "seed {seed}: the ballot went back");
        // Nothing synced is lost: the recovered log is shorter only if an interrupted write truncates.
        let released = durable.entries.iter().take(found.base.index.0 as usize).cloned();
        let entries = released.chain(found.entries).collect();
        state = State { entries, term: found.term, incarnation: found.incarnation };
        assert!(state.common(&durable) >= safe, "seed {seed}: entries {safe} and before were synced");
        planner = found.planner;
        // After a kill, the state is in the page cache: readable, but durable only after the next write.
        if damage.is_some() {
            durable = State { incarnation: Incarnation(state.incarnation.0 - 1), ..state.clone() };
            safe = durable.entries.len();
        }
    }
    damages
}

#[test]
fn recovery_keeps_synced_data_and_tolerates_torn_writes() {
    let damages: Vec<Damage> = (0..SEEDS).flat_map(live).filter(|damage| damage.any).collect();
    let garbled: u64 = damages.iter().map(|damage| damage.sectors_garbled).sum();
    assert!(damages.len() as u64 > SEEDS / 2 && garbled > SEEDS / 10, "the crashes are too tame");
}
