//! After any records, releases, restarts and crashes, a WAL equals a plain list of entries.

use crate::properties::parts::IDENTITY;
use bytes::Bytes;
use proptest::{collection::vec, prelude::*, sample::Index};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::history::{History, Mark};
use quorate_core::storage::WalOp;
use quorate_core::types::{
    Incarnation, LogId, LogIndex, RequestId, SegmentId, StateNumber, Term, WriteNumber,
};
use quorate_core::wal::{
    BOOTSTRAP_TERM, Planner, Record, Recovered, Recovery, WalDamage, WalSettings, is_blank,
};
use quorate_testkit::disk::SimDisk;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use std::collections::VecDeque;

/// A few entries fill a segment, and an entry spans several sectors.
const SEGMENT_BYTES: u64 = 8 << 10;
const ENTRY_BYTES_MAX: usize = 1_500;

proptest! {
    #[test]
    fn a_running_wal_has_the_entries_of_a_list(
        settings in settings(),
        steps in steps(),
        read_bytes in 0..4_000_u32,
    ) {
        let wal = Wal::after(settings, &steps);
        let entries = &wal.content().entries;
        for (at, entry) in entries.iter().enumerate().skip(wal.planner.first().0 as usize - 1) {
            prop_assert_eq!(wal.planner.term(entry.id.index), Some(entry.id.term));
            let place = wal.planner.locate(entry.id.index, read_bytes).unwrap();
            let bytes = wal.disk.read(place.segment, place.offset, place.length);
            let read = wal.planner.read_entries(place, &bytes).unwrap();
            prop_assert!(!read.is_empty() && entries[at..].starts_with(&read));
            prop_assert!(place.length <= read_bytes || read.len() == 1);
        }
    }

    #[test]
    fn a_clean_restart_recovers_every_record(settings in settings(), steps in steps()) {
        let wal = Wal::after(settings, &steps);
        let recovered = wal.recover(&wal.disk.segments()).unwrap();
        prop_assert!(wal.content().equals(&recovered));
        prop_assert!(recovered.torn_tail.is_none());
    }

    #[test]
    fn crashes_lose_no_durable_record(settings in settings(), processes in vec((steps(), crash()), 1..8)) {
        let mut wal = Wal::new(settings);
        for (steps, crash) in &processes {
            steps.iter().for_each(|step| wal.step(step));
            wal.crash(crash);
            match wal.restart_after(crash.cause) {
                Err(WalDamage::Empty) if wal.durable.is_none() => break,
                result => result?,
            }
        }
    }

    /// The records after a truncation and after a segment header are needed only once the older segments are gone.
    #[test]
    fn a_log_outlives_its_older_segments_after_an_incomplete_write(
        settings in settings(),
        steps in steps(),
        last in prop_oneof![any::<Index>().prop_map(Step::Truncate), Just(Step::Purge)],
        lost_bytes in 1..100_usize,
    ) {
        let mut wal = Wal::after(settings, &steps);
        wal.step(&last);
        wal.write_without_the_last(lost_bytes);
        wal.restart_after(Cause::Kill)?;
        for _ in 0..10 {
            wal.step(&Step::Append { bytes: 0 });
            wal.step(&Step::CommitAll);
            wal.sync();
            prop_assert!(wal.content().equals(&wal.recover(&wal.disk.segments())?));
        }
    }

    #[test]
    fn a_cut_segment_is_rejected(settings in settings(), steps in steps(), length in 1..SEGMENT_BYTES) {
        let wal = Wal::after(settings, &steps);
        let mut files = wal.disk.segments();
        let (_, newest) = files.iter_mut().rfind(|(id, bytes)| !is_blank(*id, bytes)).unwrap();
        newest.truncate(length as usize);
        prop_assert!(wal.recover(&files).is_err());
    }

    #[test]
    fn a_segment_with_the_name_of_a_spare_is_rejected(settings in settings(), steps in steps()) {
        let mut wal = Wal::after(settings, &steps);
        let (last, _) = wal.disk.segments().pop().unwrap();
        wal.disk.apply(&WalOp::Create { segment: last.next(), length: SEGMENT_BYTES }).unwrap();
        let mut files = wal.disk.segments();
        prop_assert!(wal.recover(&files).is_ok());
        let first_spare = files.iter().position(|(id, bytes)| is_blank(*id, bytes)).unwrap();
        let [(_, newest), (_, spare)] = files.get_disjoint_mut([first_spare - 1, first_spare])?;
        std::mem::swap(newest, spare);
        prop_assert!(wal.recover(&files).is_err());
    }
}

/// A purge creates a file of at most 1 MiB, which is shorter than a spare file may be.
#[test]
fn a_crash_before_the_first_write_of_a_purge_is_no_damage() {
    let mut wal = Wal::after(WalSettings { segment_bytes: 2 << 20, spare_segments: 0 }, &[]);
    wal.step(&Step::Purge);
    wal.write_without_the_last(usize::MAX);
    assert_eq!(wal.disk.segments().len(), 2);
    assert_eq!(wal.restart_after(Cause::Kill), Ok(()));
}

#[derive(Clone, Debug)]
enum Step {
    Append {
        bytes: usize,
    },
    /// Commits and releases some of the uncommitted entries.
    Commit(Index),
    CommitAll,
    /// A new term keeps only some of the uncommitted entries.
    Truncate(Index),
    AdoptState,
    Idle,
    /// The member finds damage in the segment of one entry.
    LeaveSegment(Index),
    Purge,
    Seal,
    CompleteWrite,
}

#[derive(Clone, Debug)]
struct Crash {
    cause: Cause,
    /// The operation of the current write that the crash prevents.
    at: Index,
    /// Only syncs count for `at`, because then there is most to lose.
    is_before_sync: bool,
    garbles_sector: bool,
    disk_seed: u64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Cause {
    Kill,
    FailedSync,
    PowerFailure,
}

fn settings() -> impl Strategy<Value = WalSettings> {
    (0..3_usize).prop_map(|spare_segments| WalSettings { segment_bytes: SEGMENT_BYTES, spare_segments })
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        20 => (0..ENTRY_BYTES_MAX).prop_map(|bytes| Step::Append { bytes }),
        2 => any::<Index>().prop_map(Step::Commit),
        6 => any::<Index>().prop_map(Step::Truncate),
        2 => Just(Step::AdoptState),
        3 => Just(Step::Idle),
        1 => any::<Index>().prop_map(Step::LeaveSegment),
        10 => Just(Step::Seal),
        12 => Just(Step::CompleteWrite),
    ];
    // A process with few steps crashes before it has repaired the damage of the previous crash.
    prop_oneof![vec(step.clone(), 0..10), vec(step, 0..150)]
}

prop_compose! {
    fn crash()(
        cause in prop::sample::select(&[Cause::Kill, Cause::FailedSync, Cause::PowerFailure]),
        at in any::<Index>(),
        is_before_sync in prop::bool::weighted(0.7),
        garbles_sector in any::<bool>(),
        disk_seed in any::<u64>(),
    ) -> Crash {
        Crash { cause, at, is_before_sync, garbles_sector, disk_seed }
    }
}

/// The content of a WAL after one of its records.
#[derive(Clone)]
struct Content {
    term: Term,
    commit: LogIndex,
    state: StateNumber,
    entries: Vec<Entry>,
}

impl Content {
    fn equals(&self, recovered: &Recovered) -> bool {
        self.term == recovered.term
            && self.commit == recovered.commit
            && self.state == recovered.state
            && recovered.base.index <= self.commit
            && self.entries[recovered.base.index.0 as usize..] == recovered.entries
            && recovered.planner.mark(recovered.planner.end().index)
                == Some(self.entries.iter().fold(Mark::default(), Mark::then))
    }

    /// The last committed entry or a later one.
    fn pick(&self, choice: Index) -> LogIndex {
        choice.get(&self.entries[self.commit.0 as usize - 1..]).id.index
    }
}

struct Write {
    number: WriteNumber,
    ops: Vec<WalOp>,
    /// The position of its last record in the history.
    content: usize,
}

struct Wal {
    settings: WalSettings,
    planner: Planner,
    disk: SimDisk,
    sealed: VecDeque<Write>,
    history: Vec<Content>,
    /// The position of the last durable record in the history.
    durable: Option<usize>,
    incarnation: Incarnation,
    durable_incarnation: Incarnation,
    starts: u8,
}

impl Wal {
    fn new(settings: WalSettings) -> Self {
        let first =
            Entry { id: LogId { term: BOOTSTRAP_TERM, index: LogIndex(1) }, payload: Payload::Begin(1) };
        let Recovered { planner, term, commit, state, entries, incarnation, .. } =
            Planner::bootstrap(IDENTITY, vec![first], settings, [0; 32]);
        let mut wal = Self {
            settings,
            planner,
            disk: SimDisk::default(),
            sealed: VecDeque::new(),
            history: vec![Content { term, commit, state, entries }],
            durable: None,
            incarnation,
            durable_incarnation: Incarnation(0),
            starts: 1,
        };
        wal.seal();
        wal
    }

    /// A WAL in which all records of these steps are durable.
    fn after(settings: WalSettings, steps: &[Step]) -> Self {
        let mut wal = Self::new(settings);
        steps.iter().for_each(|step| wal.step(step));
        wal.sync();
        assert!(!wal.disk.is_dirty(), "a write lacks a sync");
        wal
    }

    fn content(&self) -> &Content {
        self.history.last().unwrap()
    }

    fn step(&mut self, step: &Step) {
        let mut content = self.content().clone();
        match *step {
            Step::Append { bytes } => {
                let id = LogId { term: content.term, index: LogIndex(content.entries.len() as u64 + 1) };
                let request = RequestId::of_etcd(self.history.len() as u64);
                let command = vec![b'.'; bytes].into();
                let entry = Entry { id, payload: Payload::Command { request, command } };
                content.entries.push(entry.clone());
                self.planner.append(&Record::Entry(entry));
            }
            Step::Commit(choice) => content.commit = self.commit(content.pick(choice)),
            Step::CommitAll => content.commit = self.commit(self.planner.end().index),
            Step::Truncate(choice) => {
                content.term = content.term.next();
                self.planner.append(&Record::HardState { term: content.term, vote: None });
                self.history.push(content.clone());
                let kept = content.pick(choice);
                content.entries.truncate(kept.0 as usize);
                self.planner.append(&Record::Truncate { from: kept.next() });
            }
            Step::AdoptState => {
                content.state = content.state.next();
                self.planner.adopt(content.state);
            }
            Step::Idle => self.planner.idle(),
            Step::LeaveSegment(choice) => {
                if let Some(place) = self.planner.locate(content.pick(choice), 0) {
                    assert!(self.planner.leave(place.segment).is_some(), "a damaged segment is kept");
                }
            }
            Step::Purge => _ = self.planner.purge(),
            Step::Seal => self.seal(),
            Step::CompleteWrite => self.complete_write(),
        }
        assert_eq!(self.planner.end(), content.entries.last().unwrap().id);
        self.history.push(content);
    }

    fn commit(&mut self, index: LogIndex) -> LogIndex {
        self.planner.append(&Record::Commit(index));
        self.planner.release(index);
        index
    }

    fn sync(&mut self) {
        self.seal();
        while !self.sealed.is_empty() {
            self.complete_write();
        }
    }

    fn write_without_the_last(&mut self, lost_bytes: usize) {
        let (_, mut ops) = self.planner.seal().unwrap();
        ops.truncate(ops.iter().rposition(|op| matches!(op, WalOp::WriteAt { .. })).unwrap() + 1);
        if let Some(WalOp::WriteAt { bytes, .. }) = ops.last_mut() {
            bytes.truncate(bytes.len().saturating_sub(lost_bytes));
        }
        ops.iter().for_each(|op| self.disk.apply(op).unwrap());
    }

    fn seal(&mut self) {
        if let Some((number, ops)) = self.planner.seal() {
            self.sealed.push_back(Write { number, ops, content: self.history.len() - 1 });
        }
    }

    fn complete_write(&mut self) {
        let Some(write) = self.sealed.pop_front() else { return };
        write.ops.iter().for_each(|op| self.disk.apply(op).unwrap());
        self.planner.durable(write.number);
        self.durable = Some(write.content);
        self.durable_incarnation = self.incarnation;
    }

    fn crash(&mut self, crash: &Crash) {
        self.seal();
        let ops = self.sealed.drain(..).next().map(|write| write.ops).unwrap_or_default();
        let is_candidate = |at: &usize| !crash.is_before_sync || matches!(ops[*at], WalOp::Sync { .. });
        let candidates: Vec<usize> = (0..ops.len()).filter(is_candidate).chain([ops.len()]).collect();
        let (done, prevented) = ops.split_at(*crash.at.get(&candidates));
        done.iter().for_each(|op| self.disk.apply(op).unwrap());
        if crash.cause == Cause::FailedSync
            && let Some(sync @ WalOp::Sync { .. }) = prevented.first()
        {
            self.disk.failing_sync = true;
            self.disk.apply(sync).unwrap_err();
        }
        let mut random = ChaCha8Rng::seed_from_u64(crash.disk_seed);
        self.disk.kill(&mut random);
        if crash.cause == Cause::PowerFailure {
            self.disk.garbage = crash.garbles_sector;
            self.disk.crash(&mut random);
        }
    }

    fn recover(&self, files: &[(SegmentId, Bytes)]) -> Result<Recovered, WalDamage> {
        let mut recovery = Recovery::new(LogIndex(0), self.settings, [self.starts; 32]);
        files.iter().try_for_each(|(id, bytes)| recovery.segment(*id, bytes))?;
        recovery.finish()
    }

    fn restart_after(&mut self, cause: Cause) -> Result<(), WalDamage> {
        let recovered = self.recover(&self.disk.segments())?;
        assert!(recovered.incarnation > self.durable_incarnation);
        let allowed = &self.history[self.durable.unwrap_or(0)..];
        let content = allowed.iter().rfind(|content| content.equals(&recovered));
        let content = content.expect("the last durable content or a later one").clone();
        // Without a power failure, the recovered content may be only in the page cache.
        if cause == Cause::PowerFailure {
            self.durable = Some(self.history.len());
        }
        self.history.push(content);
        self.planner = recovered.planner;
        self.incarnation = recovered.incarnation;
        self.starts += 1;
        self.seal();
        Ok(())
    }
}
