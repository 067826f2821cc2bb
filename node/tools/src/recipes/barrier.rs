//! `quorate barrier`: processes wait until the barrier is released.

use super::Group;
use crate::output::Outcome;
use clap::Subcommand;
use quorate_client::Client;
use std::process::ExitCode;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Close a barrier, so that `quorate barrier wait` waits
    Hold {
        /// Name of the barrier
        name: String,
    },
    /// Wait until a barrier is released; return immediately if the barrier is not closed
    Wait {
        /// Name of the barrier
        name: String,
    },
    /// Release a barrier, so that all waiting processes continue
    Release {
        /// Name of the barrier
        name: String,
    },
}

pub async fn run(client: &Client, Group { request }: Group<Request>) -> Outcome {
    match request {
        Request::Hold { name } => client.barrier(&name).hold().await?,
        Request::Wait { name } => client.barrier(&name).wait().await?,
        Request::Release { name } => client.barrier(&name).release().await?,
    }
    Ok(ExitCode::SUCCESS)
}
