//! TLS between clients and members: accepted and rejected certificates, and the logged reasons. Logins at
//! members with different clocks. Each claim is checked on etcd first.

mod abuse;
mod clients;
mod clocks;
mod members;
mod rotation;
mod tools;

use crate::harness::{
    authority::{Authority, Pair},
    checks,
    process::{Cluster, Server, Site},
    programs::{self, output},
};
use std::{
    error::Error,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// Number of claims checked in parallel.
const WORKERS: usize = 4;
/// Time limit for every expected event.
const LIMIT: Duration = Duration::from_secs(60);
/// Durability does not matter for these claims.
const NO_SYNC: &str = "--unsafe-no-fsync";
/// Number of log lines printed when an expected line is missing.
const LINES_SHOWN: usize = 10;

type Outcome = Result<(), Box<dyn Error>>;
type Claim = (&'static str, fn(Server) -> Outcome);

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Check only claims with this text in their name.
    #[arg(long, default_value = "")]
    only: String,
}

/// The slowest claims come first.
const TABLES: [&[Claim]; 6] =
    [rotation::CLAIMS, abuse::CLAIMS, members::CLAIMS, clients::CLAIMS, tools::CLAIMS, clocks::CLAIMS];

/// Checks every claim; prints each result and the totals.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    // Built once, before several threads need them.
    Server::Quorate.binary()?;
    Server::Etcd.binary()?;
    let wanted = TABLES.into_iter().flatten().filter(|claim| claim.0.contains(&options.only));
    Ok(checks::run("secure", WORKERS, wanted, |(name, claim)| {
        let on =
            |server: Server| claim(server).map_err(|error| format!("{name}: {}: {error}", server.name()));
        [on(Server::Etcd).and_then(|()| on(Server::Quorate)).map(|()| (*name).to_owned())]
    }))
}

/// Returns an error unless the condition holds.
fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise().into()) }
}

/// A member with a TLS listener in addition to the plain one.
struct Secured {
    cluster: Cluster,
    /// Address of the TLS listener.
    address: String,
}

impl Secured {
    fn start(server: Server, flags: &[String]) -> Result<Self, Box<dyn Error>> {
        // etcd 3.4 has no `--unsafe-no-fsync`.
        let no_sync = (server != Server::EtcdV2).then_some(NO_SYNC);
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(no_sync).collect();
        let mut cluster = Cluster::prepare(server, Site::on_loopback(1)?, &flags)?;
        let address = cluster.start_with_tls()?.remove(0);
        Ok(Self { cluster, address })
    }

    /// Whether the server rejects a client with these flags of etcdctl. Uses curl, which does not retry.
    fn rejects(&self, flags: &[String]) -> bool {
        let flags = flags.iter().flat_map(|flag| flag.splitn(2, '='));
        let url = format!("https://{}/version", self.address);
        output(Command::new("curl").args(["-sS", "--fail", "--max-time", "20"]).args(flags).arg(url)).is_err()
    }

    /// Writes a key with etcdctl and these flags. Returns its error output if it fails.
    fn put(&self, flags: &[String]) -> Result<(), String> {
        let mut etcdctl =
            Command::new(programs::etcd_tools().map_err(|error| error.to_string())?.join("etcdctl"));
        etcdctl.env_clear().arg(format!("--endpoints=https://{}", self.address)).args(flags).args([
            "--command-timeout=3s",
            "put",
            "k",
            "v",
        ]);
        output(etcdctl.stdin(Stdio::null())).map(drop).map_err(|error| error.to_string())
    }
}

/// Waits until a member has logged the rejection of a client with its address and the reason, in the words of
/// etcd or Quorate. Quorate's line must also contain `client`.
fn wait_rejected(cluster: &Cluster, rejected: &str, [etcd, ours]: [&str; 2], client: &str) -> Outcome {
    let said = if cluster.server == Server::Quorate {
        [rejected, "127.0.0.1:", ours, client]
    } else {
        [rejected, "127.0.0.1:", etcd, ""]
    };
    let deadline = Instant::now() + LIMIT;
    loop {
        let log = cluster.members[0].log_text()?;
        if log.lines().any(|line| said.iter().all(|part| line.contains(part))) {
            return Ok(());
        }
        let last = || log.lines().rev().take(LINES_SHOWN).collect::<Vec<_>>().join("\n");
        require(Instant::now() < deadline, || {
            format!("no log line contains {said:?}; the last lines:\n{}", last())
        })?;
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

/// Opens a connection and sends an incomplete TLS record.
fn half_a_hello(address: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(&[0x16, 3, 1, 1, 0, 1, 0])?;
    Ok(stream)
}

/// Reads until the server closes the connection; returns an error if the connection stays open.
fn closed(mut stream: TcpStream) -> Result<String, Box<dyn Error>> {
    stream.set_read_timeout(Some(LIMIT))?;
    let mut response = Vec::new();
    match stream.read_to_end(&mut response) {
        // A reset also closes the connection.
        Err(error) if error.kind() != ErrorKind::ConnectionReset => {
            Err(format!("a connection stays open: {error}").into())
        }
        _ => Ok(String::from_utf8_lossy(&response).into_owned()),
    }
}

/// etcdctl flags for trusting an authority.
fn trusting(authority: &Authority) -> Vec<String> {
    vec![format!("--cacert={}", authority.ca())]
}

/// etcdctl flags for trusting an authority and presenting a certificate.
fn showing(authority: &Authority, pair: &Pair) -> Vec<String> {
    [trusting(authority), pair.flags("cert", "key")].concat()
}
