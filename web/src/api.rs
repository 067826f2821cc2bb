//! The interfaces that clients and operators call.

mod auth_enable;
pub(crate) mod console;
pub mod grpc;
pub(crate) mod http;
pub(crate) mod ops;
pub(crate) mod v2;
