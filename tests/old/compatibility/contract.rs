//! Claims about etcd's v3 API. Each claim is a function that sends requests to a running server and returns
//! an error if the claim does not hold. Claims are checked on etcd 3.7.1 first, then on Quorate.
//! `tests/contract.md` lists the proof for every part of the API.

mod auth;
mod cluster;
mod compaction;
mod contention;
mod http;
mod kv;
mod lease;
mod maintenance;
mod metrics;
#[cfg(test)]
mod table;
mod tokens;
mod transport;
mod txn;
mod watch;
mod websocket;

use crate::harness::{
    checks,
    client::{Client, format_events, format_keys},
    message,
    process::{Cluster, Server},
    server::TestServer,
};
use futures::future::LocalBoxFuture;
use std::{error::Error, fmt::Debug, panic::Location, time::Duration};
use tonic::{Code, Status};

/// Number of claims checked in parallel.
const WORKERS: usize = 4;
/// Time limit of a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(15);
/// Time limit of a claim.
const CLAIM_LIMIT: Duration = Duration::from_secs(60);

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Check only claims with this text in their name.
    #[arg(long)]
    only: Option<String>,
}

type Outcome = Result<(), Box<dyn Error>>;

/// The cluster on which a claim is checked. Every claim starts without keys, leases and alarms.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Setup {
    /// A single member, shared with other claims.
    Shared,
    /// A cluster of three members, shared with other claims.
    SharedByThree,
    /// A new cluster with this number of members and these flags.
    Own(usize, &'static [&'static str]),
}

struct Claim {
    /// Name of the function.
    name: &'static str,
    setup: Setup,
    check: for<'a> fn(&'a mut TestServer) -> LocalBoxFuture<'a, Outcome>,
}

/// Lists every part of the API with the tests that prove it.
const TABLE: &str = include_str!("../../contract.md");

/// A row of the table.
struct Row {
    what: &'static str,
    /// The tests, in the notation of the table.
    #[cfg_attr(not(test), expect(dead_code, reason = "the table is checked by a test"))]
    proof: &'static str,
}

/// The rows below a heading.
fn rows(heading: &str) -> impl Iterator<Item = Row> {
    let section = TABLE
        .lines()
        .skip_while(move |line| *line != heading)
        .skip(1)
        .take_while(|line| !line.starts_with("## "));
    let cells = section.filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    // The first row contains the column titles.
    cells.skip(1).filter_map(|cells| {
        Some(Row { what: cells.split(" | ").next()?, proof: cells.rsplit(" | ").next()? })
    })
}

/// Lists the claims of a module, grouped by the cluster they need.
macro_rules! claims {
    ($($setup:expr => [$($check:ident),+ $(,)?]),+ $(,)?) => {
        pub(super) const CLAIMS: &[$crate::compatibility::contract::Claim] = &[
            $($($crate::compatibility::contract::Claim {
                name: stringify!($check),
                setup: $setup,
                check: |server| Box::pin($check(server)),
            }),+),+
        ];
    };
}
use claims;

const TABLES: [&[Claim]; 14] = [
    cluster::CLAIMS,
    maintenance::CLAIMS,
    lease::CLAIMS,
    watch::CLAIMS,
    compaction::CLAIMS,
    kv::CLAIMS,
    txn::CLAIMS,
    contention::CLAIMS,
    http::CLAIMS,
    metrics::CLAIMS,
    transport::CLAIMS,
    websocket::CLAIMS,
    auth::CLAIMS,
    tokens::CLAIMS,
];

/// Checks every claim; prints each result and the totals.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    // Built once, before several threads need them.
    Server::Quorate.binary()?;
    Server::Etcd.binary()?;
    let wanted = |claim: &&Claim| options.only.as_ref().is_none_or(|part| claim.name.contains(part.as_str()));
    let claims = || TABLES.into_iter().flatten().filter(wanted);
    let shared = [Setup::Shared, Setup::SharedByThree]
        .map(|setup| claims().filter(|claim| claim.setup == setup).collect::<Vec<_>>());
    let alone = claims().filter(|claim| matches!(claim.setup, Setup::Own(..))).map(|claim| vec![claim]);
    let groups = shared.into_iter().filter(|claims| !claims.is_empty()).chain(alone);
    Ok(checks::run("contract", WORKERS, groups, |claims| {
        let line = |(claim, wrong): (&&Claim, Option<String>)| match wrong {
            None => Ok(claim.name.to_owned()),
            Some(wrong) => Err(format!("{}: {wrong}", claim.name)),
        };
        claims.iter().zip(check_claims(&claims)).map(line).collect::<Vec<_>>()
    }))
}

/// Checks claims that share a cluster, and returns an error for each that does not hold. A claim that fails
/// on etcd is wrong and is not checked on Quorate.
fn check_claims(claims: &[&Claim]) -> Vec<Option<String>> {
    let mut wrong = vec![None; claims.len()];
    for server in [Server::Etcd, Server::Quorate] {
        if let Err(error) = try_on(server, claims, &mut wrong) {
            let failure = format!("{} could not be tested: {error}", server.name());
            wrong.iter_mut().filter(|wrong| wrong.is_none()).for_each(|wrong| *wrong = Some(failure.clone()));
        }
    }
    wrong
}

fn try_on(server: Server, claims: &[&Claim], wrong: &mut [Option<String>]) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (members, flags) = match claims[0].setup {
        Setup::Shared => (1, &[][..]),
        Setup::SharedByThree => (3, &[][..]),
        Setup::Own(members, flags) => (members, flags),
    };
    let _entered = runtime.enter();
    let flags = [&["--unsafe-no-fsync", "--log-level=error"][..], flags].concat();
    let mut target = TestServer::new(Cluster::start(server, members, &flags)?, RESPONSE_LIMIT)?;
    for (claim, wrong) in claims.iter().zip(wrong).filter(|(_, wrong)| wrong.is_none()) {
        runtime.block_on(target.clear())?;
        let outcome =
            runtime.block_on(async { tokio::time::timeout(CLAIM_LIMIT, (claim.check)(&mut target)).await });
        let outcome = outcome.unwrap_or_else(|_| Err(format!("no result within {CLAIM_LIMIT:?}").into()));
        *wrong = outcome.err().map(|error| format!("{}: {error}", server.name()));
    }
    Ok(())
}

/// Returns an error with the caller's location unless both values are equal.
#[track_caller]
fn equal<T: Debug + PartialEq<U>, U: Debug>(found: T, expected: U) -> Outcome {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{}: {found:?}, not {expected:?}", Location::caller()).into())
    }
}

/// Returns an error with the caller's location unless the condition holds.
#[track_caller]
fn require(holds: bool, found: &dyn Debug) -> Outcome {
    if holds { Ok(()) } else { Err(format!("{}: {found:?}", Location::caller()).into()) }
}

/// Returns an error with the caller's location unless the request failed with this code and message.
#[track_caller]
fn rejected<T: Debug>(response: Result<T, Status>, code: Code, text: &str) -> Outcome {
    match response {
        Err(status) if status.code() == code && status.message() == text => Ok(()),
        Err(status) => Err(format!(
            "{}: {:?} {:?}, not {code:?} {text:?}",
            Location::caller(),
            status.code(),
            status.message()
        )
        .into()),
        Ok(response) => Err(format!("{}: {response:?}, not {code:?} {text:?}", Location::caller()).into()),
    }
}
