//! Output for operators: the process log, the audit log, and metrics of the process.

pub(crate) mod audit_file;
pub(crate) mod client_events;
pub(crate) mod durations;
pub(crate) mod log_file;
pub(crate) mod log_queue;
pub mod logging;
pub(crate) mod member_names;
pub mod process_metrics;
pub(crate) mod slow_syncs;
pub(crate) mod spans;
pub(crate) mod threads;
pub(crate) mod throttle;

use std::{io, path::PathBuf};

/// An output for operators cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The file of `--audit-log` cannot be opened.
    #[error("cannot open the audit log {0}: {1} (--audit-log)")]
    AuditLog(PathBuf, io::Error),
    /// No exporter of spans can be built for this address.
    #[error("{1} (--distributed-tracing-address={0})")]
    Exporter(String, String),
    /// A file of `--log-outputs` cannot be opened.
    #[error("cannot open log output {0}: {1} (--log-outputs)")]
    LogOutput(PathBuf, io::Error),
    /// The process already has a logger.
    #[error(transparent)]
    Subscriber(tracing_subscriber::util::TryInitError),
}
