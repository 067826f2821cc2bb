//! Members of a new cluster find each other by SRV records (`--discovery-srv`) or through another cluster
//! (`--discovery-endpoints`). Every claim is checked on etcd first, then on Quorate.

mod dns;

use dns::DnsServer;
use harness::{cluster::Site, network, prelude::*};
use std::process::Command;

const DOMAIN: &str = "cluster.test";
const TOKEN: &str = "a-new-cluster";
const SIZE_KEY: &str = "/_etcd/registry/a-new-cluster/_config/size";

/// Checks a claim on both servers, in a network namespace with its own DNS server.
async fn on_both(claim: impl AsyncFn(Server, &DnsServer) -> Result<()>) -> Result<()> {
    // etcd may have to be built first, which needs the network.
    Server::Etcd.binary()?;
    network::isolate()?;
    let dns = DnsServer::start()?;
    for server in [Server::Etcd, Server::Quorate] {
        dns.clear();
        claim(server, &dns).await.context(server.name())?;
    }
    Ok(())
}

/// Addresses from this port on. All ports of the namespace are free.
fn sites(first: usize, count: usize) -> Vec<Site> {
    let address = |port| format!("127.0.0.1:{port}");
    let site = |port| Site { client: address(port), peer: address(port + 1), wrapper: Vec::new() };
    (first..).step_by(2).take(count).map(site).collect()
}

/// Members without `--initial-cluster`, which ask the DNS server of the test.
fn prepare(server: Server, size: usize) -> Result<Cluster> {
    let mut cluster = Cluster::prepare_at(server, sites(3_000, size), &[])?;
    let wrapper = DnsServer::wrapper(cluster.folder())?;
    for member in &mut cluster.members {
        member.unset("--initial-cluster");
        member.wrapper.clone_from(&wrapper);
    }
    Ok(cluster)
}

/// Starts a cluster of `server` in which the members of `cluster` will register.
async fn start_registry(server: Server, cluster: &mut Cluster) -> Result<Cluster> {
    let mut registry = Cluster::prepare_at(server, sites(4_000, 1), &[])?;
    for member in &mut cluster.members {
        member.set("--discovery-token", TOKEN);
        member.set("--discovery-endpoints", &registry.address);
    }
    registry.start_all().await.map(|()| registry)
}

/// Gives a member a host name with SRV records, which replaces its address in
/// `--initial-advertise-peer-urls`. Returns the new peer URL.
fn add_records(member: &mut Member, dns: &DnsServer) -> Result<String> {
    let host = format!("{}.{DOMAIN}", member.name);
    let port = |address: &str| address.rsplit(':').next().unwrap_or_default().parse();
    dns.add(&format!("_etcd-server._tcp.{DOMAIN}"), &host, port(&member.peer)?)?;
    dns.add(&format!("_etcd-client._tcp.{DOMAIN}"), &host, port(&member.client.address)?)?;
    let url = format!("http://{host}:{}", port(&member.peer)?);
    member.set("--initial-advertise-peer-urls", &url);
    member.set("--discovery-srv", DOMAIN);
    Ok(url)
}

/// Waits until each member lists exactly the members of the cluster. Only members that have run have names.
async fn wait_all_listed(cluster: &Cluster) -> Result<()> {
    let expected: Vec<_> = cluster.members.iter().map(|member| member.name.as_str()).collect();
    eventually("each member lists all members", async || {
        for member in &cluster.members {
            let list = member.client.members().member_list(MemberListRequest::default()).await?.into_inner();
            let mut names: Vec<_> = list.members.iter().map(|listed| listed.name.as_str()).collect();
            names.sort_unstable();
            ensure!(names == expected, "{} lists {names:?}", member.name);
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn members_find_each_other_by_srv_records() -> Result<()> {
    on_both(async |server, dns| {
        let mut cluster = prepare(server, 4)?;
        let mut fourth = cluster.members.remove(3);
        cluster.members.iter_mut().try_for_each(|member| add_records(member, dns).map(drop))?;
        cluster.start_all().await?;
        wait_all_listed(&cluster).await?;
        let request =
            MemberAddRequest { peer_ur_ls: vec![add_records(&mut fourth, dns)?], is_learner: false };
        let add = async |leader: &Client| leader.members().member_add(request.clone()).await;
        cluster.change_members("Peer URLs already exists", add).await?;
        fourth.set("--initial-cluster-state", "existing");
        fourth.start().await?;
        cluster.members.push(fourth);
        wait_all_listed(&cluster).await?;
        // With data, members need no records.
        dns.clear_services();
        cluster.members[0].restart().await?;
        wait_all_listed(&cluster).await
    })
    .await
}

#[tokio::test]
async fn members_find_each_other_through_a_cluster_of_the_other_program() -> Result<()> {
    on_both(async |server, _| {
        let other = if server == Server::Quorate { Server::Etcd } else { Server::Quorate };
        let mut cluster = prepare(server, 4)?;
        let registry = start_registry(other, &mut cluster).await?;
        registry.set(SIZE_KEY, "3").await?;
        let mut late = cluster.members.remove(3);
        cluster.start_all().await?;
        wait_all_listed(&cluster).await?;
        late.start_failing(&["discovery: cluster is full"]).await?;
        drop(registry);
        cluster.members[0].restart().await?;
        wait_all_listed(&cluster).await
    })
    .await
}

#[tokio::test]
async fn a_member_that_cannot_find_its_cluster_is_told_the_reason() -> Result<()> {
    let srv = format!("--discovery-srv={DOMAIN}");
    let cases: [(&[&str], &str); 4] = [
        (&["--discovery-srv=missing.test"], "_etcd-server"),
        (&[&srv], "cannot find local etcd member"),
        (&["--discovery-token=a"], "both --discovery-token and --discovery-endpoints must be set"),
        (&[&srv, "--initial-cluster=m1=http://127.0.0.1:1"], "multiple discovery or bootstrap flags are set"),
    ];
    on_both(async |server, dns| {
        dns.add(&format!("_etcd-server._tcp.{DOMAIN}"), &format!("other.{DOMAIN}"), 1)?;
        for (flags, reason) in cases {
            let mut cluster = prepare(server, 1)?;
            cluster.members[0].arguments.extend(flags.iter().map(ToString::to_string));
            cluster.members[0].start_failing(&[reason]).await.context(reason)?;
        }
        let mut cluster = prepare(server, 1)?;
        let _registry = start_registry(server, &mut cluster).await?;
        cluster.members[0].start_failing(&["discovery: size key not found"]).await.map(drop)
    })
    .await
}

/// etcdctl uses the members of etcd, `quorate` those of Quorate.
#[tokio::test]
async fn a_client_finds_the_members_by_srv_records() -> Result<()> {
    let etcdctl = programs::etcd_tool("etcdctl")?;
    on_both(async |server, dns| {
        let mut cluster = prepare(server, 1)?;
        add_records(&mut cluster.members[0], dns)?;
        cluster.start_all().await?;
        let program = if cluster.is_quorate() { server.binary()? } else { etcdctl.clone() };
        let wrapper = &cluster.members[0].wrapper;
        let mut client = Command::new(&wrapper[0]);
        client.args(&wrapper[1..]).arg(program).args(["lock", "a", "--discovery-srv", DOMAIN, "--", "true"]);
        programs::output(&mut client)?;
        assert!(cluster.revision().await? > 1, "the client has not used this cluster");
        Ok(())
    })
    .await
}
