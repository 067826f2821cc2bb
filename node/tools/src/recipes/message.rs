//! `quorate publish` and `quorate subscribe`: messages in order. Subscribers miss none that the cluster has
//! not compacted.

use super::session::write_once;
use crate::{
    client::{
        Client,
        requests::{only, put},
        watch::follow,
    },
    output::{Outcome, print_line, replace, report},
};
use anyhow::{Result, anyhow, bail};
use clap::Args;
use quorate_web::proto::mvccpb::event::EventType;
use std::{fs, io, ops::ControlFlow, path::PathBuf, process::ExitCode};
use tonic::Code;

#[derive(Args, Debug)]
pub struct Publish {
    /// Name of the topic
    topic: String,
    /// Text of the message
    message: String,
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

fn key(topic: &str) -> String {
    format!("messages/{topic}")
}

pub async fn publish(client: &Client, request: Publish) -> Outcome {
    let key = key(&request.topic);
    write_once(client, &key, |_| put(&key, request.message, 0)).await?;
    Ok(ExitCode::SUCCESS)
}

/// Prints messages, and stores the revision of the last one.
struct Printer {
    state: Option<PathBuf>,
    left: u64,
}

impl Printer {
    fn keep(&self, revision: i64) -> Result<()> {
        self.state.as_ref().map_or(Ok(()), |file| replace(file, &revision.to_string(), None))
    }

    /// Returns whether enough messages were printed.
    fn print(&mut self, message: &[u8], revision: i64) -> Result<bool> {
        print_line(String::from_utf8_lossy(message))?;
        self.keep(revision)?;
        self.left -= 1;
        Ok(self.left == 0)
    }
}

pub async fn subscribe(client: &Client, request: Subscribe) -> Outcome {
    let keys = only(&key(&request.topic));
    let read = match request.state.as_ref().map(fs::read_to_string) {
        Some(Ok(text)) => Some(text.trim().parse::<i64>().map_err(|error| {
            anyhow!(
                "--state: the file has {text:?} instead of a revision ({error}); delete it to start \
                 with new messages"
            )
        })?),
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
            bail!("cannot read the file of --state: {error}");
        }
        _ => None,
    };
    let mut printer = Printer { state: request.state, left: request.count.unwrap_or(u64::MAX) };
    let mut read = match read {
        Some(read) => read,
        None => {
            let revision = client.range(&keys).await?.header.unwrap_or_default().revision;
            // Stored now, so that no message is missed if this process ends before the first one.
            printer.keep(revision)?;
            revision
        }
    };
    loop {
        let followed = follow(client, &keys, read + 1, |event| {
            let Some(kv) = event.kv.as_ref().filter(|_| event.r#type() == EventType::Put) else {
                return ControlFlow::Continue(());
            };
            read = kv.mod_revision;
            match printer.print(&kv.value, kv.mod_revision) {
                Ok(false) => ControlFlow::Continue(()),
                Ok(true) => ControlFlow::Break(Ok(())),
                Err(error) => ControlFlow::Break(Err(error)),
            }
        });
        match followed.await {
            Ok(ended) => return ended.map(|()| ExitCode::SUCCESS),
            Err(status) if status.code() == Code::Aborted => {}
            Err(status) => return Err(status.into()),
        }
        // The history is compacted up to some revision. The newest message still exists, and shows whether
        // any was missed.
        let found = client.range(&keys).await?;
        let revision = found.header.unwrap_or_default().revision;
        if revision < read {
            report(
                "the cluster was restored from an earlier state: messages published since then may be \
                 missing",
            );
            // Stores the lower revision now. Otherwise the next start would detect the restored cluster
            // again, and miss the messages published after the restore.
            printer.keep(revision)?;
        }
        if let Some(newest) = found.kvs.first().filter(|newest| newest.mod_revision > read) {
            report("the cluster has compacted its history: messages before the next one may be missing");
            if printer.print(&newest.value, newest.mod_revision)? {
                return Ok(ExitCode::SUCCESS);
            }
        }
        read = revision;
    }
}
