//! `quorate publish` and `quorate subscribe`: messages in order. Subscribers miss none that the cluster has
//! not compacted.

use super::print_value;
use crate::output::{Outcome, replace, report};
use anyhow::{Result, anyhow, bail};
use clap::Args;
use quorate_client::{Client, Delivery, Gap, Revision};
use quorate_config::text_file;
use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::ExitCode,
};

#[derive(Args, Debug)]
pub struct Publish {
    /// Name of the topic
    topic: String,
    /// Text of the message
    message: OsString,
}

#[derive(Args, Debug)]
pub struct Subscribe {
    /// Name of the topic
    topic: String,
    /// File for the position in the topic: the next start continues after the last printed message
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Exit after this number of messages
    #[arg(long, value_name = "MESSAGES", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

pub async fn publish(client: &Client, Publish { topic, message }: Publish) -> Outcome {
    client.topic(&topic).publish(message.as_encoded_bytes()).await?;
    Ok(ExitCode::SUCCESS)
}

pub async fn subscribe(client: &Client, Subscribe { topic, state, count }: Subscribe) -> Outcome {
    let topic = client.topic(&topic);
    let keep =
        |position: Revision| state.as_ref().map_or(Ok(()), |file| replace(file, &position.to_string(), None));
    let mut subscription = match state.as_deref().map(read_position).transpose()?.flatten() {
        Some(position) => topic.resume(position),
        None => topic.subscribe().await?,
    };
    // Stored now, so that no message is missed if this process ends before the first one.
    keep(subscription.position())?;
    let mut left = count.unwrap_or(u64::MAX);
    while left > 0 {
        match subscription.next().await? {
            Delivery::Message(message) => {
                print_value(&message)?;
                left -= 1;
            }
            Delivery::Gap(Gap::Compacted) => {
                report("the cluster has compacted its history: messages before the next one may be missing")
            }
            Delivery::Gap(Gap::Restored) => report(
                "the cluster was restored from an earlier state: messages published since then may be missing",
            ),
        }
        keep(subscription.position())?;
    }
    Ok(ExitCode::SUCCESS)
}

fn read_position(file: &Path) -> Result<Option<Revision>> {
    let text = match text_file::read(file, text_file::TEXT_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => bail!("cannot read the file of --state: {error}"),
        Ok(text) => text,
    };
    let position = text.trim().parse().ok().filter(|position| *position >= 0);
    position.map(Some).ok_or_else(|| {
        anyhow!("--state: the file has {text:?} instead of a revision; delete it to start with new messages")
    })
}
