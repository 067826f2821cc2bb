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
#[expect(missing_docs, reason = "the error texts describe the variants")]
pub enum TelemetryError {
    #[error("cannot open the audit log {0}: {1} (--audit-log)")]
    AuditLog(PathBuf, io::Error),
    #[error("{1} (--distributed-tracing-address={0})")]
    Exporter(String, opentelemetry_otlp::ExporterBuildError),
    #[error("cannot open log output {0}: {1} (--log-outputs)")]
    LogOutput(PathBuf, io::Error),
    #[error(transparent)]
    Subscriber(tracing_subscriber::util::TryInitError),
}
