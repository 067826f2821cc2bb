//! The gRPC server (gRPC over HTTP/2), and the services, one file each. A service's file contains its RPCs as
//! methods of [`crate::service::Service`], which the JSON gateway calls too.
//!
//! An RPC passes `routes` (headers and limits), `requests` (messages from the body), `methods` (the table of
//! RPCs), its method, and `responses` (messages and status).

pub mod auth;
mod cluster;
pub mod convert;
mod election;
mod health;
mod in_order;
pub(crate) mod kv;
pub(crate) mod lease;
mod lock;
pub(crate) mod lock_queue;
pub(crate) mod maintenance;
mod methods;
pub mod quotas;
pub(crate) mod requests;
pub(crate) mod responses;
mod routes;
pub(crate) mod rpc_permit;
pub(crate) mod timeout;
pub(crate) mod watch;
pub(crate) mod watch_memory;

pub(crate) use methods::routes;
pub use responses::ResponseBody;
pub use routes::Routes;

/// Size of the prefix of a message: a flag for compression and the length (gRPC over HTTP/2,
/// "Length-Prefixed-Message").
pub(crate) const PREFIX_BYTES: usize = 5;
