mod cleaning;
mod ingestion;

use super::*;
use crate::storage::{data_dir::StateDirectories, encryption::tests::data_key};
use bytes::Bytes;
use fjall::AbstractTree as _;
use quorate_core::{
    member::{StoreDone, StoreWork},
    storage::{StateReader, Table, WriteBatch, revision_key},
    types::{BatchNumber, Revision, RevisionId, StateNumber, WriteNumber},
};
use rand_core::{RngCore, SeedableRng};
use std::{ops::ControlFlow, sync::mpsc};

struct Host {
    persister: Persister,
    events: mpsc::Receiver<StoreDone<FjallReader>>,
    number: BatchNumber,
}

/// A row to write, or to delete if it has no value.
type Row<'a> = (Table, &'a [u8], Option<&'a [u8]>);

impl Host {
    fn open(path: &Path) -> Self {
        let store = StateStore::open(path, MemoryBudget::default(), data_key()).unwrap();
        let (sender, events) = mpsc::channel();
        let persister =
            Persister::start(store, StateDirectories::beside(path.to_path_buf(), data_key()), move |event| {
                drop(sender.send(event))
            })
            .unwrap();
        Self { persister, events, number: BatchNumber::default() }
    }

    fn commit(&mut self, rows: &[Row<'_>]) -> FjallReader {
        let mut batch = WriteBatch::default();
        for (table, key, value) in rows {
            let key = Bytes::copy_from_slice(key);
            match value {
                Some(value) => batch.put(*table, key, Bytes::copy_from_slice(value)),
                None => batch.delete(*table, key),
            }
        }
        self.number = self.number.next();
        self.persister.queue(
            StoreWork::Persist {
                number: self.number,
                batch,
                applied: Default::default(),
                after: WriteNumber(1),
            },
            WriteNumber(1),
        );
        loop {
            match self.events.recv().unwrap() {
                StoreDone::Persisted { number, reader } if number == self.number => return reader,
                StoreDone::Failed(error) => panic!("{error}"),
                _ => {}
            }
        }
    }

    fn sync(&self) -> BatchNumber {
        self.persister.queue(StoreWork::Sync, WriteNumber(1));
        loop {
            match self.events.recv().unwrap() {
                StoreDone::Synced(number) => return number,
                StoreDone::Failed(error) => panic!("{error}"),
                other => drop(other),
            }
        }
    }
}

fn id(main: i64) -> RevisionId {
    RevisionId { main: Revision(main), sub: 0 }
}

fn keys(reader: &FjallReader, table: Table, start: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    reader
        .scan(table, start, end, &mut |key, _| {
            found.push(key.to_vec());
            ControlFlow::Continue(())
        })
        .unwrap();
    found
}

#[test]
fn synced_rows_are_there_after_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    host.commit(&[
        (Table::Meta, b"applied", Some(b"1")),
        (Table::Revisions, &revision_key(id(2)), Some(b"row")),
        (Table::Meta, b"k", Some(b"v")),
    ]);
    assert_eq!(host.sync(), BatchNumber(1));
    host.persister.close();
    let reader = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap().reader();
    assert_eq!(reader.get(Table::Meta, b"applied").unwrap().unwrap(), "1");
    assert_eq!(reader.get(Table::Revisions, &revision_key(id(2))).unwrap().unwrap(), "row");
    assert_eq!(reader.get(Table::Meta, b"k").unwrap().unwrap(), "v");
    assert_eq!(reader.get(Table::Meta, b"x").unwrap(), None);
}

#[test]
fn a_reader_sees_no_later_changes() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    let before = host.commit(&[(Table::Meta, b"a", Some(b"1"))]);
    let after = host.commit(&[(Table::Meta, b"a", Some(b"2"))]);
    assert_eq!(before.get(Table::Meta, b"a").unwrap().unwrap(), "1");
    assert_eq!(after.get(Table::Meta, b"a").unwrap().unwrap(), "2");
}

#[test]
fn the_last_change_of_a_key_in_a_batch_counts() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    let reader = host.commit(&[
        (Table::Meta, b"a", Some(b"1")),
        (Table::Meta, b"a", None),
        (Table::Meta, b"b", None),
        (Table::Meta, b"b", Some(b"2")),
    ]);
    assert_eq!(keys(&reader, Table::Meta, b"", b""), [b"b".to_vec()]);
}

#[test]
fn scans_respect_their_bounds() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    let reader = host.commit(&[
        (Table::Meta, b"a", Some(b"1")),
        (Table::Meta, b"b", Some(b"1")),
        (Table::Meta, b"c", Some(b"1")),
        (Table::Meta, b"d", Some(b"1")),
    ]);
    let letters = |keys: Vec<Vec<u8>>| String::from_utf8(keys.concat()).unwrap();
    assert_eq!(letters(keys(&reader, Table::Meta, b"b", b"d")), "bc");
    assert_eq!(letters(keys(&reader, Table::Meta, b"b", b"")), "bcd");
    assert_eq!(letters(keys(&reader, Table::Meta, b"c", b"b")), "");
    let mut first = None;
    reader
        .scan(Table::Meta, b"", b"", &mut |key, _| {
            first = Some(key.to_vec());
            ControlFlow::Break(())
        })
        .unwrap();
    assert_eq!(first.unwrap(), b"a");
}

/// Writes ten batches larger than a page without a sync, as a power failure can damage them.
fn written(directory: &Path) -> PathBuf {
    let mut host = Host::open(directory);
    for number in 1..=10_u8 {
        host.commit(&[
            (Table::Meta, b"applied", Some(&[number])),
            (Table::Meta, &[number], Some(&[number; 20_000])),
        ]);
    }
    host.persister.abandon();
    journal_of(directory)
}

fn journal_of(directory: &Path) -> PathBuf {
    fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.extension().is_some_and(|e| e == "jnl"))
        .unwrap()
}

/// A position near the end of the newest value of `key` in a journal. The value has 20,000 bytes before
/// encryption.
fn find_last(bytes: &[u8], key: &[u8]) -> usize {
    let length = 20_000 + data_key().map_or(0, |_| OVERHEAD_BYTES);
    let lengths = [u32::try_from(length).unwrap().to_le_bytes(); 2].concat();
    let needle = [&u16::try_from(key.len()).unwrap().to_le_bytes()[..], &lengths, key].concat();
    // The rest of a journal is zeros.
    let written = &bytes[..bytes.len().min(1 << 20)];
    written.windows(needle.len()).rposition(|window| window == needle).unwrap() + needle.len() + length - 64
}

#[test]
fn a_batch_with_a_missing_page_is_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let journal = written(directory.path());
    let mut bytes = fs::read(&journal).unwrap();
    let middle = find_last(&bytes, &[10]) - 8_192;
    bytes[middle..middle + 4_096].fill(0);
    fs::write(&journal, &bytes).unwrap();
    assert!(
        open_database(directory.path(), MemoryBudget::default(), WORKERS).is_err(),
        "fjall alone cannot open the store"
    );
    let store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    assert!(store.repaired.as_ref().unwrap().contains("truncated at byte"), "{:?}", store.repaired);
    let reader = store.reader();
    assert_eq!(reader.get(Table::Meta, b"applied").unwrap().unwrap()[..], [9]);
    assert_eq!(reader.get(Table::Meta, &[10]).unwrap(), None);
    drop((reader, store));
    let mut host = Host::open(directory.path());
    let reader = host.commit(&[(Table::Meta, b"applied", Some(b"again"))]);
    assert_eq!(
        reader.get(Table::Meta, b"applied").unwrap().unwrap(),
        "again",
        "new writes replace the old value"
    );
}

#[test]
fn an_incomplete_batch_at_the_end_is_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let journal = written(directory.path());
    let bytes = fs::read(&journal).unwrap();
    let end = find_last(&bytes, &[10]);
    fs::OpenOptions::new().write(true).open(&journal).unwrap().set_len(end as u64 - 100).unwrap();
    let reader = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap().reader();
    assert_eq!(reader.get(Table::Meta, b"applied").unwrap().unwrap()[..], [9]);
}

/// Writes and syncs ten batches, and then writes one more without a sync.
fn synced(directory: &Path) -> PathBuf {
    let mut host = Host::open(directory);
    for number in 1..=10_u8 {
        host.commit(&[
            (Table::Meta, b"applied", Some(&[number])),
            (Table::Meta, &[number], Some(&[number; 20_000])),
        ]);
    }
    host.sync();
    host.commit(&[(Table::Meta, b"applied", Some(&[11])), (Table::Meta, &[11], Some(&[11; 20_000]))]);
    host.persister.abandon();
    journal_of(directory)
}

fn open_error(path: &Path) -> String {
    match StateStore::open(path, MemoryBudget::default(), data_key()) {
        Err(StateError::Lost(what)) => what,
        other => panic!("not lost: {other:?}"),
    }
}

#[test]
fn unsynced_batches_are_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let journal = synced(directory.path());
    let before = fs::read(&journal).unwrap();
    let mark = MarkFile::open(directory.path()).unwrap().mark();
    let written = journal::write_again(directory.path(), &mark).unwrap();
    let place = |number: u8| find_last(&before, &[number]) as u64;
    assert!(
        written.start == mark.offset && place(10) < written.start && written.contains(&place(11)),
        "{written:?}"
    );
    assert!(
        before.ends_with(&vec![0; before.len() - usize::try_from(written.end).unwrap()])
            && fs::read(&journal).unwrap() == before
    );
}

#[test]
fn synced_journal_data_is_never_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let journal = synced(directory.path());
    let good = fs::read(&journal).unwrap();
    let synced_end = find_last(&good, &[10]) + 64;
    // Flip bits at several positions, then replace the end by zeros, then truncate the file.
    for at in [0, 1, 13, 40, synced_end / 3, synced_end / 2, synced_end - 1] {
        let mut bytes = good.clone();
        bytes[at] ^= 4;
        fs::write(&journal, &bytes).unwrap();
        let what = open_error(directory.path());
        assert!(
            what.contains(journal.to_str().unwrap()) && what.contains("the file was synced up to byte"),
            "{at}: {what}"
        );
        assert!(fs::read(&journal).unwrap() == bytes, "byte {at}: the journal was changed");
    }
    fs::write(&journal, &good[..synced_end - 30_000]).unwrap();
    open_error(directory.path());
    fs::write(&journal, [&good[..synced_end - 30_000], &vec![0; 100_000]].concat()).unwrap();
    open_error(directory.path());
    // An invalid end after the synced data is an interrupted write.
    let mut bytes = good;
    let unsynced = find_last(&bytes, &[11]);
    bytes[unsynced] ^= 4;
    fs::write(&journal, &bytes).unwrap();
    let store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    assert!(store.repaired.as_ref().unwrap().contains("truncated at byte"), "{:?}", store.repaired);
    assert_eq!(store.reader().get(Table::Meta, b"applied").unwrap().unwrap()[..], [10]);
}

#[test]
fn a_longer_journal_of_another_store_is_an_error() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut host = Host::open(own.path());
    host.commit(&[(Table::Meta, b"applied", Some(b"1"))]);
    host.persister.close();
    fs::rename(written(other.path()), journal_of(own.path())).unwrap();
    assert!(open_error(own.path()).contains("the file was synced up to byte"));
}

#[test]
fn damage_between_a_write_and_its_sync_mark_is_an_error_if_a_table_has_the_batch() {
    let directory = tempfile::tempdir().unwrap();
    let journal = written(directory.path());
    let mut store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    store.keyspaces.revisions.insert(revision_key(id(2)), "row").unwrap();
    store.keyspaces.revisions.rotate_memtable_and_wait().unwrap();
    let mut bytes = fs::read(&journal).unwrap();
    bytes[usize::try_from(store.marks.mark().offset).unwrap()] ^= 4;
    fs::write(&journal, bytes).unwrap();
    store.sync().unwrap();
    drop(store);
    assert!(open_error(directory.path()).contains("but the journals end at batch"));
}

#[test]
fn damage_in_an_older_journal_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let journal = written(directory.path());
    fs::write(directory.path().join("1.jnl"), vec![0; 1 << 20]).unwrap();
    let good = fs::read(&journal).unwrap();
    let mut bytes = good.clone();
    bytes[0] ^= 4;
    fs::write(&journal, &bytes).unwrap();
    assert!(open_error(directory.path()).contains("the file was synced completely"));
    fs::write(&journal, &good).unwrap();
    assert_eq!(
        StateStore::open(directory.path(), MemoryBudget::default(), data_key())
            .unwrap()
            .reader()
            .get(Table::Meta, b"applied")
            .unwrap()
            .unwrap()[..],
        [10]
    );
}

#[test]
fn an_older_journal_is_accepted_only_if_it_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let open = || StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    let [journal, link, next] = ["0.jnl", "link", "1.jnl"].map(|name| directory.path().join(name));
    let mut store = open();
    // fjall may delete the journal as soon as it is full.
    fs::hard_link(&journal, &link).unwrap();
    for main in (2..40).take_while(|_| !next.exists()) {
        store.keyspaces.revisions.insert(revision_key(id(main)), vec![7; 4_000_000]).unwrap();
        store.keyspaces.revisions.rotate_memtable_and_wait().unwrap();
    }
    store.sync().unwrap();
    drop(store);
    fs::rename(&link, &journal).unwrap();
    drop(open());
    fs::write(&journal, []).unwrap();
    assert!(open_error(directory.path()).contains("0.jnl is damaged at byte 0"));
}

#[test]
fn the_first_journal_is_deleted_once_it_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    let row = vec![7; 200_000];
    let has_next = || directory.path().join("1.jnl").exists();
    let mut revisions = 2..;
    while !has_next() {
        // A batch that is just too small for a file of its own.
        let keys = Vec::from_iter(revisions.by_ref().take(20).map(|main| revision_key(id(main))));
        let values = keys.iter().map(|key| (Table::Revisions, &key[..], Some(&row[..])));
        host.commit(&Vec::from_iter(values.chain([(Table::Meta, &b"applied"[..], Some(&b"1"[..]))])));
    }
    let begun = std::time::Instant::now();
    while directory.path().join("0.jnl").exists() {
        assert!(begun.elapsed().as_secs() < 60, "the small memtable keeps the journal");
        host.commit(&[(Table::Meta, b"applied", Some(b"1"))]);
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

#[test]
fn a_missing_journal_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let journal = synced(directory.path());
    fs::rename(&journal, directory.path().join("aside")).unwrap();
    assert!(open_error(directory.path()).contains("has no journal"));
    fs::rename(directory.path().join("aside"), directory.path().join("7.jnl")).unwrap();
    fs::write(directory.path().join("9.jnl"), b"").unwrap();
    assert!(open_error(directory.path()).contains("8.jnl is missing"));
}

#[test]
fn a_missing_newest_journal_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    synced(directory.path());
    let mut marks = MarkFile::open(directory.path()).unwrap();
    marks.set(Mark { journal: 1, offset: 100, ..marks.mark() }).unwrap();
    assert!(open_error(directory.path()).contains("1.jnl is missing"));
}

#[test]
fn a_long_scan_of_the_index_log_visits_each_row_once_and_can_stop_anywhere() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    let numbers = (0u64..80).map(|number| number.to_be_bytes().to_vec()).collect::<Vec<_>>();
    let row = vec![7; 256 << 10];
    let readers = numbers.iter().map(|key| host.commit(&[(Table::IndexLog, key, Some(&row))]));
    let reader = readers.reduce(|_, newer| newer).unwrap();
    assert_eq!(keys(&reader, Table::IndexLog, &numbers[1], &numbers[79]), numbers[1..79]);
    for last in [0, 31, 32, 33, 34, 79] {
        let mut visited = 0;
        let visit = &mut |key: &[u8], _| {
            visited += 1;
            if key == numbers[last] { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        reader.scan(Table::IndexLog, &[], &[], visit).unwrap();
        assert_eq!(visited, last + 1);
    }
}

#[test]
fn many_small_writes_to_a_full_memtable_do_not_block_fjalls_thread() {
    let directory = tempfile::tempdir().unwrap();
    let small = MemoryBudget::of_process(Some(64 << 20));
    drop(StateStore::open(directory.path(), small, data_key()).unwrap());
    // The memtables keep their size when the budget grows.
    let store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    let keyspace = store.keyspaces.index_log.clone();
    let mut writer = writer::StateWriter::new(store).unwrap();
    let full = usize::try_from(memtable_bytes(small, MEMTABLE)).unwrap();
    let slow_flush = keyspace.tree.get_flush_lock();
    let (written, progress) = mpsc::channel();
    let writing = std::thread::spawn(move || {
        for (number, bytes) in (0u64..3_000).zip([full, full].into_iter().chain(std::iter::repeat(1))) {
            let mut batch = WriteBatch::default();
            batch.put(Table::IndexLog, Bytes::copy_from_slice(&number.to_be_bytes()), vec![0; bytes].into());
            writer.write(BatchNumber(number), batch).unwrap();
            while number == 0 && writer.store.keyspaces.index_log.sealed_memtable_count() == 0 {
                std::thread::yield_now();
            }
            written.send(()).unwrap();
        }
    });
    // A busy machine can only make this count lower.
    let pause = std::time::Duration::from_millis(200);
    let writes = std::iter::from_fn(|| progress.recv_timeout(pause).ok()).count();
    assert!(writes <= 2, "{writes} writes have queued requests");
    drop(slow_flush);
    writing.join().unwrap();
}

/// fjall syncs its journal before it writes a table, without moving the sync mark.
#[test]
fn a_table_with_a_truncated_batch_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    host.commit(&[(Table::Meta, b"applied", Some(b"1"))]);
    host.commit(&[(Table::Meta, b"applied", Some(b"2")), (Table::IndexLog, b"12345678", Some(&[2; 20_000]))]);
    host.persister.abandon();
    let database = open_database(directory.path(), MemoryBudget::default(), WORKERS).unwrap();
    database.keyspace("meta", KeyspaceCreateOptions::default).unwrap().rotate_memtable_and_wait().unwrap();
    drop(database);
    let journal = journal_of(directory.path());
    let mut bytes = fs::read(&journal).unwrap();
    let at = find_last(&bytes, b"12345678");
    bytes[at] ^= 4;
    fs::write(&journal, &bytes).unwrap();
    for _ in 0..2 {
        assert!(open_error(directory.path()).contains("but the journals end at batch"));
    }
}

#[test]
fn a_missing_keyspace_of_values_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    let Keyspaces { revisions, parts, .. } = &*store.keyspaces;
    assert_eq!([revisions.id(), parts.id()], VALUE_KEYSPACES);
    revisions.insert(revision_key(id(2)), "row").unwrap();
    revisions.rotate_memtable_and_wait().unwrap();
    let path = revisions.path().to_path_buf();
    store.sync().unwrap();
    drop(store);
    fs::remove_dir_all(path).unwrap();
    assert!(open_error(directory.path()).contains("but list 1 was synced"));
}

#[test]
fn a_memtable_that_is_full_after_a_restart_blocks_no_write() {
    let directory = tempfile::tempdir().unwrap();
    let store = StateStore::open_copy(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    store.keyspaces.revisions.insert(revision_key(id(2)), vec![7; 9 << 20]).unwrap();
    drop(store);
    let reader = Host::open(directory.path()).commit(&[(Table::Meta, b"applied", Some(b"1"))]);
    assert!(reader.get(Table::Meta, b"applied").unwrap().is_some());
}

#[test]
fn rows_of_the_revision_table_can_only_be_appended() {
    let directory = tempfile::tempdir().unwrap();
    for (main, is_accepted) in [(5, true), (5, false), (4, false), (6, true)] {
        let store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
        let mut batch = WriteBatch::default();
        batch.put(Table::Revisions, revision_key(id(main)).to_vec().into(), "row".into());
        let written = writer::StateWriter::new(store).unwrap().write(BatchNumber(1), batch);
        assert_eq!(written.is_ok(), is_accepted, "revision {main}");
    }
}

#[test]
fn a_damaged_store_is_moved_aside_and_replaced() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("state");
    fs::create_dir(&directory).unwrap();
    drop(written(&directory));
    for entry in fs::read_dir(directory.join("keyspaces/0")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            fs::write(&path, b"rotten").unwrap();
        }
    }
    let what = open_error(&directory);
    let store = StateStore::replace_lost(&directory, MemoryBudget::default(), data_key(), &what).unwrap();
    assert!(store.repaired.as_ref().unwrap().contains("aside/1-damaged"), "{:?}", store.repaired);
    assert_eq!(store.reader().get(Table::Meta, b"applied").unwrap(), None);
    assert!(parent.path().join("aside/1-damaged/state/keyspaces").is_dir());
}

#[test]
fn a_background_error_on_a_full_disk_names_the_free_space() {
    let path = Path::new("/somewhere/state");
    let full = "/somewhere/state: state store: a background write failed: No space left on device, \
                only 1000 bytes are free; free disk space and start this member again";
    assert_eq!(explain(path, &StateError::Poisoned, Some(1_000)), full);
    let unknown =
        "/somewhere/state: state store: a background write failed; earlier log lines have the reason";
    assert_eq!(explain(path, &StateError::Poisoned, Some(JOURNAL_BYTES)), unknown);
    assert_eq!(explain(path, &StateError::Poisoned, None), unknown);
    assert_eq!(
        explain(path, &StateError::Failed("a reason".into()), Some(0)),
        "/somewhere/state: state store: a reason"
    );
}

#[test]
#[should_panic(expected = "needs write 2 of the log, but only 1 is durable")]
fn a_batch_ahead_of_the_log_panics() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::open(directory.path());
    host.persister.queue(
        StoreWork::Persist {
            number: BatchNumber(1),
            batch: WriteBatch::default(),
            applied: Default::default(),
            after: WriteNumber(2),
        },
        WriteNumber(1),
    );
}

#[test]
fn a_store_whose_creation_was_interrupted_is_replaced() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("state");
    Host::open(&path).persister.close();
    // The first sync mark is written after the creation.
    let remove = |name| std::fs::remove_file(path.join(name)).unwrap();
    remove("synced");
    remove("version");
    let store = StateStore::open(&path, MemoryBudget::default(), data_key()).unwrap();
    assert!(store.repaired.as_ref().is_some_and(|what| what.contains("moved to")));
    drop(store);
    // After a power failure, the name of the file may exist before its content.
    for torn in [&b""[..], b"FJL", b"\0\0\0\0", b"FJL\0"] {
        remove("synced");
        std::fs::write(path.join("version"), torn).unwrap();
        let store = StateStore::open(&path, MemoryBudget::default(), data_key()).unwrap();
        assert!(store.repaired.as_ref().is_some_and(|what| what.contains("moved to")), "{torn:?}");
    }
}

#[test]
fn a_used_store_without_its_version_is_lost_and_not_created() {
    let directory = tempfile::tempdir().unwrap();
    Host::open(directory.path()).persister.close();
    let version = directory.path().join("version");
    fs::remove_file(&version).unwrap();
    // fjall deletes its first journal once the rows are in tables.
    fs::rename(directory.path().join("0.jnl"), directory.path().join("1.jnl")).unwrap();
    let opened = StateStore::open(directory.path(), MemoryBudget::default(), data_key());
    assert!(matches!(&opened, Err(StateError::Lost(what)) if what.contains("version")), "{opened:?}");
    assert!(!version.exists());
}

#[test]
fn a_store_without_its_lock_file_keeps_its_rows() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    drop(host.commit(&[(Table::Meta, b"k", Some(b"v"))]));
    host.persister.close();
    fs::remove_file(directory.path().join("lock")).unwrap();
    let store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    assert_eq!(store.reader().get(Table::Meta, b"k").unwrap().unwrap()[..], *b"v");
}

#[test]
fn a_damaged_block_is_an_error_that_names_its_directory() {
    let directory = tempfile::tempdir().unwrap();
    let mut host = Host::open(directory.path());
    let mut values = rand_chacha::ChaCha20Rng::seed_from_u64(1);
    let rows: Vec<([u8; 1], Vec<u8>)> = (0..100)
        .map(|key| {
            let mut value = vec![0; 3_000];
            values.fill_bytes(&mut value);
            ([key], value)
        })
        .collect();
    let revisions = revision_key(id(2));
    let mut batch: Vec<Row<'_>> =
        rows.iter().map(|(key, value)| (Table::Meta, &key[..], Some(&value[..]))).collect();
    batch.push((Table::Revisions, &revisions, Some(&rows[0].1)));
    host.commit(&batch);
    host.persister.close();
    let store = StateStore::open(directory.path(), MemoryBudget::default(), data_key()).unwrap();
    let part = &store.keyspaces.revisions;
    let reader_of = |keyspace: &Keyspace, key: &[u8]| {
        let value = keyspace.get(key).unwrap().unwrap();
        keyspace.rotate_memtable_and_wait().unwrap();
        let reader = store.reader();
        let tables = fs::read_dir(keyspace.path().join("tables")).unwrap().map(|entry| entry.unwrap().path());
        let mut flipped = 0;
        for path in tables {
            let mut bytes = fs::read(&path).unwrap();
            if let Some(at) = bytes.windows(64).position(|window| window == &value[1_000..1_064]) {
                bytes[at] ^= 1;
                // Changed in place, because the reader has the file open.
                fs::write(&path, &bytes).unwrap();
                flipped += 1;
            }
        }
        assert_eq!(flipped, 1);
        reader
    };
    let reader = reader_of(&store.keyspaces.meta, &[50]);
    let place = store.keyspaces.meta.path().display().to_string();
    let error = reader.get(Table::Meta, &[50]).unwrap_err();
    assert!(error.reason().contains(&place), "{error}");
    let check = &mut |key: &[u8], value: Bytes| {
        assert_eq!(value, rows[usize::from(key[0])].1);
        ControlFlow::Continue(())
    };
    let error = reader.scan(Table::Meta, b"", b"", check).unwrap_err();
    assert!(error.reason().contains(&place), "{error}");
    assert_eq!(reader.get(Table::Meta, &[0]).unwrap().unwrap(), rows[0].1, "other blocks are valid");
    let reader = reader_of(part, &revisions);
    let error = reader.get(Table::Revisions, &revisions).unwrap_err();
    let file = fs::read_dir(part.path().join("tables")).unwrap().next().unwrap().unwrap().path();
    assert_eq!(error.reason(), format!("{}: a block is damaged (checksum mismatch)", file.display()));
}

impl Host {
    /// The result of work on a snapshot.
    fn receive(&self, work: StoreWork) -> StoreDone<FjallReader> {
        self.persister.queue(work, WriteNumber(1));
        self.events.recv().unwrap()
    }

    fn store_row(&self, state: StateNumber, key: &'static [u8]) -> FjallReader {
        let mut batch = WriteBatch::default();
        batch.put(Table::Meta, Bytes::from_static(key), Bytes::from_static(b"received"));
        let StoreDone::StateStored { reader } = self.receive(StoreWork::StoreRows { state, batch }) else {
            panic!("not stored")
        };
        reader
    }
}

#[test]
fn a_received_snapshot_replaces_the_current_state() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("state");
    let next = temporary.path().join("state-1");
    let state = StateNumber(1);
    let mut host = Host::open(&path);
    let reading = host.commit(&[(Table::Meta, b"old", Some(b"old"))]);
    assert!(matches!(
        host.receive(StoreWork::BeginState { state, anew: false }),
        StoreDone::StateBegun { .. }
    ));
    drop(host.store_row(state, b"given up"));
    assert!(matches!(
        host.receive(StoreWork::BeginState { state, anew: true }),
        StoreDone::StateBegun { reader } if reader.get(Table::Meta, b"given up").unwrap().is_none()
    ));
    drop(host.store_row(state, b"k"));
    assert!(matches!(host.receive(StoreWork::SyncState { state }), StoreDone::StateStored { .. }));
    assert!(matches!(host.receive(StoreWork::SwitchState { state }), StoreDone::Switched));
    let reader = host.commit(&[(Table::Meta, b"new", Some(b"new"))]);
    assert_eq!(reader.get(Table::Meta, b"k").unwrap().unwrap()[..], *b"received");
    assert!(reader.get(Table::Meta, b"old").unwrap().is_none());
    assert_eq!(
        reading.get(Table::Meta, b"old").unwrap().unwrap()[..],
        *b"old",
        "existing readers see the previous state"
    );
    assert!(path.exists());
    drop(reading);
    host.commit(&[(Table::Meta, b"newer", Some(b"newer"))]);
    assert!(!path.exists() && next.exists());
    drop(reader);
    host.persister.close();
    let store = StateStore::open(&next, MemoryBudget::default(), data_key()).unwrap();
    assert_eq!(store.reader().get(Table::Meta, b"newer").unwrap().unwrap()[..], *b"newer");
}

#[test]
fn a_failed_snapshot_leaves_the_current_state_unchanged() {
    let temporary = tempfile::tempdir().unwrap();
    let mut host = Host::open(&temporary.path().join("state"));
    // A file is in the place of the directory.
    fs::write(temporary.path().join("state-1"), b"in the way").unwrap();
    let state = StateNumber(1);
    let StoreDone::StateFailed(error) = host.receive(StoreWork::BeginState { state, anew: false }) else {
        panic!("stored")
    };
    assert!(error.contains("state-1"), "{error}");
    assert!(matches!(
        host.receive(StoreWork::BeginState { state, anew: true }),
        StoreDone::StateBegun { .. }
    ));
    drop(host.store_row(state, b"k"));
    host.persister.queue(StoreWork::DropState { state }, WriteNumber(1));
    let reader = host.commit(&[(Table::Meta, b"k", Some(b"v"))]);
    assert_eq!(reader.get(Table::Meta, b"k").unwrap().unwrap()[..], *b"v");
    assert!(!temporary.path().join("state-1").exists());
}

#[test]
fn a_newer_format_is_rejected_and_not_treated_as_damage() {
    let home = tempfile::tempdir().unwrap();
    drop(StateStore::open(home.path(), MemoryBudget::default(), data_key()).unwrap());
    for number in [4, 200] {
        fs::write(home.path().join("version"), [FORMAT_NAME, &[number]].concat()).unwrap();
        let error = StateStore::open(home.path(), MemoryBudget::default(), data_key()).unwrap_err();
        assert!(
            matches!(
                &error,
                StateError::Failed(what) if what.contains("start the release that wrote the data")
            ),
            "{error}"
        );
    }
}
