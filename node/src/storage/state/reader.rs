//! Reads the state store as it was at one moment.

use super::{
    Keyspaces, StateStore, describe,
    engine::{self, Inside, Keys, Pinned, Row},
    filler::{BLOCK_BYTES, is_filler},
    is_damage,
    parts::{Files, row_key, stored_key},
};
use bytes::Bytes;
use fjall::UserKey;
use quorate_core::storage::{ReadFailed, StateReader, Table, parse_revision_key, revision_key};
use std::{
    fmt, iter,
    ops::{Bound, ControlFlow},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};
use tokio::sync::Semaphore;

/// A read that takes longer has waited for the disk, or is large.
const CACHED_READ: Duration = Duration::from_micros(50);
/// A thread of its own is worth this many such reads.
const READS_PER_THREAD_MIN: usize = 8;
/// Maximum number of threads for one call of [`read_each`], and for all calls together.
const READ_THREADS_MAX: usize = 8;
static READ_THREADS: Semaphore = Semaphore::const_new(4 * READ_THREADS_MAX);

/// The whole store at one moment. Data that is deleted later stays readable.
#[derive(Clone)]
pub struct FjallReader(Arc<Inner>);

struct Inner {
    /// By table.
    pinned: [Pinned; 3],
    /// Dropped after `pinned`, so that the persister has the last reference to each file.
    files: Arc<Files>,
    keyspaces: Arc<Keyspaces>,
    /// Counts this reader, so that the directory is not deleted.
    _reads: Arc<()>,
}

type Visit<'a> = &'a mut dyn FnMut(&[u8], Bytes) -> ControlFlow<()>;

impl fmt::Debug for FjallReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FjallReader").finish_non_exhaustive()
    }
}

/// Logs an error with its file or directory, and returns the text. Clients receive only a general error,
/// because the text may contain stored data.
fn report(path: &Path, error: &str) -> String {
    let path = path.display();
    tracing::error!(target: "quorate", %path, %error, "cannot read the state store");
    format!("{path}: {error}")
}

impl FjallReader {
    /// No batch may be written meanwhile.
    pub(super) fn new(store: &StateStore) -> Self {
        let keyspaces = Arc::clone(&store.keyspaces);
        let seqno = engine::next_seqno(&store.database);
        let pinned = [Table::Meta, Table::Revisions, Table::IndexLog]
            .map(|table| Pinned::of(keyspaces.of(table), seqno));
        // The files are listed second, so each row after the last file is in a pinned memtable.
        let files = store.files.borrow_mut().update(&keyspaces);
        Self(Arc::new(Inner { pinned, files, keyspaces, _reads: Arc::clone(&store.readers) }))
    }

    /// Visits rows of a table that were read from the file or directory `path`. Breaks if the visitor does.
    fn visit(
        &self,
        (table, path): (Table, &Path),
        rows: impl IntoIterator<Item = Row>,
        visit: Visit<'_>,
    ) -> Result<ControlFlow<()>, ReadFailed> {
        for row in rows {
            let (key, value) = row.map_err(|error| {
                let reason = report(path, &describe(&error));
                if is_damage(&error) { ReadFailed::Damaged(reason) } else { ReadFailed::Rejected(reason) }
            })?;
            if table == Table::Revisions && is_filler(&key) {
                continue;
            }
            let key = if table == Table::Revisions { row_key(&key) } else { &key };
            let value = self.0.keyspaces.unseal(table, key, value.into()).ok_or_else(|| {
                ReadFailed::Damaged(report(
                    path,
                    "cannot decrypt a value: the value is damaged, or the file member/key belongs to another \
                      data directory",
                ))
            })?;
            if visit(key, value).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn scan_pinned(&self, table: Table, keys: &Keys, visit: Visit<'_>) -> Result<(), ReadFailed> {
        let rows = self.0.pinned[table as usize].range(keys);
        self.visit((table, Inside(self.0.keyspaces.of(table)).path()), rows, visit).map(drop)
    }
}

impl StateReader for FjallReader {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadFailed> {
        let Inner { pinned, files, keyspaces, .. } = &*self.0;
        let mut found = None;
        let keep: Visit<'_> = &mut |_, value| {
            // A slice would keep its whole block in memory.
            found = Some(if value.len() < BLOCK_BYTES { Bytes::copy_from_slice(&value) } else { value });
            ControlFlow::Break(())
        };
        let id = parse_revision_key(key).filter(|_| table == Table::Revisions);
        if let Some(file) =
            id.and_then(|id| files.parts.get(files.parts.partition_point(|file| file.part.last < id)))
        {
            let _ =
                self.visit((table, file.file.path()), file.file.get(&stored_key(file.number, key)), keep)?;
        } else if let Some(row) = id.and_then(|_| pinned[table as usize].get_newest(key)) {
            let _ = self.visit((table, Inside(&keyspaces.revisions).path()), [row], keep)?;
        } else {
            self.scan_pinned(table, &(Bound::Included(key.into()), Bound::Included(key.into())), keep)?;
        }
        Ok(found)
    }

    fn read_each<I: Sync, T: Send>(
        items: &[I],
        read: impl Fn(&I) -> Result<T, ReadFailed> + Sync,
    ) -> Result<Vec<T>, ReadFailed> {
        read_each(items, read)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), ReadFailed> {
        let is_before_end = |key: &[u8]| end.is_empty() || key < end;
        if !is_before_end(start) {
            return Ok(());
        }
        let bound = |number| {
            if end.is_empty() {
                Bound::Unbounded
            } else {
                Bound::Excluded(UserKey::from(stored_key(number, end)))
            }
        };
        let mut from = Bound::Included(UserKey::from(start));
        let parts = if table == Table::Revisions { &self.0.files.parts[..] } else { &[] };
        for file in &parts[parts.partition_point(|file| revision_key(file.part.last)[..] < *start)..] {
            if !is_before_end(&revision_key(file.part.first)) {
                return Ok(());
            }
            let rows =
                file.file.range((Bound::Included(stored_key(file.number, start).into()), bound(file.number)));
            let last = revision_key(file.part.last);
            if self.visit((table, file.file.path()), rows, visit)?.is_break() || !is_before_end(&last) {
                return Ok(());
            }
            from = Bound::Excluded(last.into());
        }
        self.scan_pinned(table, &(from, bound(None)), visit)
    }
}

/// Once the reads are slow, threads share the rest. Otherwise, a watch that asks for previous values could not
/// keep up with the writes, and a start would use only one core.
pub(super) fn read_each<I: Sync, T: Send, E: Send>(
    mut items: &[I],
    read: impl Fn(&I) -> Result<T, E> + Sync,
) -> Result<Vec<T>, E> {
    let mut results = Vec::with_capacity(items.len());
    let begun = Instant::now();
    while items.len() < 2 * READS_PER_THREAD_MIN
        || begun.elapsed().as_micros()
            <= CACHED_READ.as_micros() * results.len().max(READS_PER_THREAD_MIN) as u128
    {
        let Some(item) = items.split_off_first() else { return Ok(results) };
        results.push(read(item)?);
    }
    // Each thread takes one item after another, because their sizes differ.
    let next = AtomicUsize::new(0);
    let read_next = || {
        let at = next.fetch_add(1, Relaxed);
        Some((at, read(items.get(at)?).inspect_err(|_| next.store(items.len(), Relaxed))))
    };
    let work = || iter::from_fn(read_next).collect::<Vec<_>>();
    let mut shared = thread::scope(|scope| {
        let start = |_| {
            let permit = READ_THREADS.try_acquire().ok()?;
            let builder = thread::Builder::new().name("state-read".into());
            builder.spawn_scoped(scope, move || (work(), drop(permit)).0).ok()
        };
        let others: Vec<_> =
            (1..READ_THREADS_MAX.min(items.len() / READS_PER_THREAD_MIN)).map_while(start).collect();
        let mut shared = work();
        for thread in others {
            shared.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        shared
    });
    shared.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(Ok).chain(shared.into_iter().map(|(_, result)| result)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn threads_share_slow_reads_and_keep_their_order_and_errors() {
        let items: Vec<usize> = (0..100).collect();
        let done = AtomicUsize::new(0);
        let read = |item: &usize| {
            thread::sleep(CACHED_READ * 2);
            done.fetch_max(*item, Relaxed);
            let begun = Instant::now();
            while *item == 50 && done.load(Relaxed) < 89 {
                assert!(begun.elapsed().as_secs() < 60, "other threads must read the items after a slow one");
                thread::sleep(CACHED_READ);
            }
            if *item >= 90 { Err(*item) } else { Ok((*item, thread::current().id())) }
        };
        let (results, threads): (Vec<_>, HashSet<_>) =
            read_each(&items[..90], read).unwrap().into_iter().unzip();
        assert_eq!(results, items[..90]);
        assert!(threads.len() <= READ_THREADS_MAX, "{} threads have read", threads.len());
        assert_eq!(read_each(&items, read), Err(90));
    }
}
