//! A local copy of some keys.

use crate::{Change, Client, KeyValue, Keys, Result, Revision, Update, Watch};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A local copy of some keys, as they were at one revision. It advances only in [`Self::changed`].
#[derive(Debug)]
pub struct Mirror {
    client: Client,
    keys: Keys,
    copy: BTreeMap<Bytes, KeyValue>,
    revision: Revision,
    pub(crate) watch: Watch,
    has_gap: bool,
}

impl Client {
    /// Reads the keys into a mirror.
    pub async fn mirror(&self, keys: Keys) -> Result<Mirror> {
        let watch = self.watch(keys.clone(), 0);
        let mut mirror =
            Mirror { client: self.clone(), keys, copy: BTreeMap::new(), revision: 0, watch, has_gap: true };
        mirror.reload().await?;
        Ok(mirror)
    }
}

impl Mirror {
    /// Waits for changes, applies them, and returns them. After a compaction or a restore, it reads all keys again
    /// and returns the differences. After an error, the copy stays as it is, and the next call continues.
    pub async fn changed(&mut self) -> Result<Vec<Change>> {
        loop {
            let changes = if self.has_gap {
                // An outage can lie within this read, while the watch cannot notice the end of its stream.
                self.reload().await.inspect(|_| self.watch.note_resumption())?
            } else {
                self.follow().await?
            };
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// One key of the copy.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&KeyValue> {
        self.copy.get(key.as_ref())
    }

    /// All keys of the copy, in order.
    pub fn iter(&self) -> impl Iterator<Item = &KeyValue> {
        self.copy.values()
    }

    /// The revision that the copy shows.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    async fn follow(&mut self) -> Result<Vec<Change>> {
        let Update::Changes(changes) = self.watch.next().await? else {
            self.has_gap = true;
            return Ok(Vec::new());
        };
        for change in &changes {
            match change {
                Change::Put(kv) => self.copy.insert(kv.key.clone(), kv.clone()),
                Change::Delete(key) => self.copy.remove(key),
            };
        }
        self.revision = self.watch.revision();
        Ok(changes)
    }

    async fn reload(&mut self) -> Result<Vec<Change>> {
        let (kvs, revision) = self.client.list(self.keys.clone()).await?;
        let old = std::mem::replace(&mut self.copy, kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect());
        (self.revision, self.has_gap) = (revision, false);
        self.watch.restart(self.keys.clone(), revision);
        let deleted = old.keys().filter(|key| !self.copy.contains_key(*key)).cloned().map(Change::Delete);
        let written = self.iter().filter(|kv| old.get(&kv.key) != Some(kv)).cloned().map(Change::Put);
        Ok(deleted.chain(written).collect())
    }
}
