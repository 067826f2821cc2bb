//! Folders of keys, and the history of a key.

use super::{
    endpoint::{Served, page_view},
    json::{Base64, DecimalId},
};
use crate::{
    audit::subject::audited,
    backend::Backend,
    limits::permit::WithPermit,
    service::{Call, Service},
};
use quorate_core::{kv::browse::Child, types::Revision};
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
