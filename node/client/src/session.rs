//! A lease that a background task renews.

use crate::{
    Client, Error, Result,
    proto::etcdserverpb::{
        LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, lease_client::LeaseClient,
    },
    transport::{Channel, is_temporary, requiring_leader},
};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;

/// The TTL of the recipes, unless their user sets one.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(10);
/// Time to revoke the lease when the session ends. If that fails, the lease expires.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

/// A lease that lives as long as this value. Dropping it revokes the lease in the background, which deletes the keys
/// of [`Op::put_in`](crate::Op::put_in).
///
/// The session is *in doubt* while no renewal has succeeded for three quarters of its time to live (TTL). It keeps
/// trying, and often recovers, because a new leader extends all leases. It has *expired* once a member says so.
#[derive(Debug)]
pub struct Session {
    lease: Arc<Lease>,
    _revoke: DropGuard,
}

#[derive(Debug)]
struct Lease {
    client: Client,
    id: i64,
    ttl: Duration,
    /// The time at which the last successful renewal was sent. The member has counted from a later time.
    /// `None`: the lease has ended.
    renewed: Mutex<Option<Instant>>,
    changed: Notify,
}

impl Client {
    /// Opens a session. Its TTL is rounded up to seconds, and the cluster may raise it to its minimum.
    pub async fn session(&self, ttl: Duration) -> Result<Session> {
        if self.closing.is_cancelled() {
            return Err(Error::Invalid("this client is closed: create a new one".into()));
        }
        let (id, ttl, asked) = self.grant(ttl).await?;
        let renewed = Mutex::new(Some(asked));
        let lease = Arc::new(Lease { client: self.clone(), id, ttl, renewed, changed: Notify::new() });
        let end = self.closing.child_token();
        self.keepers.spawn(Arc::clone(&lease).keep(end.clone()));
        Ok(Session { lease, _revoke: end.drop_guard() })
    }

    /// Returns the ID and the TTL of a new lease, and a time before its beginning.
    pub(crate) async fn grant(&self, ttl: Duration) -> Result<(i64, Duration, Instant)> {
        let seconds = i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX);
        let request = LeaseGrantRequest { ttl: seconds.max(1), id: 0 };
        let grant = |channel| async move {
            let asked = Instant::now();
            let granted =
                LeaseClient::new(channel).lease_grant(requiring_leader(request)).await?.into_inner();
            Ok((granted.id, Duration::from_secs(granted.ttl.unsigned_abs()), asked))
        };
        Ok(Box::pin(self.members.ask(self.answer_limit(), grant)).await?)
    }
}

impl Session {
    /// The ID of the lease.
    pub fn lease(&self) -> i64 {
        self.lease.id
    }

    /// Work that relies on this session must have stopped at this time, which each renewal postpones. A tenth of the
    /// TTL is left as a margin for clocks of different speed.
    pub fn deadline(&self) -> Instant {
        self.lease.renewed().map_or_else(Instant::now, |renewed| renewed + self.lease.ttl * 9 / 10)
    }

    /// Whether the session is in doubt or has expired.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt_begins().is_none_or(|begin| begin <= Instant::now())
    }

    /// Completes as soon as [`Self::is_in_doubt`] holds.
    pub async fn in_doubt(&self) {
        while let Some(begin) = self.doubt_begins().filter(|begin| *begin > Instant::now()) {
            tokio::select! { biased; () = self.expired() => {}, () = sleep_until(begin) => {} }
        }
    }

    /// Completes when the lease is known to have ended.
    pub async fn expired(&self) {
        self.until(|| self.lease.renewed().is_none()).await;
    }

    /// Waits until a doubt is resolved, and returns whether the session lives.
    pub(crate) async fn is_alive(&self) -> Result<bool> {
        let patience = self.lease.client.members.settings().patience;
        let resolved = self.until(|| !self.is_in_doubt() || self.lease.renewed().is_none());
        let late =
            |_| Error::Unavailable(format!("no member has renewed the session for {} s", patience.as_secs()));
        timeout(patience, resolved).await.map_err(late)?;
        Ok(self.lease.renewed().is_some())
    }

    fn doubt_begins(&self) -> Option<Instant> {
        self.lease.renewed().map(|renewed| renewed + self.lease.ttl * 3 / 4)
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.lease.changed.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }
}

impl Lease {
    async fn keep(self: Arc<Self>, end: CancellationToken) {
        let has_expired = Box::pin(end.run_until_cancelled(self.renew_until_expiry())).await.is_some();
        self.record(None);
        if !has_expired {
            let request = LeaseRevokeRequest { id: self.id };
            let revoke = |channel| async move {
                LeaseClient::new(channel).lease_revoke(requiring_leader(request)).await
            };
            let _ = timeout(CLOSE_LIMIT, Box::pin(self.client.members.ask(CLOSE_LIMIT, revoke))).await;
        }
    }

    async fn renew_until_expiry(&self) {
        // A silent member must leave time to ask two others before the doubt begins.
        let limit = (self.ttl / 6).min(self.client.answer_limit());
        loop {
            let Some(renewed) = *self.renewed() else { return };
            sleep_until(renewed + self.ttl / 4).await;
            match self.client.members.ask(limit, |channel| renew(channel, self.id)).await {
                Ok(None) => return,
                Ok(asked) => self.record(asked),
                Err(status) if is_temporary(&status) => sleep(limit / 16).await,
                // A rejection may end, too, for example that of an overloaded member.
                Err(_) => sleep(limit / 2).await,
            }
        }
    }

    fn record(&self, renewed: Option<Instant>) {
        *self.renewed() = renewed;
        self.changed.notify_waiters();
    }

    fn renewed(&self) -> MutexGuard<'_, Option<Instant>> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the time of the request, or `None` if the lease has ended.
async fn renew(channel: Channel, id: i64) -> Result<Option<Instant>, Status> {
    let asked = Instant::now();
    let once = requiring_leader(tokio_stream::once(LeaseKeepAliveRequest { id }));
    let mut answers = LeaseClient::new(channel).lease_keep_alive(once).await?.into_inner();
    let answer = answers.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))?;
    Ok((answer.ttl > 0).then_some(asked))
}
