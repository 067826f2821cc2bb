//! Runs the same Python program against ZooKeeper (Debian's packages) and Quorate.

use crate::harness::{
    process::{Cluster, Member, Server, free_port, resident_bytes},
    programs,
};
use serde::Deserialize;
use std::{
    error::Error,
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;

const MEMBERS: usize = 3;
const START_LIMIT: Duration = Duration::from_secs(60);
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
fn fetch() -> Result<PathBuf, Box<dyn Error>> {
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
    processes: Vec<Child>,
    _folder: TempDir,
}

impl ZooKeeperCluster {
    fn start(jars: &Path) -> Result<Self, Box<dyn Error>> {
        let folder = tempfile::Builder::new().prefix("quorate-tests-").tempdir()?;
        let mut cluster = Self { addresses: Vec::new(), processes: Vec::new(), _folder: folder };
        let ports = (0..MEMBERS)
            .map(|_| Ok([free_port()?, free_port()?, free_port()?]))
            .collect::<std::io::Result<Vec<_>>>()?;
        let line = |(number, [_, peer, election]): (usize, &[u16; 3])| {
            format!("server.{number}=127.0.0.1:{peer}:{election}\n")
        };
        let list: String = (1..).zip(&ports).map(line).collect();
        for (number, [client, ..]) in (1..).zip(&ports) {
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
            let process = java.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            cluster.processes.push(
                process.map_err(|error| {
                    format!("java could not be started ({error}): install a Java runtime")
                })?,
            );
            cluster.addresses.push(format!("127.0.0.1:{client}"));
        }
        let began = Instant::now();
        while !cluster.addresses.iter().all(|address| serves(address).unwrap_or_default()) {
            if began.elapsed() > START_LIMIT {
                return Err(format!("ZooKeeper does not serve after {START_LIMIT:?}").into());
            }
            std::thread::park_timeout(Duration::from_millis(20));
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

impl Drop for ZooKeeperCluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // The process may have ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

fn measure(folder: &Path, client: &str, addresses: &str) -> Result<Measured, Box<dyn Error>> {
    let output = programs::output(
        Command::new("venv/bin/python").args(["measure.py", client, addresses]).current_dir(folder),
    )?;
    Ok(serde_json::from_slice(&output)
        .map_err(|error| format!("{client}: {error}: {}", String::from_utf8_lossy(&output)))?)
}

/// Compares the results. Only Quorate's losses and overlaps count as failures.
pub fn run() -> Result<bool, Box<dyn Error>> {
    let (jars, folder) = (fetch()?, programs::install("peers/zookeeper", INSTALL)?);
    let began = Instant::now();
    let servers = ZooKeeperCluster::start(&jars)?;
    let kazoo_start = began.elapsed();
    let kazoo = measure(&folder, "kazoo", &servers.addresses.join(","))?;
    let mut kazoo_bytes = 0;
    for process in &servers.processes {
        kazoo_bytes += resident_bytes(process.id())?;
    }
    drop(servers);

    let began = Instant::now();
    let cluster = Cluster::start(Server::Quorate, MEMBERS, &[])?;
    let own_start = began.elapsed();
    let own = [
        measure(&folder, "python-etcd", &cluster.endpoints())?,
        measure(&folder, "etcd3gw", &cluster.endpoints())?,
    ];
    let own_bytes = cluster.members.iter().map(Member::resident_bytes).sum::<Result<u64, _>>()?;

    println!(
        "| {MEMBERS} members, one Python program | ZooKeeper, kazoo | Quorate, python-etcd (v2) | Quorate, \
         etcd3gw (v3) |\n|---|---|---|---|"
    );
    let ratios = |what: &str, figure: fn(&Measured) -> f64| {
        let [v2, v3] = [&own[0], &own[1]].map(|own| figure(own) / figure(&kazoo));
        println!("| {what} | 1 | {v2:.2} | {v3:.2} |");
    };
    ratios("time of a write", |measured| measured.write_ms);
    ratios("time from one holder of a lock to the next", |measured| measured.hand_over_ms);
    println!(
        "| requests for that | {:.1} | {:.1} | {:.1} |",
        kazoo.requests, own[0].requests, own[1].requests
    );
    println!(
        "| messages of 1,000 that a subscriber missed | {} | {} | {} |",
        kazoo.lost, own[0].lost, own[1].lost
    );
    println!("| to install | Java and {} packages | one program | one program |", PACKAGES.len());
    println!("| configuration files for each member | 2 | 0 | 0 |");
    let [start, memory] =
        [own_start.as_secs_f64() / kazoo_start.as_secs_f64(), own_bytes as f64 / kazoo_bytes as f64];
    println!(
        "| time until all members are ready | 1 | {start:.2} | {start:.2} |\n| memory | 1 | {memory:.2} | \
         {memory:.2} |"
    );
    let is_kept = own.iter().all(|own| own.lost == 0 && own.overlaps == 0);
    println!(
        "{}comparison with ZooKeeper: no message lost, no lock held twice",
        if is_kept { "" } else { "FAILED: " }
    );
    Ok(is_kept)
}
