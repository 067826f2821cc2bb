//! Loses a majority of the members for good under writes, and continues with the best survivor by exactly the
//! steps that `quorate recover` prints. Also plants damage in the files of a stopped member, which `quorate
//! check` must find.

mod damage;
mod loss;

use crate::harness::{
    checks,
    process::{Member, Server},
    programs,
};
use std::{
    error::Error,
    path::Path,
    process::{Command, Output},
};

type Outcome = Result<String, Box<dyn Error>>;
type Claim = (&'static str, fn(&Options) -> Outcome);

const CLAIMS: [Claim; 4] = [
    ("a majority of 3 members is lost and recovered by the printed steps", |_| loss::recover(3)),
    ("a majority of 5 members is lost and recovered by the printed steps", |_| loss::recover(5)),
    ("check finds flipped bytes in log and state store", damage::flip),
    ("check refuses a running member, and reads the data of etcd", |_| damage::judge_directories()),
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of flipped bytes.
    #[arg(long, default_value_t = 40)]
    flips: usize,
    /// Check only claims with this text in their name.
    #[arg(long, default_value = "")]
    only: String,
}

/// Checks every claim; prints each result and the totals.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    // Built once, before anything else needs it.
    Server::Quorate.binary()?;
    let claims = CLAIMS.into_iter().filter(|(name, _)| name.contains(&options.only));
    Ok(checks::run("recovery", 1, claims, |(name, claim)| {
        [claim(options).map(|detail| format!("{name}{detail}")).map_err(|error| format!("{name}: {error}"))]
    }))
}

/// Runs a command line in a shell that finds the programs under test.
fn shell(line: &str) -> Result<Output, Box<dyn Error>> {
    let quorate = programs::quorate()?;
    let folders = [quorate.parent().unwrap_or(Path::new(".")).to_path_buf(), programs::etcd_tools()?];
    let path = std::env::join_paths(folders.into_iter().chain(["/usr/bin".into(), "/bin".into()]))?;
    Ok(Command::new("sh").args(["-c", line]).env_clear().env("PATH", path).output()?)
}

/// Runs a command that must end with this exit code; returns everything that it has printed.
fn run_line(line: &str, code: i32) -> Result<String, Box<dyn Error>> {
    let output = shell(line)?;
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.code() == Some(code) {
        Ok(text)
    } else {
        Err(format!("`{line}` ended with {} instead of exit code {code}: {text}", output.status).into())
    }
}

/// The option for encrypted members, if the suite runs with encryption.
fn key_option(member: &Member) -> String {
    member.encryption_key_file().map(|file| format!(" --encryption-key-file {file}")).unwrap_or_default()
}
