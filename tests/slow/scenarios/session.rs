//! Entries that exist as long as their client renews them: v2 with a refreshed TTL, v3 with a lease.

use super::client::{Api, Client, Entry, unique_name};
use harness::prelude::*;
use quorate_web::proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use tokio::{
    sync::watch,
    task::spawn_local,
    time::{sleep, timeout_at},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use ureq::http::Method;

/// Time after which a renewal is sent to the next member.
const RENEWAL_LIMIT: Duration = Duration::from_secs(1);

/// Dropping a session has the same effect as killing its client: the entry stays until it expires.
#[derive(Debug)]
pub struct Session {
    pub grant: Grant,
    /// Start time of the last successful renewal. Closed when a renewal has failed.
    pub renewed: watch::Receiver<Instant>,
    _keeper: DropGuard,
}

/// An entry with a TTL, and the client that may renew it.
#[derive(Clone, Debug)]
pub struct Grant {
    pub entry: Entry,
    /// 0 with the v2 API.
    pub lease: i64,
    ttl: Duration,
    client: Client,
}

impl Session {
    /// Creates an entry with a unique value. If the key exists, returns an index at which it did.
    pub async fn create(client: &Client, key: &str, ttl: Duration) -> Result<Result<Self, i64>> {
        if client.api == Api::V2 {
            return Self::write_v2(client, Method::PUT, key, ttl).await;
        }
        let (mut session, value) = (Self::lease(client, ttl).await?, unique_name());
        let put = PutRequest { lease: session.grant.lease, ..message::put(key, &value) };
        let is_missing = message::compare(key, CompareResult::Equal, TargetUnion::CreateRevision(0));
        let txn = TxnRequest { compare: vec![is_missing], ..message::all([message::op(put)]) };
        let response = client.retry(async |member| Ok(member.txn(txn.clone()).await?)).await?;
        let index = response.header.unwrap_or_default().revision;
        session.grant.entry = Entry { key: key.to_owned(), value, created: index, modified: index };
        Ok(if response.succeeded { Ok(session) } else { Err(index) })
    }

    /// v2: creates an entry after all others of a directory.
    pub async fn append(client: &Client, directory: &str, ttl: Duration) -> Result<Self> {
        Self::write_v2(client, Method::POST, directory, ttl).await?.ok().context("no entry was appended")
    }

    async fn write_v2(
        client: &Client,
        method: Method,
        key: &str,
        ttl: Duration,
    ) -> Result<Result<Self, i64>> {
        let (sent, value, seconds) = (Instant::now(), unique_name(), ttl.as_secs().to_string());
        let response =
            client.v2(method, key, &[("prevExist", "false"), ("value", &value), ("ttl", &seconds)]).await?;
        let grant = Grant { entry: Entry::from(&response.node), lease: 0, ttl, client: client.clone() };
        Ok(if response.is_done { Ok(Self::keep(grant, sent)) } else { Err(response.index) })
    }

    /// v3: creates a session without an entry, for services that create the entry themselves.
    pub async fn lease(client: &Client, ttl: Duration) -> Result<Self> {
        let seconds = ttl.as_secs().try_into()?;
        let (sent, lease) =
            client.retry(async |member| Ok((Instant::now(), member.grant(0, seconds).await?.id))).await?;
        Ok(Self::keep(Grant { entry: Entry::default(), lease, ttl, client: client.clone() }, sent))
    }

    /// Renews the grant until a renewal fails or comes too late.
    fn keep(grant: Grant, sent: Instant) -> Self {
        let ((sender, renewed), kept, dropped) =
            (watch::channel(sent), grant.clone(), CancellationToken::new());
        spawn_local(dropped.clone().run_until_cancelled_owned(async move {
            loop {
                let last = *sender.borrow();
                sleep((kept.ttl / 3).saturating_sub(last.elapsed())).await;
                let sent = Instant::now();
                let Ok(Ok(true)) = timeout_at((last + kept.ttl).into(), kept.renew()).await else { return };
                sender.send_replace(sent);
            }
        }));
        Self { grant, renewed, _keeper: dropped.drop_guard() }
    }

    /// The fencing token.
    pub fn token(&self) -> i64 {
        self.grant.entry.created
    }

    /// Until this time the client certainly holds the entry. This is judged only by the local clock, with a
    /// quarter of the TTL as a safety margin.
    pub fn certain_until(&self) -> Instant {
        *self.renewed.borrow() + self.grant.ttl * 3 / 4
    }

    /// Returns once a renewal has failed.
    pub async fn lost(&self) {
        let mut renewed = self.renewed.clone();
        while renewed.changed().await.is_ok() {}
    }

    pub async fn release(self) -> Result<()> {
        let Grant { client, entry, lease, .. } = &self.grant;
        if client.api == Api::V2 {
            // The index changes with every refresh, so the value is compared.
            return client.v2(Method::DELETE, &entry.key, &[("prevValue", &entry.value)]).await.map(drop);
        }
        client
            .retry(async |member| match member.revoke(*lease).await {
                Err(status) if status.code() != Code::NotFound => Err(status.into()),
                _ => Ok(()),
            })
            .await
    }
}

impl Grant {
    /// Returns whether the entry was still there. Renewals create no events for watchers.
    pub async fn renew(&self) -> Result<bool> {
        let (client, Entry { key, value, .. }) = (self.client.with_limit(RENEWAL_LIMIT), &self.entry);
        if client.api == Api::V2 {
            let ttl = self.ttl.as_secs().to_string();
            let fields = [("ttl", &*ttl), ("refresh", "true"), ("prevExist", "true"), ("prevValue", value)];
            return Ok(client.v2(Method::PUT, key, &fields).await?.is_done);
        }
        client.retry(async |member| Ok(member.keep_alive(self.lease).await?.ttl > 0)).await
    }
}
