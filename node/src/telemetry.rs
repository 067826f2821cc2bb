//! Output for operators: the process log, the audit log, and metrics of the process.

pub mod audit_file;
pub mod client_events;
pub mod durations;
pub mod log_file;
pub mod logging;
pub mod process_metrics;
pub mod slow_syncs;
pub mod spans;
pub mod threads;
pub mod throttle;

use std::{io, path::PathBuf};

/// An output for operators cannot be opened.
#[derive(Debug, thiserror::Error)]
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
