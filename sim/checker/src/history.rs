//! A history: the requests of clients and the responses, with their times. These types belong to the checker
//! alone, so that it shares no code with the store.
//!
//! The order of the records, not `at`, determines which operation returned before another was called. A
//! recorder with several threads reserves the place of a record before it sends a request and after it has
//! received a response, under one lock.
//!
//! Every written value contains the id of its operation, so an unknown outcome becomes known when the value
//! is read. [`Store`] says which other changes the store may have.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The id of an operation, unique in a history.
pub type OpId = u64;
pub type ClientId = u32;
/// True time in nanoseconds: simulated, or from the one machine that recorded the history.
pub type Nanos = u64;
pub type Key = Vec<u8>;
pub type Value = Vec<u8>;

/// The users of the store in which a history was recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Store {
    /// The store was empty, and all its writes and compactions are operations of the history.
    #[default]
    Exclusive,
    /// Other clients write other keys, and may compact. The keys of the history have never existed before, and
    /// one of its reads has returned before its first write.
    Shared,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    /// A client is about to send a request.
    Invoke { op: OpId, client: ClientId, at: Nanos, request: Request },
    /// The client has its response, or has given up.
    Return { op: OpId, at: Nanos, outcome: Outcome },
    /// From here on `client` is connected to one incarnation of `member`, until the next such record. The
    /// revisions that it reads there must not decrease.
    Attached { client: ClientId, at: Nanos, member: u64 },
    /// A watch delivered events or progress.
    Delivered { watch: OpId, at: Nanos, delivery: Delivery },
    /// A fault was injected. For human readers only.
    Fault { at: Nanos, what: String },
    /// The last fault has ended. For human readers only.
    Healed { at: Nanos },
    /// The cluster had to serve, but did not. `operations` are some of the attempts.
    Unavailable { at: Nanos, operations: Vec<OpId>, what: String },
    /// The run has tested less than it should, so the history does not count as valid.
    Incomplete { at: Nanos, what: String },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation has succeeded.
    Ok { response: Response },
    /// The operation certainly had no effect.
    Refused(Refused),
    /// The operation had an effect, had none, or will still have one.
    Unknown,
}

/// Errors that depend on the state of the store; all other errors are `Other`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refused {
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    Other(String),
}

/// `end`: `None` for the single key, `Some(vec![])` for all keys from `key` on, otherwise the range `[key,
/// end)`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    #[serde(with = "text")]
    pub key: Key,
    #[serde(default, with = "optional_text")]
    pub end: Option<Key>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
    Compact {
        revision: i64,
    },
    Watch(Watch),
    /// `lease` is never 0.
    LeaseGrant {
        lease: i64,
        ttl_s: i64,
    },
    LeaseRevoke {
        lease: i64,
    },
    /// Keepalives and time-to-live requests are not steps of the sequential model. [`crate::lease`] checks
    /// them against true time.
    LeaseKeepAlive {
        lease: i64,
    },
    LeaseTimeToLive {
        lease: i64,
    },
    /// A call of the lock service. It creates the [`lock_key`], and returns when that is the oldest key of the
    /// lock. A call that fails may delete the key again. Only [`crate::search`] supports it.
    Lock {
        #[serde(with = "text")]
        name: Key,
        lease: i64,
    },
    /// An access to a value without revisions, such as a key of the v2 API. Each register begins without a
    /// value. Only [`crate::search`] checks it.
    Register {
        name: String,
        access: Access,
    },
}

/// An operation on a register. `None` stands for no value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Access {
    Read,
    Write(Option<String>),
    /// Compare-and-swap.
    Swap {
        from: Option<String>,
        to: Option<String>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Range {
    pub keys: Keys,
    pub revision: i64,
    pub limit: i64,
    /// A serializable read may be stale, but must return some past state. This state must not be older than
    /// any that the same member has already returned to the client (see [`Record::Attached`]).
    pub serializable: bool,
    pub keys_only: bool,
    pub count_only: bool,
    pub order: Order,
    /// Keys created after this revision are left out; 0: no limit.
    pub max_create_revision: i64,
    /// The other filters of the API; 0: no limit.
    pub min_create_revision: i64,
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    /// Any order of the API. If it is set, `order` is ignored.
    pub sort: Option<(SortTarget, SortOrder)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SortTarget {
    Key,
    Version,
    Create,
    Mod,
    Value,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SortOrder {
    /// Ascending. Without a filter, only the first keys are sorted: one more than the limit.
    None,
    Ascend,
    Descend,
}

/// The order of the keys in a response, to which `limit` applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Order {
    #[default]
    Key,
    CreatedFirst,
    CreatedLast,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Put {
    #[serde(with = "text")]
    pub key: Key,
    #[serde(with = "text")]
    pub value: Value,
    pub prev_kv: bool,
    pub ignore_value: bool,
    /// 0: no lease.
    pub lease: i64,
    pub ignore_lease: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeleteRange {
    pub keys: Keys,
    pub prev_kv: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Request>,
    pub failure: Vec<Request>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compare {
    pub keys: Keys,
    pub relation: Relation,
    pub target: Target,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Relation {
    Equal,
    NotEqual,
    Greater,
    Less,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Target {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(#[serde(with = "text")] Value),
    Lease(i64),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Watch {
    pub keys: Keys,
    /// 0: from the next change on.
    pub start_revision: i64,
    pub prev_kv: bool,
    pub no_put: bool,
    pub no_delete: bool,
}

/// `revision` is that of the response header. It is ignored in a nested txn, where etcd leaves it 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Response {
    Range {
        revision: i64,
        kvs: Vec<KeyValue>,
        more: bool,
        count: i64,
    },
    Put {
        revision: i64,
        prev_kv: Option<KeyValue>,
    },
    DeleteRange {
        revision: i64,
        deleted: i64,
        prev_kvs: Vec<KeyValue>,
    },
    Txn {
        revision: i64,
        succeeded: bool,
        responses: Vec<Response>,
    },
    Compact {
        revision: i64,
    },
    LeaseGrant {
        revision: i64,
        ttl_s: i64,
    },
    LeaseRevoke {
        revision: i64,
    },
    /// The granted and the remaining time to live in seconds; `None`: the lease does not exist.
    LeaseTime {
        seconds: Option<(i64, i64)>,
    },
    /// The watch is open. `revision` is that of the created response.
    Watch {
        revision: i64,
    },
    /// The caller holds the lock at this revision.
    Lock {
        revision: i64,
    },
    /// The value of a register.
    Read(Option<String>),
    /// Whether a register was written. `false`: the comparison of a swap has failed.
    Written(bool),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyValue {
    #[serde(with = "text")]
    pub key: Key,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    #[serde(with = "text")]
    pub value: Value,
    /// 0: no lease.
    pub lease: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Delivery {
    /// The events of one response.
    Events { revision: i64, events: Vec<Event> },
    /// Everything through `revision` has been delivered.
    Progress { revision: i64 },
    /// The watch was cancelled because its next event was compacted.
    Compacted { compact_revision: i64 },
    /// The stream is closed. A client that resumes opens a new watch.
    Closed,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    pub deleted: bool,
    /// For a deletion, only the key and the mod revision are valid.
    pub kv: KeyValue,
    pub prev_kv: Option<KeyValue>,
}

/// The key with which the owner of a lease waits for a lock, and holds it. Its create revision is the fencing
/// token.
#[must_use]
pub fn lock_key(name: &[u8], lease: i64) -> Key {
    [name, format!("/{lease:x}").as_bytes()].concat()
}

impl Record {
    #[must_use]
    pub const fn at(&self) -> Nanos {
        let (Self::Invoke { at, .. }
        | Self::Return { at, .. }
        | Self::Attached { at, .. }
        | Self::Delivered { at, .. }
        | Self::Fault { at, .. }
        | Self::Healed { at }
        | Self::Unavailable { at, .. }
        | Self::Incomplete { at, .. }) = self;
        *at
    }
}

impl Watch {
    /// Whether the watch must deliver such a change.
    #[must_use]
    pub fn wants(&self, key: &[u8], deleted: bool) -> bool {
        !(if deleted { self.no_delete } else { self.no_put }) && self.keys.contains(key)
    }
}

impl Delivery {
    /// The revision through which the watch has now delivered everything.
    #[must_use]
    pub fn through(&self) -> Option<i64> {
        match self {
            Self::Events { events, .. } => events.last().map(|event| event.kv.mod_revision),
            Self::Progress { revision } => Some(*revision),
            Self::Compacted { .. } | Self::Closed => None,
        }
    }
}

impl Default for Keys {
    /// All keys.
    fn default() -> Self {
        Self { key: vec![0], end: Some(Vec::new()) }
    }
}

impl Range {
    /// The order of the response in the terms of the API.
    #[must_use]
    pub fn sorting(&self) -> (SortTarget, SortOrder) {
        self.sort.unwrap_or(match self.order {
            Order::Key => (SortTarget::Key, SortOrder::None),
            Order::CreatedFirst => (SortTarget::Create, SortOrder::Ascend),
            Order::CreatedLast => (SortTarget::Create, SortOrder::Descend),
        })
    }

    #[must_use]
    pub fn is_filtered(&self) -> bool {
        [self.min_create_revision, self.max_create_revision, self.min_mod_revision, self.max_mod_revision]
            != [0; 4]
    }
}

impl Request {
    /// Whether the response may be stale: for a serializable range, or a txn that contains only those. In
    /// etcd's API this includes a txn without operations.
    #[must_use]
    pub fn is_serializable(&self) -> bool {
        match self {
            Self::Range(range) => range.serializable,
            Self::Txn(txn) => txn
                .success
                .iter()
                .chain(&txn.failure)
                .all(|op| matches!(op, Self::Range(range) if range.serializable)),
            _ => false,
        }
    }

    /// Whether the request goes through the log: all requests that may change something, and every txn with a
    /// nested txn.
    #[must_use]
    pub fn is_logged(&self) -> bool {
        match self {
            Self::Put(_)
            | Self::DeleteRange(_)
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. } => true,
            Self::Txn(txn) => txn.success.iter().chain(&txn.failure).any(|op| !matches!(op, Self::Range(_))),
            Self::Range(_)
            | Self::Watch(_)
            | Self::LeaseKeepAlive { .. }
            | Self::LeaseTimeToLive { .. }
            | Self::Lock { .. }
            | Self::Register { .. } => false,
        }
    }

    /// The request itself, or for a txn the operations of all its branches.
    pub(crate) fn parts(&self) -> Vec<&Self> {
        match self {
            Self::Txn(txn) => txn.success.iter().chain(&txn.failure).flat_map(Self::parts).collect(),
            _ => vec![self],
        }
    }

    /// The request itself, or for a txn the operations that were executed, each with its response.
    #[must_use]
    pub fn executed<'a>(&'a self, response: &'a Response) -> Vec<(&'a Self, &'a Response)> {
        match (self, response) {
            (Self::Txn(txn), Response::Txn { succeeded, responses, .. }) => {
                let branch = if *succeeded { &txn.success } else { &txn.failure };
                branch.iter().zip(responses).flat_map(|(part, response)| part.executed(response)).collect()
            }
            _ => vec![(self, response)],
        }
    }

    /// The lease that this request names. Not for txns.
    #[must_use]
    pub fn lease(&self) -> Option<i64> {
        match self {
            Self::Put(Put { lease, .. })
            | Self::LeaseGrant { lease, .. }
            | Self::LeaseRevoke { lease }
            | Self::LeaseKeepAlive { lease }
            | Self::LeaseTimeToLive { lease }
            | Self::Lock { lease, .. } => Some(*lease).filter(|lease| *lease != 0),
            _ => None,
        }
    }
}

impl Response {
    #[must_use]
    pub const fn revision(&self) -> i64 {
        match self {
            Self::Range { revision, .. }
            | Self::Put { revision, .. }
            | Self::DeleteRange { revision, .. }
            | Self::Txn { revision, .. }
            | Self::Compact { revision }
            | Self::LeaseGrant { revision, .. }
            | Self::LeaseRevoke { revision }
            | Self::Lock { revision }
            | Self::Watch { revision } => *revision,
            Self::LeaseTime { .. } | Self::Read(_) | Self::Written(_) => 0,
        }
    }

    /// Whether the response shows that its operation has made its revision.
    #[must_use]
    pub fn has_written(&self) -> bool {
        match self {
            Self::Put { .. } => true,
            Self::DeleteRange { deleted, .. } => *deleted > 0,
            Self::Txn { responses, .. } => responses.iter().any(Self::has_written),
            _ => false,
        }
    }

    /// The keys that only one of two responses has, or that they have in different versions.
    pub(crate) fn differing_keys(&self, other: &Self) -> Vec<Key> {
        let (ours, theirs) = (self.key_values(), other.key_values());
        let keys: BTreeSet<&Key> = ours.symmetric_difference(&theirs).map(|kv| &kv.key).collect();
        keys.into_iter().cloned().collect()
    }

    fn key_values(&self) -> BTreeSet<&KeyValue> {
        match self {
            Self::Range { kvs, .. } | Self::DeleteRange { prev_kvs: kvs, .. } => kvs.iter().collect(),
            Self::Put { prev_kv, .. } => prev_kv.iter().collect(),
            Self::Txn { responses, .. } => responses.iter().flat_map(Self::key_values).collect(),
            _ => BTreeSet::new(),
        }
    }
}

impl Keys {
    #[must_use]
    pub fn one(key: impl Into<Key>) -> Self {
        Self { key: key.into(), end: None }
    }

    /// The keys that begin with `folder` and a slash.
    #[must_use]
    pub fn below(folder: &[u8]) -> Self {
        Self { key: [folder, b"/"].concat(), end: Some([folder, b"0"].concat()) }
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            None => self.key == key,
            Some(end) => self.key.as_slice() <= key && (end.is_empty() || key < end.as_slice()),
        }
    }
}

/// Bytes as text with one character per byte (U+0000 to U+00FF): lossless, and ASCII stays readable.
mod text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&bytes.iter().map(|&byte| char::from(byte)).collect::<String>())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.is_ascii() {
            return Ok(text.into_bytes());
        }
        text.chars()
            .map(|c| u8::try_from(c).map_err(|_| D::Error::custom(format!("character '{c}' is not a byte"))))
            .collect()
    }
}

mod optional_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Text(#[serde(with = "super::text")] Vec<u8>);

    pub(super) fn serialize<S: Serializer>(
        bytes: &Option<Vec<u8>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.clone().map(Text).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Vec<u8>>, D::Error> {
        Ok(Option::<Text>::deserialize(deserializer)?.map(|text| text.0))
    }
}
