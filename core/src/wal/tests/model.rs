//! Compares the log with a slow, obvious model over random incarnations and crashes.

use super::*;
use crate::history::{Chain, Mark};
use crate::wal::record::SECTOR;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};

/// The expected content of the log, as lists.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Model {
    incarnation: Incarnation,
    term: Term,
    vote: Option<MemberId>,
    commit: LogIndex,
    state: StateNumber,
    /// The entry before the first of `entries`: the last one of the newest installed state.
    before: LogId,
    /// That of `before`.
    chain: Chain,
    entries: Vec<Entry>,
}

impl Model {
    fn note(&mut self, record: &Record) {
        match record {
            Record::Incarnation(incarnation) => self.incarnation = *incarnation,
            Record::HardState { term, vote } => (self.term, self.vote) = (*term, *vote),
            Record::Commit(index) => self.commit = self.commit.max(*index),
            Record::Entry(entry) => self.entries.push(entry.clone()),
            Record::Truncate { from } => self.entries.retain(|entry| entry.id.index < *from),
            Record::Install { last, state } => {
                (self.before, self.chain) = (last.id(), last.chain);
                self.state = *state;
                self.commit = self.commit.max(last.index);
                self.entries.clear();
            }
            Record::State(state) => self.state = *state,
            Record::SegmentHeader(_)
            | Record::TornTail { .. }
            | Record::Idle
            | Record::Identity(_)
            | Record::InstallWithoutChain { .. }
            | Record::Chain(_)
            | Record::Receipts(_)
            | Record::Lineage(_) => {}
        }
    }

    fn end(&self) -> u64 {
        self.before.index.0 + self.entries.len() as u64
    }

    /// The number of `entries` through an index; `None` if that is not within them.
    fn through(&self, index: LogIndex) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.before.index.0)?)
            .ok()
            .filter(|held| *held <= self.entries.len())
    }

    fn matches(&self, recovered: &Recovered) -> bool {
        let Some(held) = self.through(recovered.base.index) else { return false };
        self.incarnation.next() == recovered.incarnation
            && self.term == recovered.term
            && self.vote == recovered.vote
            && self.commit == recovered.commit
            && self.state == recovered.state
            && self.entries[held..] == recovered.entries
            && held.checked_sub(1).map_or(self.before, |last| self.entries[last].id) == recovered.base
    }
}

/// A disk that may crash: each operation since the last durable write, in order.
struct Life {
    chance: ChaCha8Rng,
    disk: Disk,
    planner: Planner,
    /// The durable content, and each record after it.
    durable: Model,
    pending: Vec<Record>,
    released: LogIndex,
    installed: u64,
}

impl Life {
    fn below(&mut self, bound: u64) -> u64 {
        self.chance.next_u64() % bound
    }

    fn append(&mut self, record: Record) {
        self.planner.append(&record);
        self.pending.push(record);
    }

    fn now(&self) -> Model {
        let mut model = self.durable.clone();
        self.pending.iter().for_each(|record| model.note(record));
        model
    }

    fn something(&mut self) {
        let model = self.now();
        match self.below(20) {
            0 => self.append(Record::HardState { term: model.term.next(), vote: None }),
            1 => self.append(Record::HardState { term: model.term, vote: Some(MemberId(0xb)) }),
            2 => {
                let commit = model.commit.0 + self.below(model.end() - model.commit.0 + 1);
                self.append(Record::Commit(LogIndex(commit)));
            }
            3 if model.end() > model.commit.0 => {
                let from = model.commit.0 + 1 + self.below(model.end() - model.commit.0);
                self.append(Record::Truncate { from: LogIndex(from) });
            }
            4 => {
                // Only entries whose commit is durable may be released.
                self.released = self
                    .released
                    .max(LogIndex(self.durable.commit.0.saturating_sub(self.chance.next_u64() % 8)));
                self.planner.release(self.released);
            }
            5 => self.planner.idle(),
            8 if self.below(6) == 0 => {
                let state = model.state.next();
                self.planner.adopt(state);
                self.pending.push(Record::State(state));
            }
            7 if self.below(6) == 0 => {
                let last = LogId { term: model.term, index: LogIndex(model.commit.0 + 1 + self.below(20)) };
                let last = Mark::new(last, Chain(self.below(3)));
                let state = model.state.next();
                self.planner.install(last, state);
                self.planner.release(last.index);
                self.released = last.index;
                self.pending.push(Record::Install { last, state });
                self.installed += 1;
            }
            9 if self.below(3) == 0 => {
                let id = LogId { term: model.term, index: LogIndex(model.end() + 1) };
                let payload = Payload::Begin(self.below(100));
                self.append(Record::Entry(Entry { id, payload }));
            }
            6 => {
                let size = self.below(12_000);
                self.append(Record::Entry(entry(
                    model.term.0,
                    model.end() + 1,
                    usize::try_from(size).unwrap(),
                )));
            }
            _ => {
                let size = self.below(700);
                self.append(Record::Entry(entry(
                    model.term.0,
                    model.end() + 1,
                    usize::try_from(size).unwrap(),
                )));
            }
        }
    }

    fn write(&mut self) {
        if let Some((number, ops)) = self.planner.seal() {
            self.disk.apply(&ops);
            self.planner.durable(number);
            self.durable = self.now();
            self.pending.clear();
        }
    }

    fn check_locations(&mut self) {
        let first = self.planner.first().0;
        let end = self.durable.end();
        // An installed state voids these entries, durable or not.
        if first > end || self.now().before != self.durable.before {
            return;
        }
        let index = first + self.below(end - first + 1);
        let bytes = u32::try_from(self.below(3_000)).unwrap();
        let location = self.planner.locate(LogIndex(index), bytes).expect("a durable entry is located");
        let found = self.disk.read(&self.planner, location);
        let at = self.durable.through(LogIndex(index)).unwrap() - 1;
        assert!(!found.is_empty());
        assert_eq!(found, self.durable.entries[at..at + found.len()]);
    }

    fn check_terms(&self) {
        let model = self.now();
        let held = model.through(self.planner.first().previous()).unwrap();
        for entry in &model.entries[held.saturating_sub(1)..] {
            assert_eq!(self.planner.term(entry.id.index), Some(entry.id.term), "of entry {}", entry.id);
        }
        assert_eq!(self.planner.end().index.0, model.end());
        let mut mark = Mark::new(model.before, model.chain);
        for entry in &model.entries {
            mark = mark.then(entry);
            let is_held = mark.index.next() >= self.planner.first();
            assert_eq!(crate::history::History::mark(&self.planner, mark.index), is_held.then_some(mark));
        }
    }

    /// Tears the current write: only some of its operations, and some sectors of the last one, reach the
    /// disk. Then recovers.
    fn crash(&mut self, seed: u8) {
        if let Some((_, ops)) = self.planner.seal() {
            let done = usize::try_from(self.below(ops.len() as u64 + 1)).unwrap();
            self.disk.apply(&ops[..done]);
            if let Some(WalOp::WriteAt { segment, offset, bytes }) = ops.get(done) {
                let mut whole = self.disk.clone();
                whole.apply(&ops[done..=done]);
                let from = usize::try_from(*offset).unwrap();
                let to = usize::try_from(*offset).unwrap() + bytes.len();
                for sector in from / SECTOR..to.div_ceil(SECTOR) {
                    let range = sector * SECTOR..((sector + 1) * SECTOR).min(whole.files[segment].len());
                    if !self.chance.next_u64().is_multiple_of(3) {
                        let file = self.disk.files.get_mut(segment).unwrap();
                        file[range.clone()].copy_from_slice(&whole.files[segment][range]);
                    }
                }
            }
        }
        let recovered = self.disk.recover_from(LogIndex(0), seed).unwrap_or_else(|damage| panic!("{damage}"));
        assert_eq!(summary(&recovered), summary(&self.disk.recover_from(LogIndex(0), seed).unwrap()));
        // Some prefix of the records since the last durable write.
        let mut model = self.durable.clone();
        let mut records = core::mem::take(&mut self.pending).into_iter();
        while !model.matches(&recovered) {
            let Some(record) = records.next() else {
                panic!("recovered {recovered:#?}\nis not a prefix of what was written")
            };
            model.note(&record);
        }
        self.planner = recovered.planner;
        self.released = self.released.min(model.commit);
        self.durable = model;
        self.pending.push(Record::Incarnation(recovered.incarnation));
        if self.below(4) > 0 {
            self.write();
        }
    }
}

/// The events of one run, which show whether the test is hard enough.
struct Exercised {
    crashes: u64,
    last_segment: SegmentId,
    installed: u64,
}

fn live(seed: u64) -> Exercised {
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    let (planner, disk) = started_as(seed % 4 == 3);
    let durable = Model {
        incarnation: Incarnation(1),
        term: Term(1),
        commit: LogIndex(2),
        entries: founders(),
        ..Model::default()
    };
    let mut crashes = 0;
    let steps = 50 + chance.next_u64() % 300;
    let mut life =
        Life { chance, disk, planner, durable, pending: Vec::new(), released: LogIndex(0), installed: 0 };
    for step in 0..steps {
        match life.below(40) {
            0 => {
                life.crash(u8::try_from(step % 251).unwrap());
                crashes += 1;
            }
            1..12 => {
                life.write();
                life.check_locations();
            }
            _ => life.something(),
        }
        life.check_terms();
        let ids: Vec<u64> = life.disk.files.keys().map(|segment| segment.0).collect();
        assert!(ids.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{ids:?}");
    }
    life.crash(1);
    Exercised { crashes, last_segment: *life.disk.files.keys().last().unwrap(), installed: life.installed }
}

#[test]
fn log_matches_a_list_of_records() {
    let mut crashes = 0;
    let mut segments = 0;
    let mut installed = 0;
    for seed in 0..400 {
        let run = live(seed);
        crashes += run.crashes;
        segments += run.last_segment.0;
        installed += run.installed;
    }
    assert!(crashes > 1_000 && segments > 4_000, "{crashes} crashes, {segments} segments: too tame");
    assert!(installed > 300, "{installed} states were installed: too tame");
}
