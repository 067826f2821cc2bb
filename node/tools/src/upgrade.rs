//! `quorate upgrade finalize`: lets a cluster use the formats of its new release.

use crate::{
    client::{Client, call::rpc},
    output::{Outcome, print_line},
};
use clap::Subcommand;
use quorate_web::proto::quoratepb::{FinalizeRequest, upgrade_client::UpgradeClient};
use std::process::ExitCode;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Let the members use the formats of their new release. Afterwards, they cannot return to the earlier release
    Finalize {
        /// Do not wait for members that are down. Each must have run the new release, and must start with it
        #[arg(long)]
        ignore_silent_members: bool,
    },
}

pub async fn run(client: &Client, Request::Finalize { ignore_silent_members }: Request) -> Outcome {
    let request = FinalizeRequest { ignore_silent_members };
    let response = rpc!(client, Write, UpgradeClient::finalize, request)?;
    let outcome = if response.has_risen { "The upgrade is final" } else { "There is no upgrade to finalize" };
    print_line(format_args!("{outcome}: the cluster uses feature level {}.", response.feature_level))?;
    Ok(ExitCode::SUCCESS)
}
