//! The thread that writes the data of the new member: first the base snapshot, then the later changes.

use crate::{migrate::changes::ChangeReader, new_member::NewMember};
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_core::types::Revision;
use quorate_etcd::{Database, EtcdState, HistoryRecord, ImportedKeys, KeyHash};
use quorate_node::{
    import::{DatabaseFile, Import},
    storage::data_dir::DataDir,
};
use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};
use tokio::sync::{oneshot, watch};

/// The thread looks for new changes at this interval.
const POLL: Duration = Duration::from_millis(20);
/// New rows are synced at this interval, so that little is left to write during the switch-over.
const SYNC: Duration = Duration::from_secs(2);

/// Progress of the thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Bytes of the base snapshot that were imported.
    Base(u64),
    /// Everything up to this revision was imported.
    Changes(Revision),
}

enum Request {
    Hash { revision: Revision, compacted: Revision, response: oneshot::Sender<u32> },
    Finish { state: Box<EtcdState>, response: oneshot::Sender<ImportedKeys> },
}

/// Everything that the thread needs.
#[derive(Debug)]
pub struct Parts {
    pub member: Arc<NewMember>,
    pub directory: DataDir,
    pub base: Database<DatabaseFile>,
    /// Deleted after the import.
    pub base_path: PathBuf,
    pub state: EtcdState,
    pub changes: ChangeReader,
}

/// Dropping this ends the thread.
#[derive(Debug)]
pub struct Copier {
    requests: Option<mpsc::Sender<Request>>,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Copier {
    /// Starts the thread. The receiver is closed when the thread ends.
    ///
    /// # Errors
    /// The system has no room for a thread.
    pub fn start(parts: Parts) -> Result<(Self, watch::Receiver<Progress>)> {
        let (requests, received) = mpsc::channel();
        let (progress, shown) = watch::channel(Progress::Base(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&is_stopped);
        let thread = thread::Builder::new()
            .name("import".into())
            .spawn(move || run(parts, &received, &progress, &stopped))
            .context("cannot start a thread")?;
        Ok((Self { requests: Some(requests), is_stopped, thread: Some(thread) }, shown))
    }

    /// The hash of the copy at a revision that the file of changes has, as etcd computes it.
    ///
    /// # Errors
    /// The reason why the thread has ended.
    pub async fn hash(&mut self, revision: Revision, compacted: Revision) -> Result<u32> {
        self.ask(|response| Request::Hash { revision, compacted, response }).await
    }

    /// Completes the files with all changes so far, and with the leases, users and roles in `state`.
    ///
    /// # Errors
    /// The reason why the thread has ended.
    pub async fn finish(&mut self, state: EtcdState) -> Result<ImportedKeys> {
        self.ask(|response| Request::Finish { state: Box::new(state), response }).await
    }

    async fn ask<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> Result<T> {
        let (response, received) = oneshot::channel();
        if let Some(requests) = &self.requests {
            // If the thread has ended, so has the sender of the response.
            let _ = requests.send(request(response));
        }
        received.await.map_err(|_| self.failure())
    }

    /// The reason why the thread has ended. Waits for its end.
    pub fn failure(&mut self) -> anyhow::Error {
        match self.thread.take().map(JoinHandle::join) {
            Some(Ok(Err(error))) => error,
            _ => anyhow!("the thread that imports the data has ended"),
        }
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.requests = None;
        // Its files can be deleted afterwards.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn run(
    Parts { member, directory, base, base_path, state, mut changes }: Parts,
    requests: &mpsc::Receiver<Request>,
    progress: &watch::Sender<Progress>,
    is_stopped: &AtomicBool,
) -> Result<()> {
    let base_end = base.newest_revision()?.max(state.compact_revision);
    let mut import = Import::begin(&directory, &state, &member.destination(), Revision(i64::MAX))?;
    let mut hash = KeyHash::default();
    take_base(&base, &mut import, &mut hash, progress, is_stopped)?;
    drop(base);
    std::fs::remove_file(&base_path).with_context(|| format!("cannot delete {}", base_path.display()))?;
    import.sync()?;

    let mut copied = base_end;
    let mut synced = Instant::now();
    loop {
        let request = requests.recv_timeout(POLL);
        while let Some(HistoryRecord::Changes { revision, rows, .. }) = changes.read()? {
            // The watch began before the snapshot, so the snapshot already contains the first changes.
            if revision <= base_end {
                continue;
            }
            let next = copied.next();
            ensure!(revision <= next, "the source has reported no changes for revision {next}");
            for (key, value) in &rows {
                hash.take(key, value).map_err(anyhow::Error::msg)?;
                import.take(key, value)?;
            }
            copied = revision;
        }
        match request {
            Ok(Request::Hash { revision, compacted, response }) => {
                let _ = response.send(hash.at(revision, compacted));
            }
            Ok(Request::Finish { state, response }) => {
                let imported = import.finish(member.log(), &state, &member.destination())?;
                let _ = response.send(imported);
                return Ok(());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
        if synced.elapsed() >= SYNC {
            import.sync()?;
            synced = Instant::now();
        }
        progress.send_replace(Progress::Changes(copied));
    }
}

/// Imports all keys of the base snapshot.
fn take_base(
    base: &Database<DatabaseFile>,
    import: &mut Import<'_>,
    hash: &mut KeyHash,
    progress: &watch::Sender<Progress>,
    is_stopped: &AtomicBool,
) -> Result<()> {
    let (mut bytes, mut failure) = (0, None);
    let taken = base.changes(&mut |key, value| {
        bytes += (key.len() + value.len()) as u64;
        progress.send_replace(Progress::Base(bytes));
        let taken = if is_stopped.load(Ordering::Relaxed) {
            Err(anyhow!("the import was stopped"))
        } else {
            hash.take(key, value).map_err(anyhow::Error::msg).and_then(|()| Ok(import.take(key, value)?))
        };
        taken.map_err(|error| failure.insert(error).to_string())
    });
    // An error of the import, such as a full disk, must not be reported as damage of the snapshot file.
    taken.map_err(|damage| failure.unwrap_or_else(|| damage.into()))
}
