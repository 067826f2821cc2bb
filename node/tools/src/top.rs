//! `quorate top`: the busiest prefixes and clients of a cluster.

use crate::{
    client::{
        Client,
        console::{Console, ConsoleError},
    },
    output::{self, Format, Outcome, print, report, table},
    status::HOME,
};
use clap::{Args, ValueEnum};
use quorate_web::size_text;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{io::IsTerminal as _, process::ExitCode, time::Duration};
use tokio::time::sleep;

#[derive(Args, Debug)]
pub struct Options {
    /// Order of the rows
    #[arg(long, value_enum, default_value = "requests")]
    by: Measure,
    /// Rows of each table
    #[arg(long, value_name = "ROWS", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
    /// Print once and exit. This is the default if the output is not a terminal
    #[arg(long)]
    once: bool,
    /// Seconds between updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    interval: u64,
    /// Output format. JSON and YAML are printed once, with all rows
    #[arg(long, short, value_name = "FORMAT", default_value = "table", value_enum)]
    write_out: Format,
}

#[derive(Clone, Copy, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Measure {
    /// Number of requests
    Requests,
    /// Written bytes, which fill the store
    Written,
    /// Read bytes
    Read,
}

#[derive(Deserialize)]
struct Ranking {
    total: Row,
    prefixes: Vec<Row>,
    clients: Vec<Row>,
    missing: Vec<Missing>,
}

#[derive(Deserialize)]
struct Row {
    name: String,
    is_v2: bool,
    requests_per_s: f64,
    written_bytes_per_s: f64,
    read_bytes_per_s: f64,
}

#[derive(Deserialize)]
struct Missing {
    name: String,
    error: String,
}

pub async fn run(client: &Client, options: Options) -> Outcome {
    let console = Console::new(client);
    let request = json!({ "by": options.by });
    if options.write_out != Format::Table {
        let all: Value = console.ask("top", &request).await?;
        print(&if options.write_out == Format::Json { output::json(&all)? } else { output::yaml(&all)? })?;
        return Ok(ExitCode::SUCCESS);
    }
    let is_live = !options.once && std::io::stdout().is_terminal();
    let home = if is_live { HOME } else { "" };
    loop {
        match console.ask::<Ranking>("top", &request).await {
            Ok(ranking) => print(&format!("{home}{}", page(&ranking, &options)))?,
            Err(error @ ConsoleError::Unreachable(_)) if is_live => report(error),
            Err(error) => return Err(error.into()),
        }
        if !is_live {
            return Ok(ExitCode::SUCCESS);
        }
        sleep(Duration::from_secs(options.interval)).await;
    }
}

fn page(Ranking { total, prefixes, clients, missing }: &Ranking, options: &Options) -> String {
    let [requests, written, read] = total.cells();
    let mut page = format!("Last half minute: {requests} requests/s, {written}/s written, {read}/s read\n");
    for Missing { name, error } in missing {
        page += &format!("The load of {name} is missing: {error}\n");
    }
    for (title, rows) in [("PREFIX", prefixes), ("CLIENT", clients)] {
        let rows = rows.iter().take(usize::from(options.limit)).map(|row| {
            let name = if row.name.is_empty() { "(no prefix)" } else { row.name.as_str() };
            let name = if row.is_v2 { format!("{name} (v2)") } else { name.to_owned() };
            let share = format!("{:.0} %", 100.0 * row.rate(options.by) / total.rate(options.by));
            [name, share].into_iter().chain(row.cells()).collect::<Vec<_>>()
        });
        page += &format!("\n{}", table(&[title, "SHARE", "REQUESTS/S", "WRITTEN/S", "READ/S"], rows));
    }
    page
}

impl Row {
    fn rate(&self, by: Measure) -> f64 {
        match by {
            Measure::Requests => self.requests_per_s,
            Measure::Written => self.written_bytes_per_s,
            Measure::Read => self.read_bytes_per_s,
        }
    }

    fn cells(&self) -> [String; 3] {
        let size = |bytes: f64| size_text(bytes.ceil() as u64);
        let decimals = if self.requests_per_s < 10.0 { 2 } else { 0 };
        [
            format!("{:.decimals$}", self.requests_per_s),
            size(self.written_bytes_per_s),
            size(self.read_bytes_per_s),
        ]
    }
}
