//! The values that `quorate-config` parses from flags, and that `quorate-web` acts on. They have a package of their
//! own, so that Cargo can compile those two packages at the same time.

#![warn(missing_docs, clippy::missing_errors_doc)]

mod cors;
mod hosts;
mod sign_method;
pub mod url;
mod v2_access;

pub use cors::Cors;
pub use hosts::Hosts;
pub use sign_method::SignMethod;
pub use v2_access::V2Access;
