//! Sends the operations of a history over gRPC.

use crate::client::Channel;
use quorate_checker::history::{Outcome, Refused, Request, Response};
use quorate_messages::{
    from_delete, from_put, from_range, from_txn, state_error, to_delete, to_put, to_range, to_txn,
};
pub use quorate_messages::{from_event, revision_of};
use quorate_web::proto::etcdserverpb::{CompactionRequest, kv_client::KvClient};
use tonic::Status;

/// Sends one operation and returns its outcome.
pub async fn send(client: &mut KvClient<Channel>, request: &Request) -> Outcome {
    let response = match request {
        Request::Range(range) => client.range(to_range(range)).await.map(|r| from_range(r.into_inner())),
        Request::Put(put) => client.put(to_put(put)).await.map(|r| from_put(r.into_inner())),
        Request::DeleteRange(delete) => {
            client.delete_range(to_delete(delete)).await.map(|r| from_delete(r.into_inner()))
        }
        Request::Txn(txn) => client.txn(to_txn(txn)).await.map(|r| from_txn(r.into_inner())),
        Request::Compact { revision } => client
            .compact(CompactionRequest { revision: *revision, physical: false })
            .await
            .map(|r| Response::Compact { revision: revision_of(r.into_inner().header.as_ref()) }),
        Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. }
        | Request::LeaseKeepAlive { .. }
        | Request::LeaseTimeToLive { .. } => {
            unreachable!("no client of these asks for leases")
        }
        Request::Watch(_) => unreachable!("watches have streams of their own"),
    };
    match response {
        Ok(response) => Outcome::Ok { response },
        Err(status) => from_status(&status),
    }
}

/// Only errors that prove that nothing was done count as rejections.
fn from_status(status: &Status) -> Outcome {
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
        let client = crate::client::Client::new(&crate::ports::free_address().expect("a port"));
        let outcome = send(&mut client.kv(), &Request::Range(history::Range::default())).await;
        assert_eq!(outcome, Outcome::Refused(Refused::Other("not connected".into())));
    }
}
