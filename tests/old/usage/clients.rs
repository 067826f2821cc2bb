//! Unmodified third-party clients: etcd's Go client with its concurrency package while leaders are killed,
//! and the test suites of clients from npm, PyPI and crates.io.

mod etcd3;
mod published;
mod python;
mod secured;

use crate::harness::{
    process::{Cluster, Server},
    programs,
};
use std::{
    error::Error,
    fs::File,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Command, Stdio},
};

const MEMBERS: usize = 3;
/// The Go program prints this line when all its parts have made progress.
const PROGRESS: &str = "going on";
/// Violations that the Go program must detect when it causes them itself.
const VIOLATIONS: [&str; 6] = [
    "a mutex was held twice",
    "increments under a mutex were lost",
    "transfers changed the sum of all accounts",
    "two leaders were elected at once",
    "a watch missed or repeated an event",
    "a lease expired too early",
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of SIGKILLs sent to the leader under the Go client.
    #[arg(long, default_value_t = 10)]
    kills: u32,
    /// Short run: two kills.
    #[arg(long)]
    smoke: bool,
    /// Test only clients with passwords and certificates.
    #[arg(long)]
    secured: bool,
    /// Run the suite against etcd: any failure is an error of the suite.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    // Built before the network is isolated, because building may need network access.
    server.binary()?;
    let program = programs::go_client()?;
    if options.secured {
        let (node, python) = (etcd3::install()?, secured::install()?);
        return Ok(secured::run(server, &program, &python)? & etcd3::run(server, &node)?);
    }
    let (node, python, secured, suites) =
        (etcd3::install()?, python::install()?, secured::install()?, published::build()?);
    let kills = if options.smoke { 2 } else { options.kills };
    let go = detects_violations(server, &program)?
        && run_during_kills(server, "etcd's Go client", &mut Command::new(&program), MEMBERS, kills)?;
    let go = go & secured::run(server, &program, &secured)?;
    Ok(go & etcd3::run(server, &node)? & python::run(server, &python)? & published::run(server, &suites)?)
}

/// Checks that the Go program detects violations, by making it cause them itself.
fn detects_violations(server: Server, program: &Path) -> Result<bool, Box<dyn Error>> {
    let cluster = Cluster::start(server, 1, &[])?;
    let output = Command::new(program)
        .args(["-careless", "-endpoints", &cluster.endpoints()])
        .stdin(Stdio::null())
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let missed: Vec<_> = VIOLATIONS.iter().filter(|what| !text.contains(**what)).collect();
    if output.status.code() == Some(1) && missed.is_empty() {
        println!("etcd's Go client with -careless: all {} violations were detected", VIOLATIONS.len());
        return Ok(true);
    }
    println!("FAILED: the Go program exited with {} and did not detect {missed:?}:\n{text}", output.status);
    Ok(false)
}

/// Runs a program while the leader is killed repeatedly. The program must make progress while the killed
/// member is down, if there are others, and after its restart.
pub fn run_during_kills(
    server: Server,
    name: &str,
    program: &mut Command,
    members: usize,
    kills: u32,
) -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut cluster = Cluster::start(server, members, &[])?;
    // Clients log lost connections at length, so this output is printed only after a failure.
    let log = cluster.folder().join("client.log");
    let program = program.args(["-endpoints", &cluster.endpoints()]).env("TMPDIR", cluster.folder());
    let mut client =
        program.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?).spawn()?;
    let mut input = client.stdin.take();
    let mut lines = BufReader::new(client.stdout.take().ok_or("no output")?).lines();
    let mut continues = || -> Result<bool, Box<dyn Error>> {
        for line in lines.by_ref() {
            let line = line?;
            if line == PROGRESS {
                return Ok(true);
            }
            println!("{name}: {line}");
        }
        Ok(false)
    };
    let mut killed = 0;
    while killed < kills && continues()? {
        let leader = cluster.leader(&runtime)?;
        cluster.members[leader].kill()?;
        killed += 1;
        let Some(next) = &mut input else { break };
        if members > 1 {
            writeln!(next)?;
            if !continues()? {
                break;
            }
        }
        cluster.members[leader].start()?;
        cluster.members[leader].wait_ready()?;
        writeln!(next)?;
    }
    let lived = killed == kills && continues()?;
    drop(input);
    while continues()? {}
    let passed = client.wait()?.success() && lived;
    if !passed {
        print!("{}", std::fs::read_to_string(&log)?);
    }
    println!("{}{name} during {killed} kills of the leader", if passed { "" } else { "FAILED: " });
    Ok(passed)
}
