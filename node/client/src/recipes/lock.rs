//! A lock with the keys of etcd's own clients, so that both can wait in one line.

use super::{
    gone,
    line::{Place, Standing},
};
use crate::{
    Client, Condition, Error, KeyValue, Keys, Op, Outcome, Result, Revision, Session, Txn, Warning,
    keys::copy,
    pool::{Pool, Seat},
    session::DEFAULT_TTL,
};
use bytes::Bytes;
use std::{future::pending, time::Duration};

/// A lock that clients get in order of arrival. Two calls exclude each other even if they use the same value.
#[derive(Clone, Debug)]
pub struct Lock {
    pub(super) client: Client,
    /// The name and a slash.
    pub(super) folder: String,
    value: Bytes,
    has_nested_names: bool,
    pool: Pool,
}

impl Client {
    /// The lock with this name.
    pub fn lock(&self, name: &str) -> Lock {
        let (folder, pool) = (format!("{name}/"), Pool::new(self, DEFAULT_TTL));
        Lock { client: self.clone(), folder, value: Bytes::new(), has_nested_names: false, pool }
    }
}

impl Lock {
    /// The time after which the lock passes on if its owner dies or cannot reach the cluster. The default is 10 s.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { pool: Pool::new(&self.client, ttl), ..self }
    }

    /// A description of this client, which others can read in its key.
    #[must_use]
    pub fn value(self, value: impl AsRef<[u8]>) -> Self {
        Self { value: copy(value), ..self }
    }

    /// As in etcd's clients, the lock `a` then also waits for the lock `a/b`, and for any other key below `a/`.
    #[must_use]
    pub fn with_nested_names(self) -> Self {
        Self { has_nested_names: true, ..self }
    }

    /// Waits for the lock. To limit the wait, use `tokio::time::timeout`: a dropped call leaves the line.
    pub async fn acquire(&self) -> Result<Owner> {
        loop {
            if let Some(owner) = self.enter(true).await? {
                return Ok(owner);
            }
        }
    }

    /// Returns `None` if another client has the lock or waits for it.
    pub async fn try_acquire(&self) -> Result<Option<Owner>> {
        self.enter(false).await
    }

    async fn enter(&self, waits: bool) -> Result<Option<Owner>> {
        loop {
            let mut seat = self.pool.take().await?;
            let key = format!("{}{:x}", self.folder, seat.session.lease());
            let mut place = Place::new(Keys::prefix(&self.folder), key);
            match Box::pin(self.advance(&mut seat, &mut place, waits)).await {
                Ok(is_first) => {
                    let owner = Owner { lock: self.clone(), seat, place };
                    return if is_first { Ok(Some(owner)) } else { owner.release().await.map(|()| None) };
                }
                Err(error) if error.is_session_gone() => self.client.warn(&Warning::Requeued),
                Err(error) => return Err(error.without_doubt()),
            }
        }
    }

    /// Returns whether the place is the first.
    async fn advance(&self, seat: &mut Seat, place: &mut Place, waits: bool) -> Result<bool> {
        loop {
            let mut outcome = self.client.repeat(&Txn::of(place.look(&seat.session, &self.value))).await?;
            match place.standing(&mut outcome, |kv| self.is_place(kv)) {
                Standing::First if !seat.session.is_in_doubt() => return Ok(true),
                Standing::First if !seat.session.is_alive().await? => return Err(Error::Lost),
                Standing::First | Standing::Unclear => {}
                Standing::Behind(_) if !waits => return Ok(false),
                Standing::Behind(before) => tokio::select! {
                    biased;
                    () = seat.session.expired() => return Err(Error::Lost),
                    deleted = seat.watch.deletion(&before, outcome.revision) => deleted?,
                },
            }
        }
    }

    pub(super) fn is_place(&self, kv: &KeyValue) -> bool {
        self.has_nested_names || kv.key[self.folder.len()..].iter().all(u8::is_ascii_hexdigit)
    }
}

/// The owner of a lock, or the leader of an election. Dropping it gives up the ownership in the background.
///
/// Stop the protected work when [`Self::lost`] completes. A paused process cannot do that, so write to the cluster
/// with [`Self::write`], and send [`Self::token`] to other systems.
#[derive(Debug)]
#[must_use = "dropping the owner releases the lock"]
pub struct Owner {
    lock: Lock,
    seat: Seat,
    place: Place,
}

impl Owner {
    /// The fencing token: a number that increases with each owner.
    pub fn token(&self) -> Revision {
        self.place.ticket
    }

    /// The key that exists as long as the ownership lasts, without the prefix of the client.
    pub fn key(&self) -> &str {
        &self.place.key
    }

    /// The session of the key. Its [`Session::deadline`] limits the time for stopping the work.
    pub fn session(&self) -> &Session {
        &self.seat.session
    }

    /// Completes when the ownership is in doubt. Returns `true` if the key is already gone, so that the next owner
    /// may be at work.
    pub async fn lost(&self) -> bool {
        let deleted = async {
            // The session still protects the work if this client may not watch its key.
            if gone(&self.lock.client, self.key(), self.token()).await.is_err() {
                pending().await
            }
        };
        tokio::select! { biased; () = self.session().in_doubt() => false, () = Box::pin(deleted) => true }
    }

    /// A fenced write: runs the operations only while this client is the owner, and else fails with [`Error::Lost`].
    /// It is sent as by [`Client::txn`].
    pub async fn write(&self, ops: impl IntoIterator<Item = Op>) -> Result<Outcome> {
        let outcome = self.lock.client.txn(self.fenced().then(ops)).await?;
        if outcome.succeeded { Ok(outcome) } else { Err(Error::Lost) }
    }

    /// Gives up the ownership, and waits until the next client can have it.
    pub async fn release(self) -> Result<()> {
        let release = self.fenced().then([self.place.leave()]);
        self.lock.client.repeat(&release).await.map_err(Error::without_doubt)?;
        self.lock.pool.give_back(self.seat);
        Ok(())
    }

    fn fenced(&self) -> Txn {
        Txn::when([Condition::created(self.key(), self.token())])
    }
}
