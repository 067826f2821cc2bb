//! The process log: one JSON object per line with the keys of etcd, or lines for people with
//! `--log-format=console` and for a member without settings on a terminal.

use crate::{
    clock::local_time,
    telemetry::{TelemetryError, log_file::LogFile, log_queue::LogQueue, member_names::MEMBER_NAMES},
};
use quorate_config::{LogFormat, LogOutput, LogSettings, parse_level};
use serde_json::{Map, Value};
use std::{
    fmt, fs, io,
    io::{IsTerminal, Write},
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Duration,
};
use time::{OffsetDateTime, macros::format_description};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    fmt::{FmtContext, FormatEvent, FormatFields, format::Writer},
    layer::SubscriberExt,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt,
};

/// Starts logging for the whole process.
///
/// # Errors
/// A log file that cannot be opened, or a second call.
pub fn start(settings: &LogSettings) -> Result<(), TelemetryError> {
    let sink = Sink::open(settings)?;
    let _ = SINK.set(Arc::clone(&sink));
    let to_terminal = settings.outputs == [LogOutput::Stderr] && io::stderr().is_terminal();
    let has_colours = to_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let (filter, handle) = reload::Layer::new(filter_of(settings.level));
    let set = move |level| handle.reload(filter_of(level));
    let _ = LEVEL.set((Mutex::new(settings.level), Box::new(set)));
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(sink).with_ansi(has_colours);
    registry.with(layer.event_format(Lines(settings.format))).try_init().map_err(TelemetryError::Subscriber)
}

static SINK: OnceLock<Arc<Sink>> = OnceLock::new();

fn outputs() -> impl Iterator<Item = &'static Arc<LogQueue>> {
    SINK.get().into_iter().flat_map(|sink| &sink.0)
}

/// Writes the last lines before the process ends. Returns false if an output is blocked.
pub fn flush() -> bool {
    const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
    outputs().filter(|output| !output.flush(FLUSH_TIMEOUT.saturating_sub(output.blocked_for()))).count() == 0
}

/// How long an output has been blocked.
pub(crate) fn blocked_for() -> Duration {
    outputs().map(|output| output.blocked_for()).max().unwrap_or_default()
}

/// Adds text that is no log line.
pub(crate) fn print(text: &str) {
    outputs().for_each(|output| output.push(text.as_bytes()));
}

/// The current level, and the function that changes the filter. Like the log itself, there is one for the
/// process.
static LEVEL: OnceLock<(Mutex<Level>, SetFilter)> = OnceLock::new();

type SetFilter = Box<dyn Fn(Level) -> Result<(), reload::Error> + Send + Sync>;

/// Libraries log warnings and errors only.
fn filter_of(level: Level) -> Targets {
    let level = LevelFilter::from_level(level);
    let targets = Targets::new().with_default(level.min(Level::WARN.into())).with_target("quorate", level);
    // The resolver would repeat its warnings about the files in /etc for each lookup.
    targets.with_target("hickory", LevelFilter::OFF)
}

/// The log level of the process, as in `--log-level`.
#[must_use]
pub fn level() -> &'static str {
    LEVEL.get().map_or("info", |(level, _)| level_name(*level.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// Changes the log level of the process until it ends.
///
/// # Errors
/// A name that is no level.
pub fn set_level(name: &str) -> Result<(), String> {
    let level = parse_level(name)?;
    let (current, set_filter) = LEVEL.get().ok_or("the log has not started")?;
    let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
    let log = || {
        tracing::info!(
            target: "quorate", log_level = level_name(level), previous_log_level = level_name(*current),
            "changed the log level until the next start"
        );
    };
    // The line is written at the more verbose of the two levels.
    if level < *current {
        log();
    }
    set_filter(level).map_err(|error| error.to_string())?;
    if level >= *current {
        log();
    }
    *current = level;
    Ok(())
}

/// The outputs of the log. Each line is written with one call.
#[derive(Debug)]
struct Sink(Vec<Arc<LogQueue>>);

impl Sink {
    fn open(settings: &LogSettings) -> Result<Arc<Self>, TelemetryError> {
        let open_file = |path: &PathBuf| match settings.rotation {
            Some(rotation) => {
                let mut file = LogFile::open(path, rotation)?;
                LogQueue::start(move |line| file.write(line))
            }
            None => {
                let mut file = fs::File::options().create(true).append(true).open(path)?;
                LogQueue::start(move |line| file.write_all(line))
            }
        };
        let open = |output: &LogOutput| {
            let (name, opened) = match output {
                LogOutput::Stderr => ("stderr".into(), LogQueue::start(|line| io::stderr().write_all(line))),
                LogOutput::Stdout => ("stdout".into(), LogQueue::start(|line| io::stdout().write_all(line))),
                LogOutput::File(path) => (path.clone(), open_file(path)),
            };
            opened.map_err(|error| TelemetryError::LogOutput(name, error))
        };
        Ok(Arc::new(Self(settings.outputs.iter().map(open).collect::<Result<_, _>>()?)))
    }
}

impl Write for &Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.iter().for_each(|output| output.push(line));
        Ok(line.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

const fn level_name(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    }
}

/// Escapes control characters, so that text from clients cannot forge lines or control a terminal.
fn without_controls(text: &str) -> String {
    let escape = |character: char| {
        if character.is_control() { character.escape_default().to_string() } else { character.into() }
    };
    text.chars().map(escape).collect()
}

/// Has microseconds, and the time zone in the format of etcd.
fn timestamp(time: OffsetDateTime) -> String {
    let format = format_description!(
        "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]\
         [offset_hour sign:mandatory][offset_minute]"
    );
    let text = time.format(format).unwrap_or_default();
    match text.strip_suffix("+0000") {
        Some(utc) => format!("{utc}Z"),
        None => text,
    }
}

fn caller(event: &Event<'_>, fields: &Fields) -> String {
    let metadata = event.metadata();
    match (&fields.logged_by, metadata.module_path()) {
        (Some(module), _) => module.clone(),
        (None, Some(module)) => place(module, metadata.file().zip(metadata.line())),
        (None, None) => metadata.target().to_owned(),
    }
}

/// The origin of an event: file and line for this program, the module for libraries. The source paths of
/// libraries on the build machine would not help.
fn place(module: &str, source: Option<(&str, u32)>) -> String {
    match source.filter(|_| module.starts_with("quorate")) {
        Some((file, line)) => format!("{}:{line}", file.rsplit_once("src/").map_or(file, |(_, short)| short)),
        None => module.to_owned(),
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    /// The module that logged through the `log` crate. The metadata of the event lacks it.
    logged_by: Option<String>,
    others: Map<String, Value>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            value.clone_into(&mut self.message);
        } else if field.name().starts_with(LOG_CRATE) {
            if field.name() == "log.target" {
                self.logged_by = Some(value.to_owned());
            }
        } else {
            self.others.insert(key(field), value.into());
        }
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.insert(key(field), value.into());
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        if field.name().starts_with(LOG_CRATE) {
            return;
        }
        self.others.insert(key(field), value.into());
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.others.insert(key(field), value.into());
    }
}

/// Prefix of the fields that the bridge from the `log` crate adds. [`caller`] contains their information.
const LOG_CRATE: &str = "log.";

/// The field name as in the logs of etcd.
fn key(field: &Field) -> String {
    field.name().replace('_', "-")
}

/// Writes each event as one line in this format.
struct Lines(LogFormat);

impl<S: Subscriber + for<'a> LookupSpan<'a>, N: for<'a> FormatFields<'a> + 'static> FormatEvent<S, N>
    for Lines
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut fields = Fields::default();
        event.record(&mut fields);
        fields.others = MEMBER_NAMES.add_to(&fields.message, fields.others);
        let level = level_name(*event.metadata().level());
        let now = local_time();
        match self.0 {
            LogFormat::Json => write_json(out, level, &timestamp(now), &caller(event, &fields), &fields),
            LogFormat::Console => write_console(out, level, &timestamp(now), &fields),
            LogFormat::Terminal => {
                let (hour, minute, second) = now.to_hms();
                write_console(out, level, &format!("{hour:02}:{minute:02}:{second:02}"), &fields)
            }
        }
    }
}

fn write_json(mut out: Writer<'_>, level: &str, time: &str, caller: &str, fields: &Fields) -> fmt::Result {
    let string = |text: &str| Value::from(text).to_string();
    let caller = string(caller);
    let message = string(&fields.message);
    write!(out, r#"{{"level":"{level}","ts":"{time}","caller":{caller},"msg":{message}"#)?;
    for (name, value) in &fields.others {
        write!(out, ",{}:{value}", string(name))?;
    }
    writeln!(out, "}}")
}

fn write_console(mut out: Writer<'_>, level: &str, time: &str, fields: &Fields) -> fmt::Result {
    let (on, off) = match (out.has_ansi_escapes(), level) {
        (true, "error") => ("\x1b[31m", "\x1b[0m"),
        (true, "warn") => ("\x1b[33m", "\x1b[0m"),
        (true, _) => ("\x1b[2m", "\x1b[0m"),
        (false, _) => ("", ""),
    };
    write!(out, "{time}  {on}{level}{off}  {}", without_controls(&fields.message))?;
    for (name, value) in &fields.others {
        let value = value.as_str().map_or_else(|| value.to_string(), without_controls);
        write!(out, "  {on}{name}={off}{value}")?;
    }
    writeln!(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use time::macros::datetime;

    fn to_file(path: &Path) -> LogSettings {
        LogSettings {
            level: Level::INFO,
            format: LogFormat::Json,
            outputs: vec![LogOutput::File(path.into())],
            rotation: None,
        }
    }

    fn line_of(settings: &LogSettings, log: impl FnOnce()) -> String {
        let sink = Sink::open(settings).unwrap();
        let layer = tracing_subscriber::fmt::layer().with_writer(Arc::clone(&sink)).with_ansi(false);
        let registry = tracing_subscriber::registry();
        tracing::subscriber::with_default(registry.with(layer.event_format(Lines(settings.format))), log);
        assert!(sink.0[0].flush(Duration::from_secs(60)));
        let LogOutput::File(path) = &settings.outputs[0] else { panic!("the test logs to a file") };
        fs::read_to_string(path).unwrap()
    }

    #[test]
    fn log_lines_are_json_with_the_keys_of_etcd() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let settings = to_file(file.path());
        let line =
            line_of(&settings, || tracing::info!(remote_addr = "127.0.0.1:1", size = 7, "say \"hi\"\n"));
        assert_eq!(line.lines().count(), 1);
        let parsed: Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&parsed["level"], &parsed["msg"]), (&Value::from("info"), &Value::from("say \"hi\"\n")));
        assert_eq!((&parsed["remote-addr"], &parsed["size"]), (&Value::from("127.0.0.1:1"), &Value::from(7)));
        assert!(parsed["caller"].as_str().unwrap().starts_with("telemetry/logging.rs:"), "{line}");
        let ts = parsed["ts"].as_str().unwrap();
        assert_eq!(&ts[10..11], "T");
        assert_eq!(ts.find('.'), Some(19), "{ts}");
        assert!(line.starts_with("{\"level\":"), "{line}");
    }

    #[test]
    fn timestamps_have_the_time_zone_as_in_etcd() {
        assert_eq!(timestamp(datetime!(2026-01-02 03:04:05.06 UTC)), "2026-01-02T03:04:05.060000Z");
        assert_eq!(timestamp(datetime!(2026-01-02 15:04:05 -03:30)), "2026-01-02T15:04:05.000000-0330");
    }

    #[test]
    fn field_values_cannot_forge_console_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let settings = LogSettings { format: LogFormat::Console, ..to_file(file.path()) };
        let line = line_of(&settings, || {
            tracing::info!(user = "ann\n2026-01-01  error  \u{1b}[2Jgone", "login\rfailed")
        });
        assert!(
            line.ends_with("  info  login\\rfailed  user=ann\\n2026-01-01  error  \\u{1b}[2Jgone\n"),
            "{line}"
        );
        assert_eq!(line.lines().count(), 1);
    }

    #[test]
    fn log_lines_of_libraries_name_the_module() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let settings = to_file(file.path());
        let lines = line_of(&settings, || {
            // First as the macros of tracing log, then as the bridge from the `log` crate does.
            tracing::warn!("from here");
            tracing::warn!(
                {
                    log.target = "fjall::journal", log.module_path = "fjall::journal",
                    log.file = "/builds/registry/fjall/mod.rs", log.line = 7_u64
                },
                "a journal is old"
            );
        });
        let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(lines[0]["caller"].as_str().unwrap().starts_with("telemetry/logging.rs:"), "{}", lines[0]);
        assert_eq!(lines[1]["caller"], "fjall::journal");
        let keys: Vec<&String> = lines[1].as_object().unwrap().keys().collect();
        assert_eq!(keys, ["level", "ts", "caller", "msg"]);
        assert_eq!(place("h2::proto", Some(("/builds/registry/h2/src/proto/mod.rs", 7))), "h2::proto");
        assert_eq!(place("quorate_node::startup", Some(("/builds/node/src/startup.rs", 7))), "startup.rs:7");
    }

    #[test]
    fn the_error_of_an_unusable_log_file_names_the_path() {
        let error = Sink::open(&to_file("/nonexistent/x.log".as_ref())).unwrap_err().to_string();
        assert!(error.contains("/nonexistent/x.log") && error.contains("--log-outputs"), "{error}");
    }
}
