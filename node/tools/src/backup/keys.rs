//! The data keys of an encrypted backup. A writer stores each key of the place in its own folder, encrypted with its
//! first master key. So a new master key also decrypts the data of ancestors, although their folders never change.

use super::{
    history::History,
    name::{Folder, Name},
    random,
    store::{Damage, Store, Writer, damage_of},
};
use anyhow::{Result, bail, ensure};
use quorate_node::storage::{
    encryption::{DataKey, Masters, Wrapped},
    error::StorageError,
};
use std::{
    collections::BTreeMap,
    sync::{MutexGuard, PoisonError},
};

/// The loss of one object must not cost a key.
const COPIES: u64 = 2;

type Secret = [u8; 32];

#[derive(Default)]
pub(super) struct Keys {
    /// The objects of each key in the last listing.
    listed: BTreeMap<u64, Vec<(Folder, Name)>>,
    /// A running backup still knows these if their master key is removed too early.
    open: BTreeMap<u64, Secret>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

fn has_master(name: Name, wanted: u64) -> bool {
    matches!(name, Name::Key { master, .. } if master == wanted)
}

impl Store {
    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn masters(&self) -> Result<Option<Masters>> {
        Ok(self.key_file.as_deref().map(Masters::read).transpose()?)
    }

    pub(super) fn note_keys(&self, histories: &[History]) {
        let listed = &mut self.keys().listed;
        listed.clear();
        for history in histories {
            for name in history.names() {
                if let Name::Key { id, .. } = name {
                    listed.entry(id).or_default().push((history.folder, name));
                }
            }
        }
    }

    pub fn wrapped(&self, folder: Folder, name: Name) -> Result<Wrapped> {
        self.get(folder, name)
    }

    fn secret(&self, id: u64) -> Result<Secret> {
        if let Some(secret) = self.keys().open.get(&id) {
            return Ok(*secret);
        }
        let masters = self.masters()?;
        let objects = self.keys().listed.get(&id).cloned();
        let mut problem = format!("all objects key-{id}-* in {} are missing or damaged", self.location);
        for (folder, name) in objects.unwrap_or_default() {
            let Ok(wrapped) = damage_of(self.wrapped(folder, name))? else { continue };
            if let Some(secret) = masters.as_ref().and_then(|masters| masters.open(&wrapped)) {
                self.keys().open.insert(id, secret);
                return Ok(secret);
            }
            let path = self.show(folder).into();
            let master = wrapped.master;
            problem = match self.key_file.clone() {
                Some(file) => StorageError::NoMasterKey { file, path, master }.to_string(),
                None => bail!(StorageError::Encrypted { path, master }),
            };
        }
        bail!(Damage(problem))
    }

    pub(super) fn data_key(&self, id: u64) -> Result<DataKey> {
        Ok(DataKey::new(&self.secret(id)?))
    }

    /// A forgotten flag must not turn encryption off.
    pub(super) fn require_key_file(&self, continued: Option<&History>) -> Result<()> {
        match (self.masters()?, continued) {
            (None, Some(newest)) => self.origin(newest)?.key.map_or(Ok(()), |id| self.secret(id).map(drop)),
            _ => Ok(()),
        }
    }

    /// The key for new objects: the previous one if it can be decrypted.
    pub(super) fn choose_key(&self, previous: Option<u64>) -> Result<Option<u64>> {
        if self.key_file.is_none() {
            return Ok(None);
        }
        if let Some(id) = previous
            && damage_of(self.secret(id))?.is_ok()
        {
            return Ok(previous);
        }
        let id = random();
        self.keys().open.insert(id, quorate_node::random());
        Ok(Some(id))
    }

    /// Encrypts all known data keys with the first master key, and then deletes the older objects of the writer.
    pub(super) fn store_keys(&self, writer: &Writer) -> Result<()> {
        let Some((masters, own)) = self.masters()?.zip(writer.origin.key) else { return Ok(()) };
        let mut listed = self.keys().listed.clone();
        let (_, master) = masters.first();
        listed.entry(own).or_default();
        for (id, objects) in listed {
            let Ok(secret) = damage_of(self.secret(id))? else { continue };
            for name in (0..COPIES).map(|copy| Name::Key { id, master, copy }) {
                if damage_of(self.wrapped(writer.folder, name))?.is_err() {
                    self.put(writer.folder, name, &masters.wrap(&secret))?;
                }
            }
            let mut old = objects
                .into_iter()
                .filter(|(folder, name)| *folder == writer.folder && !has_master(*name, master));
            old.try_for_each(|(_, name)| self.delete(writer, name))?;
        }
        Ok(())
    }

    /// Fails if a data key still needs another master key of the file. If the `own` folder is known, copies in other
    /// folders do not count, because an operator may delete those.
    pub(super) fn require_master(&self, master: u64, own: Option<Folder>) -> Result<()> {
        let listed = self.keys().listed.clone();
        for (id, objects) in listed {
            ensure!(
                objects
                    .iter()
                    .any(|(folder, name)| has_master(*name, master) && own.is_none_or(|own| own == *folder))
                    || damage_of(self.secret(id))?.is_err(),
                "{} is not encrypted with the first master key yet: give the leader the same key, and read its log",
                self.location
            );
        }
        Ok(())
    }
}
