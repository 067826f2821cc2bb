//! Client of one member for the v3 API, over gRPC and over the JSON gateway.

use crate::{
    authority::{Authority, Pair},
    message,
    wait::PATIENCE,
    watcher::Watcher,
};
use anyhow::{Context as _, Result};
use quorate_web::proto::{
    etcdserverpb::{
        AuthenticateRequest, CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse,
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest,
        PutResponse, RangeRequest, RangeResponse, StatusRequest, StatusResponse, TxnRequest, TxnResponse,
        WatchCreateRequest, WatchResponse, auth_client::AuthClient, cluster_client::ClusterClient,
        kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient,
    },
    mvccpb::{Event, KeyValue},
};
use serde_json::Value;
use std::{
    fmt::{self, Debug, Display},
    fs,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{self, Certificate, ClientTlsConfig, Endpoint, Identity},
};

/// Time limit for opening a connection, so that a client tries again soon after a partition has ended.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// The connection of a [`Client`], for the generated gRPC clients.
pub type Channel = InterceptedService<transport::Channel, Metadata>;

/// Adds the token and the time limit of a client to its requests.
#[derive(Clone, Debug)]
pub struct Metadata {
    token: Option<AsciiMetadataValue>,
    limit: Duration,
}

impl Interceptor for Metadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        if self.limit < PATIENCE {
            request.set_timeout(self.limit);
        }
        Ok(request)
    }
}

/// API client of one member. Clones share the connection, which runs in the runtime that first uses it.
/// Requests over plain HTTP block the thread.
#[derive(Clone, Debug)]
pub struct Client {
    /// `HOST:PORT`.
    pub address: String,
    /// For plain HTTP requests. Error statuses are responses, not errors.
    pub agent: ureq::Agent,
    endpoint: Arc<Endpoint>,
    channel: Arc<OnceLock<transport::Channel>>,
    metadata: Metadata,
}

impl Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

fn agent(limit: Duration) -> ureq::Agent {
    ureq::Agent::config_builder().http_status_as_error(false).timeout_global(Some(limit)).build().into()
}

fn endpoint(url: String) -> Endpoint {
    Endpoint::from_shared(url).expect("a valid address").timeout(PATIENCE).connect_timeout(CONNECT_LIMIT)
}

impl Client {
    /// A client without TLS that waits [`PATIENCE`] for each response.
    pub fn new(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            agent: agent(PATIENCE),
            endpoint: Arc::new(endpoint(format!("http://{address}"))),
            channel: Arc::default(),
            metadata: Metadata { token: None, limit: PATIENCE },
        }
    }

    /// A gRPC client that trusts an authority, and may present a certificate.
    pub fn tls(address: &str, trusted: &Authority, shown: Option<&Pair>) -> Result<Self> {
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(fs::read(trusted.ca())?));
        if let Some(pair) = shown {
            tls = tls.identity(Identity::from_pem(fs::read(&pair.cert)?, fs::read(&pair.key)?));
        }
        Self::secured(address, |endpoint| endpoint.tls_config(tls))
    }

    /// A gRPC client with any settings for TLS.
    pub fn secured(
        address: &str,
        add_tls: impl FnOnce(Endpoint) -> Result<Endpoint, transport::Error>,
    ) -> Result<Self> {
        Ok(Self {
            endpoint: Arc::new(add_tls(endpoint(format!("https://{address}")))?),
            ..Self::new(address)
        })
    }

    /// The same client with a connection of its own.
    pub fn reconnected(&self) -> Self {
        Self { agent: agent(self.metadata.limit), channel: Arc::default(), ..self.clone() }
    }

    /// The same client with a shorter time limit for each response.
    pub fn with_limit(&self, limit: Duration) -> Self {
        Self { agent: agent(limit), metadata: Metadata { limit, ..self.metadata.clone() }, ..self.clone() }
    }

    /// The same client with a connection of its own, on which each stream has this flow-control window.
    pub fn with_window(&self, bytes: u32) -> Self {
        let endpoint = Arc::new(Endpoint::clone(&self.endpoint).initial_stream_window_size(bytes));
        Self { endpoint, ..self.reconnected() }
    }

    /// The same client, sending a token with each gRPC request.
    pub fn with_token(&self, token: &str) -> Self {
        let token = Some(token.parse().expect("a token is ASCII text"));
        Self { metadata: Metadata { token, ..self.metadata }, ..self.clone() }
    }

    /// The same client without a token. etcd rejects a login that comes with an expired token.
    pub fn without_token(&self) -> Self {
        Self { metadata: Metadata { token: None, ..self.metadata }, ..self.clone() }
    }

    /// Returns a new token of a user.
    pub async fn token(&self, name: &str, password: &str) -> Result<String, Status> {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        Ok(self.auth().authenticate(request).await?.into_inner().token)
    }

    /// The same client, logged in as a user.
    pub async fn login(&self, name: &str, password: &str) -> Result<Self, Status> {
        Ok(self.with_token(&self.token(name, password).await?))
    }

    /// The connection for gRPC, which is opened on first use. Must be called within a tokio runtime.
    pub fn channel(&self) -> Channel {
        let channel = self.channel.get_or_init(|| self.endpoint.connect_lazy());
        InterceptedService::new(channel.clone(), self.metadata.clone())
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel()).max_decoding_message_size(usize::MAX)
    }

    pub fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel())
    }

    pub fn members(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel())
    }

    pub fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel())
    }

    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        Ok(self.kv().range(request).await?.into_inner())
    }

    pub async fn put(&self, request: PutRequest) -> Result<PutResponse, Status> {
        Ok(self.kv().put(request).await?.into_inner())
    }

    pub async fn delete(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        Ok(self.kv().delete_range(request).await?.into_inner())
    }

    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        Ok(self.kv().txn(request).await?.into_inner())
    }

    pub async fn compact(&self, revision: i64) -> Result<CompactionResponse, Status> {
        Ok(self.kv().compact(CompactionRequest { revision, physical: false }).await?.into_inner())
    }

    /// Compacts, and waits until this member has finished the compaction.
    pub async fn compact_physically(&self, revision: i64) -> Result<CompactionResponse, Status> {
        Ok(self.kv().compact(CompactionRequest { revision, physical: true }).await?.into_inner())
    }

    /// Writes a value and returns its revision.
    pub async fn set(&self, key: &str, value: &str) -> Result<i64, Status> {
        Ok(self.put(message::put(key, value)).await?.header.unwrap_or_default().revision)
    }

    /// Reads a key.
    pub async fn get(&self, key: &str) -> Result<Option<KeyValue>, Status> {
        Ok(self.range(message::range(key, "")).await?.kvs.pop())
    }

    /// The value of a key as text; empty if there is none.
    pub async fn value(&self, key: &str) -> Result<String, Status> {
        Ok(self
            .get(key)
            .await?
            .map_or_else(String::new, |kv| String::from_utf8_lossy(&kv.value).into_owned()))
    }

    /// The current revision of the store.
    pub async fn revision(&self) -> Result<i64, Status> {
        Ok(self.range(message::range("none", "")).await?.header.unwrap_or_default().revision)
    }

    pub async fn grant(&self, id: i64, ttl: i64) -> Result<LeaseGrantResponse, Status> {
        Ok(self.leases().lease_grant(LeaseGrantRequest { id, ttl }).await?.into_inner())
    }

    pub async fn revoke(&self, id: i64) -> Result<LeaseRevokeResponse, Status> {
        Ok(self.leases().lease_revoke(LeaseRevokeRequest { id }).await?.into_inner())
    }

    /// Remaining time of a lease, with its keys.
    pub async fn time_to_live(&self, id: i64) -> Result<LeaseTimeToLiveResponse, Status> {
        Ok(self.leases().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await?.into_inner())
    }

    /// Sends one keep-alive request.
    pub async fn keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let requests = futures::stream::iter([LeaseKeepAliveRequest { id }]);
        let mut responses = self.leases().lease_keep_alive(requests).await?.into_inner();
        responses.message().await?.ok_or_else(|| Status::unknown("the stream ended"))
    }

    pub async fn status(&self) -> Result<StatusResponse, Status> {
        Ok(self.maintenance().status(StatusRequest {}).await?.into_inner())
    }

    /// Opens a stream with one watch; also returns the response to its creation.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<(Watcher, WatchResponse), Status> {
        let mut watcher = Watcher::open(self, request).await?;
        let created = watcher.next().await?;
        Ok((watcher, created))
    }

    /// Sends a request to the JSON gateway; returns HTTP status and body.
    pub fn post(&self, path: &str, body: &str) -> Result<(u16, Value)> {
        self.post_with(path, ("accept", "*/*"), body)
    }

    /// Like [`Self::post`], with an additional header.
    pub fn post_with(&self, path: &str, (name, value): (&str, &str), body: &str) -> Result<(u16, Value)> {
        let url = format!("http://{}{path}", self.address);
        let mut response =
            self.agent.post(url).content_type("application/json").header(name, value).send(body)?;
        let text = response.body_mut().read_to_string()?;
        Ok((response.status().as_u16(), serde_json::from_str(&text).context(text)?))
    }

    /// Opens a streaming request to the JSON gateway, and returns the body as it arrives.
    pub fn open(&self, path: &str, body: &str) -> Result<impl std::io::Read + use<>> {
        let url = format!("http://{}{path}", self.address);
        Ok(self.agent.post(url).content_type("application/json").send(body)?.into_body().into_reader())
    }

    pub fn get_page(&self, path: &str) -> Result<(u16, String)> {
        let mut response = self.agent.get(format!("http://{}{path}", self.address)).call()?;
        Ok((response.status().as_u16(), response.body_mut().with_config().limit(u64::MAX).read_to_string()?))
    }

    /// The value of a metric. `name` includes the labels. A series with labels is 0 until it is exported.
    pub fn metric(&self, name: &str) -> Result<f64> {
        let (status, text) = self.get_page("/metrics")?;
        anyhow::ensure!(status == 200, "/metrics returned the status {status}");
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        anyhow::ensure!(value.is_some() || name.contains('{'), "the metric {name} is missing");
        Ok(value.map_or(Ok(0.0), str::parse)?)
    }
}

/// Panics unless a request failed with this code and message.
#[track_caller]
pub fn assert_rejected<T: Debug>(response: Result<T, Status>, code: Code, text: &str) {
    let status = response.expect_err(text);
    assert_eq!((status.code(), status.message()), (code, text));
}

/// Formats events as `+key` for puts and `-key` for deletes.
pub fn format_events(events: &[Event]) -> String {
    let name = |event: &Event| {
        let sign = if event.r#type == 0 { '+' } else { '-' };
        format!("{sign}{}", String::from_utf8_lossy(&event.kv.clone().unwrap_or_default().key))
    };
    events.iter().map(name).collect::<Vec<_>>().join(" ")
}

/// The keys in their order, separated by spaces.
pub fn format_keys(kvs: &[KeyValue]) -> String {
    kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect::<Vec<_>>().join(" ")
}
