//! Runs the steps of a program on one server.

use super::{
    draw::{PASSWORDS, ROOT},
    request::{Caller, Request, Step},
    response::{self, ResponseText},
    watches::Watches,
};
use crate::harness::{process::Cluster, server::TestServer};
use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_web::proto::etcdserverpb::{
    AuthDisableRequest, AuthRoleDeleteRequest, AuthRoleListRequest, AuthStatusRequest, AuthUserDeleteRequest,
    AuthUserListRequest, AuthenticateRequest, AuthenticateResponse, CompactionRequest, DeleteRangeRequest,
    LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, RangeResponse, ResponseHeader, auth_client::AuthClient,
    kv_client::KvClient, lease_client::LeaseClient,
};
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Debug, time::Duration};
use tonic::{
    Code, Response, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

/// Time limit of a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Player {
    server: TestServer,
    /// Highest revision in any response.
    revision: i64,
    watches: Watches,
    /// Token of the last login of each user.
    tokens: BTreeMap<String, String>,
    /// Auth revision at the start of the program.
    auth_revision: u64,
}

/// Adds a token to every request.
#[derive(Clone, Debug)]
pub struct AddToken(Option<MetadataValue<Ascii>>);

pub type TokenChannel = InterceptedService<Channel, AddToken>;

impl Interceptor for AddToken {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

impl Drop for Player {
    fn drop(&mut self) {
        let member = &mut self.server.cluster.members[0];
        let _ = member.kill();
        // etcd preallocates 64 MB for its WAL.
        let _ = std::fs::remove_dir_all(&member.data_dir);
    }
}

impl Player {
    /// Starts a cluster with a single member and waits until it is ready.
    pub async fn start(mut cluster: Cluster) -> Result<Self, String> {
        let started = tokio::task::spawn_blocking(move || {
            let member = &mut cluster.members[0];
            member.start().map_err(|error| error.to_string())?;
            match member.wait_ready_or_end().map_err(|error| error.to_string())? {
                true => Ok(cluster),
                false => Err(format!("{} exited: {}", member.name, member.log_text().unwrap_or_default())),
            }
        });
        let cluster = started.await.map_err(|error| error.to_string())??;
        let server = TestServer::new(cluster, RESPONSE_LIMIT).map_err(|error| error.to_string())?;
        Ok(Self {
            server,
            revision: 1,
            watches: Watches::default(),
            tokens: BTreeMap::new(),
            auth_revision: 1,
        })
    }

    pub async fn send(&mut self, step: &Step) -> ResponseText {
        // First waits until all watches have caught up. Otherwise two things would depend on timing: which
        // events a late watch receives before a compaction or cancellation, and which watch IDs are reused
        // after a compaction.
        if matches!(step.request, Request::Compact(_) | Request::CancelWatch(..) | Request::Watch(..)) {
            self.watches.settle(self.revision).await;
        }
        match json(&step.request).filter(|_| step.json) {
            Some((path, body)) => self.post(path, body, step.caller).await,
            None => self.call(step.request.clone(), step.caller).await,
        }
    }

    /// Ends all watches of the program and returns the events that they received.
    pub async fn end(&mut self) -> ResponseText {
        self.watches.end(self.revision).await
    }

    fn token(&self, caller: Caller) -> Option<&str> {
        match caller {
            Caller::Anonymous => None,
            Caller::InvalidToken => Some("worthless"),
            Caller::User(name) => self.tokens.get(name).map(String::as_str),
        }
    }

    /// A channel that authenticates as this user.
    fn by(&self, caller: Caller) -> TokenChannel {
        let token = self.token(caller).map(|token| token.parse().expect("a token is text"));
        InterceptedService::new(self.server.channel(), AddToken(token))
    }

    async fn call(&mut self, request: Request, caller: Caller) -> ResponseText {
        let (mut kv, mut leases, mut auth) =
            (self.kv(caller), LeaseClient::new(self.by(caller)), AuthClient::new(self.by(caller)));
        match request {
            Request::Range(request) => self.format_response(kv.range(request).await, |r| &mut r.header),
            Request::RangeStream(request) => {
                self.format_response(range_stream(kv, request).await, |r| &mut r.header)
            }
            Request::Put(request) => self.format_response(kv.put(request).await, |r| &mut r.header),
            Request::DeleteRange(request) => {
                self.format_response(kv.delete_range(request).await, |r| &mut r.header)
            }
            Request::Txn(request) => self.format_response(kv.txn(request).await, |r| &mut r.header),
            Request::Compact(request) => self.format_response(kv.compact(request).await, |r| &mut r.header),
            Request::LeaseGrant(request) => {
                let response = normalised(leases.lease_grant(request).await, |r: &mut LeaseGrantResponse| {
                    r.id = response::normalise_lease(r.id)
                });
                self.format_response(response, |r| &mut r.header)
            }
            Request::LeaseRevoke(request) => {
                self.format_response(leases.lease_revoke(request).await, |r| &mut r.header)
            }
            Request::LeaseKeepAlive(request) => {
                self.format_response(keep_alive(leases, request).await, |r| &mut r.header)
            }
            Request::LeaseTimeToLive(request) => self.format_response(
                normalised(leases.lease_time_to_live(request).await, response::normalise_time_to_live),
                |r| &mut r.header,
            ),
            Request::LeaseLeases(request) => self.format_response(
                normalised(leases.lease_leases(request).await, response::normalise_leases),
                |r| &mut r.header,
            ),
            Request::Watch(stream, request) => {
                let token = self.token(caller).map(str::to_owned);
                self.watches.create(&self.server.channel(), token.as_deref(), (stream, caller), request).await
            }
            Request::CancelWatch(stream, watch) => self.watches.cancel((stream, caller), watch).await,
            Request::LogIn(request) => {
                let name = request.name.clone();
                let response =
                    normalised(auth.authenticate(request).await, |r: &mut AuthenticateResponse| {
                        self.tokens.insert(name.clone(), std::mem::take(&mut r.token));
                    });
                self.format_response(response, |r| &mut r.header)
            }
            Request::AuthStatus => {
                let since = self.auth_revision;
                let response = auth.auth_status(AuthStatusRequest {}).await;
                self.format_response(normalised(response, |r| r.auth_revision -= since), |r| &mut r.header)
            }
            Request::Manage(request) => request.send(self, auth).await,
        }
    }

    fn kv(&self, caller: Caller) -> KvClient<TokenChannel> {
        KvClient::new(self.by(caller)).max_decoding_message_size(usize::MAX)
    }

    pub fn format_response<T: Debug>(
        &mut self,
        response: Result<Response<T>, Status>,
        header: fn(&mut T) -> &mut Option<ResponseHeader>,
    ) -> ResponseText {
        match response {
            Ok(response) => {
                let mut message = response.into_inner();
                if let Some(header) = header(&mut message) {
                    self.revision = self.revision.max(header.revision);
                    response::normalise_header(header);
                }
                ResponseText::Success(format!("{message:?}"))
            }
            Err(status) => ResponseText::Failure(format!("{:?}: {}", status.code(), status.message())),
        }
    }

    async fn post(&mut self, path: &'static str, body: Value, caller: Caller) -> ResponseText {
        let mut request = self
            .server
            .agent
            .post(format!("http://{}/v3/{path}", self.server.address))
            .content_type("application/json");
        if let Some(token) = self.token(caller) {
            request = request.header("authorization", token);
        }
        let name = body.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
        let posted = tokio::task::spawn_blocking(move || {
            let mut response = request.send(body.to_string())?;
            Ok::<_, ureq::Error>((
                response.status(),
                response.body_mut().with_config().limit(u64::MAX).read_to_string()?,
            ))
        });
        let (status, text) = match posted.await.expect("sending does not panic") {
            Ok(received) => received,
            Err(error) => return ResponseText::Failure(format!("no response: {error}")),
        };
        let mut formatted = status.to_string();
        for line in text.lines() {
            formatted.push(' ');
            match serde_json::from_str::<Value>(line) {
                Ok(mut value) => {
                    if let Some(token) = value.get_mut("token") {
                        let Value::String(token) = token.take() else { return ResponseText::Failure(text) };
                        self.tokens.insert(name.clone(), token);
                    }
                    self.revision = self.revision.max(response::normalise_json(&mut value).unwrap_or(0));
                    formatted += &value.to_string();
                }
                Err(_) => formatted += line,
            }
        }
        // Difference: "size in the error about a JSON request that is too large".
        if let Some((text, _size)) = formatted.split_once(" larger than max (") {
            formatted.truncate(text.len());
        }
        if status.is_success() { ResponseText::Success(formatted) } else { ResponseText::Failure(formatted) }
    }

    /// Disables authentication and deletes all users and roles.
    pub async fn end_users(&mut self) -> Result<(), Status> {
        self.tokens.clear();
        let mut auth = AuthClient::new(self.by(Caller::Anonymous));
        let status = auth.auth_status(AuthStatusRequest {}).await?.into_inner();
        if !status.enabled && status.auth_revision == self.auth_revision {
            return Ok(());
        }
        if status.enabled {
            for password in PASSWORDS {
                let log_in = AuthenticateRequest { name: ROOT.into(), password: password.into() };
                if let Ok(response) = auth.authenticate(log_in).await {
                    self.tokens.insert(ROOT.into(), response.into_inner().token);
                }
            }
            AuthClient::new(self.by(Caller::User(ROOT))).auth_disable(AuthDisableRequest {}).await?;
            self.tokens.clear();
        }
        for name in auth.user_list(AuthUserListRequest {}).await?.into_inner().users {
            auth.user_delete(AuthUserDeleteRequest { name }).await?;
        }
        for role in auth.role_list(AuthRoleListRequest {}).await?.into_inner().roles {
            auth.role_delete(AuthRoleDeleteRequest { role }).await?;
        }
        self.auth_revision = auth.auth_status(AuthStatusRequest {}).await?.into_inner().auth_revision;
        Ok(())
    }

    /// Revokes all leases and returns the current revision.
    pub async fn end_leases(&mut self) -> Result<i64, Status> {
        let mut leases = LeaseClient::new(self.by(Caller::Anonymous));
        for lease in leases.lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases {
            match leases.lease_revoke(LeaseRevokeRequest { id: lease.id }).await {
                // The lease has expired meanwhile.
                Err(status) if status.code() != Code::NotFound => return Err(status),
                _ => {}
            }
        }
        let range =
            RangeRequest { key: Bytes::from_static(b"\0"), count_only: true, ..RangeRequest::default() };
        Ok(self.kv(Caller::Anonymous).range(range).await?.into_inner().header.unwrap_or_default().revision)
    }

    /// Advances the store from one revision to another, deletes all keys and compacts the history.
    pub async fn clear(&mut self, from: i64, to: i64) -> Result<(), Status> {
        let mut kv = self.kv(Caller::Anonymous);
        for _ in from + 1..to {
            kv.put(PutRequest { key: Bytes::from_static(b"cleared"), ..PutRequest::default() }).await?;
        }
        let all = || Bytes::from_static(b"\0");
        kv.delete_range(DeleteRangeRequest { key: all(), range_end: all(), prev_kv: false }).await?;
        kv.compact(CompactionRequest { revision: to, physical: false }).await?;
        self.revision = to;
        Ok(())
    }
}

/// The gateway's path and body for a request, or `None` if the gateway does not support it. Unknown enum
/// values cannot be written as JSON.
fn json(request: &Request) -> Option<(&'static str, Value)> {
    fn form(message: &impl Serialize) -> Option<Value> {
        serde_json::to_value(message).ok()
    }
    Some(match request {
        Request::Range(request) => ("kv/range", form(request)?),
        Request::Put(request) => ("kv/put", form(request)?),
        Request::DeleteRange(request) => ("kv/deleterange", form(request)?),
        Request::Txn(request) => ("kv/txn", form(request)?),
        Request::Compact(request) => ("kv/compaction", form(request)?),
        Request::LeaseGrant(request) => ("lease/grant", form(request)?),
        Request::LeaseRevoke(request) => ("lease/revoke", form(request)?),
        Request::LeaseKeepAlive(request) => ("lease/keepalive", form(request)?),
        Request::LeaseTimeToLive(request) => ("lease/timetolive", form(request)?),
        Request::LeaseLeases(request) => ("lease/leases", form(request)?),
        Request::LogIn(request) => ("auth/authenticate", form(request)?),
        Request::Manage(request) => return request.json(),
        Request::RangeStream(_) | Request::Watch(..) | Request::CancelWatch(..) | Request::AuthStatus => {
            return None;
        }
    })
}

fn normalised<T>(
    mut response: Result<Response<T>, Status>,
    mut normalise: impl FnMut(&mut T),
) -> Result<Response<T>, Status> {
    response.iter_mut().for_each(|response| normalise(response.get_mut()));
    response
}

/// Merges the chunks into one response.
async fn range_stream(
    mut kv: KvClient<TokenChannel>,
    request: RangeRequest,
) -> Result<Response<RangeResponse>, Status> {
    let chunks: Vec<_> = kv.range_stream(request).await?.into_inner().try_collect().await?;
    let mut whole = RangeResponse::default();
    for chunk in chunks.into_iter().filter_map(|chunk| chunk.range_response) {
        whole.kvs.extend(chunk.kvs);
        (whole.header, whole.more, whole.count) = (chunk.header, chunk.more, chunk.count);
    }
    Ok(Response::new(whole))
}

/// The response to a single keep-alive request.
async fn keep_alive(
    mut leases: LeaseClient<TokenChannel>,
    request: LeaseKeepAliveRequest,
) -> Result<Response<LeaseKeepAliveResponse>, Status> {
    let mut responses = leases.lease_keep_alive(futures::stream::iter([request])).await?.into_inner();
    let response = responses.message().await?.ok_or_else(|| Status::unknown("no response"))?;
    Ok(Response::new(response))
}
