//! `quorate`: a member of a cluster, and the client commands.

// `println!` and `eprintln!` panic if the reader has closed the pipe: use `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

use nix::sys::signal::{SigSet, Signal};
use quorate_config::Config;
use quorate_node::{startup, telemetry::logging};
use quorate_tools::output;
use std::process::ExitCode;
use tikv_jemallocator::Jemalloc;

/// Rows and requests are allocated on one thread and freed on another. jemalloc returns such memory to the system.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// jemalloc reads its settings from this C string (jemalloc(3), "Tuning"). A background thread returns freed memory to
/// the system within a second. With few arenas, one thread can reuse what another has freed. The settings are not in
/// `.cargo/config.toml`, because `cargo install --git` does not read that file.
#[expect(unsafe_code, reason = "jemalloc declares this symbol as a weak pointer, for the program to replace")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 =
    &c"background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:4".to_bytes_with_nul()[0];

fn main() -> ExitCode {
    stop_on_panic();
    if let Some(commit) = option_env!("QUORATE_COMMIT") {
        quorate_config::release::set_commit(commit);
    }
    let arguments: Vec<_> = std::env::args_os().collect();
    if let Some(exit) = quorate_tools::etcdutl::run(&arguments).or_else(|| quorate_tools::run(&arguments)) {
        return exit;
    }
    let config = match Config::from_process(quorate_tools::manual::commands) {
        Ok(config) => config,
        Err(usage) => {
            if usage.is_requested {
                // The exit code of `--help` and `--version` does not depend on the reader.
                let _ = output::print_line(usage.message);
            } else {
                output::report(usage.message);
            }
            return ExitCode::from(usage.exit);
        }
    };
    if let Err(error) = survive_file_size_limit() {
        output::report(format!("cannot block the signal SIGXFSZ: {error}"));
        return ExitCode::FAILURE;
    }
    if let Err(error) = logging::start(&config.log) {
        output::report(quorate_node::full_text(&error));
        return ExitCode::FAILURE;
    }
    log_panics();
    let exit = match startup::run(config, quorate_tools::restore_founder) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(target: "quorate", error = format!("{error:#}"), "cannot start this member");
            ExitCode::FAILURE
        }
    };
    logging::flush();
    exit
}

/// Blocks SIGXFSZ, so that a write beyond `RLIMIT_FSIZE` fails with an error that names the file instead of
/// killing the process. Threads inherit the mask, so this must come before the first thread.
fn survive_file_size_limit() -> nix::Result<()> {
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGXFSZ);
    signals.thread_block()
}

/// Neither a member nor a tool may continue after one of its threads or tasks has panicked.
fn stop_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

/// Operators look for the reason of a stop in the log of the member.
fn log_panics() {
    const REPORT_LIMIT: std::time::Duration = std::time::Duration::from_secs(5);
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map_or_else(String::new, ToString::to_string);
        let what = panic.payload_as_str().unwrap_or("unknown");
        tracing::error!(
            target: "quorate", error = what, location = place,
            "internal error: this member stops"
        );
        // The report would wait for a blocked output forever.
        let watchdog = || {
            std::thread::sleep(REPORT_LIMIT);
            std::process::abort()
        };
        if logging::flush() && std::thread::Builder::new().spawn(watchdog).is_ok() {
            report(panic);
        }
        std::process::abort();
    }));
}
