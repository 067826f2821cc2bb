//! The client API over a member in this process, with the real state machine and the real watch hub.

#![allow(clippy::disallowed_methods, reason = "these tests run on tokio, and play the member")]

mod audit;
mod auth;
mod console;
mod grpc;
mod http;
mod lease;
mod limits;
mod local;
mod locks;
mod long_range;
mod members;
mod range_stream;
mod records;
mod snapshot;
mod transport;
mod v2;
mod websocket;
mod wire;
