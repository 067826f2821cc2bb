//! Reads and writes objects. Each is one checksummed frame with its own name, its origin and a body. Only the body is
//! encrypted.

use super::{
    cluster::Identity,
    history::History,
    keys::Keys,
    name::{Folder, Name, Segment, Snapshot},
    place::{Archived, LISTINGS_MAX, Place},
};
use anyhow::{Error, Result, bail};
use bytes::Bytes;
use quorate_config::bucket_limits::BODY_BYTES_MAX;
use quorate_core::{
    cluster::backup::{Branch, Owner, Trail},
    storage::codec::{self, FrameError},
    types::Revision,
    wal::Cipher as _,
};
use quorate_etcd::{Confirmation, HistoryRecord};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

const FORMAT: u8 = 1;
/// The search for a readable [`Tip`] ends after this many objects.
const TIP_ATTEMPTS: usize = 8;
/// An older folder of a lineage is in use unless its last write is this far behind that of the newest folder.
const IN_USE_MS: u64 = 60_000;

#[derive(Debug)]
pub struct Store {
    pub place: Place,
    pub location: String,
    pub key_file: Option<PathBuf>,
    /// For temporary files.
    pub work_dir: PathBuf,
    pub(super) keys: Mutex<Keys>,
    /// The origin of each folder, with the object that has it. Objects never change.
    origins: Mutex<BTreeMap<Folder, (Name, Origin)>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    pub identity: Identity,
    pub owners: Vec<Owner>,
    /// The id of the data key, if the body is encrypted.
    pub key: Option<u64>,
    /// The newest object is in an archive, so only the lineage is known.
    #[serde(skip)]
    pub is_archived: bool,
}

/// The state from which the next session continues.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Tip {
    /// The newest known revision, and the digest of its changes.
    pub change: Option<(Revision, u64)>,
    /// Only a part of the stored layout.
    unused: u64,
    pub confirmed: Confirmation,
    /// Whether the cluster has several voters.
    pub has_peers: bool,
    /// `None` for etcd, and in backups of 0.1.0-rc.1. It is stored in a second frame after the body.
    #[serde(skip)]
    pub trail: Option<Trail>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Body {
    /// [`Tip::change`] before the records.
    pub follows: Option<(Revision, u64)>,
    pub tip: Tip,
    pub records: Vec<HistoryRecord>,
    /// Bytes of a snapshot.
    pub data: Bytes,
}

/// The folder that a session may change.
#[derive(Clone, Debug, Default)]
pub struct Writer {
    pub folder: Folder,
    pub origin: Origin,
}

/// An object cannot be used, and another attempt would not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Damage(pub String);

/// Separates damage from other errors. A failing network must not make a restore choose other data.
pub fn damage_of<T>(result: Result<T>) -> Result<Result<T, String>> {
    result.map(Ok).or_else(|error| error.downcast().map(|Damage(text)| Err(text)))
}

impl Store {
    pub fn open(location: &Path, key_file: Option<&Path>, work_dir: &Path) -> Result<Arc<Self>> {
        Ok(Arc::new(Self {
            place: Place::at(location)?,
            location: location.display().to_string().trim_end_matches('/').into(),
            key_file: key_file.map(Into::into),
            work_dir: work_dir.into(),
            keys: Mutex::default(),
            origins: Mutex::default(),
        }))
    }

    pub fn show(&self, folder: Folder) -> String {
        format!("{}/{folder}", self.location)
    }

    pub fn no_backup(&self) -> String {
        format!("{} has no backup: check the directory, or the bucket and the prefix", self.location)
    }

    /// All folders, oldest first.
    pub fn folders(&self) -> Result<Vec<History>> {
        // The pages of a listing are from different times. A merge between two of them hides both its result and its
        // sources, so only a hole that the next listing has, too, is real.
        let mut holes = Vec::new();
        let mut folders = Vec::new();
        for _ in 0..LISTINGS_MAX {
            folders = self.list()?;
            let flawed = folders.iter().filter(|history| history.written().0 > 0);
            let found = Vec::from_iter(
                flawed
                    .map(|history| (history.holes(), history.is_whole()))
                    .filter(|(holes, is_whole)| !holes.is_empty() || !is_whole),
            );
            if found.is_empty() || std::mem::replace(&mut holes, found) == holes {
                break;
            }
        }
        if !folders.is_empty() {
            self.place.expect_backup();
        }
        self.note_keys(&folders);
        Ok(folders)
    }

    fn list(&self) -> Result<Vec<History>> {
        let mut folders = BTreeMap::<_, Vec<_>>::new();
        for (path, bytes) in self.place.list(|folder| Folder::parse(folder).is_some())? {
            if let Some((folder, name)) =
                path.split_once('/').and_then(|(folder, name)| Folder::parse(folder).zip(Name::parse(name)))
            {
                folders.entry(folder).or_default().push((name, bytes));
            }
        }
        Ok(folders.into_iter().map(|(folder, objects)| History::new(folder, objects)).collect())
    }

    /// The folders that have data.
    pub fn histories(&self) -> Result<Vec<History>> {
        Ok(self.folders()?.into_iter().filter(|history| history.written().0 > 0).collect())
    }

    pub fn history(&self, folder: Folder) -> Result<History> {
        Ok(self
            .folders()?
            .into_iter()
            .find(|history| history.folder == folder)
            .unwrap_or(History::new(folder, Vec::new())))
    }

    /// From the newest intact object. It needs no key.
    pub fn origin(&self, history: &History) -> Result<Origin> {
        let origins = || self.origins.lock().unwrap_or_else(PoisonError::into_inner);
        let mut unknown = Origin::default();
        unknown.identity.lineage.id = Some(history.folder.lineage);
        // A server may answer bit rot with an error. One such object must not block the whole place.
        let mut failed = None;
        for (_, name) in history.newest_first() {
            if let Some((_, origin)) = origins().get(&history.folder).filter(|(known, _)| *known == name) {
                return Ok(origin.clone());
            }
            match self.get::<(Origin, Bytes)>(history.folder, name) {
                Ok((origin, _)) => {
                    origins().insert(history.folder, (name, origin.clone()));
                    return Ok(origin);
                }
                // Lifecycle rules go by age, so the older objects are archived, too.
                Err(error) if error.is::<Archived>() => return Ok(Origin { is_archived: true, ..unknown }),
                Err(error) if error.is::<Damage>() => {}
                Err(error) => failed.replace(error).map_or(Ok(()), Err)?,
            }
        }
        failed.map_or(Ok(unknown), Err)
    }

    /// Whether `later` has continued `earlier` after a switch between etcd and Quorate.
    pub fn is_switch(&self, earlier: &History, later: &History) -> Result<bool> {
        Ok(earlier.written().0 <= later.folder.began
            && later.snapshots.first().is_some_and(|first| earlier.last() <= first.base.revision)
            && self.origin(later)?.identity.may_have_switched_from(&self.origin(earlier)?.identity))
    }

    /// From the newest readable object.
    pub fn tip(&self, history: &History) -> Result<Option<Tip>> {
        for (_, name) in history.newest_first().into_iter().take(TIP_ATTEMPTS) {
            if let Ok(body) = damage_of(self.read(history.folder, name))? {
                return Ok(Some(body.tip));
            }
        }
        Ok(None)
    }

    /// The trails in the last objects of the newest runs.
    pub fn trails<'a>(&self, histories: impl Iterator<Item = &'a History>) -> Result<Vec<Trail>> {
        let mut segments =
            Vec::from_iter(histories.flat_map(|of| of.changes.iter().map(|segment| (of.folder, segment))));
        segments.sort_by_key(|(_, segment)| Reverse(segment.until));
        let mut runs = BTreeSet::new();
        let mut trails = Vec::new();
        for (folder, segment) in
            segments.into_iter().filter(|(_, last)| runs.insert(last.run)).take(TIP_ATTEMPTS)
        {
            trails.extend(damage_of(self.segment(folder, *segment))?.ok().and_then(|body| body.tip.trail));
        }
        Ok(trails)
    }

    pub fn branch(&self, history: &History) -> Result<Branch> {
        let Origin { identity, owners, .. } = self.origin(history)?;
        let written = history.written();
        let is_disputed =
            history.names().any(|name| matches!(name, Name::Disputed(stamp) if stamp >= written));
        let last = history.last();
        let began = history.folder.began;
        Ok(Branch { lineage: identity.lineage, owners, last, began, written: written.0, is_disputed })
    }

    /// Describes the newest history of each lineage, and after it the older ones that are still in use.
    pub fn branches(&self, histories: &[History]) -> Result<Vec<Branch>> {
        let newest: BTreeMap<_, _> =
            histories.iter().map(|history| (history.folder.lineage, history)).collect();
        let counts = |history: &&History| {
            let last = newest[&history.folder.lineage];
            let written = history.written().0;
            history.folder == last.folder
                || written > last.folder.began.max(last.written().0.saturating_sub(IN_USE_MS))
        };
        let mut branches: Vec<Branch> = Vec::new();
        for history in histories.iter().rev().filter(counts) {
            let mut branch = self.branch(history)?;
            if branch.owners.is_empty() && self.origin(history)?.is_archived {
                // A folder that was idle for long enough to be archived is no rival of the folders after it.
                let later = branches.iter().filter(|later| branch.written <= later.began);
                branch.owners = later.flat_map(|later| later.owners.clone()).collect();
            }
            branches.push(branch);
        }
        Ok(branches)
    }

    fn damaged(&self, folder: Folder, name: Name) -> Error {
        Damage(format!("{}/{name} is missing or damaged", self.show(folder))).into()
    }

    pub(super) fn get<T: DeserializeOwned>(&self, folder: Folder, name: Name) -> Result<T> {
        let path = format!("{folder}/{name}");
        let bytes = self.place.get(&path)?.unwrap_or_default();
        match codec::decode::<(String, T)>(FORMAT, &bytes, BODY_BYTES_MAX) {
            Ok(((own, content), _)) if own == path => Ok(content),
            Err(FrameError::Version { found, .. }) if found > FORMAT => {
                bail!("{}/{path} is from a later release: use that release", self.location)
            }
            _ => Err(self.damaged(folder, name)),
        }
    }

    pub(super) fn put(&self, folder: Folder, name: Name, content: &impl Serialize) -> Result<()> {
        let path = format!("{folder}/{name}");
        self.place.put(&path, codec::encoded(FORMAT, &(&path, content)).into())
    }

    pub fn mark(&self, folder: Folder, name: Name) -> Result<()> {
        self.put(folder, name, &())
    }

    pub fn delete(&self, writer: &Writer, name: Name) -> Result<()> {
        self.place.delete(&format!("{}/{name}", writer.folder))
    }

    pub fn delete_all(&self, folder: Folder, names: &[Name]) -> Result<()> {
        self.place.for_each(names, |name| self.place.delete(&format!("{folder}/{name}"))).map(drop)
    }

    pub fn write(&self, Writer { folder, origin }: &Writer, name: Name, body: &Body) -> Result<()> {
        let mut bytes = Vec::from(codec::encoded(FORMAT, body));
        if let Some(trail) = &body.tip.trail {
            codec::encode(FORMAT, trail, &mut bytes);
        }
        if let Some(id) = origin.key {
            self.data_key(id)?.seal(&associated_data(*folder, name, origin), &mut bytes, 0);
        }
        self.put(*folder, name, &(origin, Bytes::from(bytes)))
    }

    pub fn read(&self, folder: Folder, name: Name) -> Result<Body> {
        let (origin, mut bytes): (Origin, Bytes) = self.get(folder, name)?;
        if let Some(id) = origin.key {
            bytes = self
                .data_key(id)?
                .open(&associated_data(folder, name, &origin), &bytes)
                .unwrap_or_default()
                .into();
        }
        decode_body(&bytes).map_err(|_| self.damaged(folder, name))
    }

    /// The result has more records if a running backup has merged the segment since the listing.
    pub fn segment(&self, folder: Folder, segment: Segment) -> Result<Body> {
        damage_of(self.read(folder, Name::Segment(segment)))?.or_else(|damage| {
            let merged = self
                .history(folder)?
                .names()
                .find(|name| matches!(name, Name::Segment(merged) if merged.covers(&segment)));
            self.read(folder, merged.ok_or(Damage(damage))?)
        })
    }

    pub fn check_snapshot(&self, folder: Folder, snapshot: Snapshot) -> Result<()> {
        (0..=snapshot.parts).try_for_each(|number| self.read(folder, snapshot.object(number)).map(drop))
    }
}

fn decode_body(bytes: &[u8]) -> Result<Body, FrameError> {
    let (mut body, taken): (Body, _) = codec::decode(FORMAT, bytes, BODY_BYTES_MAX)?;
    if taken < bytes.len() {
        body.tip.trail = Some(codec::decode(FORMAT, &bytes[taken..], BODY_BYTES_MAX)?.0);
    }
    Ok(body)
}

/// An encrypted body is valid only with its name and its origin.
fn associated_data(folder: Folder, name: Name, origin: &Origin) -> Bytes {
    codec::encoded(FORMAT, &(format!("{folder}/{name}"), origin))
}
