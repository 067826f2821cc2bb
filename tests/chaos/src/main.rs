//! Checks a cluster from the outside: see docs/guides/chaos.md.
//!
//! - [`options`]: the command line
//! - [`clients`]: the workloads, which record a history
//! - [`endpoints`]: a run against a cluster of the user
//! - [`testbed`], [`fault`], [`nemesis`]: own members, their faults, and a run with both
//! - [`program`]: a program of the user, under the same faults
//! - [`jepsen`]: histories in the formats of Jepsen
//! - [`verdict`], [`report`]: the check of a history, and its page

mod clients;
mod endpoints;
mod fault;
mod jepsen;
mod nemesis;
mod options;
mod program;
mod report;
mod testbed;
mod verdict;

use anstream::{eprintln, println};
use anyhow::{Context as _, Result, ensure};
use clap::Parser as _;
use encoding_rs_io::DecodeReaderBytesBuilder;
use jepsen::Reading;
use options::{Check, Command, Options};
use quorate_checker::{BUDGET, Saved};
use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read as _},
    path::{Path, PathBuf},
    process::ExitCode,
};
use tokio::signal::unix::{SignalKind, signal};
use verdict::{Exit, Verdict};

/// The check keeps a whole history in memory.
const HISTORY_BYTES_MAX: u64 = 4 << 30;
/// Jepsen's formats need several times their size.
const JEPSEN_BYTES_MAX: u64 = 256 << 20;

fn main() -> ExitCode {
    let options = Options::parse();
    let exit = match &options.command {
        Some(Command::Check(check)) => check_files(check),
        None => run(&options),
    };
    ExitCode::from(exit.unwrap_or_else(report_error).code())
}

fn report_error(error: anyhow::Error) -> Exit {
    eprintln!("error: {error:#}");
    Exit::BadInput
}

fn run(options: &Options) -> Result<Exit> {
    let folder =
        options.output.clone().unwrap_or_else(|| PathBuf::from(format!("target/chaos/{}", options.seed)));
    let [history, page] = ["history.jsonl", "report.html"].map(|name| folder.join(name));
    // A folder that cannot be written must not cost a whole run, and no older report may remain.
    let file =
        fs::create_dir_all(&folder).and_then(|()| File::create(&page)).and_then(|_| File::create(&history));
    let file =
        file.with_context(|| format!("cannot write to {}; choose another --output", folder.display()))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (saved, program_exit) = if options.endpoints.is_empty() {
        runtime.block_on(Box::pin(nemesis::run(options, &folder)))?
    } else {
        (runtime.block_on(Box::pin(endpoints::run(options)))?, None)
    };
    quorate_checker::export(&saved.records, saved.store, &[], &mut BufWriter::new(file))
        .with_context(|| format!("cannot write {}", history.display()))?;
    // The handlers of the run stay installed, so a signal would no longer end a long check.
    std::thread::spawn(move || {
        if let Ok(interruption) = runtime.block_on(async { interruption() }) {
            runtime.block_on(interruption);
            std::process::exit(Exit::Undecided.code().into());
        }
    });
    eprintln!("checking {}", history.display());
    let verdict = Verdict::of(&saved, BUDGET);
    println!("{verdict}");
    write_report(&page, &options.describe(), &saved, &verdict)?;
    let Some(program_exit) = program_exit else { return Ok(verdict.exit()) };
    if program_exit == Exit::Violation {
        println!("violation: the command has failed");
    }
    let check = Check {
        files: vec![folder.join(program::HISTORY)],
        report: Some(folder.join("command.html")),
        budget: BUDGET,
        reading: Reading::default(),
    };
    let history_exit = if check.files[0].exists() { check_files(&check)? } else { Exit::Valid };
    Ok(verdict.exit().max(program_exit).max(history_exit))
}

fn check_files(check: &Check) -> Result<Exit> {
    ensure!(check.report.is_none() || check.files.len() == 1, "--report needs exactly one FILE");
    let exits = check.files.iter().map(|file| check_file(file, check).unwrap_or_else(report_error));
    Ok(exits.max().expect("a file is required"))
}

fn check_file(file: &Path, check: &Check) -> Result<Exit> {
    let (histories, reading) =
        read(file, check.reading).with_context(|| format!("cannot read {}", file.display()))?;
    let verdicts = histories.iter().map(|saved| (saved, Verdict::of(saved, check.budget)));
    let (saved, verdict) =
        verdicts.max_by_key(|(_, verdict)| verdict.exit()).context("the file has no history")?;
    let reading = reading.map(|reading| format!(" ({})", reading.describe())).unwrap_or_default();
    println!("{}: {verdict}{reading}", file.display());
    if let Some(page) = &check.report {
        write_report(page, &format!("{}{reading}", file.display()), saved, &verdict)?;
    }
    Ok(verdict.exit())
}

/// Tells the formats apart by their beginnings. Only those of Jepsen have a reading.
fn read(file: &Path, reading: Reading) -> Result<(Vec<Saved>, Option<Reading>)> {
    let mut text =
        DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(File::open(file)?);
    let mut head = Vec::new();
    (&mut text).take(8 << 10).read_to_end(&mut head)?;
    let is_own = head.iter().filter(|byte| !byte.is_ascii_whitespace()).take(2).eq(b"{\"");
    let bytes_max = if is_own { HISTORY_BYTES_MAX } else { JEPSEN_BYTES_MAX };
    let mut reader = BufReader::new(head.as_slice().chain(text)).take(bytes_max + 1);
    let mut bytes = Vec::new();
    let own = is_own.then(|| quorate_checker::import(&mut reader));
    if !is_own {
        reader.read_to_end(&mut bytes)?;
    }
    ensure!(reader.limit() > 0, "the file is longer than {} MiB: record a shorter run", bytes_max >> 20);
    if let Some(histories) = own {
        return Ok((histories?, None));
    }
    let records = jepsen::parse(&String::from_utf8_lossy(&bytes), reading)?;
    Ok((vec![Saved { records, ..Saved::default() }], Some(reading)))
}

fn write_report(page: &Path, setting: &str, saved: &Saved, verdict: &Verdict) -> Result<()> {
    fs::write(page, report::page(setting, &saved.records, verdict))
        .with_context(|| format!("cannot write {}", page.display()))?;
    println!("report: {}", page.display());
    Ok(())
}

/// Completes at the next SIGINT or SIGTERM. From this call on, these signals no longer end the process.
fn interruption() -> io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
    })
}
