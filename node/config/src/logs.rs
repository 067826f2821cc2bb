//! The flags for the process log, the audit log, metrics and tracing.

use super::{
    flags::SECRET,
    given::Given,
    notation::{Urls, ValueError, duration, listen_urls, one_of},
};
use anyhow::{Result, ensure};
use clap::Args;
use quorate_options::url::Url;
use serde_json::Value;
use std::{path::PathBuf, time::Duration};
use tracing::Level;

/// The value of `--distributed-tracing-sampling-rate` that samples all requests.
pub const MILLION: u32 = 1_000_000;
const LOG_ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;
const AUDIT_ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 10, "localtime": false, "compress": false}"#;

#[derive(Args)]
pub(super) struct LogFlags {
    /// Lowest level to log: debug, info, warn, error, panic or fatal
    #[arg(long, default_value = "info", value_parser = level)]
    pub log_level: Level,
    /// Format of the log: json, or console for people. On a terminal, a member without any flag or ETCD_
    /// variable logs for people
    #[arg(long, default_value = "json", value_parser = format)]
    pub log_format: LogFormat,
    /// Destinations of the log, comma separated: default (stderr), stderr, stdout or paths of files
    #[arg(long, default_value = "default")]
    pub log_outputs: String,
    /// Rotate the log file according to --log-rotation-config-json
    #[arg(long)]
    pub enable_log_rotation: bool,
    /// Rotation of the log file: maximum size in MB (maxsize), maximum age of old files in days (maxage) and
    /// their number (maxbackups), 0 being unlimited; local time in their names (localtime); gzip (compress)
    #[arg(long, default_value = LOG_ROTATION)]
    pub log_rotation_config_json: String,
    /// File for the audit log: changes, logins and denied requests, one JSON object per line, without values
    #[arg(long)]
    pub audit_log: Option<PathBuf>,
    /// Also record reads in the audit log
    #[arg(long)]
    pub audit_log_reads: bool,
    /// Rotation of the audit log, in the format of --log-rotation-config-json
    #[arg(long, default_value = AUDIT_ROTATION, value_parser = rotation)]
    pub audit_log_rotation_config_json: LogRotation,
    /// Log requests that take longer
    #[arg(long, default_value = "300ms", value_parser = duration)]
    pub warning_unary_request_duration: Duration,
    /// Log requests if applying the change or reading the data takes longer
    #[arg(long, default_value = "100ms", value_parser = duration)]
    pub warning_apply_duration: Duration,
    /// Metrics to collect: basic, or extensive, which adds the duration of each RPC
    #[arg(long, default_value = "basic")]
    pub metrics: String,
    /// Additional URLs to serve /metrics and health checks on, comma separated
    #[arg(long, value_parser = listen_urls)]
    pub listen_metrics_urls: Option<Urls>,
    /// Accepted for compatibility: "zap" and "capnslog" give the same log
    #[arg(long, default_value = "zap", value_parser = one_of(&["zap", "capnslog"]))]
    pub logger: String,
}

#[derive(Args)]
pub(super) struct TracingFlags {
    /// Send a span for each sampled request to an OpenTelemetry collector
    #[arg(long)]
    pub enable_distributed_tracing: bool,
    #[command(flatten)]
    pub spans: SpanSettings,
}

/// Tracing with OpenTelemetry.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct SpanSettings {
    /// Host and port of the collector, which receives OTLP over gRPC without TLS
    #[arg(id = "distributed-tracing-address", long, default_value = "localhost:4317")]
    #[arg(value_parser = collector)]
    pub address: String,
    /// Name of the service in spans (service.name), equal on all members
    #[arg(id = "distributed-tracing-service-name", long, default_value = "etcd")]
    pub service_name: String,
    /// Name of this member in spans (service.instance.id), different for each member
    #[arg(id = "distributed-tracing-instance-id", long, default_value = "", value_name = SECRET)]
    pub instance_id: String,
    /// Requests to trace out of a million. Requests that belong to a traced operation of their client are
    /// always traced
    #[arg(id = "distributed-tracing-sampling-rate", long, default_value = "0", value_parser = sampling_rate)]
    pub sampling_rate: u32,
}

/// `--log-format`. All formats have one line for each event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// The default, even on a terminal, because programs may read the log through a terminal.
    Json,
    /// For people, with colours on a terminal.
    Console,
    /// As `Console`, with short times and a banner. No flag selects it: it is the format of a member on a
    /// terminal without any flag or `ETCD_` variable.
    Terminal,
}

/// One item of `--log-outputs`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogOutput {
    /// Also selected by `default` and `systemd/journal`.
    Stderr,
    /// Never has colours.
    Stdout,
    /// Created if it is missing. Lines are appended.
    File(PathBuf),
}

/// The process log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSettings {
    /// The level at the start. Libraries log at most warnings and errors.
    pub level: Level,
    /// Equal for all outputs.
    pub format: LogFormat,
    /// At least one. Each receives all lines.
    pub outputs: Vec<LogOutput>,
    /// The rotation of the one file among the outputs.
    pub rotation: Option<LogRotation>,
}

/// Rotation of a log file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogRotation {
    /// Maximum size of a file. A longer line gets a file of its own.
    pub file_bytes: u64,
    /// Days after which old files are deleted; `None` keeps them forever.
    pub days: Option<u64>,
    /// Maximum number of old files; `None` is unlimited.
    pub files: Option<usize>,
    /// The names of old files contain the local time instead of UTC.
    pub local_time: bool,
    /// Old files are compressed with gzip.
    pub compress: bool,
}

/// The audit log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditSettings {
    /// The current file. Rotated files are in the same folder.
    pub path: PathBuf,
    /// Reads are recorded, too.
    pub reads: bool,
    /// Unlike the process log, the audit log is always rotated.
    pub rotation: LogRotation,
}

impl LogFlags {
    pub fn settings(&self, given: &Given) -> Result<LogSettings> {
        let text = &self.log_outputs;
        let outputs: Vec<LogOutput> = text.split(',').map(output).collect();
        ensure!(
            outputs.len() == 1 || text.split(',').all(|output| output != "default"),
            "multi logoutput for \"default\" is not supported yet (--log-outputs={text})"
        );
        let files = outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count();
        ensure!(
            !self.enable_log_rotation || files == 1 || (files == 0 && outputs.len() > 1),
            "--log-outputs requires a single file path when --enable-log-rotation is set \
             (--log-outputs={text})"
        );
        // As in etcd, the settings of a disabled rotation may be invalid.
        let rotation = self.enable_log_rotation.then(|| rotation(&self.log_rotation_config_json)).transpose();
        let rotation = rotation.map_err(|error| given.reject("log-rotation-config-json", &error))?;
        Ok(LogSettings { level: self.log_level, format: self.log_format, outputs, rotation })
    }

    pub fn audit(&self) -> Option<AuditSettings> {
        let reads = self.audit_log_reads;
        let rotation = self.audit_log_rotation_config_json;
        Some(AuditSettings { path: self.audit_log.clone()?, reads, rotation })
    }
}

fn level(text: &str) -> Result<Level, ValueError> {
    let name = if text.is_empty() { "info" } else { text };
    parse_level(name).map_err(ValueError::Verbatim)
}

/// Accepts the values of `--log-level`, in any case, and the names that etcd 3.4 had for levels.
///
/// # Errors
/// Another name. The text lists the levels.
pub fn parse_level(name: &str) -> Result<Level, String> {
    Ok(match name.to_ascii_lowercase().as_str() {
        "debug" | "trace" => Level::DEBUG,
        "info" | "notice" => Level::INFO,
        "warn" | "warning" => Level::WARN,
        "error" | "dpanic" | "panic" | "fatal" | "critical" => Level::ERROR,
        _ => {
            return Err(format!(
                "unrecognized level: {name:?} (--log-level takes debug, info, warn, error, panic, fatal)"
            ));
        }
    })
}

fn format(text: &str) -> Result<LogFormat, ValueError> {
    match text {
        "json" | "" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        _ => Err(ValueError::Verbatim(format!(
            "unknown log format {text:?} (--log-format takes json, console)"
        ))),
    }
}

fn output(text: &str) -> LogOutput {
    match text {
        // systemd sends the standard error of a service to its journal.
        "default" | "stderr" | "systemd/journal" => LogOutput::Stderr,
        "stdout" => LogOutput::Stdout,
        path => LogOutput::File(PathBuf::from(path)),
    }
}

fn rotation(text: &str) -> Result<LogRotation, ValueError> {
    const FILE_MB: u64 = 100;
    let settings = serde_json::from_str(text).map_err(|error| {
        ValueError::Unusable(format!("improperly formatted log rotation config: {error}"))
    })?;
    let invalid = |why: String| ValueError::Unusable(format!("invalid log rotation config: {why}"));
    let Value::Object(settings) = settings else {
        return Err(invalid(format!("expected a JSON object, found {settings}")));
    };
    let mut rotation = LogRotation {
        file_bytes: FILE_MB << 20,
        days: None,
        files: None,
        local_time: false,
        compress: false,
    };
    for (setting, value) in settings.iter().filter(|(_, value)| !value.is_null()) {
        let expected = |kind| invalid(format!("{setting} must be {kind}, not {value}"));
        // For each numeric setting, 0 selects the default.
        let number = value.as_u64().map(|number| (number > 0).then_some(number));
        let number = number.ok_or_else(|| expected("a number of at least 0"));
        let switch = value.as_bool().ok_or_else(|| expected("true or false"));
        match setting.to_lowercase().as_str() {
            "maxsize" => rotation.file_bytes = number?.unwrap_or(FILE_MB).saturating_mul(1 << 20),
            "maxage" => rotation.days = number?,
            "maxbackups" => rotation.files = number?.and_then(|files| files.try_into().ok()),
            "localtime" => rotation.local_time = switch?,
            "compress" => rotation.compress = switch?,
            _ => {}
        }
    }
    Ok(rotation)
}

fn collector(text: &str) -> Result<String, ValueError> {
    let address = text.trim_start_matches("http://");
    Url::parse(&format!("http://{address}")).map_err(ValueError::Invalid)?;
    Ok(address.to_owned())
}

fn sampling_rate(text: &str) -> Result<u32, ValueError> {
    match text.parse().map_err(|_| ValueError::Syntax)? {
        rate @ ..=MILLION => Ok(rate),
        _ => Err(ValueError::Invalid(format!("must be from 0 to {MILLION}"))),
    }
}
