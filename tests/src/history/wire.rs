//! Sends the operations of a history: registers over the v2 API, all others over gRPC.

use crate::client::Client;
use anyhow::{Result, bail};
use quorate_checker::history::{Access, Outcome, Refused, Request, Response};
use quorate_messages::{
    from_delete, from_put, from_range, from_txn, revision_of, state_error, to_delete, to_put, to_range,
    to_txn,
};
use quorate_web::proto::v3lockpb::{LockRequest, lock_client::LockClient};
use serde_json::Value;
use std::time::Duration;
use tonic::Status;

/// Error codes of the v2 API.
const KEY_NOT_FOUND: u64 = 100;
const COMPARE_FAILED: u64 = 101;
const KEY_EXISTS: u64 = 105;

/// Sends one operation. The caller ends the wait; `limit` only frees the thread of a request to the v2 API.
pub async fn send(client: &Client, request: &Request, limit: Duration) -> Result<Response, Status> {
    Ok(match request {
        Request::Range(range) => from_range(client.range(to_range(range)).await?),
        Request::Put(put) => from_put(client.put(to_put(put)).await?),
        Request::DeleteRange(delete) => from_delete(client.delete(to_delete(delete)).await?),
        Request::Txn(txn) => from_txn(client.txn(to_txn(txn)).await?),
        Request::Compact { revision } => {
            Response::Compact { revision: revision_of(client.compact(*revision).await?.header.as_ref()) }
        }
        Request::LeaseGrant { lease, ttl_s } => {
            let granted = client.grant(*lease, *ttl_s).await?;
            Response::LeaseGrant { revision: revision_of(granted.header.as_ref()), ttl_s: granted.ttl }
        }
        Request::LeaseRevoke { lease } => {
            Response::LeaseRevoke { revision: revision_of(client.revoke(*lease).await?.header.as_ref()) }
        }
        Request::LeaseKeepAlive { lease } => {
            let ttl_s = client.keep_alive(*lease).await?.ttl;
            Response::LeaseTime { seconds: (ttl_s > 0).then_some((ttl_s, ttl_s)) }
        }
        Request::LeaseTimeToLive { lease } => {
            let time = client.time_to_live(*lease).await?;
            Response::LeaseTime { seconds: (time.granted_ttl > 0).then_some((time.granted_ttl, time.ttl)) }
        }
        Request::Lock { name, lease } => {
            let request = LockRequest { name: name.clone().into(), lease: *lease };
            let held = LockClient::new(client.channel()).lock(request).await?.into_inner();
            Response::Lock { revision: revision_of(held.header.as_ref()) }
        }
        Request::Register { name, access } => {
            let (client, name, access) = (client.with_limit(limit), name.clone(), access.clone());
            let sent = tokio::task::spawn_blocking(move || send_v2(&client, &name, &access)).await;
            sent.expect("the request does not panic")
                .map_err(|error| Status::unknown(format!("{error:#}")))?
        }
        Request::Watch(_) => unreachable!("watches have streams of their own"),
    })
}

/// `name` is a path that begins with a slash and needs no escapes.
fn send_v2(client: &Client, name: &str, access: &Access) -> Result<Response> {
    let url = format!("http://{client}/v2/keys{name}");
    let put = |fields: &[(&str, &str)]| client.agent.put(&url).send_form(fields.iter().copied());
    let mut response = match access {
        Access::Read => client.agent.get(&url).query("quorum", "true").call(),
        Access::Write(Some(to)) => put(&[("value", to)]),
        Access::Swap { from: Some(from), to: Some(to) } => put(&[("value", to), ("prevValue", from)]),
        Access::Swap { from: None, to: Some(to) } => put(&[("value", to), ("prevExist", "false")]),
        Access::Write(None) | Access::Swap { to: None, .. } => unreachable!("no client deletes a register"),
    }?;
    let text = response.body_mut().read_to_string()?;
    let body: Value = serde_json::from_str(&text).unwrap_or_default();
    Ok(match (access, body["node"]["value"].as_str(), body["errorCode"].as_u64()) {
        (Access::Read, Some(value), _) => Response::Read(Some(value.into())),
        (Access::Read, _, Some(KEY_NOT_FOUND)) => Response::Read(None),
        (_, Some(_), _) => Response::Written(true),
        (Access::Swap { .. }, _, Some(KEY_NOT_FOUND | COMPARE_FAILED | KEY_EXISTS)) => {
            Response::Written(false)
        }
        _ => bail!("the v2 API returned {}: {}", response.status(), text.trim()),
    })
}

/// Only errors that prove that nothing was done count as rejections.
pub fn from_status(status: &Status) -> Outcome {
    match state_error(status.message()) {
        Some(refused) => Outcome::Refused(refused),
        // The connection was refused, so the request was never sent.
        _ if format!("{status:?}").contains("ConnectError") => {
            Outcome::Refused(Refused::Other("not connected".into()))
        }
        _ => Outcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_checker::history::{self, Keys};
    use quorate_messages::to_keys;

    #[test]
    fn key_ranges_use_etcds_encoding() {
        for (keys, wire) in [
            (Keys::one("a"), ("a", "")),
            (Keys { key: b"a".to_vec(), end: Some(b"c".to_vec()) }, ("a", "c")),
            (Keys::default(), ("\0", "\0")),
        ] {
            assert_eq!(to_keys(&keys), (Bytes::from(wire.0), Bytes::from(wire.1)));
        }
    }

    #[test]
    fn only_errors_that_prove_inaction_are_rejections() {
        let compacted = Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
        assert_eq!(from_status(&compacted), Outcome::Refused(Refused::Compacted));
        for unclear in [
            Status::unavailable("etcdserver: leader changed"),
            Status::unavailable("etcdserver: request timed out"),
        ] {
            assert_eq!(from_status(&unclear), Outcome::Unknown);
        }
    }

    #[tokio::test]
    async fn refused_connections_count_as_rejected() {
        let client = Client::new(&crate::ports::free_address().expect("a port"));
        let sent = send(&client, &Request::Range(history::Range::default()), Duration::MAX).await;
        assert_eq!(
            from_status(&sent.expect_err("no server")),
            Outcome::Refused(Refused::Other("not connected".into()))
        );
    }
}
