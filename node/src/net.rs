//! Connections: of clients, between members, and TLS for both.

pub mod listen;
pub mod page;
pub(crate) mod resolve;
pub(crate) mod slots;
pub mod srv;
pub mod tls;
pub mod transport;
