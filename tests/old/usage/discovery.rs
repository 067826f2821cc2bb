//! Members of a new cluster find each other by SRV records (`--discovery-srv`) or through another cluster
//! (`--discovery-endpoints`). Every claim is checked on etcd first, then on Quorate.

use crate::harness::{
    checks,
    dns::DnsServer,
    network,
    process::{Cluster, Member, Server, Site},
};
use std::{error::Error, process::Command};

const DOMAIN: &str = "cluster.test";
const TOKEN: &str = "a-new-cluster";
const SIZE_KEY: &str = "/_etcd/registry/a-new-cluster/_config/size";

type Outcome = Result<(), Box<dyn Error>>;
type Claim = (&'static str, fn(Server, &DnsServer) -> Outcome);

const CLAIMS: [Claim; 4] = [
    ("members find each other by SRV records", by_records),
    ("members find each other through a cluster of the other program", by_registry),
    ("a member that cannot find its cluster is told the reason", without_a_cluster),
    ("a client finds the members by SRV records", clients_by_records),
];

/// Checks every claim; prints each result and the totals.
pub fn run() -> Result<bool, Box<dyn Error>> {
    // The programs may have to be built first, which needs the network.
    for server in [Server::Etcd, Server::Quorate] {
        server.binary()?;
    }
    network::isolate()?;
    let dns = DnsServer::start()?;
    // All claims use the port of the DNS server, so they run one after the other.
    Ok(checks::run("discovery", 1, CLAIMS.into_iter(), |(name, claim)| {
        [Server::Etcd, Server::Quorate].map(|server| {
            dns.clear();
            let name = format!("{name} ({})", server.name());
            claim(server, &dns).map_err(|error| format!("{name}: {error}")).map(|()| name)
        })
    }))
}

/// Members without `--initial-cluster`, which ask the DNS server of this suite.
fn prepare(server: Server, size: usize) -> Result<Cluster, Box<dyn Error>> {
    let mut cluster = Cluster::prepare(server, Site::on_loopback(size)?, &[])?;
    let wrapper = DnsServer::wrapper(cluster.folder())?;
    for member in &mut cluster.members {
        member.unset("--initial-cluster");
        member.wrapper.clone_from(&wrapper);
    }
    Ok(cluster)
}

/// Gives a member a host name with SRV records, which replaces its address in
/// `--initial-advertise-peer-urls`. Returns the new peer URL.
fn add_records(member: &mut Member, dns: &DnsServer) -> Result<String, Box<dyn Error>> {
    let host = format!("{}.{DOMAIN}", member.name);
    let port = |address: &str| address.rsplit(':').next().unwrap_or_default().parse();
    dns.add(&format!("_etcd-server._tcp.{DOMAIN}"), &host, port(&member.peer)?)?;
    dns.add(&format!("_etcd-client._tcp.{DOMAIN}"), &host, port(&member.client)?)?;
    let url = format!("http://{host}:{}", port(&member.peer)?);
    member.set("--initial-advertise-peer-urls", &url);
    member.set("--discovery-srv", DOMAIN);
    Ok(url)
}

fn by_records(server: Server, dns: &DnsServer) -> Outcome {
    let mut cluster = prepare(server, 4)?;
    let mut fourth = cluster.members.pop().ok_or("no member")?;
    for member in &mut cluster.members {
        add_records(member, dns)?;
    }
    cluster.start_all()?;
    require_members(&cluster, 3)?;
    let url = add_records(&mut fourth, dns)?;
    cluster.members[0].change_members(&["member", "add", &fourth.name, "--peer-urls", &url])?;
    fourth.set("--initial-cluster-state", "existing");
    fourth.start()?;
    fourth.wait_ready()?;
    cluster.members.push(fourth);
    require_members(&cluster, 4)?;
    // With data, members need no records.
    dns.clear_services();
    restart(&mut cluster.members[0])?;
    require_members(&cluster, 4)
}

fn by_registry(server: Server, _: &DnsServer) -> Outcome {
    let other = if server == Server::Quorate { Server::Etcd } else { Server::Quorate };
    let registry = Cluster::start(other, 1, &[])?;
    registry.members[0].etcdctl(&["put", SIZE_KEY, "3"])?;
    let mut cluster = prepare(server, 4)?;
    for member in &mut cluster.members {
        member.set("--discovery-token", TOKEN);
        member.set("--discovery-endpoints", &registry.members[0].client);
    }
    let mut late = cluster.members.pop().ok_or("no member")?;
    cluster.start_all()?;
    require_members(&cluster, 3)?;
    late.start()?;
    require_end(&mut late, "discovery: cluster is full")?;
    drop(registry);
    restart(&mut cluster.members[0])?;
    require_members(&cluster, 3)
}

fn without_a_cluster(server: Server, dns: &DnsServer) -> Outcome {
    let cases: [(&[(&str, &str)], &str); 5] = [
        (&[("--discovery-srv", "missing.test")], "_etcd-server"),
        (&[("--discovery-srv", DOMAIN)], "cannot find local etcd member"),
        (&[("--discovery-token", TOKEN)], "both --discovery-token and --discovery-endpoints must be set"),
        (
            &[("--discovery-srv", DOMAIN), ("--initial-cluster", "m1=http://127.0.0.1:1")],
            "multiple discovery or bootstrap flags are set",
        ),
        (&[("--discovery-srv-name", "a")], ""),
    ];
    dns.add(&format!("_etcd-server._tcp.{DOMAIN}"), &format!("other.{DOMAIN}"), 1)?;
    for (flags, reason) in cases {
        let mut cluster = prepare(server, 1)?;
        let member = &mut cluster.members[0];
        for (flag, value) in flags {
            member.set(flag, value);
        }
        member.start()?;
        require_end(member, reason).map_err(|error| format!("{flags:?}: {error}"))?;
    }
    let registry = Cluster::start(server, 1, &[])?;
    let mut cluster = prepare(server, 1)?;
    cluster.members[0].set("--discovery-token", TOKEN);
    cluster.members[0].set("--discovery-endpoints", &registry.members[0].client);
    cluster.members[0].start()?;
    require_end(&mut cluster.members[0], "discovery: size key not found")
}

/// etcdctl uses the members of etcd, `quorate` those of Quorate.
fn clients_by_records(server: Server, dns: &DnsServer) -> Outcome {
    let mut cluster = prepare(server, 1)?;
    add_records(&mut cluster.members[0], dns)?;
    cluster.start_all()?;
    let wrapper = DnsServer::wrapper(cluster.folder())?;
    let program =
        if server == Server::Quorate { server.binary()? } else { server.binary()?.with_file_name("etcdctl") };
    let arguments: &[&str] = if server == Server::Quorate {
        &["lock", "a", "--discovery-srv", DOMAIN, "--", "true"]
    } else {
        &["put", "a", "b", "--discovery-srv", DOMAIN]
    };
    let output = Command::new(&wrapper[0]).args(&wrapper[1..]).arg(program).args(arguments).output()?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

fn restart(member: &mut Member) -> Outcome {
    member.kill()?;
    member.start()?;
    member.wait_ready()
}

fn require_members(cluster: &Cluster, size: usize) -> Outcome {
    for member in &cluster.members {
        let list = member.etcdctl(&["member", "list"])?;
        if list.lines().filter(|line| line.contains("started")).count() != size {
            return Err(format!("{} has the members {list}", member.name).into());
        }
    }
    Ok(())
}

fn require_end(member: &mut Member, reason: &str) -> Outcome {
    let status = member.wait_end()?;
    let log = member.log_text()?;
    if !status.success() && log.contains(reason) {
        return Ok(());
    }
    Err(format!("expected {reason:?} and a failure; the member ended with {status} and logged {log}").into())
}
