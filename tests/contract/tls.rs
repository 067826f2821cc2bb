//! TLS between clients and members: accepted and rejected certificates, and the logged reasons.

mod clients;
mod members;

use anyhow::Result;
use harness::authority::{Authority, Pair};

/// A request that reads the key `k` through the JSON gateway.
const JSON_RANGE: &[u8] = b"POST /v3/kv/range HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                            content-length: 14\r\n\r\n{\"key\":\"aw==\"}";
/// The serial number of the certificates that claims revoke.
const REVOKED: u64 = 7;

/// Reasons for rejections, in the words of etcd and of Quorate.
const UNKNOWN: [&str; 2] = ["unknown authority"; 2];
const EXPIRED: [&str; 2] = ["has expired", "certificate expired"];
const NOT_ALLOWED: [&str; 2] = ["client certificate authentication failed"; 2];

/// Issues a certificate for the common name `expired`.
fn issue_expired(authority: &Authority) -> Result<Pair> {
    authority.issue_with("expired", |params| {
        params.not_before = rcgen::date_time_ymd(2001, 1, 1);
        params.not_after = rcgen::date_time_ymd(2002, 1, 1);
    })
}

/// Issues a certificate for the common name `leaving`, with the serial number [`REVOKED`].
fn issue_leaving(authority: &Authority) -> Result<Pair> {
    authority.issue_with("leaving", |params| params.serial_number = Some(REVOKED.into()))
}
