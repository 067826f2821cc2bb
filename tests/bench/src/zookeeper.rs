//! Runs the same Python program against ZooKeeper (Debian's packages) and Quorate.

use crate::{
    report::{Row, Table, View},
    servers::Contestant,
    session::Session,
};
use harness::prelude::*;
use serde::Deserialize;
use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

const MEMBERS: usize = 3;
/// Packages that ZooKeeper's server needs in addition to Java.
const PACKAGES: [&str; 6] = [
    "libzookeeper-java",
    "libslf4j-java",
    "libnetty-java",
    "libdropwizard-metrics-java",
    "libsnappy-java",
    "libcommons-cli-java",
];
const INSTALL: &str = "python3 -m venv venv
    venv/bin/pip install --quiet --requirement requirements.txt";

/// Output of the program.
#[derive(Deserialize, Debug)]
struct Measured {
    write_ms: f64,
    hand_over_ms: f64,
    requests: f64,
    overlaps: usize,
    lost: usize,
}

/// Downloads and unpacks the packages without installing them.
fn fetch() -> Result<PathBuf> {
    let folder = programs::workspace().join("target/peers/zookeeper-server");
    if !folder.join("usr/share/java/zookeeper.jar").exists() {
        fs::create_dir_all(&folder)?;
        let packages = PACKAGES.join(" ");
        let fetch = format!(
            "apt-get download {packages} || {{ apt-get update; apt-get download {packages}; }}; for package \
             in *.deb; do dpkg -x $package .; done"
        );
        programs::output(Command::new("sh").args(["-euc", &fetch]).current_dir(&folder))?;
    }
    Ok(folder.join("usr/share/java"))
}

#[derive(Debug)]
struct ZooKeeperCluster {
    addresses: Vec<String>,
    processes: Vec<Process>,
    _folder: TempDir,
}

impl ZooKeeperCluster {
    async fn start(jars: &Path) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("quorate-tests-").tempdir()?;
        let mut cluster = Self { addresses: Vec::new(), processes: Vec::new(), _folder: folder };
        let address = |_| Ok([free_address()?, free_address()?, free_address()?]);
        let sites = (0..MEMBERS).map(address).collect::<Result<Vec<_>>>()?;
        let port = |address: &str| address.replace("127.0.0.1:", "");
        let line = |(number, [_, peer, election]): (usize, &[String; 3])| {
            format!("server.{number}={peer}:{}\n", port(election))
        };
        let list: String = (1..).zip(&sites).map(line).collect();
        for (number, [address, ..]) in (1..).zip(&sites) {
            let client = port(address);
            let data = cluster._folder.path().join(number.to_string());
            fs::create_dir(&data)?;
            fs::write(data.join("myid"), number.to_string())?;
            let configuration = format!(
                "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\ndataDir={}\n\
                clientPortAddress=127.0.0.1\nclientPort={client}\n\
                admin.enableServer=false\n4lw.commands.whitelist=srvr\n{list}",
                data.display()
            );
            fs::write(data.join("zoo.cfg"), configuration)?;
            let mut java = Command::new("java");
            java.arg("-cp")
                .arg(jars.join("*"))
                .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
                .arg(data.join("zoo.cfg"));
            cluster.processes.push(Process::spawn(&mut java)?);
            cluster.addresses.push(address.clone());
        }
        for address in &cluster.addresses {
            eventually("ZooKeeper serves", async || Ok(serves(address)?)).await?;
        }
        Ok(cluster)
    }
}

/// Whether the member has joined its ensemble.
fn serves(address: &str) -> std::io::Result<bool> {
    let mut member = TcpStream::connect(address)?;
    member.write_all(b"srvr")?;
    let mut response = String::new();
    member.read_to_string(&mut response)?;
    Ok(response.contains("Mode: "))
}

fn measure(folder: &Path, client: &str, addresses: &str) -> Result<Measured> {
    let output = programs::output(
        Command::new("venv/bin/python").args(["measure.py", client, addresses]).current_dir(folder),
    )?;
    serde_json::from_str(&output).with_context(|| format!("{client} printed: {output}"))
}

/// The name of a figure, and its text for each of the three clients.
type Line = [String; 4];

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    session.single_row("one Python program", MEMBERS, 1, compare).await
}

/// Shows the last run of the Quorate under test.
pub fn view(rows: &[Row<Vec<Line>>]) -> View {
    let run = rows[0].outcomes.last().and_then(|ours| ours.runs.last());
    let head = ["measure", "ZooKeeper, kazoo", "Quorate, python-etcd (v2)", "Quorate, etcd3gw (v3)"];
    let table = Table::new(
        "ZooKeeper and Quorate",
        "One Python program uses three members of each system. Times and memory are relative to ZooKeeper.",
        head.map(String::from).into(),
        run.into_iter().flatten().map(|line| line.to_vec()).collect(),
    );
    View::of(Table { is_numeric: false, ..table.with_failures(rows) })
}

/// Only Quorate's losses and overlaps count as failures.
async fn compare(ours: &Contestant) -> Result<Vec<Line>> {
    let (jars, folder) = (fetch()?, programs::install("peers/zookeeper", INSTALL)?);
    let began = Instant::now();
    let servers = ZooKeeperCluster::start(&jars).await?;
    let kazoo_start = began.elapsed();
    let kazoo = measure(&folder, "kazoo", &servers.addresses.join(","))?;
    let kazoo_bytes = servers.processes.iter().map(Process::resident_bytes).sum::<Result<u64>>()?;
    drop(servers);

    let began = Instant::now();
    let cluster = ours.start(MEMBERS, &[]).await?;
    let own_start = began.elapsed();
    let own = [
        measure(&folder, "python-etcd", &cluster.endpoints())?,
        measure(&folder, "etcd3gw", &cluster.endpoints())?,
    ];
    let own_bytes = cluster.members.iter().map(|member| member.resident_bytes()).sum::<Result<u64, _>>()?;

    let is_kept = own.iter().all(|own| own.lost == 0 && own.overlaps == 0);
    ensure!(is_kept, "Quorate lost a message or granted a lock twice: {own:?}");

    let line = |name: &str, [kazoo, v2, v3]: [String; 3]| [name.into(), kazoo, v2, v3];
    let relative = |values: [f64; 3]| values.map(|value| format!("{:.2}", value / values[0]));
    let clients = [&kazoo, &own[0], &own[1]];
    let install = format!("Java and {} packages", PACKAGES.len());
    Ok(vec![
        line("time of a write", relative(clients.map(|it| it.write_ms))),
        line("time from one holder of a lock to the next", relative(clients.map(|it| it.hand_over_ms))),
        line("requests for that", clients.map(|it| format!("{:.1}", it.requests))),
        line("messages of 1,000 that a subscriber missed", clients.map(|it| it.lost.to_string())),
        line("to install", [&install, "one program", "one program"].map(String::from)),
        line("configuration files for each member", ["2", "0", "0"].map(String::from)),
        line(
            "time until all members are ready",
            relative([kazoo_start, own_start, own_start].map(|time| time.as_secs_f64())),
        ),
        line("memory", relative([kazoo_bytes, own_bytes, own_bytes].map(|bytes| bytes as f64))),
    ])
}
