//! The protocol between members, without sockets and timers. A member runs it over TCP or TLS, and the
//! simulator over its own network.

#![warn(missing_docs, clippy::missing_errors_doc)]

pub mod frame;
pub mod hello;
pub mod queue;
