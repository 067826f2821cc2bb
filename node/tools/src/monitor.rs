//! `quorate monitor`: the state of the members, and the registered services.

use crate::{
    client::{Channel, Client, member_status, requests::below},
    output::{Outcome, print, table},
    recipes::service,
};
use clap::Args;
use quorate_web::proto::etcdserverpb::RangeRequest;
use std::{io::IsTerminal as _, process::ExitCode, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// A member that does not answer within this time is shown as unreachable.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Moves the cursor to the first line and clears the screen.
const HOME: &str = "\x1b[H\x1b[J";

#[derive(Args, Debug)]
pub struct Options {
    /// Print the status once and exit. The exit code is 1 if no member answers
    #[arg(long)]
    once: bool,
    /// Seconds between updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=3_600))]
    interval: u64,
}

pub async fn run(client: &Client, options: Options) -> Outcome {
    loop {
        let looks = client.members().iter().map(|(address, channel)| look(client, address, channel));
        let members = futures::future::join_all(looks).await;
        let head = ["MEMBER", "ID", "ROLE", "VERSION", "TERM", "APPLIED", "DB SIZE", "LATENCY", "ERRORS"];
        let answers = members.iter().any(|row| row.len() == head.len());
        let mut page = table(&head, members);
        if answers {
            page += &match timeout(ANSWER_LIMIT, registered(client)).await {
                Ok(Ok(table)) => format!("\n{table}"),
                Ok(Err(status)) => format!("\ncannot read the registered services: {}\n", status.message()),
                Err(_) => "\ncannot read the registered services: no answer within 2 s\n".into(),
            };
        }
        let home = if std::io::stdout().is_terminal() && !options.once { HOME } else { "" };
        print(&format!("{home}{page}"))?;
        if options.once {
            return Ok(if answers { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        sleep(Duration::from_secs(options.interval)).await;
    }
}

async fn look(client: &Client, address: &str, channel: &Channel) -> Vec<String> {
    let asked = Instant::now();
    let answer = match timeout(ANSWER_LIMIT, client.ask_member(channel, member_status)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(status)) => {
            return vec![address.into(), "-".into(), format!("unreachable: {}", status.message())];
        }
        Err(_) => return vec![address.into(), "-".into(), "unreachable".into()],
    };
    let id = answer.header.unwrap_or_default().member_id;
    let role = match () {
        () if answer.leader == id => "leader",
        () if answer.is_learner => "learner",
        () if answer.leader == 0 => "no leader",
        () => "follower",
    };
    vec![
        address.into(),
        format!("{id:x}"),
        role.into(),
        answer.version,
        answer.raft_term.to_string(),
        answer.raft_applied_index.to_string(),
        format!("{} KiB", answer.db_size >> 10),
        format!("{} ms", asked.elapsed().as_millis()),
        answer.errors.join(", "),
    ]
}

async fn registered(client: &Client) -> Result<String, tonic::Status> {
    let found = client.range(&RangeRequest { keys_only: true, ..below(service::FOLDER) }).await?;
    let rows = found.kvs.iter().filter_map(|kv| {
        let (name, address) =
            std::str::from_utf8(&kv.key).ok()?.strip_prefix(service::FOLDER)?.split_once('/')?;
        Some(vec![name.to_owned(), address.to_owned()])
    });
    Ok(table(&["SERVICE", "ADDRESS"], rows))
}
