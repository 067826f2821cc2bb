//! One member of a cluster on a real machine: its files, sockets and threads. `quorate-core` makes the
//! decisions.

#![warn(missing_docs, clippy::missing_errors_doc)]
// `println!` and `eprintln!` panic if the reader has closed the pipe.
#![deny(clippy::print_stdout, clippy::print_stderr)]
// Unit tests play the part of the member, so `clippy.toml` does not apply to them.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod accounts;
pub mod actors;
pub mod client;
pub mod clock;
pub mod import;
pub mod limits;
pub mod net;
pub mod password;
pub mod quota;
pub mod startup;
pub mod storage;
pub mod telemetry;

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
pub use quorate_web::url;

/// Logs the reason and ends the process, for errors after which the member can no longer guarantee durability
/// or consistency.
pub fn fatal(reason: &str) -> ! {
    tracing::error!(target: "quorate", error = reason, "this member stops");
    exit(1)
}

/// Ends the process after its last log lines.
fn exit(code: i32) -> ! {
    telemetry::logging::flush();
    std::process::exit(code)
}

/// Cryptographically random bytes.
///
/// # Panics
/// If the system provides none, because no secret can be kept then.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the system's random numbers");
    bytes
}

/// Returns the text of an error, followed by those of its sources, as `{:#}` does for [`anyhow::Error`].
#[must_use]
pub fn full_text(error: &(dyn std::error::Error + 'static)) -> String {
    anyhow::Chain::new(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
