//! Simulates whole clusters: the production actors on virtual time, with faults, and with checks after every
//! step.
//!
//! Each folder imports only those below it in this list. `checks` and `faults` do not import each other.
//!
//! - `campaign`: the command line, many seeds in parallel, mutants, shrinking, and exports
//! - `report`: the explanation of a run from its recording, as text and as a page
//! - `explore`: every state of three consensus actors within a small scope
//! - `run`: connects the parts below, and leads them through the phases of a run
//! - `checks`: read the events of members and clients, and report violations
//! - `faults`: read the events of members, and return actions
//! - `clients`: the workload, and the handlers of `web` that serve it
//! - `member`: hosts that run the production actors on simulated disks, and emit events
//! - `setting`: the parameters and phases of a run
//! - `recording`: the events of a run in words, on request
//! - `engine`: the tasks and nodes of madsim, seeded randomness, the network, and the verdict

// `clippy.toml` has rules for hosts, so it applies only to `member`, and not to tests.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

#[cfg(madsim)]
mod campaign;
#[cfg(madsim)]
mod checks;
#[cfg(madsim)]
mod clients;
#[cfg(madsim)]
mod engine;
#[cfg(madsim)]
mod explore;
#[cfg(madsim)]
mod faults;
#[cfg(madsim)]
#[cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]
mod member;
#[cfg(madsim)]
mod recording;
#[cfg(madsim)]
mod report;
#[cfg(madsim)]
mod run;
#[cfg(all(test, madsim))]
#[path = "../../core/tests/support/seeds.rs"]
mod seeds;
#[cfg(madsim)]
mod setting;
#[cfg(all(test, madsim))]
mod tests;

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(madsim)]
fn main() -> ExitCode {
    campaign::main(None)
}

/// Without `--cfg madsim` (if RUSTFLAGS is set, or cargo was started outside the repository), builds the
/// simulator again with the flag and runs it.
#[cfg(not(madsim))]
fn main() -> ExitCode {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut flags = std::env::var("RUSTFLAGS").unwrap_or_default();
    flags.push_str(" --cfg madsim");
    let mut command = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(["run", "--quiet", "--manifest-path"]).arg(directory.join("Cargo.toml"));
    if std::env::current_exe().is_ok_and(|program| program.ends_with("release/sim")) {
        command.arg("--release");
    }
    // A separate target directory, so that the two sets of flags do not evict each other's builds.
    command.arg("--target-dir").arg(directory.join("../target/madsim"));
    match command.arg("--").args(std::env::args_os().skip(1)).env("RUSTFLAGS", flags).status() {
        Ok(status) => ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)),
        Err(error) => {
            eprintln!(
                "sim was built without --cfg madsim, and cargo could not be started to build it again: \
                 {error}"
            );
            ExitCode::from(2)
        }
    }
}

#[cfg(not(madsim))]
#[test]
fn the_simulator_is_built_with_cfg_madsim() {
    panic!(
        "sim was built without `--cfg madsim`, so its tests are missing: unset RUSTFLAGS, and run cargo \
         inside the repository, where .cargo/config.toml sets the flag"
    );
}
