//! A session keeps a lease alive. If renewals fail, it warns its user before the lease can expire.

use crate::{
    client::{
        Channel, Client, is_temporary,
        requests::{is_missing, put, when},
    },
    output::Outcome,
};
use anyhow::Result;
use quorate_web::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, lease_client::LeaseClient,
    request_op::Request as Op,
};
use std::{process::ExitCode, time::Duration};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::Status;

/// Time to revoke the lease when the session ends. If that fails, the lease expires.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// TTL of the marks of [`write_once`]. It is longer than the time for which a client retries a request.
const MARK_TTL_S: u32 = 60;

/// When a session counts as lost while its lease cannot be renewed.
#[derive(Clone, Copy, Debug)]
pub enum Ending {
    /// A third of the TTL before the lease can expire, so that two owners never overlap.
    BeforeExpiry,
    /// After the TTL and `--patience`. A new leader extends all leases, so a lease survives a long election.
    AfterPatience,
}

#[derive(Debug)]
pub struct Session {
    client: Client,
    pub lease: i64,
    /// The time at which the lease may expire, once it can no longer be renewed.
    end: watch::Receiver<Option<Instant>>,
    keeper: AbortHandle,
}

impl Session {
    /// Must be called within a `LocalSet`.
    pub async fn open(client: &Client, ttl_s: u32, ending: Ending) -> Result<Self, Status> {
        let asked = Instant::now();
        let request = LeaseGrantRequest { ttl: ttl_s.into(), id: 0 };
        let granted = client
            .ask(async |channel| LeaseClient::new(channel).lease_grant(request).await)
            .await?
            .into_inner();
        let (sender, end) = watch::channel(None);
        let keeper = client.clone();
        let lease = granted.id;
        let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
        let keeping = tokio::task::spawn_local(async move {
            sender.send_replace(Some(keep(&keeper, lease, ttl, ending, asked).await));
        });
        Ok(Self { client: client.clone(), lease, end, keeper: keeping.abort_handle() })
    }

    /// Completes when the lease may expire soon, and returns that time. See [`Ending`].
    pub async fn lost(&self) -> Instant {
        let mut end = self.end.clone();
        let expiry = end.wait_for(Option::is_some).await.ok().and_then(|end| *end);
        // If the task has ended without a value, the lease is not renewed any more.
        expiry.unwrap_or_else(Instant::now)
    }

    /// Revokes the lease, which deletes all its keys.
    pub async fn close(self) {
        self.keeper.abort();
        let revoke = async |channel| {
            LeaseClient::new(channel).lease_revoke(LeaseRevokeRequest { id: self.lease }).await
        };
        let _ = timeout(CLOSE_LIMIT, self.client.ask(revoke)).await;
    }
}

/// Runs `act` in a session. If it returns `None`, because the session was lost before the work began, it runs
/// again in a new session.
pub async fn in_session(
    client: &Client,
    ttl_s: u32,
    ending: Ending,
    act: impl AsyncFn(&Session) -> Result<Option<ExitCode>>,
) -> Outcome {
    loop {
        let session = Session::open(client, ttl_s, ending).await?;
        let ended = act(&session).await;
        session.close().await;
        if let Some(ended) = ended.transpose() {
            return ended;
        }
    }
}

/// Renews a lease until that fails, and returns the time at which it may expire. `renewed` is the time at
/// which the last renewal was requested, not answered, so that the lease is never assumed to last longer than
/// it does.
async fn keep(client: &Client, lease: i64, ttl: Duration, ending: Ending, mut renewed: Instant) -> Instant {
    let limit = match ending {
        Ending::BeforeExpiry => ttl * 2 / 3,
        Ending::AfterPatience => ttl + client.settings().patience,
    };
    let mut pause = ttl / 4;
    loop {
        sleep(pause).await;
        let asked = Instant::now();
        let renewing = client.ask_within(ttl / 6, async |channel| renew(channel, lease).await);
        match timeout_at(renewed + limit, renewing).await {
            Ok(Ok(left_s)) if left_s > 0 => (renewed, pause) = (asked, ttl / 4),
            Ok(Ok(_)) => return asked,
            // `--patience` has passed, but a long lease is still valid.
            Ok(Err(status)) if is_temporary(&status) => pause = Duration::ZERO,
            Ok(Err(_)) => return renewed + ttl,
            Err(_) => return renewed + limit + ttl / 3,
        }
    }
}

async fn renew(channel: Channel, lease: i64) -> Result<i64, Status> {
    let once = tokio_stream::iter([LeaseKeepAliveRequest { id: lease }]);
    let mut answers = LeaseClient::new(channel).lease_keep_alive(once).await?.into_inner();
    let answer = answers.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))?;
    Ok(answer.ttl)
}

/// Writes exactly once, although the client retries requests after a lost answer. A marker key, the *mark*,
/// records that the write was done. The mark is under the prefix `below`, so that a permission for this
/// prefix also covers the mark. `write` receives a unique number.
pub async fn write_once(client: &Client, below: &str, write: impl FnOnce(i64) -> Op) -> Result<(), Status> {
    let session = Session::open(client, MARK_TTL_S, Ending::BeforeExpiry).await?;
    let mark = format!("{below}/marks/{:016x}", session.lease);
    let writes = [write(session.lease), put(&mark, "", session.lease)];
    let written = client.txn(&when(vec![is_missing(&mark)], writes, None)).await;
    session.close().await;
    written.map(drop)
}
