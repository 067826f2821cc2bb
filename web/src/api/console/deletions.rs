//! The deleted keys of a folder, counted by the revision that has deleted them.

use super::{
    endpoint::{Served, page_view},
    json::Base64,
};
use crate::{
    backend::Backend,
    limits::permit::WithPermit,
    observe::audit::subject::audited,
    service::{Call, Service},
};
use bytes::Bytes;
use quorate_core::{
    command::RequestError,
    kv::browse::{PAGE_ENTRIES_MAX, PAGE_KEY_BYTES, Past, Scope},
    machine::View,
    storage::StateReader,
    types::Revision,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Pages of deleted keys that one request counts.
const PAGES_MAX: usize = 50;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeletionsRequest {
    prefix: Base64,
    from: Base64,
}
audited!("console/deletions" DeletionsRequest: READS, |request, subject| subject.prefix(&request.prefix.0));

struct Deletion {
    keys: u64,
    /// The longest prefix of all these keys.
    common: Bytes,
}

struct Slice {
    deletions: BTreeMap<Revision, Deletion>,
    next: Option<Bytes>,
}

pub(super) async fn slice<B: Backend>(service: Service<B>, request: DeletionsRequest, call: Call) -> Served {
    let (view, permit) = page_view(&service, &call).await?;
    let scope = view.scope(call.context.caller, request.prefix.0)?;
    let is_complete = scope.is_complete();
    let compact_revision = view.compact_revision();
    let read = move |view: &View<B::Reader>| count(view, &scope, request.from.0);
    let Slice { deletions, next } = service.read(view, u64::MAX, &call, read).await?;
    let deletions = deletions.into_iter().map(|(revision, Deletion { keys, common })| {
        let time = service.server.observations().time_of(revision);
        json!({ "revision": revision, "time": time, "keys": keys, "common": Base64(common) })
    });
    let response = json!({
        "compact_revision": compact_revision,
        "is_complete": is_complete,
        "deletions": deletions.collect::<Value>(),
        "next": next.map(Base64),
    });
    Ok(WithPermit { response, permit })
}

fn count<R: StateReader>(view: &View<R>, scope: &Scope, from: Bytes) -> Result<Slice, RequestError> {
    let mut slice = Slice { deletions: BTreeMap::new(), next: Some(from) };
    let mut key_bytes = 0;
    for _ in 0..PAGES_MAX {
        let Some(from) = slice.next.take() else { break };
        let page = view.past(scope, Past::Deleted, None, from)?;
        slice.next = page.next;
        // A page that is not full has used up the work of one request on keys that are not deleted.
        let is_full = page.children.len() == PAGE_ENTRIES_MAX;
        for key in page.children {
            let deletion = slice.deletions.entry(key.newest).or_insert_with(|| {
                key_bytes += key.path.len();
                Deletion { keys: 0, common: key.path.clone() }
            });
            let equal = deletion.common.iter().zip(&key.path).take_while(|(one, other)| one == other).count();
            deletion.common.truncate(equal);
            deletion.keys += 1;
        }
        if !is_full || slice.deletions.len() >= PAGE_ENTRIES_MAX || key_bytes >= PAGE_KEY_BYTES {
            break;
        }
    }
    Ok(slice)
}
