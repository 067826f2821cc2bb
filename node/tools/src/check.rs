//! `quorate check`: verifies the data directory of a stopped member without changing it.

use crate::{
    offline::{
        Source,
        inspect::inspect,
        report::{LogReport, Report, StateReport},
    },
    output::{Format, Outcome, json, print, report, yaml},
};
use anyhow::Result;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quorate_web::size_text;
use std::{cell::Cell, fmt::Write as _, path::PathBuf, process::ExitCode};

/// The directory cannot be checked.
const CANNOT_CHECK: u8 = 2;

#[derive(Args, Debug)]
#[command(after_help = "Exit code: 0 no damage, 1 damage was found, 2 the directory cannot be checked.\n\
    To measure a running cluster, see `quorate check perf --help`.")]
pub struct Options {
    /// Data directory of a stopped member of Quorate or etcd
    #[arg(value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// Directory of the write-ahead log, if the member runs with --wal-dir
    #[arg(long, value_name = "DIRECTORY")]
    wal_dir: Option<PathBuf>,
    /// File with the master keys, if the member runs with --encryption-key-file
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Output format. `quorate recover` on another machine reads the JSON
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = Format::Table)]
    write_out: Format,
}

pub fn run(options: &Options) -> Outcome {
    let source = Source {
        root: &options.data_dir,
        wal: options.wal_dir.as_deref(),
        encryption_key_file: options.encryption_key_file.as_deref(),
    };
    let found = match read(&source) {
        Ok(found) => found,
        Err(error) => {
            report(format_args!("{error:#}"));
            return Ok(ExitCode::from(CANNOT_CHECK));
        }
    };
    print(&match options.write_out {
        Format::Table => show(&found),
        Format::Json => json(&found)?,
        Format::Yaml => yaml(&found)?,
    })?;
    Ok(if found.is_damaged() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Reads a data directory and shows the progress on standard error.
pub fn read(source: &Source<'_>) -> Result<Report> {
    let bar = ProgressBar::new_spinner();
    let style = ProgressStyle::with_template("checking the {msg}: {bytes} ({bytes_per_sec})");
    bar.set_style(style.expect("a valid template"));
    let part = Cell::new("");
    let found = inspect(source, &|reading, bytes| {
        if part.replace(reading) != reading {
            bar.reset();
            bar.set_message(reading);
        }
        bar.inc(bytes as u64);
    });
    bar.finish_and_clear();
    found
}

fn show(found: &Report) -> String {
    let Report { directory, log, state, .. } = found;
    let mut text = format!("{}: ", directory.display());
    if found.member_id.is_empty() {
        text += &format!("data of {}\n", found.format);
    } else {
        let encrypted = if found.is_encrypted { ", encrypted" } else { "" };
        let name = if found.name.is_empty() { String::new() } else { format!(" ({})", found.name) };
        text += &format!(
            "member {}{name} of cluster {}, data of {}{encrypted}\n",
            found.member_id, found.cluster_id, found.format
        );
    }
    if log.last_index > 0 {
        let written = log.last_write.as_ref().map(|at| format!(", last written at {at}")).unwrap_or_default();
        let LogReport { segments, last_index, last_term, .. } = log;
        let _ = write!(text, "log: {segments} files, {}; ", size_text(log.disk_bytes));
        let _ = writeln!(text, "the last entry is {last_index} of term {last_term}{written}");
    }
    if state.revision > 0 {
        let StateReport { applied_index, revision, rows, leases, .. } = state;
        let _ = write!(text, "state: {}; entry {applied_index} applied, ", size_text(state.disk_bytes));
        let _ = writeln!(text, "revision {revision}, {rows} rows, {leases} leases");
    }
    for finding in &found.findings {
        let _ = writeln!(text, "{}: {}", finding.severity, finding.text);
    }
    text + if found.is_damaged() { "damage was found\n" } else { "no damage was found\n" }
}
