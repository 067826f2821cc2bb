//! The queue for a lock or an election, in order of arrival. It uses the same keys as etcd's own clients, so
//! that both can wait in one queue.

use super::{
    child_process,
    session::{Ending, Session, in_session},
};
use crate::{
    client::{
        Client,
        requests::{below, existing_key, is_missing, only, put, when},
        watch::{deleted, gone},
    },
    output::{Outcome, print_line, report},
};
use anyhow::{Result, ensure};
use quorate_web::proto::etcdserverpb::{
    RangeRequest, RangeResponse,
    range_request::{SortOrder, SortTarget},
};
use std::{
    ffi::OsString,
    process::{ExitCode, Stdio},
};
use tokio::time::Instant;

#[derive(Debug)]
pub struct LockRequest<'a> {
    pub name: &'a str,
    /// The value of the queue key, which other clients can read.
    pub value: &'a str,
    /// Whether an owner without a command prints its key instead of its value.
    pub prints_key: bool,
    pub ttl_s: u32,
    /// The command to run as the owner. The variable `QUORATE_FENCING_TOKEN` has a number that increases with
    /// each owner.
    pub command: &'a [OsString],
    /// As in etcdctl, the command gets no input and outlasts an election, the lock `a` also waits for `a/b`,
    /// and a signal during the wait is an error.
    pub follows_etcdctl: bool,
}

/// Prints the queue key of an owner instead of the default output.
pub type Show<'a> = Option<&'a dyn Fn(&RangeResponse) -> Result<()>>;

/// Waits for the lock, and holds it while the command runs. Without a command, holds it until this process
/// ends.
pub async fn hold(client: &Client, request: &LockRequest<'_>) -> Outcome {
    Box::pin(hold_and_show(client, request, None)).await
}

pub async fn hold_and_show(client: &Client, request: &LockRequest<'_>, show: Show<'_>) -> Outcome {
    let ending = if request.follows_etcdctl { Ending::AfterPatience } else { Ending::BeforeExpiry };
    in_session(client, request.ttl_s, ending, async |session| hold_in(client, request, session, show).await)
        .await
}

/// `None`: the session was lost before this process became the owner.
async fn hold_in(
    client: &Client,
    request: &LockRequest<'_>,
    session: &Session,
    show: Show<'_>,
) -> Result<Option<ExitCode>> {
    let key = format!("{}/{:x}", request.name, session.lease);
    let token = tokio::select! {
        token = wait(client, request, session.lease, &key) => token?,
        _ = session.lost() => {
            report("the session expired before this process reached the front of the queue: queueing again \
                 at the end");
            return Ok(None);
        }
        code = child_process::interrupted() => {
            ensure!(!request.follows_etcdctl, "context canceled");
            return Ok(Some(ExitCode::from(code?)));
        }
    };
    if let (Some(show), []) = (show, request.command) {
        show(&client.range(&only(&key)).await?)?;
    } else if request.command.is_empty() {
        print_line(if request.prints_key || request.value.is_empty() { &key } else { request.value })?;
    }
    let lost = async {
        tokio::select! {
            end = session.lost() => end,
            // Another client may already be the owner.
            () = gone(client, &key, Some(token)) => Instant::now(),
        }
    };
    let token = token.to_string();
    let environment =
        [("QUORATE_FENCING_TOKEN", &*token), ("ETCD_LOCK_KEY", &key), ("ETCD_LOCK_REV", &token)];
    let input = if request.follows_etcdctl { Stdio::null() } else { Stdio::inherit() };
    child_process::run(request.command, &environment, input, lost).await.map(Some)
}

/// Waits until this process is the owner. Returns the revision at which its queue key was created.
async fn wait(client: &Client, request: &LockRequest<'_>, lease: i64, key: &str) -> Result<i64> {
    let place =
        client.txn(&when(vec![is_missing(key)], [put(key, request.value, lease)], Some(only(key)))).await?;
    let taken_at = place.header.unwrap_or_default().revision;
    // After a lost answer, the key may already exist.
    let token = existing_key(place).map_or(taken_at, |kv| kv.create_revision);
    let line = format!("{}/", request.name);
    let mut earlier = RangeRequest {
        max_create_revision: token - 1,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Create.into(),
        limit: 1,
        keys_only: true,
        ..below(&line)
    };
    loop {
        let found = client.range(&earlier).await?;
        let Some(before) = found.kvs.first() else { break };
        let place = std::str::from_utf8(&before.key).ok().filter(|key| {
            request.follows_etcdctl || key[line.len()..].bytes().all(|digit| digit.is_ascii_hexdigit())
        });
        match place {
            Some(place) => deleted(client, place, found.header.unwrap_or_default().revision + 1).await?,
            // This key has the prefix of the lock but is not a queue key, so it is skipped.
            None => earlier.max_create_revision = before.create_revision - 1,
        }
    }
    let own = client.range(&only(key)).await?;
    let is_queued = own.kvs.first().is_some_and(|kv| kv.create_revision == token);
    ensure!(is_queued, "another client deleted the queue key of this process");
    Ok(token)
}
