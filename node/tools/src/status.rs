//! `quorate status`: all members of a cluster, and the verdict on its health. A member computes the verdict,
//! so the command and the console agree.

mod bundle;
mod endpoints;
mod overview;
mod survey;

use crate::{
    client::{
        Client, Connection,
        console::{Console, ConsoleError},
    },
    failure::Failure,
    output::{self, Format, Outcome, print},
};
use clap::Args;
use overview::{Level, Overview, Verdict};
use serde_json::json;
use std::{io::IsTerminal as _, path::PathBuf, process::ExitCode, time::Duration};
use tokio::time::sleep;

/// Moves the cursor to the first line and clears the screen.
pub const HOME: &str = "\x1b[H\x1b[J";

#[derive(Args, Debug)]
#[command(after_help = "Exit code: 0 healthy, 1 warning, 2 critical, 3 unknown")]
pub struct Options {
    /// Output format
    #[arg(short = 'w', long, value_name = "FORMAT", value_enum, default_value_t = Format::Table)]
    write_out: Format,
    /// Update the status until Ctrl-C. JSON has one line for each update
    #[arg(long)]
    watch: bool,
    /// Seconds between the updates of --watch
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    interval: u64,
    /// Write the verdict and the flags, metrics and recent events of all members to a new file, for a bug report.
    /// The file has no keys, values or secrets. The exit code is 0 if the file was written
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "quorate-bundle.json")]
    #[arg(conflicts_with = "watch")]
    bundle: Option<PathBuf>,
}

pub async fn run(connection: &Connection, options: Options) -> Outcome {
    // The usual exit code of an error would mean a warning.
    let opened = connection.clone().open().await;
    let unknown = |error: anyhow::Error| Failure::new(Level::Unknown as u8, format!("{error:#}"));
    let client = opened.map_err(unknown)?;
    let console = Console::new(&client);
    if let Some(path) = &options.bundle {
        bundle::write(&client, &console, path).await.map_err(unknown)?;
        return Ok(ExitCode::SUCCESS);
    }
    loop {
        let mut overview = look(connection, &client, &console).await;
        overview.members.sort_by(|one, other| one.name.cmp(&other.name));
        print(&match (options.write_out, options.watch) {
            (Format::Json, false) => output::json(&overview)?,
            (Format::Json, true) => serde_json::to_string(&overview)? + "\n",
            (Format::Yaml, _) => format!("---\n{}", output::yaml(&overview)?),
            (Format::Table, false) => overview.text(),
            (Format::Table, true) if std::io::stdout().is_terminal() => format!("{HOME}{}", overview.text()),
            (Format::Table, true) => overview.text() + "\n",
        })?;
        if !options.watch {
            return Ok(ExitCode::from(overview.verdict.level as u8));
        }
        sleep(Duration::from_secs(options.interval)).await;
    }
}

async fn look(connection: &Connection, client: &Client, console: &Console) -> Overview {
    let request = json!({});
    let unknown = |kind: &str, title: &str, cause: String, next_step: &str| Overview {
        verdict: Verdict::of(Level::Unknown, kind, title, cause, next_step, Vec::new()),
        leader: None,
        members: Vec::new(),
        quotas: Vec::new(),
        cluster: None,
        lineage: None,
    };
    let mut overview = match console.ask::<Overview>("cluster", &request).await {
        Ok(first) => first,
        Err(ConsoleError::Rejected(cause)) => {
            let next_step = "Check --user and its password, or --cert and --key.";
            return unknown("rejected", "Request rejected", cause, next_step);
        }
        // A port may also serve only gRPC.
        Err(error) => match survey::ask(connection, client).await {
            Ok(surveyed) => surveyed,
            Err(reasons) => {
                let cause = if let ConsoleError::Unreachable(cause) = error { cause } else { reasons };
                let next_step = "Check --endpoints, the certificates, the login, and that the members run. A member \
                                 of etcd that has just started serves no client until a majority runs.";
                return unknown("no_answer", "No member answers", cause, next_step);
            }
        },
    };
    if client.members().len() > 1 {
        let mut answers = Box::pin(endpoints::ask_all(client, console)).await;
        if overview.leader.is_none() {
            // The first member may be cut off from a working majority.
            let mut others = answers.iter_mut().filter_map(|answer| answer.overview.take());
            overview = others.find(|other| other.leader.is_some()).unwrap_or(overview);
        }
        endpoints::judge(&answers, &mut overview.verdict);
    }
    overview
}
