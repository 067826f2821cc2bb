//! A peer can read and change every key, so neither direction of a connection bypasses the certificates of a member.

use harness::{
    authority::Authority,
    prelude::*,
    secured::{
        PEER_REJECTED, Secured, caller::read_until_closed, prepare_peers, show_to_peers, use_https_for_peers,
    },
};
use quorate_config::Config;
use std::ffi::OsString;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket},
    time::timeout,
};

const OPT_IN: &str = "--peers-without-certificates";

#[tokio::test]
async fn a_member_with_only_tls_sends_no_plain_text_to_an_http_url() -> Result<()> {
    /// The first byte of a TLS handshake.
    const HANDSHAKE: u8 = 0x16;
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 1, &authority, &[])?;
    cluster.start_all().await?;
    let stranger = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", stranger.local_addr()?);
    cluster
        .members()
        .member_add(MemberAddRequest { peer_ur_ls: vec![url.clone()], is_learner: true })
        .await?;
    // One connection for each channel.
    for _ in 0..2 {
        let (mut stream, _) = timeout(PATIENCE, stranger.accept()).await??;
        assert_eq!(stream.read_u8().await?, HANDSHAKE);
    }
    cluster.members[0].wait_logged(&["no TLS at", &url, "--listen-peer-urls"]).await.map(drop)
}

#[tokio::test]
async fn a_running_cluster_moves_from_http_to_certificates() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    for member in &mut cluster.members {
        show_to_peers(member, &authority.issue("member")?);
        member.set("--peer-trusted-ca-file", &authority.ca());
        member.restart().await?;
    }
    for moved in 0..3 {
        let member = &mut cluster.members[moved];
        use_https_for_peers(member);
        let request = MemberUpdateRequest { id: member.id().await?, peer_ur_ls: vec![member.peer_url()] };
        let update = async |leader: &Client| leader.members().member_update(request.clone()).await;
        cluster.change_members("Peer URLs already exists", update).await?;
        cluster.members[moved].restart().await?;
        for member in &cluster.members {
            eventually("the member writes", async || Ok(Some(member.client.set("k", "v").await?))).await?;
        }
    }
    Ok(())
}

/// The response of the peer port to a request for `/members`.
async fn list_members(member: &Member, source: &str, headers: &str) -> Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(format!("{source}:0").parse()?)?;
    let mut stream = socket.connect(member.peer.parse()?).await?;
    stream.write_all(format!("GET /members HTTP/1.1\r\nhost: a\r\n{headers}\r\n").as_bytes()).await?;
    read_until_closed(stream).await
}

#[tokio::test]
async fn an_open_peer_port_serves_only_its_machine_if_clients_need_certificates() -> Result<()> {
    /// A member takes this source for a proxy with connections from other machines.
    const REMOTE: &str = "127.0.0.6";
    let mut secured = Secured::mutual(Server::Quorate, Authority::new()?, &[]).await?;
    let member = &mut secured.cluster.members[0];
    assert_contains(&list_members(member, "127.0.0.1", "").await?, &["peerURLs"]);
    assert_eq!(list_members(member, REMOTE, "").await?, "");
    member.wait_logged(&[PEER_REJECTED, REMOTE, OPT_IN]).await?;

    member.arguments.push(OPT_IN.into());
    member.restart().await?;
    assert_contains(&list_members(member, REMOTE, "").await?, &["peerURLs"]);
    Ok(())
}

#[test]
fn flags_that_list_remote_members_without_certificates_are_refused_if_clients_need_some() {
    const CLIENTS: &str = "--listen-client-urls=https://0.0.0.0:1 --advertise-client-urls=https://a:1 --auto-tls \
                           --name=a --initial-advertise-peer-urls=http://a:2";
    const GUARDED: &str = "--trusted-ca-file=ca --listen-peer-urls=http://0.0.0.0:2";
    const TWO: &str = "--initial-cluster=a=http://a:2,b=http://b:2";
    const ENCRYPTED: &str = "--trusted-ca-file=ca --listen-peer-urls=https://0.0.0.0:2 --peer-auto-tls";
    for (flags, is_refused) in [
        ([GUARDED, TWO, ""], true),
        ([ENCRYPTED, TWO, ""], true),
        ([GUARDED, TWO, OPT_IN], false),
        ([ENCRYPTED, TWO, "--peer-trusted-ca-file=ca"], false),
        ([GUARDED, "--initial-cluster=a=http://a:2", ""], false),
        ([GUARDED, "--initial-cluster=a=http://a:2,b=http://a:3", ""], false),
        (["--trusted-ca-file=ca", TWO, "--listen-peer-urls=http://127.0.0.1:2"], false),
        (["--listen-peer-urls=http://0.0.0.0:2", TWO, ""], false),
    ] {
        let arguments = [CLIENTS].into_iter().chain(flags).flat_map(str::split_whitespace);
        let error = Config::read(arguments.map(OsString::from), []).err().map(|usage| usage.message);
        assert_eq!(
            error.as_ref().map(|error| error.contains(OPT_IN)),
            is_refused.then_some(true),
            "{flags:?}: {error:?}"
        );
    }
}

#[tokio::test]
async fn a_page_cannot_read_the_members_from_the_peer_port() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let response = list_members(&cluster.members[0], "127.0.0.1", "accept-language: en\r\n").await?;
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    Ok(())
}
