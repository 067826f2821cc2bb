//! Runs the steps of a program on one server.

use super::{
    draw::{PASSWORDS, REQUEST_BYTES_MAX, ROOT, TXN_OPS_MAX},
    request::{Caller, Request, Step},
    response::{self, ResponseText},
    watches::Watches,
};
use futures::TryStreamExt as _;
use harness::{message::OPEN, prelude::*};
use serde::Serialize;
use serde_json::Value;
use std::{collections::BTreeMap, fmt::Debug};
use tonic::Response;

#[derive(Debug)]
pub struct Player {
    cluster: Cluster,
    /// Highest revision in any response.
    revision: i64,
    watches: Watches,
    /// Token of the last login of each user.
    tokens: BTreeMap<String, String>,
    /// Auth revision at the start of the program.
    auth_revision: u64,
}

impl Player {
    /// Starts a single member with small limits, so that programs reach them.
    pub async fn start(server: Server) -> Result<Self> {
        let txn_ops = format!("--max-txn-ops={TXN_OPS_MAX}");
        let request_bytes = format!("--max-request-bytes={REQUEST_BYTES_MAX}");
        let flags = ["--unsafe-no-fsync", "--bcrypt-cost=4", &txn_ops, &request_bytes, "--log-level=error"];
        let cluster = Cluster::start(server, 1, &flags).await?;
        Ok(Self {
            cluster,
            revision: 1,
            watches: Watches::default(),
            tokens: BTreeMap::new(),
            auth_revision: 1,
        })
    }

    /// Fails if the server has crashed.
    pub fn check_alive(&self) -> Result<()> {
        let member = &self.cluster.members[0];
        ensure!(!member.has_ended()?, "{} has ended; {}", self.cluster.server.name(), member.last_lines());
        Ok(())
    }

    pub async fn send(&mut self, step: &Step) -> Result<ResponseText> {
        // First waits until all watches have caught up. Otherwise two things would depend on timing: which
        // events a late watch receives before a compaction or cancellation, and which watch IDs are reused
        // after a compaction.
        if matches!(step.request, Request::Compact(_) | Request::CancelWatch(..) | Request::Watch(..)) {
            self.watches.settle(self.revision).await?;
        }
        Ok(match json(&step.request).filter(|_| step.json) {
            Some((path, body)) => self.post(path, body, step.caller).await,
            None => self.call(step.request.clone(), step.caller).await,
        })
    }

    /// Ends all watches of the program and returns the events that they received.
    pub async fn end(&mut self) -> Result<ResponseText> {
        self.watches.end(self.revision).await
    }

    fn token(&self, caller: Caller) -> Option<&str> {
        match caller {
            Caller::Anonymous => None,
            Caller::InvalidToken => Some("worthless"),
            Caller::User(name) => self.tokens.get(name).map(String::as_str),
        }
    }

    async fn call(&mut self, request: Request, caller: Caller) -> ResponseText {
        let client =
            self.token(caller).map_or_else(|| self.cluster.clone(), |token| self.cluster.with_token(token));
        let (mut kv, mut leases) = (client.kv(), client.leases());
        match request {
            Request::Range(request) => self.format(kv.range(request).await, |r| &mut r.header),
            Request::RangeStream(request) => {
                self.format(range_stream(&client, request).await, |r| &mut r.header)
            }
            Request::Put(request) => self.format(kv.put(request).await, |r| &mut r.header),
            Request::DeleteRange(request) => self.format(kv.delete_range(request).await, |r| &mut r.header),
            Request::Txn(request) => self.format(kv.txn(request).await, |r| &mut r.header),
            Request::Compact(request) => self.format(kv.compact(request).await, |r| &mut r.header),
            Request::LeaseGrant(request) => self.format(leases.lease_grant(request).await, |r| {
                r.id = response::normalise_lease(r.id);
                &mut r.header
            }),
            Request::LeaseRevoke(request) => {
                self.format(leases.lease_revoke(request).await, |r| &mut r.header)
            }
            Request::LeaseKeepAlive(request) => {
                self.format(client.keep_alive(request.id).await.map(Response::new), |r| &mut r.header)
            }
            Request::LeaseTimeToLive(request) => self.format(leases.lease_time_to_live(request).await, |r| {
                response::normalise_time_to_live(r);
                &mut r.header
            }),
            Request::LeaseLeases(request) => self.format(leases.lease_leases(request).await, |r| {
                response::normalise_leases(r);
                &mut r.header
            }),
            Request::Watch(stream, request) => self.watches.create(&client, (stream, caller), request).await,
            Request::CancelWatch(stream, watch) => self.watches.cancel((stream, caller), watch).await,
            Request::LogIn(request) => {
                let mut response = client.auth().authenticate(request.clone()).await;
                if let Ok(response) = &mut response {
                    self.tokens.insert(request.name, std::mem::take(&mut response.get_mut().token));
                }
                self.format(response, |r| &mut r.header)
            }
            Request::AuthStatus => {
                let since = self.auth_revision;
                self.format(client.auth().auth_status(AuthStatusRequest {}).await, |r| {
                    r.auth_revision -= since;
                    &mut r.header
                })
            }
            Request::Manage(request) => request.send(self, &client).await,
        }
    }

    /// Formats a response. `header` returns its header, and may hide random values of other fields.
    pub fn format<T: Debug>(
        &mut self,
        response: Result<Response<T>, Status>,
        header: impl FnOnce(&mut T) -> &mut Option<ResponseHeader>,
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
            Err(status) => status.into(),
        }
    }

    async fn post(&mut self, path: &'static str, body: Value, caller: Caller) -> ResponseText {
        let mut request = self
            .cluster
            .agent
            .post(format!("http://{}/v3/{path}", self.cluster.address))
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
        let mut auth = self.cluster.auth();
        if auth.auth_status(AuthStatusRequest {}).await?.into_inner().enabled {
            let root = match self.cluster.login(ROOT, PASSWORDS[0]).await {
                Ok(root) => root,
                Err(_) => self.cluster.login(ROOT, PASSWORDS[1]).await?,
            };
            root.auth().auth_disable(AuthDisableRequest {}).await?;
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
    pub async fn end_leases(&self) -> Result<i64, Status> {
        for lease in self.cluster.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases {
            match self.cluster.revoke(lease.id).await {
                // The lease has expired meanwhile.
                Err(status) if status.code() != Code::NotFound => return Err(status),
                _ => {}
            }
        }
        self.cluster.revision().await
    }

    /// Advances the store from one revision to another, deletes all keys and compacts the history.
    pub async fn clear(&mut self, from: i64, to: i64) -> Result<(), Status> {
        for _ in from + 1..to {
            self.cluster.set("cleared", "").await?;
        }
        self.cluster.delete(message::delete(OPEN, OPEN)).await?;
        self.cluster.compact(to).await?;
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

/// Merges the chunks into one response.
async fn range_stream(client: &Client, request: RangeRequest) -> Result<Response<RangeResponse>, Status> {
    let chunks: Vec<_> = client.kv().range_stream(request).await?.into_inner().try_collect().await?;
    let mut whole = RangeResponse::default();
    for chunk in chunks.into_iter().filter_map(|chunk| chunk.range_response) {
        whole.kvs.extend(chunk.kvs);
        (whole.header, whole.more, whole.count) = (chunk.header, chunk.more, chunk.count);
    }
    Ok(Response::new(whole))
}
