//! Connections: of clients, between members, and TLS for both.

pub mod http_client;
pub mod listen;
pub mod page;
pub(crate) mod resolver;
pub(crate) mod slots;
pub mod srv;
pub mod tls;
pub mod transport;

use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

/// A connection with a member or a bucket, without or with TLS.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A socket for both IP versions reports an IPv4 client as `::ffff:a.b.c.d`. This returns the IPv4 address.
fn canonical(mut address: std::net::SocketAddr) -> std::net::SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}
