//! Turns events of the watch into records, and checks that no revision is missing.

use crate::{
    backup::directory::{ChangeWriter, History, SampleWriter, Unversioned},
    backup::mirror::Skipped,
    client::watch::rows_by_revision,
    output::report,
};
use anyhow::Result;
use bytes::Bytes;
use quorate_core::types::{Revision, WallMs};
use quorate_etcd::{Base, Confirmation, HistoryRecord};
use quorate_node::storage::error::failed;
use quorate_web::proto::mvccpb::Event;
use std::ops::ControlFlow;

/// If more bytes of changes than this are in memory, they are written before the sync interval ends. If that
/// write fails, the watch stops.
const WAITING_BYTES: usize = 16 << 20;
/// Once a file has this size, changes are written to the next file. The size is limited because a starting
/// backup reads the last two files.
const FILE_BYTES: u64 = 32 << 20;

/// The reason why a watch stopped.
#[derive(Debug)]
pub(super) enum Stop {
    /// Changes cannot be written. They are kept.
    Full,
    /// The next changes of the cluster do not continue the saved ones.
    Gap(String),
}

/// The history to which new changes are appended.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    history: History,
    writer: ChangeWriter,
    /// The samples of the newest snapshot.
    samples: Option<SampleWriter>,
    /// The first revision with saved changes.
    first: Revision,
    newest: Revision,
    /// The changes of the newest revision. Empty before the first change.
    rows: Vec<(Bytes, Bytes)>,
    /// The time of the last record.
    time: WallMs,
    confirmed: Confirmation,
    /// Bytes of changes since the last snapshot.
    bytes: u64,
}

impl Recorder {
    /// Continues a history after its last complete record. If that is not possible, a new history begins.
    pub fn resume(history: &History, skipped: Skipped) -> Result<Self> {
        let Some(mut end) = history.end()? else { return Ok(Self::default()) };
        let Some(base) = history.bases.last() else { return Ok(Self::default()) };
        if end.damage.is_some() {
            // If this history were continued, its next file could replace the damaged one, and hide that
            // revisions are missing.
            return Ok(Self::default());
        }
        if end.rows.is_empty() {
            end.changed = base.revision;
            end.rows = history.last_changes(base)?;
        }
        if end.rows.is_empty() {
            // Without saved changes to compare, the backup cannot check that the cluster still has the same
            // data.
            return Ok(Self::default());
        }
        let state = skipped.state.map_or_else(|| history.state(base), Ok);
        let Ok(samples) = state.and_then(|state| SampleWriter::open(history, base, state)) else {
            return Ok(Self::default());
        };
        let Some(writer) = resume_file(history, end.changed.next())? else { return Ok(Self::default()) };
        let open = Open {
            first: history.changes.first().map_or(end.changed.next(), |(first, _)| *first),
            bytes: history.change_bytes(base)? + skipped.change_bytes,
            history: history.clone(),
            writer,
            samples: Some(samples),
            newest: end.changed,
            rows: end.rows,
            time: end.time,
            confirmed: end.confirmed,
        };
        Ok(Self { open: Some(open) })
    }

    pub const fn has_history(&self) -> bool {
        self.open.is_some()
    }

    pub fn history(&self) -> Option<History> {
        self.open.as_ref().map(|open| open.history.clone())
    }

    /// Begins a history with the changes from a revision on.
    pub fn begin(&mut self, history: History, first: Revision) -> Result<()> {
        let writer = history.writer(first)?;
        let newest = Revision(first.0 - 1);
        let (rows, time) = (Vec::new(), WallMs(0));
        self.open = Some(Open {
            history,
            writer,
            samples: None,
            first,
            newest,
            rows,
            time,
            confirmed: Confirmation::default(),
            bytes: 0,
        });
        Ok(())
    }

    /// The next changes begin another history, even if the last sync of this one fails.
    pub fn end_history(&mut self) -> Result<()> {
        std::mem::take(self).sync()
    }

    pub fn newest(&self) -> Revision {
        self.open.as_ref().map_or(Revision(0), |open| open.newest)
    }

    /// The revision before the first saved changes.
    pub fn first_reached(&self) -> Revision {
        self.open.as_ref().map_or(Revision(0), |open| Revision(open.first.0 - 1))
    }

    /// Bytes of changes and samples since the last snapshot.
    pub fn bytes(&self) -> u64 {
        self.open.as_ref().map_or(0, |open| {
            open.bytes
                + open
                    .samples
                    .as_ref()
                    .map_or(0, |samples| samples.file.bytes() + samples.file.waiting_bytes() as u64)
        })
    }

    /// The revision at which the next watch starts. The watch repeats the newest saved revision, so that its
    /// saved changes can be compared with those of the cluster.
    pub fn watch_from(&self) -> Revision {
        match &self.open {
            Some(open) if open.rows.is_empty() => open.newest.next(),
            Some(open) => open.newest,
            None => Revision(0),
        }
    }

    /// Prepares for a new watch, which may reach a cluster with different data. If no change has been
    /// recorded yet, the changes to compare with the cluster are read from the snapshot.
    pub fn prepare_watch(&mut self) -> ControlFlow<Stop> {
        let open = self.open.as_mut().filter(|open| open.rows.is_empty());
        // At revision 1, all clusters have the same keys.
        let base = open.as_ref().and_then(|open| open.history.bases.last().copied());
        let Some((open, base)) = open.zip(base.filter(|base| base.revision > Revision(1))) else {
            return ControlFlow::Continue(());
        };
        match open.history.last_changes(&base) {
            Ok(rows) if !rows.is_empty() && base.revision == open.newest => {
                open.rows = rows;
                ControlFlow::Continue(())
            }
            Ok(_) => {
                ControlFlow::Break(Stop::Gap("the cluster may have other data than the snapshot".into()))
            }
            Err(damage) => ControlFlow::Break(Stop::Gap(format!("{damage:#}"))),
        }
    }

    /// Records the changes of whole revisions.
    pub fn record(&mut self, events: &[Event], now: WallMs) -> ControlFlow<Stop> {
        let Some(open) = &mut self.open else { return ControlFlow::Continue(()) };
        for (revision, rows) in rows_by_revision(events) {
            if revision == open.newest && rows == open.rows {
                continue;
            }
            if revision != open.newest.next() {
                let reason = if revision <= open.newest {
                    format!("revision {revision} has other changes than the saved ones")
                } else {
                    format!("revision {revision} follows {}", open.newest)
                };
                return ControlFlow::Break(Stop::Gap(reason));
            }
            open.time = open.time.max(now);
            let record = HistoryRecord::Changes { revision, time: open.time, rows };
            open.push(&record);
            if let HistoryRecord::Changes { rows, .. } = record {
                (open.newest, open.rows) = (revision, rows);
            }
        }
        if open.writer.waiting_bytes() >= WAITING_BYTES && self.sync().is_err() {
            return ControlFlow::Break(Stop::Full);
        }
        ControlFlow::Continue(())
    }

    /// Records the leases and v2 keys that were read between `asked` and `read`. Returns whether it has.
    pub fn sample(&mut self, found: &Unversioned, asked: WallMs, read: Confirmation, status: u64) -> bool {
        let previous_until = self.confirmed();
        let Some(Open { samples: Some(samples), history, .. }) = &mut self.open else { return false };
        let may_be_older = history.bases.last().is_some_and(|base| (asked..=read.time).contains(&base.time));
        if may_be_older || samples.file.waiting_bytes() >= WAITING_BYTES {
            return false;
        }
        samples.compare(found, read, status, previous_until);
        true
    }

    /// As [`SampleWriter::lock_out`].
    pub fn lock_out(&mut self, time: WallMs) {
        let previous_until = self.confirmed();
        if let Some(Open { samples: Some(samples), newest, .. }) = &mut self.open {
            samples.lock_out(Confirmation { time, revision: *newest }, previous_until);
            // The regular sync reports an error, and tries again.
            let _ = self.sync();
        }
    }

    /// Writes everything to stable storage.
    pub fn sync(&mut self) -> Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        // A confirmation among the changes also covers the samples.
        open.samples.as_mut().map_or(Ok(()), |samples| samples.file.sync())?;
        open.writer.sync()?;
        if open.writer.bytes() >= FILE_BYTES { open.next_file() } else { Ok(()) }
    }

    /// Returns whether everything up to a moment is on stable storage. `status` is that of the cluster at this
    /// moment, as in [`Base::status`].
    pub fn confirm(&mut self, moment: Confirmation, status: u64) -> bool {
        let has_status = |open: &Open| open.history.bases.last().is_some_and(|base| base.status == status);
        let Some(open) = self.open.as_mut().filter(|open| open.newest >= moment.revision && has_status(open))
        else {
            return false;
        };
        if open.confirmed != moment {
            (open.confirmed, open.time) = (moment, open.time.max(moment.time));
            open.push(&HistoryRecord::Current(moment));
        }
        self.sync().is_ok()
    }

    /// The last moment that is certainly saved with the newest snapshot.
    pub fn confirmed(&self) -> Confirmation {
        let Some(open) = &self.open else { return Confirmation::default() };
        let base =
            open.history.bases.last().map(|base| Confirmation { time: base.time, revision: base.revision });
        open.confirmed.max(base.unwrap_or_default())
    }

    /// Adds a snapshot, and continues in a new file of changes, so that the older files can be deleted
    /// together with the previous snapshot.
    pub fn add_snapshot(&mut self, base: Base, samples: Option<SampleWriter>) -> Result<()> {
        self.sync()?;
        let Some(open) = &mut self.open else { return Ok(()) };
        open.history.bases.push(base);
        open.bytes = 0;
        open.samples = samples;
        open.next_file()
    }
}

impl Open {
    fn push(&mut self, record: &HistoryRecord) {
        let before = self.writer.waiting_bytes();
        self.writer.push(record);
        self.bytes += (self.writer.waiting_bytes() - before) as u64;
    }

    /// All records must have been synced.
    fn next_file(&mut self) -> Result<()> {
        let next = self.history.changes_from(self.newest.next());
        // If the current file has no changes yet, it stays in use.
        if next != self.writer.path() {
            self.writer = self.history.writer(self.newest.next())?;
        }
        Ok(())
    }
}

/// Opens the file for the changes from a revision on. It may exist already, without changes but with the last
/// confirmations. `None` if it cannot be read to its end, because a writer would delete the unread records.
fn resume_file(history: &History, first: Revision) -> Result<Option<ChangeWriter>> {
    let path = history.changes_from(first);
    if !path.try_exists().map_err(failed("read", &path))? {
        return history.writer(first).map(Some);
    }
    let mut reader = history.reader(&path)?;
    let reason = loop {
        match reader.read() {
            Ok(Some(HistoryRecord::Current(_))) => {}
            Ok(None) => return reader.into_writer().map(Some),
            Ok(Some(_)) => break format!("{} has an unexpected record", path.display()),
            Err(error) => break format!("{error:#}"),
        }
    };
    report(format_args!("{reason}; beginning a new history with a snapshot"));
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::directory::BackupDir;
    use quorate_web::proto::mvccpb;
    use std::{fs, os::unix::fs::symlink};

    fn put(revision: i64, value: &'static str) -> Event {
        let kv = mvccpb::KeyValue {
            key: "k".into(),
            value: value.into(),
            mod_revision: revision,
            ..Default::default()
        };
        Event { kv: Some(kv), ..Event::default() }
    }

    #[test]
    fn a_file_with_an_unreadable_record_is_not_truncated() {
        let root = tempfile::tempdir().unwrap();
        let history = BackupDir::open(root.path(), None).unwrap().begin_history().unwrap();
        let (path, mut record) = (history.changes_from(Revision(5)), Vec::new());
        HistoryRecord::Current(Confirmation::default()).encode(&mut record);
        let damaged = [&record[..], &[0; 64], &record].concat();
        let mut unexpected = Vec::new();
        HistoryRecord::Changes { revision: Revision(9), time: WallMs(0), rows: Vec::new() }
            .encode(&mut unexpected);
        for (content, is_resumed) in [(record, true), (damaged, false), (unexpected, false)] {
            fs::write(&path, &content).unwrap();
            assert_eq!(resume_file(&history, Revision(5)).unwrap().is_some(), is_resumed);
            assert_eq!(fs::read(&path).unwrap(), content);
        }
    }

    #[test]
    fn a_history_ends_with_an_error_on_a_full_disk() {
        let root = tempfile::tempdir().unwrap();
        let history = BackupDir::open(root.path(), None).unwrap().begin_history().unwrap();
        symlink("/dev/full", history.changes_from(Revision(5))).unwrap();
        let mut recorder = Recorder::default();
        recorder.begin(history, Revision(5)).unwrap();
        assert!(recorder.record(&[put(5, "a")], WallMs(1)).is_continue());
        assert!(recorder.end_history().is_err());
        assert!(!recorder.has_history());
    }

    #[test]
    fn changes_continue_only_if_the_cluster_has_the_saved_ones() {
        let root = tempfile::tempdir().unwrap();
        let directory = BackupDir::open(root.path(), None).unwrap();
        let mut recorder = Recorder::default();
        recorder.begin(directory.begin_history().unwrap(), Revision(5)).unwrap();
        assert_eq!(recorder.watch_from(), Revision(5));
        assert!(recorder.record(&[put(5, "a"), put(5, "b"), put(6, "c")], WallMs(1)).is_continue());
        assert_eq!(recorder.watch_from(), Revision(6));
        assert!(recorder.record(&[put(6, "c"), put(7, "d")], WallMs(2)).is_continue());
        recorder.add_snapshot(Base::default(), None).unwrap();
        let mut confirm = |revision, status| {
            recorder.confirm(Confirmation { time: WallMs(3), revision: Revision(revision) }, status)
        };
        assert_eq!([confirm(7, 0), confirm(8, 0), confirm(7, 1)], [true, false, false]);
        for other in [put(7, "x"), put(9, "x"), put(6, "c")] {
            let stopped = recorder.record(&[other], WallMs(4));
            assert!(matches!(stopped, ControlFlow::Break(Stop::Gap(_))));
        }
        let end = History::all(root.path(), None).unwrap()[0].end().unwrap().unwrap();
        assert_eq!((end.revision, end.time, end.rows.len()), (Revision(7), WallMs(3), 1));
    }
}
