//! Converts requests into commands of core, and replies of core into responses.

use crate::{
    api_error::{ApiError, ErrorReply},
    backend::Standing,
    proto::etcdserverpb::{
        self as pb, AlarmMember, AlarmType, compare::TargetUnion, range_request,
        request_op::Request as RequestKind, watch_create_request::FilterType,
    },
    service::header,
};
use bytes::Bytes;
use quorate_core::{
    command::{
        Alarm, AlarmKind, Compare, CompareResult, CompareTarget, DeleteRange, Member, Op, Put, Range,
        RequestError, SortOrder, SortTarget, Txn,
    },
    kv::auth::Caller,
    types::{KeyRange, LeaseId, Revision, WatchId},
    watch::{Canceled, WatchLimit, WatchRequest, WatchResponse},
};

pub(crate) fn range(request: pb::RangeRequest) -> Result<Range, RequestError> {
    if request.key.is_empty() {
        return Err(RequestError::EmptyKey);
    }
    let sort_order = match range_request::SortOrder::try_from(request.sort_order) {
        Ok(range_request::SortOrder::None) => SortOrder::None,
        Ok(range_request::SortOrder::Ascend) => SortOrder::Ascend,
        Ok(range_request::SortOrder::Descend) => SortOrder::Descend,
        Err(_) => return Err(RequestError::InvalidSortOption),
    };
    let sort_target = match range_request::SortTarget::try_from(request.sort_target) {
        Ok(range_request::SortTarget::Key) => SortTarget::Key,
        Ok(range_request::SortTarget::Version) => SortTarget::Version,
        Ok(range_request::SortTarget::Create) => SortTarget::Create,
        Ok(range_request::SortTarget::Mod) => SortTarget::Mod,
        Ok(range_request::SortTarget::Value) => SortTarget::Value,
        Err(_) => return Err(RequestError::InvalidSortOption),
    };
    Ok(Range {
        range: KeyRange { key: request.key, end: request.range_end },
        limit: request.limit,
        revision: Revision(request.revision),
        sort_order,
        sort_target,
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: Revision(request.min_mod_revision),
        max_mod_revision: Revision(request.max_mod_revision),
        min_create_revision: Revision(request.min_create_revision),
        max_create_revision: Revision(request.max_create_revision),
    })
}

/// Converts a put without validating it.
#[must_use]
pub fn put(request: pb::PutRequest) -> Put {
    Put {
        key: request.key,
        value: request.value,
        lease: LeaseId(request.lease),
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

/// Converts a delete without validating it.
#[must_use]
pub fn delete_range(request: pb::DeleteRangeRequest) -> DeleteRange {
    DeleteRange { range: KeyRange { key: request.key, end: request.range_end }, prev_kv: request.prev_kv }
}

/// Converts and validates a transaction. Core cannot represent some invalid parts, such as an empty operation
/// or an unknown sort order.
///
/// # Errors
/// Of several errors, the client receives the one that etcd finds first.
pub fn txn(request: pb::TxnRequest, ops_max: usize) -> Result<Txn, ApiError> {
    let mut conversion = Conversion { error: None };
    let txn = conversion.txn(request);
    match (txn.validate(ops_max), conversion.error) {
        // The check for duplicate keys comes last, so an invalid operation takes precedence over a duplicate.
        (Ok(()) | Err(RequestError::DuplicateKey), Some(error)) => Err(error),
        (Err(error), _) => Err(error.into()),
        (Ok(()), None) => Ok(txn),
    }
}

/// After the first error, the remaining operations are replaced by valid placeholders, which keep the number
/// of operations unchanged. So the validation finds only errors that etcd would find before that one.
struct Conversion {
    error: Option<ApiError>,
}

impl Conversion {
    fn txn(&mut self, request: pb::TxnRequest) -> Txn {
        Txn {
            compare: request.compare.into_iter().map(|compare| self.compare(compare)).collect(),
            success: request.success.into_iter().map(|op| self.op(op)).collect(),
            failure: request.failure.into_iter().map(|op| self.op(op)).collect(),
        }
    }

    fn op(&mut self, op: pb::RequestOp) -> Op {
        let op = match (op.request, &self.error) {
            (_, Some(_)) => Ok(harmless_op()),
            (Some(RequestKind::RequestRange(request)), None) => range(request).map(Op::Range),
            (Some(RequestKind::RequestPut(request)), None) => Ok(Op::Put(put(request))),
            (Some(RequestKind::RequestDeleteRange(request)), None) => {
                Ok(Op::DeleteRange(delete_range(request)))
            }
            (Some(RequestKind::RequestTxn(request)), None) => Ok(Op::Txn(self.txn(request))),
            (None, None) => Err(RequestError::KeyNotFound),
        };
        op.unwrap_or_else(|error| {
            self.error = Some(error.into());
            harmless_op()
        })
    }

    fn compare(&mut self, compare: pb::Compare) -> Compare {
        let range = KeyRange { key: compare.key, end: compare.range_end };
        let (Ok(target), Ok(result)) = (
            pb::compare::CompareTarget::try_from(compare.target),
            pb::compare::CompareResult::try_from(compare.result),
        ) else {
            let error =
                if range.key.is_empty() { RequestError::EmptyKey.into() } else { ApiError::UnknownCompare };
            self.error.get_or_insert(error);
            return Compare {
                range: harmless_range(),
                result: CompareResult::Equal,
                target: CompareTarget::Version(0),
            };
        };
        let result = match result {
            pb::compare::CompareResult::Equal => CompareResult::Equal,
            pb::compare::CompareResult::Greater => CompareResult::Greater,
            pb::compare::CompareResult::Less => CompareResult::Less,
            pb::compare::CompareResult::NotEqual => CompareResult::NotEqual,
        };
        let range = if self.error.is_some() { harmless_range() } else { range };
        Compare { range, result, target: compare_target(target, compare.target_union) }
    }
}

fn harmless_range() -> KeyRange {
    KeyRange { key: Bytes::from_static(b"\0"), end: Bytes::new() }
}

fn harmless_op() -> Op {
    Op::Range(Range { range: harmless_range(), ..Range::default() })
}

/// A value that is absent or belongs to another target counts as 0 or empty.
fn compare_target(target: pb::compare::CompareTarget, value: Option<TargetUnion>) -> CompareTarget {
    use pb::compare::CompareTarget::{Create, Lease, Mod, Value, Version};
    match (target, value) {
        (Version, Some(TargetUnion::Version(version))) => CompareTarget::Version(version),
        (Version, _) => CompareTarget::Version(0),
        (Create, Some(TargetUnion::CreateRevision(revision))) => CompareTarget::Create(Revision(revision)),
        (Create, _) => CompareTarget::Create(Revision(0)),
        (Mod, Some(TargetUnion::ModRevision(revision))) => CompareTarget::Mod(Revision(revision)),
        (Mod, _) => CompareTarget::Mod(Revision(0)),
        (Value, Some(TargetUnion::Value(value))) => CompareTarget::Value(value),
        (Value, _) => CompareTarget::Value(Bytes::new()),
        (Lease, Some(TargetUnion::Lease(lease))) => CompareTarget::Lease(LeaseId(lease)),
        (Lease, _) => CompareTarget::Lease(LeaseId(0)),
    }
}

/// As in etcd, an empty key means the smallest possible one.
pub(crate) fn watch_request(request: pb::WatchCreateRequest) -> WatchRequest {
    let filtered = |filter: FilterType| request.filters.contains(&filter.into());
    let no_put = filtered(FilterType::Noput);
    let no_delete = filtered(FilterType::Nodelete);
    let key = if request.key.is_empty() { Bytes::from_static(b"\0") } else { request.key };
    WatchRequest {
        range: KeyRange { key, end: request.range_end },
        start_revision: Revision(request.start_revision),
        progress_notify: request.progress_notify,
        no_put,
        no_delete,
        prev_kv: request.prev_kv,
        watch: WatchId(request.watch_id),
        fragment: request.fragment,
        caller: Caller::Anonymous,
        login: None,
        lacks_memory: false,
    }
}

/// Without the events.
pub(crate) fn watch_head(standing: Standing, response: &WatchResponse) -> pb::WatchResponse {
    let (compact_revision, reason) = match &response.canceled {
        None | Some(Canceled::Requested) => (0, String::new()),
        Some(Canceled::Compacted(floor)) => (floor.0, String::new()),
        Some(Canceled::EmptyRange) => (0, "mvcc: watcher range is empty".into()),
        Some(Canceled::DuplicateId) => (0, "mvcc: duplicate watch ID provided on the WatchStream".into()),
        Some(Canceled::NegativeStart) => (0, "etcdserver: mvcc: required revision has been compacted".into()),
        Some(Canceled::TooManyWatches(WatchLimit::Stream(most))) => {
            (0, format!("etcdserver: too many watches on this stream, which may have {most}"))
        }
        Some(Canceled::TooManyWatches(WatchLimit::Hub(most))) => {
            (0, format!("etcdserver: too many watches on this member, of which a worker may have {most}"))
        }
        Some(Canceled::TooManyWatches(WatchLimit::Memory)) => {
            let next_step = "watch prefixes instead of single keys, or raise --memory-budget-bytes";
            (0, format!("etcdserver: too many watches for the memory budget: {next_step}"))
        }
        // Clients compare the whole text to decide whether to log in again.
        Some(Canceled::Forbidden(error)) => {
            let ErrorReply { code, text, .. } = ApiError::from(*error).reply();
            (0, format!("rpc error: code = {code:?} desc = {text}"))
        }
    };
    // After a compaction the header must have no revision, because clients would resume from it and miss
    // events.
    let revision = match (compact_revision, response.events.is_empty() && response.unread.is_none()) {
        (0, true) => response.revision,
        (0, false) => response.store_revision,
        _ => Revision(0),
    };
    pb::WatchResponse {
        header: Some(header(standing, revision)),
        watch_id: response.watch.0,
        created: response.created,
        canceled: response.canceled.is_some(),
        compact_revision,
        cancel_reason: reason,
        fragment: response.fragment,
        events: Vec::new(),
    }
}

pub(crate) fn member(member: Member) -> pb::Member {
    pb::Member {
        id: member.id.0,
        name: member.name,
        peer_ur_ls: member.peer_urls,
        client_ur_ls: member.client_urls,
        is_learner: member.is_learner,
    }
}

pub(crate) fn alarm(alarm: &Alarm) -> AlarmMember {
    let kind = match alarm.kind {
        AlarmKind::NoSpace | AlarmKind::DiskFull => AlarmType::Nospace,
        AlarmKind::Corrupt | AlarmKind::Superseded => AlarmType::Corrupt,
    };
    AlarmMember { member_id: alarm.member.0, alarm: kind.into() }
}

/// Returns `None` for `AlarmType::None`, which means every kind.
pub(crate) fn alarm_kind(kind: i32) -> Result<Option<AlarmKind>, ApiError> {
    match AlarmType::try_from(kind) {
        Ok(AlarmType::None) => Ok(None),
        Ok(AlarmType::Nospace) => Ok(Some(AlarmKind::NoSpace)),
        Ok(AlarmType::Corrupt) => Ok(Some(AlarmKind::Corrupt)),
        Err(_) => Err(ApiError::UnknownAlarm),
    }
}
