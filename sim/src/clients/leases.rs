//! The parts of responses about leases that the history does not have: ids, keys, and the list of leases.

use crate::clients::backend::SimBackend;
use crate::clients::rpc::{Channel, check_header, decode, require};
use bytes::Bytes;
use quorate_checker::history::Request;
use quorate_core::command::Range;
use quorate_core::types::{KeyRange, LeaseId, Revision};
use quorate_messages::revision_of;
use quorate_web::backend::Backend as _;
use quorate_web::proto::etcdserverpb as pb;

pub fn check_response(backend: &SimBackend, request: &Request, message: &Bytes, lists_keys: bool) {
    let (Request::LeaseGrant { lease, .. }
    | Request::LeaseKeepAlive { lease }
    | Request::LeaseTimeToLive { lease }) = *request
    else {
        return;
    };
    // All three responses begin with the same fields.
    let pb::LeaseKeepAliveResponse { id, ttl, header } = decode(message.clone());
    require(id == lease, || format!("asks for lease {lease:x}, but gets a response about lease {id:x}"));
    if !matches!(request, Request::LeaseTimeToLive { .. }) {
        return;
    }
    let pb::LeaseTimeToLiveResponse { granted_ttl, mut keys, .. } = decode(message.clone());
    require(granted_ttl > 0 || ttl == -1, || {
        format!("gets {ttl} s instead of -1 for a lease that does not exist")
    });
    let range = KeyRange { key: "\0".into(), end: "\0".into() };
    let all = Range { range, revision: Revision(revision_of(header.as_ref())), ..Range::default() };
    let Some(all) = (lists_keys && granted_ttl > 0).then(|| backend.current().range(&all).ok()).flatten()
    else {
        return;
    };
    let attached: Vec<Bytes> =
        all.kvs.iter().filter(|kv| kv.lease() == LeaseId(lease)).map(|kv| kv.key()).collect();
    keys.sort();
    require(keys == attached, || {
        format!("gets {} keys for lease {lease:x}, which differ from its {} keys", keys.len(), attached.len())
    });
}

/// The list has the leases that the member has applied.
pub async fn check_list(channel: Channel, backend: &SimBackend) {
    let applied: Vec<i64> = backend.current().leases().map(|(id, _)| id.0).collect();
    let Ok(mut responses) = channel.send("/etcdserverpb.Lease/LeaseLeases", Vec::new()).await else { return };
    while let Ok(Some(messages)) = responses.read().await {
        for message in messages {
            check_header(&message);
            let listed: Vec<i64> =
                decode::<pb::LeaseLeasesResponse>(message).leases.iter().map(|lease| lease.id).collect();
            require(listed == applied, || {
                format!(
                    "lists {} leases, which differ from the {} of its member",
                    listed.len(),
                    applied.len()
                )
            });
        }
    }
}
