//! TLS between members.

use super::{Authority, Claim, LIMIT, NO_SYNC, Outcome, Pair, closed, half_a_hello, require, wait_rejected};
use crate::harness::process::{Cluster, Member, Server, Site};
use std::{
    collections::VecDeque,
    error::Error,
    io::Write,
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

pub const CLAIMS: &[Claim] = &[
    ("members with certificates elect a new leader after a failure", lost_leader),
    ("members without certificates create their own", own_certificates),
    ("a learner joins a cluster with TLS and is promoted", joining),
    ("only members with a valid certificate may join", impostors),
    ("connected members are disconnected when their certificate is revoked", revoked_meanwhile),
    ("unfinished handshakes on the peer port do not block members", strangers),
];

pub const REJECTED: &str = "rejected connection on peer endpoint";

/// Configures members that use TLS for peer connections, with additional flags, without starting them.
pub fn prepare(server: Server, size: usize, flags: &[String]) -> Result<Cluster, Box<dyn Error>> {
    let mut cluster = Cluster::prepare(server, Site::on_loopback(size)?, &[NO_SYNC])?;
    let peers: Vec<String> = cluster.members.iter().map(|member| member.peer.clone()).collect();
    for member in &mut cluster.members {
        for argument in &mut member.arguments {
            let secured = peers.iter().fold(argument.clone(), |text, peer| {
                text.replace(&format!("http://{peer}"), &format!("https://{peer}"))
            });
            *argument = secured;
        }
        member.arguments.extend_from_slice(flags);
    }
    Ok(cluster)
}

pub fn mutual(authority: &Authority, pair: &Pair) -> Vec<String> {
    let trust = vec!["--peer-client-cert-auth".into(), format!("--peer-trusted-ca-file={}", authority.ca())];
    [pair.flags("peer-cert-file", "peer-key-file"), trust].concat()
}

/// Writes through a member, retrying until the cluster has a leader.
fn put(cluster: &Cluster, member: usize, value: &str) -> Outcome {
    let deadline = Instant::now() + LIMIT;
    while let Err(error) = cluster.members[member].etcdctl(&["put", "k", value]) {
        require(Instant::now() < deadline, || error.to_string())?;
        std::thread::park_timeout(Duration::from_millis(100));
    }
    Ok(())
}

fn lost_leader(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let mut cluster = prepare(server, 3, &mutual(&authority, &authority.issue("member")?))?;
    cluster.members.iter_mut().try_for_each(Member::start)?;
    cluster.members.iter().try_for_each(Member::wait_ready)?;
    put(&cluster, 0, "before")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let leader = cluster.leader(&runtime)?;
    cluster.members[leader].kill()?;
    put(&cluster, (leader + 1) % 3, "after")?;
    cluster.members[leader].start()?;
    cluster.members[leader].wait_ready()?;
    let value = cluster.members[leader].etcdctl(&["get", "k", "--print-value-only"])?;
    require(value.trim() == "after", || format!("{value:?}"))
}

fn own_certificates(server: Server) -> Outcome {
    let mut cluster = prepare(server, 3, &["--peer-auto-tls".into()])?;
    cluster.members.iter_mut().try_for_each(Member::start)?;
    cluster.members.iter().try_for_each(Member::wait_ready)?;
    put(&cluster, 0, "encrypted")
}

fn joining(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let mut cluster = prepare(server, 1, &mutual(&authority, &authority.issue("member")?))?;
    cluster.members[0].start()?;
    cluster.members[0].wait_ready()?;
    put(&cluster, 0, "from before")?;
    let mut joining = cluster.single_member("joining")?;
    let url = format!("https://{}", joining.peer);
    let added = cluster.members[0].etcdctl(&[
        "member",
        "add",
        "joining",
        "--learner",
        &format!("--peer-urls={url}"),
    ])?;
    joining.join(&added)?;
    joining.set("--listen-peer-urls", &url);
    joining.start()?;
    let id = added.split_whitespace().nth(1).ok_or("no id was printed")?;
    let deadline = Instant::now() + LIMIT;
    while let Err(error) = cluster.members[0].etcdctl(&["member", "promote", id]) {
        require(Instant::now() < deadline, || {
            format!("{error}; log of the new member: {:?}", joining.log_text())
        })?;
        std::thread::park_timeout(Duration::from_millis(100));
    }
    joining.wait_ready()?;
    let value = joining.etcdctl(&["get", "k", "--print-value-only"])?;
    require(value.trim() == "from before", || format!("{value:?}"))
}

fn impostors(server: Server) -> Outcome {
    let (authority, other) = (Authority::new()?, Authority::new()?);
    let good = authority.issue("member")?;
    let revoked = authority.issue_with("member-revoked", |params| {
        params.serial_number = Some(7.into());
        params.distinguished_name.push(rcgen::DnType::CommonName, "member");
    })?;
    let restricted = vec![
        "--peer-cert-allowed-cn=member,elsewhere".into(),
        format!("--peer-crl-file={}", authority.revoke(&[7])?),
    ];
    let flags = [mutual(&authority, &good), restricted].concat();
    let mut cluster = prepare(server, 3, &flags)?;
    cluster.members[..2].iter_mut().try_for_each(Member::start)?;
    cluster.members[..2].iter().try_for_each(Member::wait_ready)?;
    put(&cluster, 0, "a secret")?;
    let expired = authority.issue_with("member-expired", |params| {
        (params.not_before, params.not_after) =
            (rcgen::date_time_ymd(2001, 1, 1), rcgen::date_time_ymd(2002, 1, 1));
    })?;
    let elsewhere = authority.issue_with("elsewhere", |params| {
        params.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 2].into())];
    })?;
    let unknown = ["unknown authority"; 2];
    for (pair, reasons, member) in [
        (Authority::named("another")?.issue("member")?, unknown, "CN=another"),
        (other.issue("member")?, unknown, "CN=an authority"),
        (expired, ["has expired", "certificate expired"], "CN=member-expired"),
        (
            elsewhere,
            ["valid for 127.0.0.2, not 127.0.0.1", "not valid for 127.0.0.1, the address of the connection"],
            "CN=elsewhere",
        ),
        (revoked, ["revoked"; 2], "certificate 07 of"),
        (authority.issue("client")?, ["client certificate authentication failed"; 2], "CN=client"),
    ] {
        let third = &mut cluster.members[2];
        third.arguments.extend(pair.flags("peer-cert-file", "peer-key-file"));
        third.start()?;
        wait_rejected(&cluster, REJECTED, reasons, member)?;
        let third = &mut cluster.members[2];
        // etcd checks revocation only for incoming connections, so its members still connect to this one and
        // send it the data.
        let is_told = server == Server::Etcd && member.contains("07");
        let response = third.etcdctl(&["get", "k", "--command-timeout=1s"]);
        require(is_told || response.is_err(), || format!("{member} received data"))?;
        third.kill()?;
    }
    let third = &mut cluster.members[2];
    third.arguments.extend(good.flags("peer-cert-file", "peer-key-file"));
    third.start()?;
    third.wait_ready()?;
    put(&cluster, 2, "open")
}

fn revoked_meanwhile(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let good = authority.issue("member")?;
    let leaving = authority.issue_with("leaving", |params| params.serial_number = Some(7.into()))?;
    let flags =
        [mutual(&authority, &good), vec![format!("--peer-crl-file={}", authority.revoke(&[])?)]].concat();
    let mut cluster = prepare(server, 3, &flags)?;
    cluster.members[2].arguments.extend(leaving.flags("peer-cert-file", "peer-key-file"));
    cluster.members.iter_mut().try_for_each(Member::start)?;
    cluster.members.iter().try_for_each(Member::wait_ready)?;
    put(&cluster, 2, "let in")?;
    authority.revoke(&[7])?;
    if server == Server::Quorate {
        let deadline = Instant::now() + LIMIT;
        // etcd keeps the connection open.
        while cluster.members[2].etcdctl(&["get", "k", "--command-timeout=1s"]).is_ok() {
            require(Instant::now() < deadline, || {
                "a member with a revoked certificate still receives data".into()
            })?;
        }
        require(cluster.members[0].log_text()?.contains("the certificate has been revoked"), || {
            "the reason was not logged".into()
        })?;
    }
    put(&cluster, 0, "among themselves")
}

fn strangers(server: Server) -> Outcome {
    /// More than the maximum number of unidentified connections.
    const CONNECTIONS: usize = 400;
    /// Pause between two further connections.
    const PAUSE: Duration = Duration::from_millis(5);
    let authority = Authority::new()?;
    let mut cluster = prepare(server, 3, &mutual(&authority, &authority.issue("member")?))?;
    cluster.members[..2].iter_mut().try_for_each(Member::start)?;
    cluster.members[..2].iter().try_for_each(Member::wait_ready)?;
    let mut plain = TcpStream::connect(&cluster.members[0].peer)?;
    plain.write_all(b"GET /members HTTP/1.1\r\nhost: a\r\n\r\n")?;
    let response = closed(plain)?;
    require(!response.contains("clientURLs"), || {
        format!("a client without TLS received the member list: {response}")
    })?;
    let reasons = ["first record does not look like a TLS handshake", "received a request without TLS"];
    wait_rejected(&cluster, REJECTED, reasons, "")?;
    let (peer, is_over) = (cluster.members[0].peer.clone(), AtomicBool::new(false));
    let flood = || -> std::io::Result<()> {
        let mut endless = VecDeque::new();
        while !is_over.load(Ordering::Relaxed) {
            endless.push_back(half_a_hello(&peer)?);
            if endless.len() > CONNECTIONS {
                endless.pop_front();
                std::thread::park_timeout(PAUSE);
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let flood = scope.spawn(flood);
        let third = &mut cluster.members[2];
        let joined = third
            .start()
            .map_err(Into::into)
            .and_then(|()| third.wait_ready())
            .and_then(|()| put(&cluster, 2, "let in"));
        is_over.store(true, Ordering::Relaxed);
        flood.join().map_err(|_| "the flood panicked")??;
        joined
    })?;
    closed(half_a_hello(&peer)?).map(drop)
}
