//! Watches keys. Each change is reported once, also when a member fails.

use crate::client::{Channel, Client, reader};
use quorate_web::proto::{
    etcdserverpb::{
        RangeRequest, ResponseHeader, WatchCreateRequest, WatchRequest, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
    mvccpb::Event,
};
use std::{
    cell::{Cell, RefCell},
    ops::ControlFlow,
};
use tokio_stream::StreamExt as _;
use tonic::{Code, Request, Status, metadata::MetadataValue};

/// Passes every change of these keys from a revision on to `each`, until that breaks. Revision 0 starts with
/// the next change.
///
/// # Errors
/// As [`watch_member`]. The watch continues at another member if one fails.
pub async fn follow<T>(
    client: &Client,
    keys: &RangeRequest,
    from: i64,
    mut each: impl FnMut(&Event) -> ControlFlow<T>,
) -> Result<T, Status> {
    follow_revisions(client, keys, from, |events| events.iter().try_for_each(&mut each)).await
}

/// Waits for the first change of these keys from a revision on.
///
/// # Errors
/// As [`follow`].
pub async fn changed(client: &Client, keys: &RangeRequest, from: i64) -> Result<(), Status> {
    follow(client, keys, from, |_| ControlFlow::Break(())).await
}

/// Like [`follow`], but passes all changes of one or more whole revisions together.
///
/// # Errors
/// As [`follow`].
async fn follow_revisions<T>(
    client: &Client,
    keys: &RangeRequest,
    from: i64,
    each: impl FnMut(&[Event]) -> ControlFlow<T>,
) -> Result<T, Status> {
    let next = Cell::new(from);
    let each = RefCell::new(each);
    let read = async |channel: Channel| {
        let response = |events: &[Event], newest: i64| {
            each.borrow_mut()(events)?;
            next.set(next.get().max(newest + 1));
            ControlFlow::Continue(())
        };
        watch_member(client, channel, keys, next.get(), response).await
    };
    client.wait(read).await
}

/// Watches keys through one connection. `each` gets the changes of whole revisions, and the revision up to
/// which the watch has progressed.
///
/// # Errors
/// [`Code::Aborted`] if the first revision is compacted, or if the cluster was restored from an earlier
/// state. These keys may not have changed then.
pub async fn watch_member<T>(
    client: &Client,
    channel: Channel,
    keys: &RangeRequest,
    from: i64,
    mut each: impl FnMut(&[Event], i64) -> ControlFlow<T>,
) -> Result<T, Status> {
    let create = WatchCreateRequest {
        key: keys.key.clone(),
        range_end: keys.range_end.clone(),
        start_revision: from,
        progress_notify: true,
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The stream of requests must stay open while responses are expected.
    let mut request = Request::new(tokio_stream::once(create).chain(tokio_stream::pending()));
    // A member without a leader then returns an error instead of sending nothing.
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let mut answers = WatchClient::new(channel.clone())
        .max_decoding_message_size(usize::MAX)
        .watch(request)
        .await?
        .into_inner();
    let mut next = from;
    while let Some(answer) = answers.message().await? {
        client.heard();
        if answer.compact_revision > 0 {
            return Err(Status::aborted("the next revision to watch has been compacted"));
        }
        // A member that lags behind will catch up. A cluster that was restored from a backup may never reach
        // the revision.
        let is_behind =
            |header: Option<&ResponseHeader>| header.is_some_and(|header| header.revision + 1 < next);
        if answer.created && is_behind(answer.header.as_ref()) {
            let looked =
                reader(channel.clone()).range(RangeRequest { count_only: true, ..keys.clone() }).await?;
            if is_behind(looked.into_inner().header.as_ref()) {
                return Err(Status::aborted("the cluster was restored from an earlier state"));
            }
        }
        if answer.canceled {
            let is_denied = answer.cancel_reason.ends_with("permission denied");
            return Err(Status::new(
                if is_denied { Code::PermissionDenied } else { Code::Unavailable },
                answer.cancel_reason,
            ));
        }
        // All changes of a revision are in one response. A response without changes contains the revision up
        // to which the watch has progressed.
        let newest = answer.events.last().and_then(|event| event.kv.as_ref()).map(|kv| kv.mod_revision);
        let newest = newest
            .or_else(|| answer.header.filter(|_| !answer.created || next == 0).map(|header| header.revision));
        next = newest.map_or(next, |revision| next.max(revision + 1));
        if let ControlFlow::Break(found) = each(&answer.events, next - 1) {
            return Ok(found);
        }
    }
    Err(Status::unavailable("the stream ended"))
}
