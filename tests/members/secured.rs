//! Three members with users and roles, and with TLS for clients and between members.

use harness::{
    authority::Authority,
    prelude::*,
    secured::prepare_peers,
    users::{self, Access, FAST_LOGINS, PASSWORD},
};

/// Number of acknowledged writes before and after a fault.
const WRITES_BETWEEN: u64 = 100;

/// Starts the cluster. Its own clients are logged in as `root`. Also returns a TLS client of each member,
/// without a login. The user `writer` may write the keys below `app/`, and `reader` may only read them.
async fn start(authority: &Authority) -> Result<(Cluster, Vec<Client>)> {
    let trust = format!("--trusted-ca-file={}", authority.ca());
    let mut cluster = prepare_peers(Server::Quorate, 3, authority, &[&trust, FAST_LOGINS])?;
    let (own, shown) = (authority.issue("server")?, authority.issue("client")?);
    for member in &mut cluster.members {
        member.arguments.extend(own.flags("cert-file", "key-file"));
    }
    let addresses = cluster.start_with_tls().await?;
    let clients = addresses.iter().map(|address| Client::tls(address, authority, Some(&shown)));
    let clients = clients.collect::<Result<Vec<_>>>()?;
    for (name, access) in [("writer", Access::Readwrite), ("reader", Access::Read)] {
        users::add_role(&clients[0], name, access, "app/", "app0").await?;
        users::add(&clients[0], name, &[name]).await?;
    }
    let root = users::enable(&clients[0]).await?;
    for member in &mut cluster.members {
        member.client = member.client.with_token(&root);
    }
    Ok((cluster, clients))
}

/// Repeats a request while an election makes the member unavailable, and returns the code of the response.
async fn code_of<T>(request: impl AsyncFn() -> Result<T, Status>) -> Result<Code> {
    eventually("the member is available", async || {
        let code = request().await.map_or_else(|status| status.code(), |_| Code::Ok);
        Ok((code != Code::Unavailable).then_some(code))
    })
    .await
}

#[tokio::test]
async fn permissions_hold_at_every_member_after_a_kill_of_the_leader() -> Result<()> {
    let authority = Authority::new()?;
    let (mut cluster, clients) = start(&authority).await?;
    let login = async |name| {
        eventually("a login succeeds", async || Ok(Some(clients[0].token(name, PASSWORD).await?))).await
    };
    let (writer, reader) = (login("writer").await?, login("reader").await?);
    let killed = cluster.kill_leader().await?;
    cluster.leader().await?;
    cluster.members[killed].start().await?;
    for anonymous in clients.iter().map(Client::reconnected) {
        let (writer, reader) = (anonymous.with_token(&writer), anonymous.with_token(&reader));
        for (client, key, write, read) in [
            (&writer, "app/k", Code::Ok, Code::Ok),
            (&writer, "other", Code::PermissionDenied, Code::PermissionDenied),
            (&reader, "app/k", Code::PermissionDenied, Code::Ok),
            (&anonymous, "app/k", Code::InvalidArgument, Code::InvalidArgument),
        ] {
            assert_eq!(code_of(async || client.set(key, "v").await).await?, write, "a write of {key}");
            assert_eq!(code_of(async || client.get(key).await).await?, read, "a read of {key}");
        }
        assert_eq!(code_of(async || anonymous.token("writer", "guess").await).await?, Code::InvalidArgument);
    }
    Ok(())
}

#[tokio::test]
async fn a_history_with_tls_and_a_login_survives_a_kill_of_the_leader() -> Result<()> {
    let authority = Authority::new()?;
    let (mut cluster, clients) = start(&authority).await?;
    let login = async || Ok(Some(clients[0].token("root", PASSWORD).await?));
    let root = eventually("a login succeeds", login).await?;
    let mut clients: Vec<_> = clients.iter().map(|client| client.with_token(&root)).collect();
    // The history copies the clients of the members. Probes for readiness need the plain ones back.
    let mut swap_clients = |cluster: &mut Cluster| {
        for (member, client) in cluster.members.iter_mut().zip(&mut clients) {
            std::mem::swap(&mut member.client, client);
        }
    };
    swap_clients(&mut cluster);
    let history =
        History::record(&cluster, Mix { writers: 4, pause: Duration::from_millis(20), ..Mix::default() });
    swap_clients(&mut cluster);
    for _ in 0..sized(1, 10) {
        history.progress(WRITES_BETWEEN).await?;
        let leader = cluster.leader().await?;
        history.kill(&mut cluster, leader)?;
        history.outage("kill -9 of the leader").await?;
        cluster.members[leader].start().await?;
    }
    history.progress(WRITES_BETWEEN).await?;
    history.check(&mut cluster).await.map(drop)
}
