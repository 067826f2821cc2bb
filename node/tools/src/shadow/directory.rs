//! The directory of a shadow: a state that follows a running etcd, and the record of its comparisons.
//!
//! ```text
//!  shadow.json      the record
//!  member/state-1   the state store
//!  snapshot.db      a snapshot of etcd, only during a comparison
//! ```

use super::{
    follower::{Follower, Mark, PAUSE},
    tail::{self, Gap},
};
use anyhow::{Context as _, Result, ensure};
use quorate_core::{
    types::{LogId, LogIndex, Revision, WallMs},
    wal::Identity,
};
use quorate_etcd::{Database, Difference, EtcdState};
use quorate_node::{
    clock::Clock,
    import::{
        DatabaseFile, IMPORTED_STATE,
        etcd_data::{Flags, Places},
        exists,
    },
    storage::{data_dir::DataDir, disk_bytes, durable, state::StateStore, wal::LOST_AND_FOUND},
};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

const RECORD: &str = "shadow.json";
const SNAPSHOT: &str = "snapshot.db";

/// The results of a shadow, which outlast its process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// How often the shadow had to begin again.
    pub gaps: u64,
    /// `None` until a snapshot of etcd is imported.
    pub run: Option<Run>,
}

/// The time since the shadow has last begun with a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    origin: Origin,
    /// An entry that is on stable storage in the state.
    mark: Option<Mark>,
    /// The snapshot.
    pub begun: Moment,
    /// The last comparison without a difference, or the snapshot.
    pub equal: Moment,
    /// The number of comparisons without a difference.
    pub comparisons: u64,
    /// After a difference, the state stays as it is.
    pub difference: Option<Difference>,
}

/// A state at a time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Moment {
    /// On the wall clock of this machine.
    pub time: WallMs,
    /// The last entry of etcd's log that the shadow had applied.
    pub applied: LogIndex,
    /// The shadow's revision after that entry.
    pub revision: Revision,
}

impl Moment {
    fn of(follower: &Follower) -> Self {
        let view = follower.replica.view();
        Self { time: Clock.now().wall, applied: view.applied().index, revision: view.revision() }
    }
}

/// Everything except the entries on which the state depends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Origin {
    identity: Identity,
    flags: Flags,
    has_v2_store: bool,
    /// Another release may apply an entry in another way.
    release: String,
}

/// A locked directory of a shadow. After a [`Gap`], call [`Self::give_up`] and begin again.
#[derive(Debug)]
pub struct Shadow {
    // Its files must be closed before the directory is unlocked.
    follower: Option<Follower>,
    directory: DataDir,
    places: Places,
    flags: Flags,
    record: Record,
}

impl Shadow {
    /// The default directory.
    pub fn beside(data_dir: &Path) -> PathBuf {
        let mut beside = fs::canonicalize(data_dir).unwrap_or_else(|_| data_dir.into()).into_os_string();
        beside.push(".shadow");
        beside.into()
    }

    /// Locks the directory, and creates it if it is missing.
    ///
    /// # Errors
    /// The directory has other files, another shadow uses it, or the disk fails.
    pub fn open(path: &Path, places: Places, flags: Flags) -> Result<Self> {
        let is_used = fs::read_dir(path).is_ok_and(|mut files| {
            let own = [LOST_AND_FOUND, "shadow.tmp"];
            files.any(|file| file.is_ok_and(|file| own.iter().all(|name| file.file_name() != *name)))
        });
        if !exists(&path.join(RECORD))? {
            ensure!(
                !is_used,
                "{} has other files than those of a shadow; choose another --shadow-dir",
                path.display()
            );
            fs::create_dir_all(path)
                .with_context(|| format!("cannot create {}; choose another --shadow-dir", path.display()))?;
            save(path, &Record::default())?;
        }
        let directory = DataDir::open(path, None)?;
        let text = fs::read(path.join(RECORD))
            .with_context(|| format!("cannot read {}", path.join(RECORD).display()))?;
        // It exists only after an earlier process.
        let _ = fs::remove_file(path.join(SNAPSHOT));
        // The state is only a cache, so a damaged record costs a new snapshot.
        let record = serde_json::from_slice(&text).unwrap_or_default();
        Ok(Self { follower: None, directory, places, flags, record })
    }

    /// The record, which also has the results of earlier processes.
    #[must_use]
    pub const fn record(&self) -> &Record {
        &self.record
    }

    /// The last applied entry; `None` while the shadow does not follow.
    #[must_use]
    pub fn applied(&self) -> Option<LogIndex> {
        self.follower.as_ref().map(|follower| follower.replica.applied().index)
    }

    /// The file to which the caller saves a snapshot of etcd for [`Self::begin`] or [`Self::compare`].
    #[must_use]
    pub fn snapshot_path(&self) -> PathBuf {
        self.directory.root().join(SNAPSHOT)
    }

    /// The disk space of this state, and that of etcd's database.
    #[must_use]
    pub fn disk_bytes(&self) -> (u64, u64) {
        (disk_bytes(&self.directory.states().path(IMPORTED_STATE)), disk_bytes(&self.places.database()))
    }

    /// The member of etcd.
    ///
    /// # Errors
    /// Its files are gone, or cannot be read.
    pub fn identity(&self) -> Result<Identity> {
        self.places.require_whole()?;
        tail::identity(&self.places.log)
    }

    fn origin(&self, has_v2_store: bool) -> Result<Origin> {
        let release = env!("CARGO_PKG_VERSION").into();
        Ok(Origin { identity: self.identity()?, flags: self.flags, has_v2_store, release })
    }

    fn require_origin(&self, has_v2_store: bool) -> Result<()> {
        let origin = self.origin(has_v2_store)?;
        let reason = "the member of etcd, its flags or a release has changed";
        ensure!(self.record.run.as_ref().is_some_and(|run| run.origin == origin), Gap(reason.into()));
        Ok(())
    }

    /// Continues the run of an earlier process, if there is one.
    ///
    /// # Errors
    /// A [`Gap`], or the files of etcd cannot be read.
    pub fn resume(&mut self) -> Result<()> {
        let Some(run) = &self.record.run else { return Ok(()) };
        self.require_origin(run.origin.has_v2_store)?;
        let mark = run.mark.ok_or_else(|| Gap("the shadow has not applied an entry yet".into()))?;
        self.follower = Some(Follower::resume(
            &self.directory,
            (&self.places, self.flags),
            run.origin.has_v2_store,
            mark,
        )?);
        Ok(())
    }

    /// Ends the run after a [`Gap`].
    ///
    /// # Errors
    /// The disk fails.
    pub fn give_up(&mut self) -> Result<()> {
        self.follower = None;
        self.record.gaps += u64::from(self.record.run.take().is_some());
        save(self.directory.root(), &self.record)
    }

    /// Begins a run with the saved snapshot, and deletes that.
    ///
    /// # Errors
    /// A [`Gap`], or a disk fails.
    pub fn begin(&mut self) -> Result<()> {
        let (database, state) = self.take_snapshot()?;
        let origin = self.origin(state.has_members_in_v2_store())?;
        let follower = Follower::begin(&self.directory, (&self.places, self.flags), &database, state)?;
        let begun = Moment::of(&follower);
        self.record.run =
            Some(Run { origin, mark: None, begun, equal: begun, comparisons: 0, difference: None });
        self.follower = Some(follower);
        self.save()
    }

    fn take_snapshot(&self) -> Result<(Database<DatabaseFile>, EtcdState)> {
        let path = self.snapshot_path();
        let database = DatabaseFile::database(&path, None)?;
        // The space is freed with the descriptor, even after a kill.
        fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
        let state = EtcdState::read(&database).context("cannot read the snapshot of etcd")?;
        Ok((database, state))
    }

    /// Applies some of the committed entries, and pauses at the end of the log. `known` is the last entry that
    /// etcd has applied, as far as the caller knows.
    ///
    /// # Errors
    /// A [`Gap`], an entry cannot be converted, or a disk fails.
    pub fn advance(&mut self, known: LogId) -> Result<()> {
        if !self.following()?.advance(LogIndex(u64::MAX), known)? {
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn following(&mut self) -> Result<&mut Follower> {
        self.follower.as_mut().context("the shadow follows no log")
    }

    /// Compares the state with the saved snapshot, deletes that, and notes the result in the record. etcd must have
    /// applied all entries of the shadow before the snapshot began. `known` is its last entry afterwards.
    ///
    /// # Errors
    /// As [`Self::advance`].
    pub fn compare(&mut self, known: LogId) -> Result<()> {
        let (database, state) = self.take_snapshot()?;
        self.require_origin(state.has_members_in_v2_store())?;
        let follower = self.following()?;
        let difference = follower.compare((&database, &state), known)?;
        let now = Moment::of(follower);
        if difference.is_some() {
            // If the files of etcd were replaced meanwhile, the difference means nothing.
            follower.check_log()?;
        }
        if let Some(run) = &mut self.record.run {
            if difference.is_none() {
                run.equal = now;
                run.comparisons += 1;
            }
            run.difference = difference;
        }
        self.save()
    }

    /// Syncs the state, and then the record.
    ///
    /// # Errors
    /// The disk fails.
    pub fn save(&mut self) -> Result<()> {
        if let (Some(follower), Some(run)) = (&mut self.follower, &mut self.record.run) {
            follower.replica.sync()?;
            run.mark = follower.mark;
        }
        save(self.directory.root(), &self.record)
    }

    /// Deletes the state, which is not encrypted. The record stays.
    ///
    /// # Errors
    /// The disk fails.
    pub fn discard(&mut self) -> Result<()> {
        self.follower = None;
        // It exists only during a comparison.
        let _ = fs::remove_file(self.snapshot_path());
        Ok(StateStore::delete(&self.directory.states().path(IMPORTED_STATE))?)
    }
}

fn save(directory: &Path, record: &Record) -> Result<()> {
    let path = directory.join(RECORD);
    durable::replace(&path, &serde_json::to_vec_pretty(record)?)
        .with_context(|| format!("cannot write {}", path.display()))
}
