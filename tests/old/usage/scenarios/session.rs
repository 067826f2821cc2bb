//! Entries that exist as long as their client renews them: v2 with a refreshed TTL, v3 with a lease.

use super::{
    BoxError,
    client::{self, Api, Client, Entry, Order, is_missing},
};
use futures::{future::BoxFuture, stream};
use quorate_web::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest, lease_client::LeaseClient,
    request_op::Request as Op,
};
use std::time::Duration;
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep, timeout_at},
};
use tonic::Status;
use ureq::http::Method;

/// Dropping a session has the same effect as killing its client: the entry stays until it expires.
#[derive(Debug)]
pub struct Session {
    pub entry: Entry,
    client: Client,
    /// 0 with the v2 API.
    pub lease: i64,
    ttl: Duration,
    /// Start time of the last successful renewal. Closed when the session has ended.
    renewed: watch::Receiver<Instant>,
    keeper: AbortHandle,
}

/// Another client holds the entry, as of this index.
#[derive(Clone, Copy, Debug)]
pub struct AlreadyExists(pub u64);

impl Session {
    /// Creates an entry unless it exists. `value` must be unique, to recognise the own entry after a lost
    /// response.
    pub async fn create(
        client: &Client,
        key: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<Result<Self, AlreadyExists>, BoxError> {
        let sent = Instant::now();
        let (made, lease) = match client.api() {
            Api::V2 => {
                let form = [("value", value), ("ttl", &ttl.as_secs().to_string())];
                let (response, is_repeated) = client.v2(Method::PUT, key, "prevExist=false", &form).await?;
                let made = match response.status {
                    201 => Ok(Entry::from(&response.body["node"])),
                    // An earlier attempt may have created it.
                    412 if is_repeated => client
                        .get(key)
                        .await?
                        .0
                        .filter(|found| found.value == value)
                        .ok_or(AlreadyExists(response.index)),
                    412 => Err(AlreadyExists(response.index)),
                    status => return Err(format!("creating {key} failed: {status} {}", response.body).into()),
                };
                (made, 0)
            }
            Api::V3 => {
                let lease = grant(client, ttl).await?;
                let made = put(client, key, value, lease).await?;
                if made.is_err() {
                    revoke(client, lease).await?;
                }
                (made, lease)
            }
        };
        Ok(made.map(|entry| Self::keep(client, entry, lease, ttl, sent)))
    }

    /// Creates an entry after all others of a directory.
    pub async fn append(
        client: &Client,
        directory: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<Self, BoxError> {
        let sent = Instant::now();
        let (entry, lease) = match client.api() {
            Api::V2 => (push_v2(client, directory, value, &ttl.as_secs().to_string()).await?, 0),
            Api::V3 => {
                let lease = grant(client, ttl).await?;
                let entry = put(client, &format!("{directory}/{lease:x}"), value, lease).await?;
                (
                    entry.map_err(|AlreadyExists(index)| {
                        format!("the key of lease {lease:x} exists already, at {index}")
                    })?,
                    lease,
                )
            }
        };
        Ok(Self::keep(client, entry, lease, ttl, sent))
    }

    /// Creates a session without an entry, for services that create the entry themselves.
    pub async fn lease(client: &Client, ttl: Duration) -> Result<Self, BoxError> {
        let sent = Instant::now();
        let lease = grant(client, ttl).await?;
        let entry = Entry { key: String::new(), value: String::new(), created: 0, modified: 0 };
        Ok(Self::keep(client, entry, lease, ttl, sent))
    }

    fn keep(client: &Client, entry: Entry, lease: i64, ttl: Duration, sent: Instant) -> Self {
        let (sender, renewed) = watch::channel(sent);
        let keeper = tokio::spawn(keep(client.clone(), entry.clone(), lease, ttl, sender)).abort_handle();
        Self { entry, client: client.clone(), lease, ttl, renewed, keeper }
    }

    /// Whether this client certainly still holds the entry. This is judged only by the local clock, with a
    /// quarter of the TTL as a safety margin.
    pub fn surely_holds(&self) -> bool {
        self.renewed.borrow().elapsed() < self.ttl * 3 / 4
    }

    /// Returns once a renewal has failed.
    pub async fn lost(&self) {
        let mut renewed = self.renewed.clone();
        while renewed.changed().await.is_ok() {}
    }

    pub async fn release(self) -> Result<(), BoxError> {
        match self.client.api() {
            Api::V2 => {
                // The index changes with every refresh, so the value is compared.
                let query = format!("prevValue={}", client::encoded(&self.entry.value));
                self.client.v2(Method::DELETE, &self.entry.key, &query, &[]).await.map(drop)
            }
            Api::V3 => revoke(&self.client, self.lease).await,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

/// Appends a job without a TTL.
pub async fn push(client: &Client, directory: &str, value: &str) -> Result<Entry, BoxError> {
    match client.api() {
        Api::V2 => push_v2(client, directory, value, "").await,
        Api::V3 => loop {
            if let Ok(entry) =
                put(client, &format!("{directory}/{}", client::time_ordered_name()), value, 0).await?
            {
                return Ok(entry);
            }
        },
    }
}

async fn push_v2(client: &Client, directory: &str, value: &str, ttl: &str) -> Result<Entry, BoxError> {
    let (response, is_repeated) =
        client.v2(Method::POST, directory, "", &[("value", value), ("ttl", ttl)]).await?;
    if response.status != 201 {
        return Err(format!(
            "appending {value} to {directory} failed: {} {}",
            response.status, response.body
        )
        .into());
    }
    let made = Entry::from(&response.body["node"]);
    if is_repeated {
        // An earlier attempt may have created another entry.
        for other in client.list(directory, Order::Creation).await?.entries {
            if other.value == value && other.key != made.key {
                client.delete(&other).await?;
            }
        }
    }
    Ok(made)
}

async fn put(
    client: &Client,
    key: &str,
    value: &str,
    lease: i64,
) -> Result<Result<Entry, AlreadyExists>, BoxError> {
    let request = PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease,
        ..PutRequest::default()
    };
    Ok(match client.write_if(is_missing(key), Op::RequestPut(request)).await?.0 {
        Ok(index) => {
            Ok(Entry { key: key.to_owned(), value: value.to_owned(), created: index, modified: index })
        }
        Err(Some(found)) if found.value == value => Ok(found),
        Err(found) => Err(AlreadyExists(found.map_or(0, |found| found.modified))),
    })
}

async fn grant(client: &Client, ttl: Duration) -> Result<i64, BoxError> {
    let ttl = i64::try_from(ttl.as_secs())?;
    let grant = |channel| -> BoxFuture<'static, _> {
        Box::pin(async move { LeaseClient::new(channel).lease_grant(LeaseGrantRequest { ttl, id: 0 }).await })
    };
    Ok(client.v3(grant).await?.0.id)
}

async fn revoke(client: &Client, id: i64) -> Result<(), BoxError> {
    let revoke = |channel| -> BoxFuture<'static, _> {
        Box::pin(async move { LeaseClient::new(channel).lease_revoke(LeaseRevokeRequest { id }).await })
    };
    match client.v3(revoke).await {
        // The lease has expired already.
        Err(error)
            if error
                .downcast_ref::<Status>()
                .is_some_and(|status| status.code() == tonic::Code::NotFound) =>
        {
            Ok(())
        }
        revoked => revoked.map(drop),
    }
}

/// Renews the session until a renewal fails or comes too late. Renewals create no events for watchers.
async fn keep(client: Client, entry: Entry, lease: i64, ttl: Duration, renewed: watch::Sender<Instant>) {
    loop {
        sleep(ttl / 3).await;
        let (sent, end) = (Instant::now(), *renewed.borrow() + ttl);
        match timeout_at(end, renew(&client, &entry, lease, ttl)).await {
            Ok(Ok(true)) => renewed.send_replace(sent),
            _ => return,
        };
    }
}

async fn renew(client: &Client, entry: &Entry, lease: i64, ttl: Duration) -> Result<bool, BoxError> {
    match client.api() {
        Api::V2 => {
            let ttl = ttl.as_secs().to_string();
            let form =
                [("ttl", &*ttl), ("refresh", "true"), ("prevExist", "true"), ("prevValue", &entry.value)];
            Ok(client.v2(Method::PUT, &entry.key, "", &form).await?.0.status == 200)
        }
        Api::V3 => {
            let renew = |channel| -> BoxFuture<'static, _> {
                let once = stream::iter([LeaseKeepAliveRequest { id: lease }]);
                Box::pin(async move {
                    let mut responses = LeaseClient::new(channel).lease_keep_alive(once).await?.into_inner();
                    let response =
                        responses.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))?;
                    Ok(tonic::Response::new(response.ttl))
                })
            };
            Ok(client.v3(renew).await?.0 > 0)
        }
    }
}
