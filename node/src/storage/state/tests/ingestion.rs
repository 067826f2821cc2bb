use super::*;
use std::ops::Range;
use writer::StateWriter;

fn open(path: &Path) -> StateWriter {
    StateWriter::new(StateStore::open(path, MemoryBudget::default(), data_key()).unwrap()).unwrap()
}

/// Like a batch of a member, it ends with the applied revision.
fn batch(revisions: Range<i64>, row_bytes: usize) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for main in revisions.clone() {
        batch.put(Table::Revisions, revision_key(id(main)).to_vec().into(), vec![7; row_bytes].into());
    }
    batch.put(Table::Meta, "applied".into(), (revisions.end - 1).to_string().into());
    batch
}

fn write(writer: &mut StateWriter, revisions: Range<i64>, row_bytes: usize) {
    writer.write(BatchNumber(1), batch(revisions, row_bytes)).unwrap();
}

/// The store has exactly the rows up to its applied revision, and that is `last`.
fn assert_ends_at(writer: &StateWriter, last: i64) {
    let reader = writer.store.reader();
    assert_eq!(reader.get(Table::Meta, b"applied").unwrap().unwrap(), last.to_string());
    let expected = Vec::from_iter((2..=last).map(|main| revision_key(id(main)).to_vec()));
    assert_eq!(keys(&reader, Table::Revisions, b"", b""), expected);
    assert!(expected.iter().all(|key| reader.get(Table::Revisions, key).unwrap().is_some()));
}

fn journal_bytes(path: &Path) -> u64 {
    journal::end(path, (0, 0)).unwrap().1
}

#[test]
fn the_values_of_a_large_batch_bypass_the_journal_between_small_batches() {
    // The second batch has few but large rows.
    for (rows, row_bytes) in [(50, 100_000), (3, 1_000_000)] {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = open(directory.path());
        write(&mut writer, 2..5, 10);
        write(&mut writer, 5..5 + rows, row_bytes);
        write(&mut writer, 5 + rows..100, 10);
        assert_ends_at(&writer, 99);
        let repeated = writer.write(BatchNumber(1), batch(99..99 + rows, row_bytes));
        assert!(repeated.unwrap_err().to_string().contains("cannot be appended"));
        drop(writer);
        assert!(journal_bytes(directory.path()) < 20_000, "the journal has a large value");
        assert_ends_at(&open(directory.path()), 99);
    }
}

#[test]
fn a_start_deletes_the_files_of_batches_that_a_crash_has_undone() {
    // The journal ends between two batches, or within one.
    for torn_bytes in [0, 20] {
        let directory = tempfile::tempdir().unwrap();
        let mut writer = open(directory.path());
        write(&mut writer, 2..5, 10);
        write(&mut writer, 5..55, 100_000);
        let kept_bytes = journal_bytes(directory.path()) + torn_bytes;
        write(&mut writer, 55..105, 100_000);
        write(&mut writer, 105..155, 100_000);
        drop(writer);
        let journal = fs::File::options().write(true).open(journal_of(directory.path())).unwrap();
        journal.set_len(kept_bytes).unwrap();
        let mut writer = open(directory.path());
        assert_ends_at(&writer, 54);
        write(&mut writer, 55..60, 10);
        drop(writer);
        assert_ends_at(&open(directory.path()), 59);
    }
}

#[test]
fn a_synced_file_stays_even_without_a_later_batch() {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = open(directory.path());
    let mut values = batch(2..52, 100_000);
    let applied = WriteBatch { rows: values.rows.split_off(50), bytes: 0 };
    for batch in [applied, values] {
        writer.write(BatchNumber(1), batch).unwrap();
    }
    writer.sync().unwrap();
    drop(writer);
    assert_ends_at(&open(directory.path()), 51);
}

#[test]
fn batches_that_follow_each_other_share_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let host = Host::open(directory.path());
    let batches = Vec::from_iter((0..8).map(|number| batch(2 + number * 10..12 + number * 10, 100_000)));
    for (number, batch) in (1..).map(BatchNumber).zip(batches) {
        let persist =
            StoreWork::Persist { number, batch, applied: Default::default(), after: WriteNumber(1) };
        host.persister.queue(persist, WriteNumber(1));
    }
    host.persister.close();
    drop(host.events);
    // On a busy machine, a few may come too late.
    assert!(journal_bytes(directory.path()) < 4 << 20);
    assert_ends_at(&open(directory.path()), 81);
}
