//! Connections: of clients, between members, and TLS for both.

pub mod listen;
pub mod page;
pub(crate) mod slots;
pub mod srv;
pub mod tls;
pub mod transport;

use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

/// A connection with a member, without or with TLS.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;
