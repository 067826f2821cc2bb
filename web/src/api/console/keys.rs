//! Folders of keys as they are and as they were, and the history of a key.

use super::{
    endpoint::{Served, page_view},
    json::{Base64, DecimalId},
};
use crate::{
    backend::Backend,
    limits::permit::WithPermit,
    observe::audit::subject::audited,
    service::{Call, Service},
};
use quorate_core::{
    kv::browse::{Child, Past},
    machine::View,
    types::Revision,
};
use serde::Deserialize;
use serde_json::{Value, json};

const SEPARATOR: u8 = b'/';

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct FolderRequest {
    prefix: Base64,
    /// Whether to list all keys with the prefix, instead of one level.
    flat: bool,
    from: Base64,
}
audited!("console/keys" FolderRequest: READS, |request, subject| subject.prefix(&request.prefix.0));

pub(super) async fn folder<B: Backend>(service: Service<B>, request: FolderRequest, call: Call) -> Served {
    let (view, permit) = page_view(&service, &call).await?;
    let scope = view.scope(call.context.caller, request.prefix.0)?;
    let folder = view.folder(&scope, (!request.flat).then_some(SEPARATOR), request.from.0);
    let response = json!({
        "revision": view.revision(),
        "keys": folder.size.keys,
        "bytes": folder.size.bytes,
        "is_complete": scope.is_complete(),
        "children": folder.children.into_iter().map(child).collect::<Value>(),
        "next": folder.next.map(Base64),
    });
    Ok(WithPermit { response, permit })
}

fn child(child: Child) -> Value {
    match child {
        Child::Folder { prefix, size } => {
            json!({ "prefix": Base64(prefix), "keys": size.keys, "bytes": size.bytes })
        }
        Child::Key { key, bytes, modified, lease } => {
            json!({ "key": Base64(key), "bytes": bytes, "mod_revision": modified, "lease": DecimalId(lease) })
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct PastRequest {
    prefix: Base64,
    /// Without a revision, the deleted keys are listed.
    revision: Option<Revision>,
    flat: bool,
    from: Base64,
}
audited!("console/past" PastRequest: READS, |request, subject| subject.prefix(&request.prefix.0));

pub(super) async fn past<B: Backend>(service: Service<B>, request: PastRequest, call: Call) -> Served {
    let PastRequest { prefix, revision, flat, from } = request;
    let (view, permit) = page_view(&service, &call).await?;
    let scope = view.scope(call.context.caller, prefix.0)?;
    let is_complete = scope.is_complete();
    let compact_revision = view.compact_revision();
    let shown = revision.filter(|revision| revision.0 > 0).unwrap_or(view.revision());
    let past = revision.map_or(Past::Deleted, Past::At);
    let separator = (!flat).then_some(SEPARATOR);
    let read = move |view: &View<B::Reader>| view.past(&scope, past, separator, from.0);
    let slice = service.read(view, u64::MAX, &call, read).await?;
    let observations = service.server.observations();
    let moment = |revision: Revision| json!({ "revision": revision, "time": observations.time_of(revision) });
    let children = slice.children.into_iter().map(|child| {
        json!({
            "path": Base64(child.path),
            "is_folder": child.is_folder,
            "keys": child.size.keys,
            "bytes": child.size.bytes,
            "oldest": moment(child.oldest),
            "newest": moment(child.newest),
        })
    });
    let response = json!({
        "time": observations.time_of(shown),
        "compact_revision": compact_revision,
        "is_complete": is_complete,
        "children": children.collect::<Value>(),
        "next": slice.next.map(Base64),
    });
    Ok(WithPermit { response, permit })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HistoryRequest {
    key: Base64,
    from: Option<Revision>,
}
audited!("console/history" HistoryRequest: READS, |request, subject| subject.key(&request.key.0));

pub(super) async fn history<B: Backend>(service: Service<B>, request: HistoryRequest, call: Call) -> Served {
    let (view, permit) = page_view(&service, &call).await?;
    let history =
        view.history(call.context.caller, &request.key.0, request.from.unwrap_or(view.revision()))?;
    let changes = history.changes.iter().map(|change| {
        json!({
            "revision": change.revision,
            "time": service.server.observations().time_of(change.revision),
            "version": change.version,
            "bytes": change.bytes,
            "lease": DecimalId(change.lease),
        })
    });
    let response = json!({
        "revision": view.revision(),
        "compact_revision": view.compact_revision(),
        "changes": changes.collect::<Value>(),
        "next": history.next,
    });
    Ok(WithPermit { response, permit })
}
