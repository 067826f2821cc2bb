//! Requests, responses and watch events in words, one line each.

use crate::history::{
    Access, Compare, Delivery, Event, KeyValue, Keys, Outcome, Put, Range, Refused, Relation, Request,
    Response, SortOrder, SortTarget, Target, Txn, Watch,
};
use std::fmt::{self, Display, Formatter};

/// A value begins with the id of its operation, so this many bytes identify it.
const VALUE_BYTES_MAX: usize = 14;

/// `[a, b, c]`.
pub(crate) struct List<'a, T>(pub(crate) &'a [T]);

impl<T: Display> Display for List<'_, T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.0.iter().map(T::to_string).collect::<Vec<_>>().join(", "))
    }
}

fn key(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

fn value(bytes: &[u8]) -> String {
    let more = if bytes.len() > VALUE_BYTES_MAX { "…" } else { "" };
    format!("'{}{more}'", bytes[..bytes.len().min(VALUE_BYTES_MAX)].escape_ascii())
}

/// The value of a register.
fn content(value: Option<&str>) -> &str {
    value.unwrap_or("no value")
}

/// Writes the options that are set.
fn options(f: &mut Formatter<'_>, options: &[(bool, &str)]) -> fmt::Result {
    options.iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, text)| write!(f, " {text}"))
}

impl Display for Keys {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.end {
            None => write!(f, "{}", key(&self.key)),
            Some(end) if end.is_empty() => write!(f, "{}..", key(&self.key)),
            Some(end) => write!(f, "{}..{}", key(&self.key), key(end)),
        }
    }
}

impl Display for Request {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Range(range) => range.fmt(f),
            Self::Put(put) => put.fmt(f),
            Self::DeleteRange(delete) => {
                write!(f, "delete {}", delete.keys)?;
                options(f, &[(delete.prev_kv, "prev_kv")])
            }
            Self::Txn(txn) => txn.fmt(f),
            Self::Compact { revision } => write!(f, "compact at revision {revision}"),
            Self::Watch(watch) => watch.fmt(f),
            Self::LeaseGrant { lease, ttl_s } => write!(f, "grant lease {lease:x} for {ttl_s} s"),
            Self::LeaseRevoke { lease } => write!(f, "revoke lease {lease:x}"),
            Self::LeaseKeepAlive { lease } => write!(f, "keep lease {lease:x} alive"),
            Self::LeaseTimeToLive { lease } => write!(f, "get the time to live of lease {lease:x}"),
            Self::Lock { name, lease } => write!(f, "lock {} with lease {lease:x}", key(name)),
            Self::Register { name, access } => match access {
                Access::Read => write!(f, "read {name}"),
                Access::Write(to) => write!(f, "write {} to {name}", content(to.as_deref())),
                Access::Swap { from, to } => {
                    write!(f, "swap {name} from {} to {}", content(from.as_deref()), content(to.as_deref()))
                }
            },
        }
    }
}

impl Display for Range {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "get {}", self.keys)?;
        options(
            f,
            &[
                (self.revision != 0, &format!("at revision {}", self.revision)),
                (self.limit != 0, &format!("limit={}", self.limit)),
                (self.max_create_revision != 0, &format!("max_create_revision={}", self.max_create_revision)),
                (self.min_create_revision != 0, &format!("min_create_revision={}", self.min_create_revision)),
                (self.max_mod_revision != 0, &format!("max_mod_revision={}", self.max_mod_revision)),
                (self.min_mod_revision != 0, &format!("min_mod_revision={}", self.min_mod_revision)),
                (self.sorting() != (SortTarget::Key, SortOrder::None), &sorting(self.sorting())),
                (self.serializable, "serializable"),
                (self.keys_only, "keys_only"),
                (self.count_only, "count_only"),
            ],
        )
    }
}

impl Display for Put {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "put {}={}", key(&self.key), value(&self.value))?;
        options(
            f,
            &[
                (self.lease != 0, &format!("with lease {:x}", self.lease)),
                (self.prev_kv, "prev_kv"),
                (self.ignore_value, "ignore_value"),
                (self.ignore_lease, "ignore_lease"),
            ],
        )
    }
}

impl Display for Txn {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "txn if {} then {} else {}", List(&self.compare), List(&self.success), List(&self.failure))
    }
}

impl Display for Compare {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (field, operand) = match &self.target {
            Target::Version(version) => ("version", version.to_string()),
            Target::Create(revision) => ("created", revision.to_string()),
            Target::Mod(revision) => ("modified", revision.to_string()),
            Target::Value(bytes) => ("value", value(bytes)),
            Target::Lease(lease) => ("lease", format!("{lease:x}")),
        };
        let relation = match self.relation {
            Relation::Equal => "=",
            Relation::NotEqual => "!=",
            Relation::Greater => ">",
            Relation::Less => "<",
        };
        write!(f, "{field}({}) {relation} {operand}", self.keys)
    }
}

impl Display for Watch {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "watch {}", self.keys)?;
        options(
            f,
            &[
                (self.start_revision != 0, &format!("from revision {}", self.start_revision)),
                (self.prev_kv, "prev_kv"),
                (self.no_put, "no_put"),
                (self.no_delete, "no_delete"),
            ],
        )
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok { response, .. } => response.fmt(f),
            Self::Refused(refused) => write!(f, "rejected: {refused}"),
            Self::Unknown => write!(f, "outcome unknown"),
        }
    }
}

impl Display for Refused {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Compacted => "the revision is compacted",
            Self::FutureRevision => "the revision is in the future",
            Self::KeyNotFound => "key not found",
            Self::LeaseNotFound => "lease not found",
            Self::LeaseExists => "the lease already exists",
            Self::Other(reason) => reason,
        })
    }
}

impl Display for Response {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Range { revision, kvs, more, count } => {
                let more = if *more { " and more" } else { "" };
                write!(f, "count {count} at revision {revision}: {}{more}", List(kvs))
            }
            Self::Put { revision, prev_kv: Some(kv) } => write!(f, "put at revision {revision}, was {kv}"),
            Self::Put { revision, prev_kv: None } => write!(f, "put at revision {revision}"),
            Self::DeleteRange { revision, deleted, prev_kvs } => {
                write!(f, "deleted {deleted} at revision {revision}")?;
                options(f, &[(!prev_kvs.is_empty(), &List(prev_kvs).to_string())])
            }
            Self::Txn { revision, succeeded, responses } => {
                let branch = if *succeeded { "then" } else { "else" };
                write!(f, "{branch}-branch at revision {revision}: {}", List(responses))
            }
            Self::Compact { revision } | Self::LeaseRevoke { revision } => {
                write!(f, "done at revision {revision}")
            }
            Self::LeaseGrant { revision, ttl_s } => write!(f, "granted for {ttl_s} s at revision {revision}"),
            Self::LeaseTime { seconds: Some((ttl_s, left_s)) } => write!(f, "{left_s} of {ttl_s} s are left"),
            Self::LeaseTime { seconds: None } => write!(f, "no such lease"),
            Self::Watch { revision } => write!(f, "open at revision {revision}"),
            Self::Lock { revision } => write!(f, "held at revision {revision}"),
            Self::Read(value) => f.write_str(content(value.as_deref())),
            Self::Written(true) => write!(f, "written"),
            Self::Written(false) => write!(f, "the comparison failed"),
        }
    }
}

impl Display for KeyValue {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { create_revision, mod_revision, version, lease, .. } = self;
        write!(f, "{}={} ", key(&self.key), value(&self.value))?;
        write!(f, "(created {create_revision}, modified {mod_revision}, version {version}")?;
        if *lease == 0 { write!(f, ")") } else { write!(f, ", lease {lease:x})") }
    }
}

impl Display for Delivery {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Events { events, .. } => List(events).fmt(f),
            Self::Progress { revision } => write!(f, "progress through revision {revision}"),
            Self::Compacted { compact_revision } => {
                write!(f, "its cancellation by the compaction at revision {compact_revision}")
            }
            Self::Closed => write!(f, "the end of its stream"),
        }
    }
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "revision {}: ", self.kv.mod_revision)?;
        if self.deleted { write!(f, "delete {}", key(&self.kv.key)) } else { write!(f, "put {}", self.kv) }
    }
}

fn sorting((target, order): (SortTarget, SortOrder)) -> String {
    let target = match target {
        SortTarget::Key => "key",
        SortTarget::Version => "version",
        SortTarget::Create => "create_revision",
        SortTarget::Mod => "mod_revision",
        SortTarget::Value => "value",
    };
    format!("sorted by {target}{}", if order == SortOrder::Descend { " descending" } else { "" })
}
