//! Watches on real members: the cost of late and unread watches for writers, the memory of idle ones, and
//! whether each watch receives every event exactly once during kills, compactions and snapshots.

mod bounds;
mod churn;
mod completeness;
mod cost;
mod writers;

use crate::harness::process::Server;
use std::error::Error;

const MEMBERS: usize = 3;

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of revisions that a watch starts behind.
    #[arg(long, default_value_t = 500_000)]
    behind: i64,
    /// Number of SIGKILLs sent to the leader.
    #[arg(long, default_value_t = 10)]
    kills: u32,
    /// Short run: 50,000 revisions, one kill. Rates and memory are printed but not checked.
    #[arg(long)]
    smoke: bool,
    /// Run the suite against etcd: any missing or repeated event is an error of the suite.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    let (behind, kills, rounds) =
        if options.smoke { (50_000, 1, 1) } else { (options.behind, options.kills, 5) };
    let is_checked = !options.smoke && !options.self_check;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let bounded = runtime.block_on(bounds::run(server, is_checked))?;
    let cheap = runtime.block_on(cost::run(server, behind, rounds, is_checked))?;
    let whole = completeness::run(&runtime, server, kills)?;
    Ok(bounded && cheap && whole)
}

/// Prints the result of a check and returns it.
fn verdict(holds: bool, text: &str) -> bool {
    println!("{}{text}", if holds { "" } else { "FAILED: " });
    holds
}
