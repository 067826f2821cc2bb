//! Clients for both APIs with the same functions, v2 over HTTP and v3 over gRPC, so that every scenario is
//! written once.

use super::BoxError;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::TokioExecutor,
};
use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use quorate_web::proto::{
    etcdserverpb::{
        CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp,
        TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        kv_client::KvClient,
        range_request::{SortOrder, SortTarget},
        request_op::Request as Op,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use serde_json::Value;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};
use tokio::time::{sleep, timeout};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};
use ureq::http::{self, Method};

/// Time after which a client considers a member lost.
const RESPONSE_LIMIT: Duration = Duration::from_secs(1);
/// Time after which a request fails, over all members.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
/// Pause before switching to another member.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Api {
    V2,
    V3,
}

pub type Http = legacy::Client<HttpConnector, Full<Bytes>>;

/// Uses one member until it does not respond, then the next. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    api: Api,
    http: Http,
    addresses: Vec<String>,
    channels: Vec<Channel>,
    /// Selects the current member, modulo the number of members.
    turn: AtomicUsize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub key: String,
    pub value: String,
    /// Index (v2) or revision (v3) of the creation.
    pub created: u64,
    pub modified: u64,
}

/// Entries of a directory at an index or revision.
#[derive(Debug)]
pub struct Listing {
    pub entries: Vec<Entry>,
    pub index: u64,
}

/// Sort order of entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    Creation,
    Name,
}

/// Result of an operation that only one client can complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Done {
    Yes,
    No,
    /// The response was lost, and the current state does not show whether the operation was done.
    Unknown,
}

/// A response of the v2 API.
#[derive(Debug)]
pub(super) struct V2Response {
    pub status: u16,
    pub index: u64,
    pub body: Value,
}

pub fn http() -> Http {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    legacy::Client::builder(TokioExecutor::new()).build(connector)
}

impl Client {
    /// `first` is the index of the first member to use. Must be called within a runtime.
    pub fn new(api: Api, http: &Http, addresses: Vec<String>, first: usize) -> Result<Self, BoxError> {
        let channel = |address: &String| {
            Ok(Endpoint::from_shared(format!("http://{address}"))?
                .connect_timeout(RESPONSE_LIMIT)
                .connect_lazy())
        };
        let channels = addresses.iter().map(channel).collect::<Result<_, BoxError>>()?;
        Ok(Self(Arc::new(Inner { api, http: http.clone(), addresses, channels, turn: first.into() })))
    }

    pub fn api(&self) -> Api {
        self.0.api
    }

    pub(super) fn http(&self) -> &Http {
        &self.0.http
    }

    /// Returns the current member: its *turn* (a counter that grows with each switch of members), its address
    /// and its channel.
    pub(super) fn member(&self) -> (usize, &str, Channel) {
        let turn = self.0.turn.load(Ordering::Relaxed);
        let number = turn % self.0.addresses.len();
        (turn, &self.0.addresses[number], self.0.channels[number].clone())
    }

    /// Switches to the next member. If several tasks report the same turn, only the first has an effect.
    pub(super) async fn turn_from(&self, turn: usize) {
        let _ = self.0.turn.compare_exchange(turn, turn + 1, Ordering::Relaxed, Ordering::Relaxed);
        sleep(PAUSE).await;
    }

    /// Retries a request on all members until one responds. The flag in the result is true if an earlier
    /// attempt may have been executed.
    async fn retry<T>(
        &self,
        request: impl Fn(&str, Channel) -> BoxFuture<'static, Result<T, BoxError>>,
    ) -> Result<(T, bool), BoxError> {
        let (began, mut is_repeated) = (Instant::now(), false);
        loop {
            let (turn, address, channel) = self.member();
            let error = match timeout(RESPONSE_LIMIT, request(address, channel)).await {
                Ok(Ok(response)) => return Ok((response, is_repeated)),
                Ok(Err(error)) => error,
                Err(_) => format!("no response from {address}").into(),
            };
            let is_final = error.downcast_ref::<Status>().is_some_and(|status| {
                matches!(
                    status.code(),
                    Code::NotFound | Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange
                )
            });
            if is_final || began.elapsed() > RETRY_LIMIT {
                return Err(error);
            }
            is_repeated = true;
            self.turn_from(turn).await;
        }
    }

    /// Sends a request to the v2 API.
    pub(super) async fn v2(
        &self,
        method: Method,
        key: &str,
        query: &str,
        form: &[(&str, &str)],
    ) -> Result<(V2Response, bool), BoxError> {
        let path = format!("/v2/keys/{key}?{query}");
        let form = form
            .iter()
            .map(|(name, value)| format!("{name}={}", encoded(value)))
            .collect::<Vec<_>>()
            .join("&");
        let request = |address: &str, _| -> BoxFuture<'static, Result<V2Response, BoxError>> {
            let request = http::Request::builder()
                .method(method.clone())
                .uri(format!("http://{address}{path}"))
                .header("content-type", "application/x-www-form-urlencoded")
                .body(Full::from(form.clone()))
                .expect("a valid request");
            let response = self.0.http.request(request);
            Box::pin(async move {
                let response = response.await?;
                let status = response.status().as_u16();
                let index = response
                    .headers()
                    .get("x-etcd-index")
                    .and_then(|index| index.to_str().ok()?.parse().ok());
                let body = response.into_body().collect().await?.to_bytes();
                if status >= 500 {
                    return Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into());
                }
                Ok(V2Response {
                    status,
                    index: index.unwrap_or_default(),
                    body: serde_json::from_slice(&body)?,
                })
            })
        };
        self.retry(request).await
    }

    /// Sends a request to the v3 API.
    pub(super) async fn v3<T: 'static>(
        &self,
        request: impl Fn(Channel) -> BoxFuture<'static, Result<tonic::Response<T>, Status>>,
    ) -> Result<(T, bool), BoxError> {
        self.retry(|_, channel| {
            let response = request(channel);
            Box::pin(async move { Ok(response.await?.into_inner()) })
        })
        .await
    }

    async fn range(&self, request: RangeRequest) -> Result<Listing, BoxError> {
        let range = |channel| -> BoxFuture<'static, _> {
            let request = request.clone();
            Box::pin(async move {
                KvClient::new(channel).max_decoding_message_size(usize::MAX).range(request).await
            })
        };
        let (response, _) = self.v3(range).await?;
        Ok(Listing {
            index: revision(response.header.as_ref().map(|header| header.revision)),
            entries: entries(response),
        })
    }

    /// Executes `then` if the condition holds; otherwise returns the current entry of the compared key.
    pub(super) async fn write_if(
        &self,
        compare: Compare,
        then: Op,
    ) -> Result<(Result<u64, Option<Entry>>, bool), BoxError> {
        let read = Op::RequestRange(RangeRequest { key: compare.key.clone(), ..RangeRequest::default() });
        let [then, read] = [then, read].map(|op| vec![RequestOp { request: Some(op) }]);
        let request = TxnRequest { compare: vec![compare], success: then, failure: read };
        let txn = |channel| -> BoxFuture<'static, _> {
            let request = request.clone();
            Box::pin(async move { KvClient::new(channel).txn(request).await })
        };
        let (response, is_repeated) = self.v3(txn).await?;
        let index = revision(response.header.map(|header| header.revision));
        let found = response.responses.into_iter().find_map(|response| match response.response {
            Some(Response::ResponseRange(range)) => entries(range).pop(),
            _ => None,
        });
        Ok((if response.succeeded { Ok(index) } else { Err(found) }, is_repeated))
    }

    /// Reads a key; also returns the index of the read.
    pub async fn get(&self, key: &str) -> Result<(Option<Entry>, u64), BoxError> {
        let mut listing = match self.0.api {
            Api::V2 => self.list_v2(key).await?,
            Api::V3 => {
                self.range(RangeRequest {
                    key: Bytes::copy_from_slice(key.as_bytes()),
                    ..RangeRequest::default()
                })
                .await?
            }
        };
        Ok((listing.entries.pop(), listing.index))
    }

    async fn list_v2(&self, key: &str) -> Result<Listing, BoxError> {
        let (response, _) = self.v2(Method::GET, key, "recursive=true&sorted=true&quorum=true", &[]).await?;
        let mut entries = Vec::new();
        match response.status {
            200 => collect_files(&response.body["node"], &mut entries),
            404 => {}
            status => return Err(format!("listing {key} failed: {status} {}", response.body).into()),
        }
        Ok(Listing { entries, index: response.index })
    }

    /// Lists all entries below a directory.
    pub async fn list(&self, directory: &str, order: Order) -> Result<Listing, BoxError> {
        self.list_limited(directory, order, 0).await
    }

    /// The first entry below a directory, if any.
    pub async fn first(&self, directory: &str, order: Order) -> Result<(Option<Entry>, u64), BoxError> {
        let listing = self.list_limited(directory, order, 1).await?;
        Ok((listing.entries.into_iter().next(), listing.index))
    }

    async fn list_limited(&self, directory: &str, order: Order, limit: i64) -> Result<Listing, BoxError> {
        match self.0.api {
            Api::V2 => {
                let mut listing = self.list_v2(directory).await?;
                if order == Order::Creation {
                    listing.entries.sort_by_key(|entry| entry.created);
                }
                Ok(listing)
            }
            Api::V3 => {
                let target = if order == Order::Creation { SortTarget::Create } else { SortTarget::Key };
                self.range(RangeRequest {
                    limit,
                    sort_order: SortOrder::Ascend.into(),
                    sort_target: target.into(),
                    ..below(directory)
                })
                .await
            }
        }
    }

    /// The last entry of a directory that was created before `created`.
    pub async fn last_before(&self, directory: &str, created: u64) -> Result<(Option<Entry>, u64), BoxError> {
        let mut listing = match self.0.api {
            Api::V2 => self.list(directory, Order::Creation).await?,
            Api::V3 => {
                let (sort_order, sort_target) = (SortOrder::Descend.into(), SortTarget::Create.into());
                let max_create_revision = i64::try_from(created)? - 1;
                self.range(RangeRequest {
                    max_create_revision,
                    sort_order,
                    sort_target,
                    limit: 1,
                    ..below(directory)
                })
                .await?
            }
        };
        listing.entries.retain(|entry| entry.created < created);
        Ok((listing.entries.pop(), listing.index))
    }

    /// Writes unconditionally. After a lost response, the write may happen twice.
    pub async fn put(&self, key: &str, value: &str) -> Result<u64, BoxError> {
        match self.0.api {
            Api::V2 => Ok(self.v2(Method::PUT, key, "", &[("value", value)]).await?.0.index),
            Api::V3 => {
                let (key, value) =
                    (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
                let request = PutRequest { key, value, ..PutRequest::default() };
                let put = |channel| -> BoxFuture<'static, _> {
                    let request = request.clone();
                    Box::pin(async move { KvClient::new(channel).put(request).await })
                };
                Ok(revision(self.v3(put).await?.0.header.map(|header| header.revision)))
            }
        }
    }

    /// Writes if the entry has not changed since it was read. `value` must be unique, to recognise the own
    /// write after a lost response.
    pub async fn swap(&self, entry: &Entry, value: &str) -> Result<Option<Entry>, BoxError> {
        let modified = match self.0.api {
            Api::V2 => {
                let query = format!("prevIndex={}", entry.modified);
                let (response, is_repeated) =
                    self.v2(Method::PUT, &entry.key, &query, &[("value", value)]).await?;
                match response.status {
                    200 => Some(response.index),
                    _ if is_repeated => self
                        .get(&entry.key)
                        .await?
                        .0
                        .filter(|found| found.value == value)
                        .map(|found| found.modified),
                    _ => None,
                }
            }
            Api::V3 => {
                let (key, value) =
                    (Bytes::copy_from_slice(entry.key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
                let put = Op::RequestPut(PutRequest { key, value: value.clone(), ..PutRequest::default() });
                match self.write_if(unchanged(entry), put).await?.0 {
                    Ok(index) => Some(index),
                    Err(found) => {
                        found.filter(|found| found.value.as_bytes() == value).map(|found| found.modified)
                    }
                }
            }
        };
        Ok(modified.map(|modified| Entry { value: value.to_owned(), modified, ..entry.clone() }))
    }

    /// Deletes the entry if it has not changed since it was read.
    pub async fn delete(&self, entry: &Entry) -> Result<Done, BoxError> {
        let (is_done, is_repeated) = match self.0.api {
            Api::V2 => {
                let (response, is_repeated) = self
                    .v2(Method::DELETE, &entry.key, &format!("prevIndex={}", entry.modified), &[])
                    .await?;
                (response.status == 200, is_repeated)
            }
            Api::V3 => {
                let key = Bytes::copy_from_slice(entry.key.as_bytes());
                let delete =
                    Op::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() });
                let (deleted, is_repeated) = self.write_if(unchanged(entry), delete).await?;
                (deleted.is_ok(), is_repeated)
            }
        };
        Ok(match (is_done, is_repeated) {
            (true, _) => Done::Yes,
            (false, false) => Done::No,
            (false, true) => Done::Unknown,
        })
    }

    /// Compacts the history of the v3 API. The v2 API discards old events by itself.
    pub async fn compact(&self, revision: u64) -> Result<(), BoxError> {
        let request = CompactionRequest { revision: i64::try_from(revision)?, physical: false };
        let compact = |channel| -> BoxFuture<'static, _> {
            Box::pin(async move { KvClient::new(channel).compact(request).await })
        };
        self.v3(compact).await.map(drop)
    }
}

pub(super) fn encoded(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

/// A name that sorts by creation time, like those that the v2 API generates for queues.
pub fn time_ordered_name() -> String {
    format!("{:020}", SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos())
}

/// The range of all keys below a directory.
pub(super) fn below(directory: &str) -> RangeRequest {
    let (key, range_end) = (format!("{directory}/").into(), format!("{directory}0").into());
    RangeRequest { key, range_end, ..RangeRequest::default() }
}

pub(super) fn is_missing(key: &str) -> Compare {
    compare(key, CompareTarget::Create, TargetUnion::CreateRevision(0))
}

fn unchanged(entry: &Entry) -> Compare {
    compare(
        &entry.key,
        CompareTarget::Mod,
        TargetUnion::ModRevision(i64::try_from(entry.modified).expect("a revision")),
    )
}

fn compare(key: &str, target: CompareTarget, union: TargetUnion) -> Compare {
    let (key, result) = (Bytes::copy_from_slice(key.as_bytes()), CompareResult::Equal.into());
    Compare { key, result, target: target.into(), target_union: Some(union), ..Compare::default() }
}

pub(super) fn revision(revision: Option<i64>) -> u64 {
    revision.unwrap_or_default().unsigned_abs()
}

fn entries(range: RangeResponse) -> Vec<Entry> {
    range.kvs.into_iter().map(Entry::from).collect()
}

impl From<KeyValue> for Entry {
    fn from(kv: KeyValue) -> Self {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let [created, modified] = [kv.create_revision, kv.mod_revision].map(i64::unsigned_abs);
        Self { key: text(&kv.key), value: text(&kv.value), created, modified }
    }
}

/// Parses a node of the v2 API.
impl From<&Value> for Entry {
    fn from(node: &Value) -> Self {
        let text = |name: &str| node[name].as_str().unwrap_or_default();
        let number = |name: &str| node[name].as_u64().unwrap_or_default();
        let key = text("key").trim_start_matches('/').to_owned();
        Self {
            key,
            value: text("value").to_owned(),
            created: number("createdIndex"),
            modified: number("modifiedIndex"),
        }
    }
}

fn collect_files(node: &Value, found: &mut Vec<Entry>) {
    if node["dir"] == true {
        node["nodes"].as_array().into_iter().flatten().for_each(|node| collect_files(node, found));
    } else {
        found.push(node.into());
    }
}
