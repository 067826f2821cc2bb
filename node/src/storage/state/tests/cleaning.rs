//! Runs a state machine on a real store, and looks at its files.

use super::super::{parts::Files, writer::StateWriter};
use super::*;
use crate::storage::disk_bytes;
use quorate_core::{
    command::{Command, Compact, Put, Range, encode_command},
    kv::mvcc::CleaningLimits,
    machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings},
    types::{
        Incarnation, KeyRange, LogId, MemberId, RequestId, Term,
        entry::{Entry, Payload},
    },
};
use std::{collections::BTreeMap, thread, time::Duration};

const VALUE_BYTES: usize = 4 << 10;
/// Each file gets this many puts.
const FILE_PUTS: u32 = 32;

struct Member {
    machine: Machine<FjallReader>,
    writer: StateWriter,
    random: rand_chacha::ChaCha8Rng,
    values: BTreeMap<Bytes, Bytes>,
}

impl Member {
    fn open(path: &Path) -> Self {
        let store = StateStore::open(path, MemoryBudget::default(), data_key()).unwrap();
        let cleaning = CleaningLimits { garbage_bytes: 0, garbage_percent: 40, part_bytes: 256 << 10 };
        let limits =
            MachineLimits { cached_bytes: 0, checkpoint_bytes: 2_000, cleaning, ..MachineLimits::default() };
        let settings = MachineSettings { member: MemberId(1), incarnation: Incarnation(1), limits };
        let machine = Machine::open(settings, store.reader()).unwrap();
        let random = SeedableRng::seed_from_u64(machine.applied().index.0);
        Self { machine, writer: StateWriter::new(store).unwrap(), random, values: BTreeMap::new() }
    }

    fn reopen(self) -> Self {
        let Self { machine, writer, values, .. } = self;
        let path = writer.store.path.clone();
        drop((machine, writer));
        Self { values, ..Self::open(&path) }
    }

    fn step(&mut self, input: MachineInput<FjallReader>) {
        let mut effects = Vec::new();
        self.machine.step(input, &mut effects);
        self.machine.flush(&mut effects);
        for effect in effects {
            match effect {
                MachineEffect::Persist { number, batch, .. } => {
                    self.writer.write(number, batch).unwrap();
                    self.step(MachineInput::Persisted(number, self.writer.store.reader()));
                }
                MachineEffect::SyncState => {
                    let number = self.writer.sync().unwrap();
                    self.step(MachineInput::Synced(number));
                }
                MachineEffect::Clean(cleaning) => self.writer.clean(cleaning),
                MachineEffect::Fatal(reason) => panic!("{reason}"),
                _ => {}
            }
        }
    }

    fn apply(&mut self, command: &Command) {
        let id = LogId { term: Term(1), index: self.machine.applied().index.next() };
        let request = RequestId { member: MemberId(2), incarnation: Incarnation(1), sequence: 1 };
        let payload = Payload::Command { request, command: encode_command(command) };
        self.step(MachineInput::Apply([Entry { id, payload }].into()));
    }

    /// Writes one file with puts to random keys among `keys`.
    fn write_file(&mut self, keys: u32) {
        for _ in 0..FILE_PUTS {
            let key = Bytes::from(format!("k{}", self.random.next_u32() % keys));
            let mut value = vec![0; VALUE_BYTES];
            self.random.fill_bytes(&mut value);
            self.values.insert(key.clone(), value.clone().into());
            self.apply(&Command::Put(Put { key, value: value.into(), ..Put::default() }));
        }
        for keyspace in [&self.writer.store.keyspaces.revisions, &self.writer.store.keyspaces.index_log] {
            keyspace.rotate_memtable_and_wait().unwrap();
        }
    }

    /// Compacts everything, and starts the cleaner.
    fn compact(&mut self) {
        self.apply(&Command::Compact(Compact { revision: self.machine.revision(), physical: false }));
        while self.machine.has_background_work() {
            self.step(MachineInput::BackgroundWork);
        }
        self.tend();
    }

    fn tend(&mut self) {
        self.machine.sweep(false);
        self.machine.flush(&mut Vec::new());
        if self.writer.tend().unwrap() {
            self.step(MachineInput::Cleaned(self.writer.store.reader()));
        }
    }

    fn wait_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..60_000 {
            self.tend();
            if is_done(self) {
                return;
            }
            thread::sleep(Duration::from_millis(2));
        }
        panic!("the cleaner has not finished");
    }

    fn disk_bytes(&self) -> u64 {
        self.writer.store.keyspaces.appended().map(|keyspace| disk_bytes(keyspace.path())).iter().sum()
    }

    /// Reads all values by key, and all rows by revision.
    fn check(&self) {
        let view = self.machine.view();
        let all =
            view.range(&Range { range: KeyRange { key: "k".into(), end: "l".into() }, ..Range::default() });
        assert!(all.unwrap().kvs.iter().map(|kv| (kv.key(), kv.value())).eq(self.values.clone()));
        view.hash_kv(Revision(view.revision().0 - 1).max(view.compact_revision())).unwrap();
    }
}

#[test]
fn files_stay_few_and_small_through_compactions_and_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let mut member = Member::open(directory.path());
    for round in 1..=90 {
        member.write_file(200);
        // Most runs of the cleaner overlap with the next writes, and a restart interrupts some.
        if round % 3 == 0 {
            member.compact();
        }
        if round % 21 == 0 {
            member = member.reopen();
        }
        member.check();
    }
    member.wait_until(|member| member.writer.is_idle());
    let files = Files::list(&member.writer.store.keyspaces);
    let live_bytes = 200 * VALUE_BYTES as u64;
    assert!(member.disk_bytes() < 5 * live_bytes / 2, "{} bytes for {live_bytes}", member.disk_bytes());
    assert!(files.parts.len() < 25 && files.index_log.len() < 10 && files.replaced.is_empty());
    member.reopen().check();
}

#[test]
fn a_reader_keeps_its_files_and_never_deletes_them() {
    let directory = tempfile::tempdir().unwrap();
    let mut member = Member::open(directory.path());
    (0..8).for_each(|_| member.write_file(1));
    member.tend();
    let view = member.machine.view();
    let before = member.disk_bytes();
    member.compact();
    member.wait_until(|member| Files::list(&member.writer.store.keyspaces).parts.len() == 1);
    assert_eq!(view.events(Revision(1), usize::MAX, usize::MAX).unwrap().len(), 8 * FILE_PUTS as usize);
    drop(view);
    assert!(member.disk_bytes() > before * 3 / 4, "the reader's thread would wait for the disk");
    member.wait_until(|member| member.disk_bytes() < before / 4);
    member.check();
}

#[test]
fn a_copy_replaces_its_files_even_if_a_crash_has_kept_them() {
    let directory = tempfile::tempdir().unwrap();
    let mut member = Member::open(directory.path());
    (0..4).for_each(|_| member.write_file(1_000));
    let keyspaces = Arc::clone(&member.writer.store.keyspaces);
    let mut copy = keyspaces.parts.start_ingestion().unwrap();
    for row in keyspaces.revisions.iter().take(2 * FILE_PUTS as usize) {
        let (key, value) = row.into_inner().unwrap();
        copy.write(parts::stored_key(Some(0), &key), value).unwrap();
    }
    copy.finish().unwrap();
    assert_eq!(Files::list(&keyspaces).replaced.len(), 2);
    drop(keyspaces);
    let mut member = member.reopen();
    member.check();
    member.compact();
    member.wait_until(|member| member.writer.is_idle());
    assert_eq!(member.writer.store.keyspaces.revisions.table_count(), 2);
    member.check();
}

#[test]
fn a_failed_copy_leaves_no_file_and_is_repeated_later() {
    let directory = tempfile::tempdir().unwrap();
    let mut member = Member::open(directory.path());
    [4, 1, 1].into_iter().for_each(|keys| member.write_file(keys));
    let keyspaces = Arc::clone(&member.writer.store.keyspaces);
    let table = keyspaces.revisions.path().join("tables/1");
    let aside = directory.path().join("aside");
    let copies_after_cleaning = |member: &mut Member| {
        member.compact();
        member.wait_until(|member| member.writer.is_idle());
        fs::read_dir(keyspaces.parts.path().join("tables")).unwrap().count()
    };
    // A link to itself cannot be opened, and that error is no sign of damage.
    fs::rename(&table, &aside).unwrap();
    std::os::unix::fs::symlink(&table, &table).unwrap();
    assert_eq!(copies_after_cleaning(&mut member), 0);
    fs::rename(&aside, &table).unwrap();
    member.write_file(1);
    assert_eq!(copies_after_cleaning(&mut member), 1);
    member.check();
}

#[test]
fn a_large_keyspace_is_checked_after_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut member = Member::open(directory.path());
    (0..2).for_each(|_| member.write_file(1_000));
    let table = member.writer.store.keyspaces.revisions.path().join("tables/1");
    drop(member);
    let mut bytes = fs::read(&table).unwrap();
    bytes[20_000] ^= 1;
    fs::write(&table, bytes).unwrap();
    let (unchecked, _) = tables::check_at_start(directory.path(), 0).unwrap();
    let mut checker = task::Task::start("checker", |stop| tables::check_later(unchecked, stop)).ok();
    let error = loop {
        match task::Task::reap(&mut checker) {
            Ok(()) => assert!(checker.is_some(), "the damage was not found"),
            Err(error) => break error,
        }
        thread::yield_now();
    };
    assert!(matches!(&error, StateError::Lost(what) if what.contains(table.to_str().unwrap())), "{error}");
    fs::write(&table, []).unwrap();
    assert!(
        tables::check_at_start(directory.path(), 0).is_err(),
        "fjall cannot open a table without its end"
    );
}

/// Random, so that it is not compressed.
fn secret() -> Bytes {
    let mut value = vec![0; 100];
    rand_chacha::ChaCha8Rng::seed_from_u64(99).fill_bytes(&mut value);
    value.into()
}

/// The files with these bytes, each with their offset.
fn places(folder: &Path, bytes: &[u8]) -> Vec<(PathBuf, usize)> {
    let of_entry = |entry: io::Result<fs::DirEntry>| match entry.unwrap().path() {
        path if path.is_dir() => places(&path, bytes),
        path => Vec::from_iter(
            memchr::memmem::find(&fs::read(&path).unwrap_or_default(), bytes).map(|at| (path, at)),
        ),
    };
    fs::read_dir(folder).unwrap().flat_map(of_entry).collect()
}

impl Member {
    fn put(&mut self, key: &str, value: Bytes) {
        let key = Bytes::from(key.to_owned());
        self.values.insert(key.clone(), value.clone());
        self.apply(&Command::Put(Put { key, value, ..Put::default() }));
    }

    fn defragment(&mut self) -> tokio::sync::oneshot::Receiver<Result<(), Unfinished>> {
        let (done, result) = tokio::sync::oneshot::channel();
        let compacted = self.machine.view().compact_revision();
        self.writer.defragment(self.machine.thorough_cleaning().unwrap(), compacted, done).unwrap();
        result
    }

    /// A compacted secret in the block of needed rows, in the newest file. Returns the stored bytes of the secret,
    /// and of the row after it.
    fn with_garbage(path: &Path) -> (Self, [Bytes; 2]) {
        let mut member = Self::open(path);
        member.write_file(1_000);
        member.put("k before", "1".into());
        member.put("k secret", secret());
        let id = RevisionId { main: member.machine.revision(), sub: 0 };
        member.put("k after", "2".into());
        member.put("k secret", "3".into());
        let stored = [id, RevisionId { main: id.main.next(), ..id }]
            .map(|id| member.writer.store.keyspaces.revisions.get(revision_key(id)).unwrap().unwrap().into());
        member.write_file(1_000);
        member.compact();
        member.wait_until(|member| member.writer.is_idle());
        (member, stored)
    }
}

#[test]
fn no_file_has_a_compacted_value_after_a_defragmentation() {
    let directory = tempfile::tempdir().unwrap();
    let (mut member, [secret, _]) = Member::with_garbage(directory.path());
    assert_eq!(places(directory.path(), &secret).len(), 2, "a table and the journal");
    let old_reader = member.machine.view();
    let mut result = member.defragment();
    member.wait_until(|member| {
        !Files::list(&member.writer.store.keyspaces).parts.iter().all(|of| of.number.is_none())
    });
    assert!(result.try_recv().is_err(), "a reader still keeps the file");
    drop(old_reader);
    member.wait_until(|member| member.writer.is_idle());
    assert_eq!((result.try_recv(), places(directory.path(), &secret)), (Ok(Ok(())), vec![]));
    member.write_file(1_000);
    member.reopen().check();
}

#[test]
fn a_defragmentation_keeps_a_journal_without_garbage_and_the_files_with_its_rows() {
    let directory = tempfile::tempdir().unwrap();
    let (mut member, _) = Member::with_garbage(directory.path());
    let mut has_journal_after = |put: &str, journal: &str| {
        member.put(put, "1".into());
        member.write_file(1_000);
        let mut result = member.defragment();
        member.wait_until(|member| member.writer.is_idle());
        assert_eq!(result.try_recv(), Ok(Ok(())));
        directory.path().join(journal).exists()
    };
    assert!(!has_journal_after("k first", "0.jnl") && has_journal_after("k second", "1.jnl"));
    member.reopen().check();
}

#[test]
fn damage_in_garbage_costs_nothing_but_damage_in_a_needed_row_loses_the_state() {
    for is_needed in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let (Member { machine, writer, values, .. }, stored) = Member::with_garbage(directory.path());
        drop((machine, writer));
        let row = &stored[usize::from(is_needed)];
        let (table, at) = places(&directory.path().join("keyspaces"), row).remove(0);
        let mut content = fs::read(&table).unwrap();
        content[at + row.len() - 1] ^= 1;
        fs::write(&table, content).unwrap();
        if is_needed {
            let opened = StateStore::open(directory.path(), MemoryBudget::default(), data_key());
            assert!(
                matches!(&opened, Err(StateError::Lost(what)) if what.contains("at revision 36")),
                "{opened:?}"
            );
            assert!(table.exists());
        } else {
            let mut member = Member { values, ..Member::open(directory.path()) };
            member.check();
            member.write_file(1_000);
            member.reopen().check();
            assert_eq!(check_files(directory.path(), &|_| {}).unwrap(), [""; 0]);
        }
    }
}

#[test]
fn a_small_row_is_read_without_its_large_neighbour_also_after_a_copy() {
    let read_bytes = || {
        let counts = fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
    };
    let directory = tempfile::tempdir().unwrap();
    let mut member = Member::open(directory.path());
    for number in 0..7 {
        let mut large = vec![0; 200_000];
        member.random.fill_bytes(&mut large);
        member.put(&format!("k large {number}"), large.into());
        member.put(&format!("k small {number}"), "1".into());
    }
    member.write_file(1);
    for is_copied in [false, true] {
        member.wait_until(|member| member.writer.is_idle());
        let parts = Files::list(&member.writer.store.keyspaces).parts;
        assert_eq!(parts[0].number.is_some(), is_copied);
        drop(parts);
        let small = Range { range: KeyRange { key: "k s".into(), end: "k t".into() }, ..Range::default() };
        let before = read_bytes();
        assert_eq!(member.machine.view().range(&small).unwrap().kvs.len(), 7);
        assert!((1..100_000).contains(&(read_bytes() - before)), "{} bytes", read_bytes() - before);
        member.check();
        member.compact();
        drop(member.defragment());
    }
}
