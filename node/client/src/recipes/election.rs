//! An election is a lock whose value is public.

use crate::{Client, KeyValue, Keys, Lock, Mirror, Owner, Result, Revision};
use std::time::Duration;

/// Elects the candidates one after the other, in order of arrival.
#[derive(Clone, Debug)]
pub struct Election(Lock);

impl Client {
    /// The election with this name. It shares its line with the lock of this name.
    pub fn election(&self, name: &str) -> Election {
        Election(self.lock(name))
    }
}

impl From<Lock> for Election {
    fn from(lock: Lock) -> Self {
        Self(lock)
    }
}

impl Election {
    /// As [`Lock::ttl`].
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// Waits until this client leads. Observers then see `value`, such as an address.
    pub async fn campaign(&self, value: impl AsRef<[u8]>) -> Result<Owner> {
        self.0.clone().value(value).acquire().await
    }

    /// The key of the current leader. Its revision `created` is the fencing token.
    pub async fn leader(&self) -> Result<Option<KeyValue>> {
        Ok(self.observe().await?.leader().cloned())
    }

    /// Follows the leaders, beginning with the current one.
    pub async fn observe(&self) -> Result<Observer> {
        let candidates = self.0.client.mirror(Keys::prefix(&self.0.folder)).await?;
        Ok(Observer { lock: self.0.clone(), candidates, reported: 0 })
    }
}

/// The leaders of an [`Election`].
#[derive(Debug)]
pub struct Observer {
    lock: Lock,
    candidates: Mirror,
    reported: Revision,
}

impl Observer {
    /// Waits for a new leader, or a new value of the leader. A leader that was elected only briefly may be missing.
    pub async fn next(&mut self) -> Result<KeyValue> {
        loop {
            if let Some(leader) = self.leader().filter(|leader| leader.modified != self.reported).cloned() {
                self.reported = leader.modified;
                return Ok(leader);
            }
            self.candidates.changed().await?;
        }
    }

    fn leader(&self) -> Option<&KeyValue> {
        self.candidates.iter().filter(|kv| self.lock.is_place(kv)).min_by_key(|kv| kv.created)
    }
}
