//! Stores the data key encrypted with the first master key, and follows changes of the master keys.

use super::{
    data_key::{DataKey, KEY_BYTES},
    master_keys::{self, MasterKey},
};
use crate::storage::error::{Result, StorageError, failed};
use crate::{random, storage::durable};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use quorate_core::storage::codec;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

/// Interval at which the file of master keys is read again.
const READ_INTERVAL: Duration = Duration::from_secs(5);
const VERSION: u8 = 1;
/// The associated data of the encrypted data key.
const PURPOSE: &[u8] = b"quorate data key";
/// Size of each of the two copies in the file. They are in different blocks of the disk, because all data is
/// lost without the key.
const COPY_BYTES: usize = 4096;
const COPIES: usize = 2;

/// Whether the backup of this process uses the master keys of its data directory. It only selects a log message.
pub(crate) static SHARED_WITH_BACKUP: AtomicBool = AtomicBool::new(false);

/// The stored form of a data key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Wrapped {
    /// The name of the master key, for error messages.
    pub master: String,
    nonce: [u8; NONCE_LEN],
    /// The encrypted key and its tag.
    sealed: Vec<u8>,
}

impl Wrapped {
    fn new(master: &MasterKey, data_key: &[u8; KEY_BYTES]) -> Self {
        let nonce = random();
        let mut sealed = data_key.to_vec();
        cipher(master)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(PURPOSE), &mut sealed)
            .expect("a key is short");
        Self { master: master.name.clone(), nonce, sealed }
    }

    fn open(&self, master: &MasterKey) -> Option<[u8; KEY_BYTES]> {
        let mut sealed = self.sealed.clone();
        let nonce = Nonce::assume_unique_for_key(self.nonce);
        cipher(master).open_in_place(nonce, Aad::from(PURPOSE), &mut sealed).ok()?.try_into().ok()
    }

    /// Reads each copy separately, because one may be valid when the other is damaged. `None`: there is no
    /// file.
    fn copies(path: &Path) -> Result<Option<[io::Result<Self>; COPIES]>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed("read", path))?,
        };
        let copy = |number: usize| {
            let mut bytes = vec![0; COPY_BYTES];
            file.read_exact_at(&mut bytes, (number * COPY_BYTES) as u64)?;
            codec::decode(VERSION, &bytes, COPY_BYTES).map(|(wrapped, _)| wrapped).map_err(io::Error::other)
        };
        Ok(Some(std::array::from_fn(copy)))
    }

    /// `None`: there is no file.
    fn read(path: &Path) -> Result<Option<Self>> {
        let Some([first, second]) = Self::copies(path)? else { return Ok(None) };
        first.or(second).map(Some).map_err(|error| StorageError::DamagedDataKey(path.into(), error))
    }

    /// Whether the first master key decrypts the data key in a file.
    pub(crate) fn has_first(path: &Path, masters: &Masters) -> bool {
        Self::read(path).ok().flatten().is_some_and(|wrapped| wrapped.open(&masters.0[0]).is_some())
    }

    /// Whether all copies are stored and valid.
    fn is_stored(&self, path: &Path) -> bool {
        let copies = Self::copies(path).ok().flatten();
        copies.is_some_and(|copies| copies.iter().all(|copy| copy.as_ref().ok() == Some(self)))
    }

    /// Replaces the file atomically and durably.
    fn write(&self, path: &Path) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(COPIES * COPY_BYTES);
        for copy in 1..=COPIES {
            codec::encode(VERSION, self, &mut bytes);
            bytes.resize(copy * COPY_BYTES, 0);
        }
        durable::replace(path, &bytes)
    }
}

/// The content of a file of master keys, for data keys that are stored outside of a data directory.
#[derive(Clone, Debug)]
pub struct Masters(Vec<MasterKey>);

impl Masters {
    /// Reads at least one key.
    ///
    /// # Errors
    /// The file cannot be read, or is malformed.
    pub fn read(path: &Path) -> Result<Self> {
        master_keys::read(path).map(Self)
    }

    /// The name of the first master key, and a number that identifies the key without revealing it.
    #[must_use]
    pub fn first(&self) -> (&str, u64) {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0[0].key), PURPOSE);
        (&self.0[0].name, u64::from_le_bytes(*tag.as_ref().first_chunk().expect("a tag has 32 bytes")))
    }

    pub(crate) const fn has_previous(&self) -> bool {
        self.0.len() > 1
    }

    /// Encrypts a data key with the first master key.
    #[must_use]
    pub fn wrap(&self, data_key: &[u8; KEY_BYTES]) -> Wrapped {
        Wrapped::new(&self.0[0], data_key)
    }

    /// `None` if no master key decrypts the data key.
    #[must_use]
    pub fn open(&self, wrapped: &Wrapped) -> Option<[u8; KEY_BYTES]> {
        self.0.iter().find_map(|master| wrapped.open(master))
    }
}

fn cipher(master: &MasterKey) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &master.key).expect("32 bytes are a key"))
}

/// Decrypts the data key in the file `wrapped`, for a process that only reads.
///
/// # Errors
/// The reason why it cannot be decrypted, for the operator.
pub fn unwrap(wrapped: &Path, master_file: &Path) -> Result<Arc<DataKey>> {
    let found = Wrapped::read(wrapped)?.ok_or_else(|| StorageError::Missing(wrapped.into()))?;
    unwrap_by(&found, wrapped, &master_keys::read(master_file)?, master_file)
        .map(|(_, key)| Arc::new(DataKey::new(&key)))
}

/// The data key of a directory, for a process that changes no file. `None` if the directory is not encrypted.
///
/// # Errors
/// As [`Keeper::open`] for a directory with data.
pub fn read_data_key(wrapped: &Path, master_file: Option<&Path>) -> Result<Option<Arc<DataKey>>> {
    match (Wrapped::read(wrapped)?, master_file) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(StorageError::NoDataKey(wrapped.into())),
        (Some(found), None) => Err(StorageError::Encrypted { path: wrapped.into(), master: found.master }),
        (Some(_), Some(master_file)) => unwrap(wrapped, master_file).map(Some),
    }
}

/// Whether one of the copies of the data key is damaged. The next start repairs it.
#[must_use]
pub fn has_damaged_copy(wrapped: &Path) -> bool {
    Wrapped::copies(wrapped)
        .is_ok_and(|copies| copies.is_some_and(|copies| copies.iter().any(Result::is_err)))
}

fn unwrap_by(
    wrapped: &Wrapped,
    path: &Path,
    masters: &[MasterKey],
    master_file: &Path,
) -> Result<(MasterKey, [u8; KEY_BYTES])> {
    masters.iter().find_map(|master| Some((master.clone(), wrapped.open(master)?))).ok_or_else(|| {
        let master = wrapped.master.clone();
        StorageError::NoMasterKey { file: master_file.into(), path: path.into(), master }
    })
}

/// Holds the data key of a directory, and follows changes of the master keys.
pub struct Keeper {
    path: PathBuf,
    master_file: PathBuf,
    key: [u8; KEY_BYTES],
    /// The master key that encrypts the data key. `wrapped` is the result of this encryption.
    master: MasterKey,
    wrapped: Wrapped,
    /// The error of the last attempt to read the master keys.
    trouble: Option<StorageError>,
}

impl std::fmt::Debug for Keeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keeper")
            .field("path", &self.path)
            .field("master", &self.master)
            .finish_non_exhaustive()
    }
}

impl Keeper {
    /// Reads the data key at `path`. For a directory without data, creates one.
    ///
    /// # Errors
    /// The reason why the directory cannot be opened with or without these master keys, and the next step.
    pub fn open(path: &Path, master_file: Option<&Path>, holds_data: bool) -> Result<Option<Self>> {
        let wrapped = Wrapped::read(path)?;
        let Some(master_file) = master_file else {
            return wrapped.map_or(Ok(None), |wrapped| {
                Err(StorageError::Encrypted { path: path.into(), master: wrapped.master })
            });
        };
        let masters = master_keys::read(master_file)?;
        let (master, key, wrapped) = match wrapped {
            Some(wrapped) => {
                let (master, key) = unwrap_by(&wrapped, path, &masters, master_file)?;
                (master, key, wrapped)
            }
            None if holds_data => return Err(StorageError::NoDataKey(path.into())),
            None => {
                let master = masters[0].clone();
                let key = random();
                let wrapped = Wrapped::new(&master, &key);
                wrapped.write(path).map_err(failed("write", path))?;
                (master, key, wrapped)
            }
        };
        let path = path.to_owned();
        let master_file = master_file.to_owned();
        let mut keeper = Self { path, master_file, key, master, wrapped, trouble: None };
        keeper.follow(|_| Ok(masters));
        Ok(Some(keeper))
    }

    /// Each call draws a new salt, so writers should share one result.
    #[must_use]
    pub fn data_key(&self) -> DataKey {
        DataKey::new(&self.key)
    }

    /// Reads the master keys again. If the first one has changed, encrypts the data key with it. An error is
    /// logged once, and the next call tries again. A damaged or missing file with the data key is written
    /// again.
    pub(super) fn follow(&mut self, read: impl FnOnce(&Path) -> Result<Vec<MasterKey>>) {
        self.mend();
        let trouble = read(&self.master_file).and_then(|masters| self.wrap_by_first(masters)).err();
        let [now, before] = [&trouble, &self.trouble].map(|error| Some(crate::full_text(error.as_ref()?)));
        if let Some(error) = now.as_ref().filter(|_| now != before) {
            let master_key = &self.master.name;
            tracing::warn!(
                target: "quorate", error, master_key,
                "cannot use the changed master keys (--encryption-key-file); the previous master key stays \
                 in use"
            );
        }
        self.trouble = trouble;
    }

    fn mend(&self) {
        if self.wrapped.is_stored(&self.path) {
            return;
        }
        let path = self.path.display();
        match self.wrapped.write(&self.path) {
            Ok(()) => {
                tracing::warn!(
                    target: "quorate", %path,
                    "the file with the data key was damaged or missing, and was written again"
                )
            }
            Err(error) => tracing::warn!(
                target: "quorate", %path, %error,
                "cannot write the damaged or missing file with the data key; do not stop this member \
                 before the file can be written, or its data is lost"
            ),
        }
    }

    fn wrap_by_first(&mut self, mut masters: Vec<MasterKey>) -> Result<()> {
        let first = masters.swap_remove(0);
        if first == self.master {
            return Ok(());
        }
        let wrapped = Wrapped::new(&first, &self.key);
        wrapped.write(&self.path).map_err(failed("write", &self.path))?;
        self.wrapped = wrapped;
        let before = std::mem::replace(&mut self.master, first).name;
        let rest = if SHARED_WITH_BACKUP.load(Ordering::Relaxed) {
            "keep the previous master key until the backup has followed"
        } else {
            "the previous master key is no longer needed"
        };
        tracing::info!(
            target: "quorate", master_key = self.master.name, previous_master_key = before,
            "the data key is now encrypted with the first master key; {rest}"
        );
        Ok(())
    }

    /// Follows changes on a thread until the process ends.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(mut self) -> io::Result<()> {
        // A pipe can be read only once.
        let is_file = self.master_file.is_file();
        if !is_file {
            let path = self.master_file.display();
            tracing::warn!(
                target: "quorate", %path,
                "--encryption-key-file is not a regular file, so changes of the master keys are not detected"
            );
        }
        let follow = move || {
            loop {
                thread::sleep(READ_INTERVAL);
                if is_file { self.follow(master_keys::read) } else { self.mend() }
            }
        };
        thread::Builder::new().name("master-keys".into()).spawn(follow).map(drop)
    }
}
