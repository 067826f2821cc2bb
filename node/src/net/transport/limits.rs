//! The limits that both ends of a connection between members share.

use std::time::Duration;

/// Time for the TLS handshake of an accepted connection, and again for its first message. A member allows two
/// election timeouts if that is longer.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a hello or its reply.
pub(crate) const HELLO_BYTES: usize = 4 << 10;
/// Maximum size of the head of an HTTP request or response.
pub(crate) const PEER_HEAD_BYTES: usize = 32 << 10;
/// An attempt to connect gets two election timeouts. Each late attempt doubles that time, up to this.
pub(crate) const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(32);
/// Time to answer a request for the members. A quorum may have to be asked, and a leader to be elected before
/// that.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection is closed after this many election timeouts without progress: nothing arrives, sent data is not
/// acknowledged, or no more data can be sent. The peer is dialled again from then on. So a new connection is ready
/// when the network recovers, while TCP would retransmit on the old connection only after minutes.
pub(crate) const SILENCES_MAX: u32 = 5;
