//! All that the state store uses of fjall and lsm-tree beyond their documented interface. Neither promises to keep
//! it, so each assumption has a test here. The formats that [`super::journal`] and [`super::tables`] read, and the
//! blocks that [`super::filler`] and [`super::mending`] rely on, have their tests there.

use fjall::{
    AbstractTree, Database, DatabaseBuilder, Keyspace, PersistMode, SeqNo, UserKey, UserValue,
    compaction::Fifo,
};
use lsm_tree::{InternalValue, Memtable, Table, Tree, compaction::MoveDown};
use std::{collections::BTreeSet, ops::Bound, path::Path, sync::Arc, thread, time::Duration};

pub(super) use fjall::LsmError;

/// fjall begins the next journal at the first flush after this many bytes of batches.
pub(super) const FULL_JOURNAL_BYTES: u64 = 64_000_000;
/// Interval at which a wait for fjall's thread looks again.
pub(super) const FLUSH_PAUSE: Duration = Duration::from_millis(1);
/// fjall compares all files of the first level with each other whenever it adds one. So they are moved to the
/// last level, which rewrites nothing, once there are this many.
pub(super) const FIRST_LEVEL_FILES_MAX: usize = 64;
/// fjall's default for the files of the first level of a merged keyspace at which it merges them.
pub(super) const MERGED_FILES_MIN: u8 = 4;
const LAST_LEVEL: u8 = 6;

pub(super) type Keys = (Bound<UserKey>, Bound<UserKey>);
pub(super) type Row = fjall::Result<(UserKey, UserValue)>;
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Row> + 'a>;

fn row(row: lsm_tree::Result<InternalValue>) -> Row {
    Ok(row.map(|row| (row.key.user_key, row.value))?)
}

/// Also accepts 0. Then fjall neither flushes nor merges tables.
pub(super) fn with_workers(builder: DatabaseBuilder<Database>, workers: usize) -> DatabaseBuilder<Database> {
    builder.worker_threads_unchecked(workers)
}

/// The number of the next batch.
pub(super) fn next_seqno(database: &Database) -> SeqNo {
    database.seqno()
}

pub(super) fn has_one_journal(database: &Database) -> bool {
    database.journal_count() == 1
}

/// The strategy for a keyspace whose files are never merged or deleted.
pub(super) fn never_merged() -> Arc<Fifo> {
    Arc::new(Fifo::new(u64::MAX, None))
}

/// A table. It stays on disk while a clone exists.
#[derive(Clone)]
pub(super) struct File(Table);

impl File {
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Later files of a keyspace have higher numbers.
    pub fn number(&self) -> u64 {
        self.0.id()
    }

    /// For a file that has bypassed the journal: a number between those of the batches before and after it.
    pub fn ingested_seqno(&self) -> Option<SeqNo> {
        Some(self.0.global_seqno()).filter(|seqno| *seqno > 0)
    }

    pub fn first_and_last_key(&self) -> [&UserKey; 2] {
        [self.0.metadata.key_range.min(), self.0.metadata.key_range.max()]
    }

    pub fn rows_and_bytes(&self) -> (u64, u64) {
        (self.0.metadata.item_count, self.0.metadata.file_size)
    }

    /// Only for a keyspace without filters.
    pub fn get(&self, key: &[u8]) -> Option<Row> {
        self.0.get(key, SeqNo::MAX, 0).transpose().map(row)
    }

    pub fn range(&self, keys: Keys) -> impl Iterator<Item = Row> {
        self.0.range(keys).map(row)
    }

    /// All rows, without the cache.
    pub fn scan(&self) -> fjall::Result<impl Iterator<Item = Row>> {
        Ok(self.0.scan()?.map(row))
    }
}

/// The memtables and files of a keyspace at one moment. A snapshot of fjall would also keep every later memtable.
pub(super) struct Pinned {
    newest: Arc<Memtable>,
    seqno: SeqNo,
    /// A closure, because fjall does not export the type that it holds.
    rows: Box<dyn Fn(&Keys) -> Rows<'_> + Send + Sync>,
}

impl Pinned {
    /// Rows of batches from `seqno` on are not seen.
    pub fn of(keyspace: &Keyspace, seqno: SeqNo) -> Self {
        let all = keyspace.tree.get_version_history_lock().latest_version();
        Self {
            newest: Arc::clone(&all.active_memtable),
            seqno,
            rows: Box::new(move |keys| {
                Box::new(Tree::create_internal_range(all.clone(), keys, seqno, None).map(row))
            }),
        }
    }

    /// Looks only at the newest memtable. Only for a keyspace without deletes.
    pub fn get_newest(&self, key: &[u8]) -> Option<Row> {
        self.newest.get(key, self.seqno).map(|found| row(Ok(found)))
    }

    pub fn range<'a>(&'a self, keys: &'a Keys) -> Rows<'a> {
        (self.rows)(keys)
    }
}

/// The files and memtables of a keyspace.
#[derive(Clone, Copy)]
pub(super) struct Inside<'a>(pub &'a Keyspace);

impl<'a> Inside<'a> {
    pub fn path(self) -> &'a Path {
        self.0.path()
    }

    /// Stands for the keyspace in the journal.
    pub fn number(self) -> u64 {
        self.0.id()
    }

    pub fn files(self) -> Vec<File> {
        self.0.tree.current_version().iter_tables().cloned().map(File).collect()
    }

    /// Each change of [`Self::files`] increments it.
    pub fn list_number(self) -> u64 {
        self.0.tree.current_version().id()
    }

    /// fjall keeps earlier memtables and files for its own snapshots, which readers do not use.
    pub fn forget_earlier_lists(self) -> fjall::Result<()> {
        Ok(self.0.tree.get_version_history_lock().maintenance(self.path(), SeqNo::MAX)?)
    }

    /// Removes files of a keyspace without overlaps. Neighbours share one new list, which costs five syncs.
    pub fn delete<'f>(self, files: impl IntoIterator<Item = &'f File>) -> fjall::Result<()> {
        let numbers: BTreeSet<u64> = files.into_iter().map(File::number).collect();
        if numbers.is_empty() {
            return Ok(());
        }
        let mut all = self.files();
        all.sort_by(|one, other| one.first_and_last_key().cmp(&other.first_and_last_key()));
        for neighbours in all.split(|file| !numbers.contains(&file.number())) {
            if let (Some(first), Some(last)) = (neighbours.first(), neighbours.last()) {
                let keys = first.first_and_last_key()[0].clone()..=last.first_and_last_key()[1].clone();
                self.0.tree.drop_range(keys)?;
            }
        }
        Ok(())
    }

    /// See [`FIRST_LEVEL_FILES_MAX`].
    pub fn move_files_down(self) -> fjall::Result<()> {
        if self.0.l0_table_count() >= FIRST_LEVEL_FILES_MAX {
            self.0.tree.compact(Arc::new(MoveDown(0, LAST_LEVEL)), 0)?;
        }
        Ok(())
    }

    /// Merges all files into files of about this size, without replaced and deleted values.
    pub fn merge_files(self, file_bytes: u64) -> fjall::Result<()> {
        if self.0.table_count() > 0 {
            self.0.tree.major_compact(file_bytes, SeqNo::MAX)?;
        }
        self.forget_earlier_lists()
    }

    /// Whether the next file may need a merge. fjall looks for merges only after flushes by its own thread.
    pub fn is_merge_due(self) -> bool {
        self.0.l0_table_count() + 1 >= usize::from(MERGED_FILES_MIN)
    }

    /// The newest batch in files.
    pub fn stored_seqno(self) -> Option<SeqNo> {
        self.0.tree.get_highest_persisted_seqno()
    }

    /// The newest batch in memtables.
    pub fn written_seqno(self) -> Option<SeqNo> {
        self.0.tree.get_highest_memtable_seqno()
    }

    pub fn memtable_bytes(self) -> u64 {
        self.0.tree.active_memtable().size()
    }

    pub fn full_memtables(self) -> usize {
        self.0.sealed_memtable_count()
    }

    /// Makes fjall's thread turn the memtable into a file.
    pub fn begin_flush(self, database: &Database) -> fjall::Result<()> {
        // That thread may have made its own sync already, and would then flush batches that are not durable.
        database.persist(PersistMode::SyncData)?;
        self.0.rotate_memtable().map(drop)
    }

    /// Returns once all rows are in files.
    pub fn flush(self, database: &Database) -> fjall::Result<()> {
        self.begin_flush(database)?;
        wait_while(database, || self.full_memtables() > 0)
    }

    /// As [`Self::flush`], but on this thread. The journal must be synced, and no row may be written meanwhile.
    pub fn flush_here(self) -> fjall::Result<()> {
        let alone = self.0.tree.get_flush_lock();
        self.0.tree.rotate_memtable();
        Ok(self.0.tree.flush(&alone, 0).map(drop)?)
    }
}

/// Waits for fjall's thread, unless it has failed.
pub(super) fn wait_while(database: &Database, mut is_busy: impl FnMut() -> bool) -> fjall::Result<()> {
    let mut has_waited = false;
    while is_busy() {
        // This waits for a running sync of the journal, and most waits end earlier.
        if std::mem::replace(&mut has_waited, true) {
            database.persist(PersistMode::Buffer)?;
        }
        thread::sleep(FLUSH_PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use fjall::{KeyspaceCreateOptions, config::FilterPolicy};

    const ALL: Keys = (Bound::Unbounded, Bound::Unbounded);

    struct Open {
        keyspace: Keyspace,
        database: Database,
        _root: tempfile::TempDir,
    }

    fn open(workers: usize, options: KeyspaceCreateOptions) -> Open {
        let root = tempfile::tempdir().unwrap();
        let database = with_workers(Database::builder(root.path()), workers).open().unwrap();
        Open { keyspace: database.keyspace("k", || options).unwrap(), database, _root: root }
    }

    fn appended() -> Open {
        let options = KeyspaceCreateOptions::default().compaction_strategy(never_merged());
        open(1, options.filter_policy(FilterPolicy::disabled()))
    }

    impl Open {
        fn inside(&self) -> Inside<'_> {
            Inside(&self.keyspace)
        }

        fn add_file(&self, keys: &[&str]) {
            keys.iter().for_each(|key| self.keyspace.insert(*key, *key).unwrap());
            self.inside().flush(&self.database).unwrap();
        }

        fn pin(&self) -> Pinned {
            Pinned::of(&self.keyspace, next_seqno(&self.database))
        }
    }

    fn keys(rows: impl IntoIterator<Item = Row>) -> String {
        rows.into_iter().map(|row| String::from_utf8(row.unwrap().0.to_vec()).unwrap()).collect()
    }

    #[test]
    fn a_file_describes_and_returns_its_rows() {
        let open = appended();
        open.add_file(&["a", "b", "c"]);
        let [file] = &open.inside().files()[..] else { panic!("one flush writes one file") };
        assert_eq!(file.first_and_last_key().map(|key| key.to_vec()), [b"a", b"c"]);
        let (rows, bytes) = file.rows_and_bytes();
        assert!(rows == 3 && (6..=file.path().metadata().unwrap().len()).contains(&bytes));
        assert_eq!(file.path(), open.inside().path().join(format!("tables/{}", file.number())));
        assert_eq!(
            [keys(file.get(b"b")), keys(file.get(b"bb")), keys(file.scan().unwrap())],
            ["b", "", "abc"]
        );
        assert_eq!(keys(file.range((Bound::Excluded("a".into()), Bound::Unbounded))), "bc");
    }

    #[test]
    fn an_ingested_file_follows_the_memtable_and_has_a_number_between_the_batches() {
        let open = appended();
        open.keyspace.insert("a", "a").unwrap();
        let before = open.inside().written_seqno();
        let mut ingested = open.keyspace.start_ingestion().unwrap();
        ingested.write("b", "b").and_then(|()| ingested.finish()).unwrap();
        open.keyspace.insert("c", "c").unwrap();
        let mut numbers = Vec::from_iter(open.inside().files().iter().map(File::ingested_seqno));
        numbers.sort();
        let [None, ingested] = numbers[..] else { panic!("the memtable has a file of its own: {numbers:?}") };
        assert!(before < ingested && ingested < open.inside().written_seqno());
        assert_eq!(open.inside().stored_seqno(), ingested);
    }

    #[test]
    fn a_merge_keeps_the_number_of_the_newest_batch() {
        let open = open(1, KeyspaceCreateOptions::default());
        ["a", "a"].iter().for_each(|key| open.add_file(&[key]));
        let newest = open.inside().stored_seqno();
        open.inside().merge_files(1 << 20).unwrap();
        assert!(newest > Some(0) && open.inside().stored_seqno() == newest);
    }

    #[test]
    fn many_files_move_down_and_are_never_rewritten() {
        let open = appended();
        (0..FIRST_LEVEL_FILES_MAX).for_each(|number| open.add_file(&[&format!("{number:03}")]));
        let numbers = || {
            let mut files = open.inside().files();
            files.sort_by_key(|file| file.first_and_last_key()[0].clone());
            Vec::from_iter(files.iter().map(File::number))
        };
        let before = numbers();
        open.inside().move_files_down().unwrap();
        assert!(before.is_sorted() && before.len() == FIRST_LEVEL_FILES_MAX, "{before:?}");
        assert_eq!((open.keyspace.l0_table_count(), numbers()), (0, before));
    }

    #[test]
    fn a_deleted_file_stays_readable_until_its_last_reader_ends() {
        let open = appended();
        open.add_file(&["a"]);
        let first = open.inside().files().remove(0);
        let list = open.inside().list_number();
        open.add_file(&["b"]);
        let pinned = open.pin();
        let path = first.path().to_owned();
        open.inside().delete([&first]).unwrap();
        drop(first);
        open.inside().forget_earlier_lists().unwrap();
        assert!(open.inside().list_number() >= list + 2 && path.exists());
        assert_eq!([keys(pinned.range(&ALL)), keys(open.pin().range(&ALL))], ["ab", "b"]);
        drop(pinned);
        let begun = std::time::Instant::now();
        // fjall's thread may still look at the list.
        wait_while(&open.database, || path.exists() && begun.elapsed().as_secs() < 30).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn neighbouring_files_are_deleted_with_one_list() {
        let open = appended();
        ["a", "b", "c", "d", "e"].iter().for_each(|key| open.add_file(&[key]));
        let mut files = open.inside().files();
        files.sort_by_key(File::number);
        let list = open.inside().list_number();
        open.inside().delete([0, 1, 2, 4].map(|at| &files[at])).unwrap();
        assert_eq!((keys(open.pin().range(&ALL)), open.inside().list_number()), ("d".into(), list + 2));
    }

    #[test]
    fn a_reader_sees_no_later_batch() {
        let open = appended();
        open.keyspace.insert("a", "a").unwrap();
        let pinned = open.pin();
        open.add_file(&["b"]);
        let found = [keys(pinned.range(&ALL)), keys(pinned.get_newest(b"a")), keys(pinned.get_newest(b"b"))];
        assert_eq!(found, ["a", "a", ""]);
    }

    #[test]
    fn a_flush_moves_the_newest_batch_from_memory_to_a_file() {
        let open = appended();
        let inside = open.inside();
        let seqno = Some(next_seqno(&open.database));
        open.keyspace.insert("a", [0; 1_000]).unwrap();
        assert_eq!((inside.written_seqno(), inside.stored_seqno()), (seqno, None));
        assert!(inside.memtable_bytes() >= 1_000);
        inside.flush(&open.database).unwrap();
        assert_eq!(
            (inside.written_seqno(), inside.stored_seqno(), inside.memtable_bytes()),
            (None, seqno, 0)
        );
    }

    #[test]
    fn without_workers_a_full_memtable_stays_in_memory() {
        let open = open(0, KeyspaceCreateOptions::default());
        open.keyspace.insert("a", "a").unwrap();
        open.inside().begin_flush(&open.database).unwrap();
        thread::sleep(100 * FLUSH_PAUSE);
        assert_eq!((open.inside().full_memtables(), open.inside().files().len()), (1, 0));
        open.keyspace.insert("b", "b").unwrap();
        open.inside().flush_here().unwrap();
        assert_eq!(keys(open.inside().files()[0].scan().unwrap()), "ab");
    }

    #[test]
    fn a_merge_drops_replaced_and_deleted_rows() {
        let open = open(1, KeyspaceCreateOptions::default());
        open.add_file(&["a", "b"]);
        open.keyspace.remove("b").unwrap();
        open.add_file(&["a"]);
        open.inside().merge_files(1 << 20).unwrap();
        let rows = open.inside().files().into_iter().map(|file| keys(file.scan().unwrap()));
        assert_eq!(rows.collect::<String>(), "a");
    }
}
