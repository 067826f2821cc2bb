//! Every parser of external input, each behind a function that accepts any bytes. Parsers must return a value
//! or an error, and accepted values must survive encoding and decoding.

mod api;
mod cluster;
mod operator;
#[cfg(test)]
mod tests;

/// Parses arbitrary bytes and panics if an invariant is violated.
pub type Reader = fn(&[u8]);

/// Each name is also the name of a folder in `corpus`.
pub const READERS: [(&str, Reader); 12] = [
    ("message", cluster::message),
    ("command", cluster::command),
    ("log", cluster::log),
    ("state", cluster::state),
    ("snapshot", cluster::snapshot),
    ("etcd_log", cluster::etcd_log),
    ("http2", api::http2),
    ("txn", api::txn),
    ("json", api::json),
    ("address", api::address),
    ("flags", operator::flags),
    ("config", operator::config),
];
