//! The commands that coordinate programs: locks, elections, queues, services, messages and barriers. Their logic is in
//! [`quorate_client`]; they add arguments, output and child processes.

pub mod barrier;
pub mod child_process;
pub mod elect;
pub mod guard;
mod health;
pub mod lock;
pub mod message;
pub mod owner;
mod processes;
pub mod queue;
pub mod service;

use crate::{
    client::{self, Connection},
    etcdctl::notation::quoted,
    output::Outcome,
};
use clap::{Args, Subcommand};
use quorate_client::Client;
use std::{
    io::{self, IsTerminal as _, Write as _},
    time::Duration,
};

// The options of a recipe, and the place of its keys. A doc comment would replace the help of the commands.
#[derive(Args, Debug)]
pub struct Scoped<T: Args> {
    #[command(flatten)]
    options: T,
    /// Begin all keys with this text, such as team-a/. A role then needs only the permission for this prefix
    #[arg(long, global = true, default_value = "", hide_default_value = true, hide_short_help = true)]
    prefix: String,
}

#[derive(Args, Debug)]
pub struct Group<T: Subcommand> {
    #[command(subcommand)]
    request: T,
}

impl<T: Args> Scoped<T> {
    pub async fn run(
        self,
        mut connection: Connection,
        run: impl AsyncFnOnce(&Client, T) -> Outcome,
    ) -> Outcome {
        let Self { options, prefix } = self;
        with_library(&connection.client().await?, &prefix, async |client| run(client, options).await).await
    }
}

/// Revokes all leases of `run` when it has ended.
pub async fn with_library(
    client: &client::Client,
    prefix: &str,
    run: impl AsyncFnOnce(&Client) -> Outcome,
) -> Outcome {
    let client = client.library().with_prefix(prefix);
    let outcome = Box::pin(run(&client)).await;
    client.close().await;
    outcome
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

/// Text of another client, without characters that would control a terminal or break a table.
fn escaped(bytes: &[u8]) -> String {
    // Quotes and backslashes are harmless, and JSON is hard to read if they are escaped.
    let is_harmless = |byte: &u8| b"\"\\".contains(byte);
    let parts = bytes.chunk_by(|one, next| is_harmless(one) == is_harmless(next)).map(|part| {
        if is_harmless(&part[0]) {
            return String::from_utf8_lossy(part).into_owned();
        }
        let literal = quoted(part);
        literal[1..literal.len() - 1].to_owned()
    });
    parts.collect()
}

/// Prints a value and a line break. A program gets the exact bytes.
fn print_value(value: &[u8]) -> io::Result<()> {
    let mut output = io::stdout().lock();
    let line = if output.is_terminal() { escaped(value).into_bytes() } else { value.to_vec() };
    output.write_all(&[&line[..], b"\n"].concat())?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_json_stays_readable() {
        assert_eq!(escaped(b"\x1b[2J\n\xff\xc2\x9b"), r"\x1b[2J\n\xff\u009b");
        assert_eq!(escaped(r#"{"a": "ä\n"}"#.as_bytes()), r#"{"a": "ä\n"}"#);
    }
}
