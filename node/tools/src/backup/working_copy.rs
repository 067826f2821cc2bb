//! A temporary backup directory with the files of a bucket. Files that are not needed stay empty, so that the
//! code for directories sees all names.

use super::{
    bucket::{Bucket, Files, Stored},
    directory::{History, KEY, Moment, Point},
};
use anyhow::{Context as _, Result, anyhow, ensure};
use futures::{StreamExt as _, stream};
use nix::fcntl::{Flock, FlockArg};
use quorate_config::bucket_limits::PIECES_AT_ONCE;
use quorate_core::types::WallMs;
use quorate_node::storage::{durable::parent, error::failed};
use std::{
    fs::{self, DirBuilder, File},
    io::Write as _,
    os::unix::fs::DirBuilderExt as _,
    path::{Component, Path, PathBuf},
    thread,
};

/// The name of the copy for a restore.
pub const DOWNLOAD: &str = "quorate-download";

/// Dropping it deletes the directory.
#[derive(Debug)]
pub struct WorkingCopy {
    pub root: PathBuf,
    _lock: Flock<File>,
}

impl WorkingCopy {
    /// Downloads the data for a moment, or all data. `None` if the location is no bucket.
    pub fn of(location: &Path, root: PathBuf, moment: Option<Moment>) -> Result<Option<Self>> {
        Self::since(location, root, |histories| first_needed(histories, moment?))
    }

    /// Downloads the snapshot with the time that `first` returns, and all later data.
    pub fn since(
        location: &Path,
        root: PathBuf,
        first: impl FnOnce(&[History]) -> Option<WallMs> + Send,
    ) -> Result<Option<Self>> {
        let Some(bucket) = Bucket::at(location)? else { return Ok(None) };
        block_on(move || async move {
            let missing = || format!("{} has no backup: check the bucket and the prefix", bucket.url);
            let files = bucket.files(&bucket.head().await?.with_context(missing)?.0).await?;
            let copy = Self::create(root, &bucket, &files).await?;
            let histories = History::all(&copy.root, None)?;
            let (_, mut needed) = History::split(&histories, first(&histories));
            // A running backup replaces the pieces of changes, so these come first.
            needed.sort_by_key(|path| History::is_database(path));
            copy.fetch(&bucket, &files, &needed).await?;
            Ok(Some(copy))
        })
    }

    /// Creates all files, but only descriptions and keys with their content.
    pub async fn create(root: PathBuf, bucket: &Bucket, files: &Files) -> Result<Self> {
        let lock = || {
            let directory = File::open(&root).map_err(failed("open", &root))?;
            Flock::lock(directory, FlockArg::LockExclusiveNonblock)
                .map_err(|_| anyhow!("another process uses {} for {}: stop it", root.display(), bucket.url))
        };
        if root.exists() {
            let _abandoned = lock()?;
            fs::remove_dir_all(&root).map_err(failed("delete", &root))?;
        }
        let created =
            fs::create_dir_all(parent(&root)).and_then(|()| DirBuilder::new().mode(0o700).create(&root));
        created.map_err(failed("create", &root))?;
        let copy = Self { _lock: lock()?, root };
        for (name, stored) in files {
            let is_inside = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
            ensure!(is_inside, "{} names the invalid file {name:?}: do not trust this backup", bucket.url);
            let (path, text) =
                (copy.root.join(name), if let Stored::Text(text) = stored { text.as_str() } else { "" });
            fs::create_dir_all(parent(&path))
                .and_then(|()| fs::write(&path, text))
                .map_err(failed("write", &path))?;
            if path.ends_with(KEY) {
                copy.fetch(bucket, files, &[path]).await?;
            }
        }
        Ok(copy)
    }

    /// Downloads files of this directory. After an error, each is complete or empty.
    pub async fn fetch(&self, bucket: &Bucket, files: &Files, paths: &[PathBuf]) -> Result<()> {
        let unfinished = self.root.join("unfinished");
        for path in paths {
            let Some(stored) = files.get(&self.name(path)) else { continue };
            let mut file = File::create(&unfinished).map_err(failed("create", &unfinished))?;
            let mut pieces =
                stream::iter(stored.pieces()).map(|piece| bucket.get(*piece)).buffered(PIECES_AT_ONCE);
            while let Some(bytes) = pieces.next().await {
                file.write_all(&bytes.with_context(|| self.name(path))?).map_err(failed("write", path))?;
            }
            fs::rename(&unfinished, path).map_err(failed("write", path))?;
        }
        Ok(())
    }

    /// The key of a file in [`Files`].
    pub fn name(&self, path: &Path) -> String {
        path.strip_prefix(&self.root).unwrap_or(path).display().to_string()
    }
}

impl Drop for WorkingCopy {
    fn drop(&mut self) {
        // After an error, the next copy in this place deletes the rest.
        let _ = fs::remove_dir_all(&self.root);
    }
}

/// The time of the first snapshot that the restore of a moment may read. `None`: all may be read.
pub fn first_needed(histories: &[History], moment: Moment) -> Option<WallMs> {
    let mut times = histories.iter().flat_map(|history| &history.bases).map(|base| base.time).rev();
    match moment {
        Moment::Newest => times.next(),
        Moment::Revision(_) => None,
        Moment::Point(point) if times.clone().any(|time| time == point.snapshot) => Some(point.snapshot),
        // The samples of a snapshot continue while the next snapshot is received.
        Moment::Time(at) | Moment::Point(Point { snapshot: at, .. }) => {
            times.filter(|time| *time <= at).nth(1)
        }
    }
}

/// Runs a task on a thread of its own, so that the caller may be inside or outside a runtime.
pub fn block_on<T: Send, F: Future<Output = Result<T>>>(task: impl FnOnce() -> F + Send) -> Result<T> {
    let run = move || -> Result<T> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(task())
    };
    thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
