//! A key that exists as long as its process lives.

use super::PAUSE;
use crate::{Client, Error, Keys, Op, Result, Session, Txn, Warning, keys::copy};
use bytes::Bytes;
use futures::FutureExt as _;
use std::{convert::Infallible, time::Duration};
use tokio::{sync::watch, time::sleep};
use tokio_util::task::AbortOnDropHandle;

/// A key that a background task keeps alive, and writes again if its lease has expired or it was deleted. Dropping
/// this value removes the key in the background.
#[derive(Debug)]
#[must_use = "dropping the presence removes its key"]
pub struct Presence {
    wanted: watch::Sender<Option<Bytes>>,
    /// The result of the last write: its value, or its error.
    written: watch::Receiver<Option<Result<Bytes>>>,
    _keeper: AbortOnDropHandle<()>,
}

impl Client {
    /// Keeps a key with this value. If this process dies or cannot reach the cluster, the key ends after `ttl`.
    pub fn announce(&self, key: &str, value: impl AsRef<[u8]>, ttl: Duration) -> Presence {
        self.presence(key, Some(copy(value)), ttl)
    }

    pub(super) fn presence(&self, key: &str, value: Option<Bytes>, ttl: Duration) -> Presence {
        let ((wanted, wishes), (results, written)) = (watch::channel(value), watch::channel(None));
        let keeper = Keeper { client: self.clone(), key: key.into(), ttl, session: None, results };
        let keeping = self.closing.clone().run_until_cancelled_owned(Box::pin(keeper.run(wishes)));
        Presence { wanted, written, _keeper: AbortOnDropHandle::new(tokio::spawn(keeping.map(drop))) }
    }
}

impl Presence {
    /// Changes the value in the background, or brings back a withdrawn key.
    pub fn set(&self, value: impl AsRef<[u8]>) {
        self.want(Some(copy(value)));
    }

    /// Removes the key in the background, until the next [`Self::set`].
    pub fn withdraw(&self) {
        self.want(None);
    }

    /// Waits until the newest value was written, or until an attempt has failed. The attempts continue after that.
    pub async fn written(&self) -> Result<()> {
        let is_settled = |result: &Option<Result<Bytes>>| match result {
            Some(Ok(value)) => self.wanted.borrow().as_ref() == Some(value),
            failed => failed.is_some(),
        };
        let mut written = self.written.clone();
        let result = written.wait_for(is_settled).await.map_err(|_| Error::Lost)?;
        result.clone().transpose().map(drop)
    }

    fn want(&self, value: Option<Bytes>) {
        self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, value.clone()) != value);
    }
}

struct Keeper {
    client: Client,
    key: String,
    ttl: Duration,
    /// It is kept while it is in doubt: after an outage of the cluster, its lease and its key are still there.
    session: Option<Session>,
    results: watch::Sender<Option<Result<Bytes>>>,
}

impl Keeper {
    async fn run(mut self, mut wishes: watch::Receiver<Option<Bytes>>) -> Option<Infallible> {
        loop {
            let wish = wishes.borrow_and_update().clone();
            let Some(value) = wish else {
                self.session = None;
                self.results.send_replace(None);
                wishes.changed().await.ok()?;
                continue;
            };
            let kept = tokio::select! {
                biased;
                changed = wishes.changed() => changed.ok().map(|()| Ok(()))?,
                kept = self.keep(&value) => kept,
            };
            let Err(error) = kept else { continue };
            if error.is_session_gone() {
                self.session = None;
                continue;
            }
            let error = error.without_doubt();
            self.client.warn(&Warning::NotRegistered { key: self.key.clone(), error: error.clone() });
            self.results.send_replace(Some(Err(error)));
            sleep(PAUSE).await;
        }
    }

    /// Writes the key, and returns when it has to be written again.
    async fn keep(&mut self, value: &Bytes) -> Result<()> {
        let session = match &self.session {
            Some(session) => session,
            None => self.session.insert(self.client.session(self.ttl).await?),
        };
        self.client.repeat(&Txn::of([Op::put_in(session, &self.key, value)])).await?;
        self.results.send_replace(Some(Ok(value.clone())));
        let mut mirror = self.client.mirror(Keys::one(&self.key)).await?;
        // A successor of this process may take over the key. A late copy of an earlier write is corrected.
        while mirror.get(&self.key).is_some_and(|kv| kv.lease != session.lease() || kv.value == value) {
            tokio::select! {
                biased;
                () = session.expired() => return Err(Error::Lost),
                changed = mirror.changed() => drop(changed?),
            }
        }
        Ok(())
    }
}
