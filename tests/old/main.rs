//! Runs real etcd 3.7.1 and Quorate processes and checks their behaviour from outside: commands, requests,
//! faults, benchmarks.

mod compatibility;
mod faults;
mod fuzz;
mod harness;
mod performance;
mod security;
mod usage;

use clap::{Parser, Subcommand};
use compatibility::{backup, compare, contract, differential, migrate, v2};
use faults::{chaos, damage, hostile, leases, members, power, recovery, snapshots, upgrade, watch};
use harness::programs;
use performance::{benchmark, maintenance};
use security::{encryption, secure};
use std::process::ExitCode;
use usage::{
    clients, console, deployments, discovery, examples, kubernetes, logs, recipes, scenarios, service,
    tracing,
};

/// Test suites that run real server processes. etcd, etcdctl and etcd's benchmark 3.7.1 are built into
/// target/peers at first use.
///
/// Exit code: 0 all checks passed, 1 a check failed, 2 the suite could not run, 3 the checker ran out of
/// budget before a decision.
#[derive(Parser, Debug)]
#[command(name = "tests", version)]
struct Arguments {
    #[command(subcommand)]
    suite: Suite,
}

#[derive(Subcommand, Debug)]
enum Suite {
    /// Check claims about the v3 API on etcd first, then on Quorate.
    Contract(contract::Options),
    /// Run the same etcdctl commands and JSON requests against etcd and Quorate; compare output and exit
    /// codes byte for byte.
    Compare(compare::Options),
    /// Move snapshots and data directories between etcd and Quorate; compare all content.
    Backup(backup::Options),
    /// Move running etcd clusters under load with `quorate migrate`, and abort migrations at each step; no
    /// write may be lost.
    Migrate(migrate::Options),
    /// Play random request sequences against etcd and Quorate, compare every response, and shrink each
    /// difference to a minimal program.
    Differential(differential::Options),
    /// Play random v2 API requests against etcd 3.4 and Quorate, and compare every response and every wait.
    V2(differential::Programs),
    /// Kill, stop and partition members under load; check that the history is linearizable, with no lost
    /// write or missed event.
    Chaos(chaos::Options),
    /// Flip, truncate, swap and roll back the files of a minority under load, then force these members to
    /// lead; the history must stay linearizable.
    Damage(damage::Options),
    /// Cut the power of all members under load, dropping random parts of unsynced data; no acknowledged write
    /// may be lost.
    Power(power::Options),
    /// Send members invalid input, damage their files, fill their disks and impersonate them; expect clear
    /// errors and no data loss.
    Hostile(hostile::Options),
    /// Leave members behind under load until they need a snapshot, kill sender and receiver during the
    /// transfer, and compare states.
    Snapshots(snapshots::Options),
    /// Test watches that start far behind, do not read, or idle by the thousand, and watches during kills,
    /// compactions and snapshots.
    Watch(watch::Options),
    /// Grant, renew and abandon leases while leaders are killed; then let very many leases expire at the same
    /// moment.
    Leases(leases::Options),
    /// Grow a cluster from one member to five and shrink it to three under load, removing leaders; no write
    /// may fail or be lost.
    Members(members::Options),
    /// Upgrade members one by one under load, and return some to the earlier release; no request may fail.
    Upgrade(upgrade::Options),
    /// Lose a majority of the members for good and continue by the steps that `quorate recover` prints;
    /// damage data directories, which `quorate check` must find.
    Recovery(recovery::Options),
    /// Check TLS for clients and members on etcd and Quorate: certificates, revocation, and reloading of
    /// changed files.
    Secure(secure::Options),
    /// Check encrypted data directories: no plain text on disk, key rotation under load, clear errors for
    /// missing or wrong keys.
    Encryption,
    /// Run etcd's Go client while leaders are killed, and the test suites of published clients for Node,
    /// Python and Rust.
    Clients(clients::Options),
    /// Run the programs in tests/examples and kill the leader under each; every program must continue.
    Examples(examples::Options),
    /// Use every page of the web console in Chromium, against three members.
    Console(console::Options),
    /// Start members with deployment commands and variables published for etcd, each in its own container.
    Deployments(deployments::Options),
    /// Start new clusters of etcd and Quorate whose members find each other by DNS or through another
    /// cluster.
    Discovery,
    /// Compare the OpenTelemetry spans of requests to etcd and Quorate, and check the phases of a write.
    Tracing,
    /// Start a member as systemd does; it must report when it is ready, running and stopping.
    Service,
    /// Check the logs of running members: slow requests with their phases, and a log level that changes.
    Logs,
    /// Run the storage layer of Kubernetes' API server while leaders are killed; no watch event may be lost
    /// and lists must be consistent.
    Kubernetes(kubernetes::Options),
    /// Run `quorate`'s client commands (lock, elect, queue, register, publish, wait) while the leader is
    /// killed.
    Recipes(recipes::Options),
    /// Run typical applications (locks, queues, elections, service discovery) on the v2 and v3 APIs while
    /// leaders are killed and clients pause.
    Scenarios(scenarios::Options),
    /// Measure etcd and Quorate in turns: rates, latency, CPU, memory, disk, and pauses during maintenance
    /// and failures. Write one report as Markdown, JSON and HTML.
    Benchmark(benchmark::Options),
    /// Compact a large store and start members under a constant rate of writes; check that write latency does
    /// not grow noticeably.
    Maintenance(maintenance::Options),
    /// Fuzz every parser of external input with coverage guidance.
    Fuzz(fuzz::Options),
    /// Build etcd, etcdctl and etcd's benchmark 3.7.1 into target/peers (needs Go).
    Peers,
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().suite {
        Suite::Contract(options) => contract::run(&options),
        Suite::Compare(options) => compare::run(&options),
        Suite::Backup(options) => backup::run(&options),
        Suite::Migrate(options) => migrate::run(&options),
        Suite::Differential(options) => differential::run(&options),
        Suite::V2(options) => v2::run(&options),
        Suite::Chaos(options) => chaos::run(&options),
        Suite::Damage(options) => damage::run(&options),
        Suite::Power(options) => power::run(&options),
        Suite::Hostile(options) => hostile::run(&options),
        Suite::Snapshots(options) => snapshots::run(&options),
        Suite::Watch(options) => watch::run(&options),
        Suite::Leases(options) => leases::run(&options),
        Suite::Members(options) => members::run(&options),
        Suite::Upgrade(options) => upgrade::run(&options),
        Suite::Recovery(options) => recovery::run(&options),
        Suite::Secure(options) => secure::run(&options),
        Suite::Encryption => encryption::run(),
        Suite::Clients(options) => clients::run(&options),
        Suite::Examples(options) => examples::run(&options),
        Suite::Console(options) => console::run(&options),
        Suite::Deployments(options) => deployments::run(&options),
        Suite::Discovery => discovery::run(),
        Suite::Service => service::run(),
        Suite::Logs => logs::run(),
        Suite::Tracing => tracing::run(),
        Suite::Kubernetes(options) => kubernetes::run(&options),
        Suite::Recipes(options) => recipes::run(&options),
        Suite::Scenarios(options) => scenarios::run(&options),
        Suite::Benchmark(options) => benchmark::run(&options),
        Suite::Maintenance(options) => maintenance::run(&options),
        Suite::Fuzz(options) => fuzz::run(&options),
        Suite::Peers => programs::etcd_tools().map(|folder| {
            println!("reference servers are in {}", folder.display());
            true
        }),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        // An undecided history is neither a pass nor a failure.
        Err(undecided) if undecided.is::<quorate_checker::Undecided>() => {
            println!("UNDECIDED: {undecided}");
            ExitCode::from(3)
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}
