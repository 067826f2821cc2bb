//! Suites for TLS and for encrypted data directories.

pub mod encryption;
pub mod secure;
