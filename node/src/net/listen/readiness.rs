//! Holds connections back until the member is ready. Only the console is served earlier, so that operators can
//! look at a member that has restarted without a quorum.

use super::relay::GRPC;
use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    sync::watch,
};

/// The beginnings of the console's requests. The API checks each request of such a connection again.
const CONSOLE: [&[u8]; 3] = [b"GET / ", b"GET /console", b"POST /console/"];
/// A waiting connection is read up to this size, to detect a client that has left.
const HELD_BYTES: usize = 4 << 10;

/// Whether the member serves clients. By default, it does.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readiness(pub Option<watch::Receiver<bool>>);

impl Readiness {
    pub fn is_ready(&self) -> bool {
        self.0.as_ref().is_none_or(|ready| *ready.borrow())
    }

    /// Waits until a connection that began with `seen` may be served, and returns all its bytes so far.
    /// Returns `None` if the client has left, or if it tries gRPC over HTTP/1.1: a proxy that has offered both
    /// protocols must connect again, to get HTTP/2.
    pub async fn admit(&self, seen: Bytes, io: &mut (impl AsyncRead + Unpin)) -> Option<Bytes> {
        let Some(mut ready) = self.0.clone() else { return Some(seen) };
        let mut seen = BytesMut::from(&seen[..]);
        while !CONSOLE.iter().any(|start| seen.starts_with(start)) {
            let has_room = seen.len() < HELD_BYTES;
            let is_over = tokio::select! {
                waited = ready.wait_for(|ready| *ready) => waited.is_ok().then_some(true)?,
                read = io.read_buf(&mut seen), if has_room => matches!(read, Ok(1..)).then_some(false)?,
            };
            if is_over {
                break;
            }
        }
        let is_grpc =
            seen.starts_with(b"POST ") && seen.windows(GRPC.len()).any(|part| part == GRPC.as_bytes());
        (!is_grpc).then(|| seen.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn only_the_console_is_admitted_before_the_member_is_ready() {
        let (ready, receiver) = watch::channel(false);
        let readiness = Readiness(Some(receiver));
        let (client, mut io) = tokio::io::duplex(64);
        let mut admit = |start: &'static str| readiness.admit(start.into(), &mut io).now_or_never();
        assert!(admit("POST /console/api/cluster").flatten().is_some());
        assert_eq!([admit("POST /v3/kv/range"), admit("PRI * HTTP/2.0")], [None, None]);
        ready.send_replace(true);
        assert_eq!(admit("PRI"), Some(Some(Bytes::from("PRI"))));
        assert_eq!(admit("POST /a HTTP/1.1\r\ncontent-type: application/grpc\r\n"), Some(None));
        ready.send_replace(false);
        drop(client);
        assert_eq!(admit("PRI"), Some(None));
    }
}
