//! Access ends with its reason, and neither a page nor a copy shows more than its source.

use futures::{StreamExt as _, stream::FuturesUnordered};
use harness::{
    backup::{wait_saved_by, wipe},
    prelude::*,
    users::{self, FAST_LOGINS, PASSWORD},
};
use std::{fs, path::Path};

const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

#[tokio::test]
async fn authentication_is_not_enabled_while_a_member_is_silent() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 3, &[FAST_LOGINS]).await?;
    users::add(&cluster, "root", &["root"]).await?;
    let (leader, follower) = cluster.roles().await?;
    let (client, silent) = (&cluster.members[leader].client, &cluster.members[follower]);
    silent.pause()?;
    let refusal = client.auth().auth_enable(AuthEnableRequest {}).await.expect_err("a member is silent");
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    assert_contains(refusal.message(), &["nothing was changed", &format!("the member {}", silent.name)]);
    eventually("the cluster is still open", async || Ok(Some(client.set("k", "v").await?))).await?;

    silent.resume()?;
    let enable = async || Ok(Some(client.auth().auth_enable(AuthEnableRequest {}).await?));
    eventually("all members answer", enable).await?;
    let read = silent.client.range(RangeRequest { serializable: true, ..message::range("k", "") }).await;
    assert_rejected(read, Code::InvalidArgument, "etcdserver: user name is empty");
    Ok(())
}

#[tokio::test]
async fn authentication_of_v2_waits_for_a_silent_member_too() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 3, &[FAST_LOGINS]).await?;
    let (leader, follower) = cluster.roles().await?;
    let (client, silent) = (&cluster.members[leader].client, &cluster.members[follower]);
    let url = |path: &str| format!("http://{}/v2/auth/{path}", client.address);
    let root = client.agent.put(url("users/root")).content_type("application/json");
    assert_eq!(root.send(r#"{"user": "root", "password": "secret"}"#)?.status(), 201);
    silent.pause()?;
    let refusal = client.agent.put(url("enable")).send_empty()?.into_body().read_to_string()?;
    assert_contains(&refusal, &["nothing was changed", &format!("the member {}", silent.name)]);

    silent.resume()?;
    let enable = async || Ok(client.agent.put(url("enable")).send_empty()?.status() == 200);
    eventually("all members answer", enable).await?;
    let there = silent.client.agent.get(format!("http://{}/v2/auth/enable", silent.client.address));
    assert_contains(&there.call()?.into_body().read_to_string()?, &["true"]);
    Ok(())
}

#[tokio::test]
async fn a_new_password_ends_the_streams_of_its_user_and_no_others() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    users::add(&cluster, "ann", &["root"]).await?;
    let root = cluster.with_token(&users::enable(&cluster).await?);
    let ann = cluster.login("ann", PASSWORD).await?;
    let request = || WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let (mut of_ann, mut of_root) = (ann.watch(request()).await?.0, root.watch(request()).await?.0);
    let renewal = LeaseKeepAliveRequest { id: ann.grant(0, 600).await?.id };
    let (renew, renewals) = futures::channel::mpsc::unbounded();
    renew.unbounded_send(renewal)?;
    let mut renewed = ann.leases().lease_keep_alive(renewals).await?.into_inner();
    renewed.message().await?;

    let change =
        AuthUserChangePasswordRequest { name: "ann".into(), password: "new".into(), ..Default::default() };
    root.auth().user_change_password(change).await?;
    root.set("k", "v").await?;
    let last = of_ann.next().await?;
    assert!(
        last.canceled && last.events.is_empty() && last.cancel_reason.ends_with(INVALID_TOKEN),
        "{last:?}"
    );
    assert_eq!(of_root.events(1).await?.len(), 1);
    renew.unbounded_send(renewal)?;
    assert_rejected(renewed.message().await, Code::Unauthenticated, INVALID_TOKEN);
    Ok(())
}

#[tokio::test]
async fn a_signed_token_does_not_wait_for_wrong_passwords() -> Result<()> {
    const GUESSES: usize = 60;
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    let secret = cluster.path("secret");
    fs::write(&secret, "a secret")?;
    cluster.members[0].set("--auth-token", &format!("jwt,sign-method=HS256,priv-key={secret}"));
    cluster.start_all().await?;
    users::enable(&cluster).await?;
    let mut guesses: FuturesUnordered<_> = (0..GUESSES).map(|_| cluster.token("root", "guess")).collect();
    guesses.next().await;
    let mut login = std::pin::pin!(cluster.token("root", PASSWORD));
    loop {
        tokio::select! {
            token = &mut login => break token.map(drop)?,
            _ = guesses.next() => ensure!(guesses.len() > GUESSES / 3, "the login waits for the guesses"),
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_variables_of_a_member_hide_its_secret_flags() -> Result<()> {
    let flags = ["--initial-cluster-token", "planted", "--discovery-password=planted", "--max-txn-ops=77"];
    let (_, page) = Cluster::start(Server::Quorate, 1, &flags).await?.get_page("/debug/vars")?;
    assert!(page.contains("--max-txn-ops=77") && !page.contains("planted"), "{page}");
    Ok(())
}

#[tokio::test]
async fn a_restore_opens_a_cluster_that_had_a_login_only_on_request() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[FAST_LOGINS])?;
    let backup = cluster.path("backup");
    cluster.members[0].set("--backup-to", &backup);
    cluster.start_all().await?;
    wait_saved_by(&cluster).await?;
    let open = cluster.set("k", "open").await?;
    cluster.set("k", "later").await?;
    wait_saved_by(&cluster).await?;
    users::enable(&cluster).await?;
    wait_saved_by(&cluster).await?;
    wipe(&mut cluster)?;
    let member = &mut cluster.members[0];
    member.unset("--backup-to");
    member.set("--restore-from", &backup);
    member.set("--restore-at", &open.to_string());
    member.start_failing(&["may have enabled authentication", "--restore-without-login"]).await?;
    member.arguments.push("--restore-without-login".into());
    member.start().await?;
    assert_eq!(member.client.value("k").await?, "open");
    Ok(())
}

#[tokio::test]
async fn an_encrypted_cluster_gets_a_readable_backup_only_on_request() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    cluster.encrypt()?;
    cluster.start_all().await?;
    let place = cluster.path("backup");
    let backup = |flags: &[&str]| {
        programs::run_quorate(&[&["--endpoints", &cluster.address, "backup", "--to", &place], flags].concat())
    };
    for flags in [&["--once"][..], &[]] {
        assert_contains(&backup(flags).expect_err("no key").to_string(), &["--unencrypted"]);
    }
    assert_eq!(harness::files::list(Path::new(&place))?, [] as [&Path; 0]);
    backup(&["--once", "--unencrypted"]).map(drop)
}
