//! `quorate barrier`: processes wait until the barrier is released.

use crate::{
    client::{
        Client,
        requests::{delete, only, put, when},
        watch::gone,
    },
    output::Outcome,
};
use clap::Subcommand;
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

pub async fn run(client: &Client, request: Request) -> Outcome {
    let key = |name: &str| format!("barriers/{name}");
    match request {
        Request::Hold { name } => drop(client.txn(&when(Vec::new(), [put(&key(&name), "", 0)], None)).await?),
        Request::Release { name } => drop(client.txn(&when(Vec::new(), [delete(&key(&name))], None)).await?),
        Request::Wait { name } => {
            // If no member answers, this fails instead of waiting.
            let held = client.range(&only(&key(&name))).await?.kvs;
            if let Some(held) = held.first() {
                // Waits only for this key: a key with a later create revision means that the barrier was
                // released and held again.
                gone(client, &key(&name), Some(held.create_revision)).await;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
