//! Repeats the changes of a working copy in its bucket. Each round stores the directory as it was at one moment.

use super::{
    bucket::{Bucket, Damaged, Files, Head, InUse, Piece, PieceId, Stored},
    directory::{DESCRIPTION, History, Moment},
    stored_snapshot,
    working_copy::{WorkingCopy, first_needed},
};
use crate::output::report;
use anyhow::{Result, anyhow, bail, ensure};
use futures::future::try_join_all;
use object_store::{PutMode, UpdateVersion};
use quorate_config::bucket_limits::{PIECE_BYTES, PIECES_AT_ONCE};
use quorate_core::types::WallMs;
use quorate_etcd::EtcdState;
use quorate_node::storage::error::failed;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    hash::{BuildHasher as _, RandomState},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};
use xxhash_rust::xxh3::xxh3_64;

/// Small pieces at the end of a file are merged up to this size, so that a restore needs few requests.
const MERGED_BYTES: u64 = 2 << 20;
/// A larger head moves its files to [`Head::older`].
const HEAD_BYTES: usize = 32 << 10;

/// The length of a file, and the time of its last change.
type Stamp = (u64, SystemTime);

/// Describes the data since the newest snapshot that a working copy has left in the bucket.
#[derive(Debug, Default)]
pub struct Skipped {
    /// Everything in the snapshot except its keys.
    pub state: Option<EtcdState>,
    pub snapshot_bytes: u64,
    pub change_bytes: u64,
}

#[derive(Debug)]
pub struct Mirror {
    pub bucket: Bucket,
    pub copy: WorkingCopy,
    /// Whether the newest data could not be downloaded, so that its history cannot continue.
    pub is_damaged: bool,
    /// The next head, and all files that it names.
    head: Head,
    files: Files,
    condition: PutMode,
    /// Snapshots take several rounds, so that they do not delay changes. Other files are here after an error.
    unfinished: BTreeMap<String, Vec<Piece>>,
    sent: BTreeMap<String, Stamp>,
    has_changed: bool,
}

impl Mirror {
    /// Downloads the end of the backup, and writes nothing to the bucket. A leader does not wait for the end of
    /// another backup, because [`Self::claim`] stops that one.
    pub async fn open(bucket: Bucket, root: PathBuf, is_leader: bool) -> Result<Self> {
        let found = if is_leader { bucket.head().await? } else { bucket.quiet_head().await? };
        let (head, condition) = found.unwrap_or((Head::default(), PutMode::Create));
        let files = bucket.files(&head).await?;
        let copy = WorkingCopy::create(root, &bucket, &files).await?;
        let head = Head { writer: RandomState::new().hash_one(0_u8), next: (head.next.0 + 1, 0), ..head };
        let (unfinished, sent) = (BTreeMap::new(), BTreeMap::new());
        let mut mirror = Self {
            bucket,
            copy,
            is_damaged: false,
            head,
            files,
            condition,
            unfinished,
            sent,
            has_changed: false,
        };
        let histories = History::all(&mirror.copy.root, None)?;
        mirror.fetch(histories.iter().rev().find_map(History::last_files).unwrap_or_default()).await?;
        Ok(mirror)
    }

    /// Becomes the only writer: the next write of an earlier one fails.
    pub async fn claim(&mut self) -> Result<()> {
        self.commit().await?;
        let wrong = UpdateVersion { e_tag: Some(format!("\"{:032}\"", 0)), version: None };
        ensure!(
            self.bucket.replace_head(&self.head, PutMode::Update(wrong)).await?.is_none(),
            "the server of {} ignores If-Match, so two backups could overwrite each other: upgrade the server",
            self.bucket.url
        );
        Ok(())
    }

    /// Downloads the newest snapshot and all later data.
    pub async fn fetch_newest(&mut self) -> Result<()> {
        let histories = History::all(&self.copy.root, None)?;
        self.fetch(History::split(&histories, first_needed(&histories, Moment::Newest)).1).await
    }

    /// Reads only enough to continue a history, because no new change is saved meanwhile. `None` if that needs
    /// [`Self::fetch_newest`].
    pub async fn skip_newest(&self, history: &History) -> Result<Option<Skipped>> {
        let has_rows = history.end()?.is_some_and(|end| !end.rows.is_empty());
        let Some(base) = history.bases.last().filter(|_| has_rows) else { return Ok(None) };
        let snapshot = history.snapshot(base);
        let (pieces, key) = (self.pieces(&snapshot).to_vec(), history.key.clone()?);
        let state = stored_snapshot::state(self.bucket.clone(), pieces, key, &self.copy.root).await;
        let state =
            state.inspect_err(|error| report(format_args!("{error:#}; downloading the whole snapshot")));
        let bytes = |path: &Path| self.pieces(path).iter().map(|piece| piece.bytes).sum::<u64>();
        let (_, mut absent) = History::split(std::slice::from_ref(history), Some(base.time));
        absent.retain(|path| *path != snapshot && is_empty(path));
        let (snapshot_bytes, change_bytes) =
            (bytes(&snapshot), absent.iter().map(PathBuf::as_path).map(bytes).sum::<u64>());
        Ok(state.ok().map(|state| Skipped { state: Some(state), snapshot_bytes, change_bytes }))
    }

    fn pieces(&self, path: &Path) -> &[Piece] {
        self.files.get(&self.copy.name(path)).map(Stored::pieces).unwrap_or_default()
    }

    async fn fetch(&mut self, mut needed: Vec<PathBuf>) -> Result<()> {
        needed.retain(|path| is_empty(path));
        match self.copy.fetch(&self.bucket, &self.files, &needed).await {
            Err(error) if error.is::<Damaged>() => {
                report(format_args!("{error:#}; this history cannot continue"));
                self.is_damaged = true;
                Ok(())
            }
            fetched => fetched,
        }
    }

    /// Runs one round, and returns whether the bucket has everything. Then the local data before the snapshot
    /// with the time `in_use` is released.
    pub async fn upload(&mut self, in_use: Option<WallMs>) -> Result<bool> {
        let (histories, mut found) = (History::all(&self.copy.root, None)?, BTreeMap::<String, Stamp>::new());
        for path in histories.iter().flat_map(History::files) {
            let file = fs::metadata(&path).map_err(failed("read", &path))?;
            found.insert(self.copy.name(&path), (file.len(), file.modified()?));
        }
        self.unfinished.retain(|name, _| found.contains_key(name));
        for (name, stamp) in &found {
            // The description and the samples are sorted after their snapshot, and wait for it.
            let waits =
                name.split_once('.').is_some_and(|(snapshot, _)| self.unfinished.contains_key(snapshot));
            let is_released = stamp.0 == 0 && self.files.contains_key(name);
            if !waits && !is_released && self.sent.get(name) != Some(stamp) {
                self.send(name, *stamp).await?;
            }
        }
        // The retention may have deleted old data because of a snapshot that the bucket still lacks.
        let is_complete = self.unfinished.is_empty();
        for (name, _) in self.files.extract_if(.., |name, _| is_complete && !found.contains_key(name)) {
            self.sent.remove(&name);
            self.head.recent.insert(name, None);
            self.has_changed = true;
        }
        if self.has_changed {
            if serde_json::to_vec(&self.head)?.len() > HEAD_BYTES {
                let id = next_id(&mut self.head);
                self.head.older = Some(self.bucket.put(id, serde_json::to_vec(&self.files)?).await?);
                self.head.recent.clear();
            }
            self.commit().await?;
        }
        for path in History::split(&histories, in_use).0 {
            if is_complete && fs::metadata(&path).is_ok_and(|file| file.len() > 0) {
                fs::write(&path, "").map_err(failed("truncate", &path))?;
            }
        }
        Ok(is_complete)
    }

    /// The arguments of [`Bucket::sweep`]. Valid only after a round that has stored everything.
    pub fn used(&self) -> (PieceId, BTreeSet<PieceId>) {
        let pieces = self.files.values().flat_map(Stored::pieces).chain(&self.head.older);
        (self.head.next, pieces.map(|piece| piece.id).collect())
    }

    async fn send(&mut self, name: &str, stamp: Stamp) -> Result<()> {
        let path = self.copy.root.join(name);
        let stored = if path.extension().is_some_and(|extension| extension == DESCRIPTION) {
            Stored::Text(fs::read_to_string(&path).map_err(failed("read", &path))?)
        } else {
            let Some(pieces) = self.send_pieces(name, &path, stamp.0).await? else { return Ok(()) };
            Stored::Pieces(pieces)
        };
        if self.files.insert(name.to_owned(), stored.clone()).as_ref() != Some(&stored) {
            self.head.recent.insert(name.to_owned(), Some(stored));
            self.has_changed = true;
        }
        self.unfinished.remove(name);
        self.sent.insert(name.to_owned(), stamp);
        Ok(())
    }

    /// Uploads the new end of a file, and returns all its pieces. `None` for a snapshot that needs more rounds.
    async fn send_pieces(&mut self, name: &str, path: &Path, length: u64) -> Result<Option<Vec<Piece>>> {
        let file = File::open(path).map_err(failed("open", path))?;
        let read = |offset: u64, bytes: u64| {
            let mut buffer = vec![0_u8; bytes as usize];
            file.read_exact_at(&mut buffer, offset).map(|()| buffer).map_err(failed("read", path))
        };
        let known = self.files.get(name).map(|stored| stored.pieces().to_vec());
        let mut pieces = self.unfinished.get(name).cloned().or(known).unwrap_or_default();
        let mut end: u64 = pieces.iter().map(|piece| piece.bytes).sum();
        while let Some(&last) = pieces.last() {
            // A data key is replaced, and an incomplete last record is cut off.
            let start = end - last.bytes;
            let is_valid = end <= length && xxh3_64(&read(start, last.bytes)?) == last.hash;
            // Each small piece is more than twice as large as the next, so their number is logarithmic.
            if is_valid && (last.bytes > 2 * (length - end) || length - start > MERGED_BYTES) {
                break;
            }
            pieces.pop();
            end = start;
        }
        while end < length {
            let mut uploads = Vec::new();
            while end < length && uploads.len() < PIECES_AT_ONCE {
                let bytes = PIECE_BYTES.min(length - end);
                uploads.push(self.bucket.put(next_id(&mut self.head), read(end, bytes)?));
                end += bytes;
            }
            pieces.extend(try_join_all(uploads).await?);
            self.unfinished.insert(name.to_owned(), pieces.clone());
            if end < length && History::is_database(path) {
                return Ok(None);
            }
        }
        Ok(Some(pieces))
    }

    async fn commit(&mut self) -> Result<()> {
        next_id(&mut self.head);
        let mut next = self.bucket.replace_head(&self.head, self.condition.clone()).await?;
        if next.is_none() {
            // An earlier write of this process may have succeeded without a response.
            let own = self.bucket.head().await?.filter(|(head, _)| head.writer == self.head.writer);
            let Some((_, condition)) = own else { bail!(InUse(self.bucket.url.clone())) };
            next = self.bucket.replace_head(&self.head, condition).await?;
        }
        self.condition = next.ok_or_else(|| {
            anyhow!(
                "{} rejects a conditional write: check that the server supports If-Match",
                self.bucket.url
            )
        })?;
        self.has_changed = false;
        Ok(())
    }
}

fn is_empty(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.len() == 0)
}

fn next_id(head: &mut Head) -> PieceId {
    head.next.1 += 1;
    (head.next.0, head.next.1 - 1)
}

#[cfg(test)]
mod tests;
