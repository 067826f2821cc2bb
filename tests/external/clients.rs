//! Unmodified third-party clients: etcd's Go client with its concurrency package while leaders are killed,
//! and the test suites of clients from npm and PyPI. `heavy/rust_client.rs` has the one from crates.io.

mod etcd3;
mod leader_kills;
mod python;
mod secured;

use harness::prelude::*;
use std::process::Command;

fn go_program() -> Result<Command> {
    Ok(Command::new(programs::go_build(".", "./client", "client")?))
}

/// This also plays the transfers of the scenario "coordination": 8 tellers and 10 accounts.
#[tokio::test]
async fn the_go_client_keeps_its_guarantees_while_leaders_are_killed() -> Result<()> {
    let (kills, rest, transfers) = sized((1, "-rest=40ms", 8 * 50), (10, "-rest=0", 8 * 500));
    let output = leader_kills::run_during_kills(go_program()?.arg(rest), 3, kills).await?;
    println!("{output}");
    let done = output.split(", ").find_map(|count| count.strip_prefix("transfers ")).context("no count")?;
    assert!(done.parse::<usize>()? >= transfers);
    Ok(())
}

#[tokio::test]
async fn the_go_program_detects_the_violations_that_it_causes() -> Result<()> {
    let (mut program, cluster) = (go_program()?, Cluster::start(Server::Quorate, 1, &[]).await?);
    let violations = [
        "a mutex was held twice",
        "increments under a mutex were lost",
        "transfers changed the sum of all accounts",
        "two leaders were elected at once",
        "a watch missed or repeated an event",
        "a lease expired too early",
    ];
    program.args(["-careless", "-rest=10ms", "-endpoints", &cluster.endpoints()]);
    Process::spawn(&mut program)?.wait_failure(&violations).await.map(drop)
}
