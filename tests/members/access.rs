//! Access ends with its reason, and neither a page nor a copy shows more than its source.

use futures::{StreamExt as _, stream::FuturesUnordered};
use harness::{
    backup::{wait_saved_by, wipe},
    prelude::*,
    secured::caller::{read_until_closed, send_plain},
    users::{self, FAST_LOGINS, PASSWORD},
};
use std::{fs, path::Path, process::Command};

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

#[tokio::test]
async fn an_encrypted_member_gets_a_readable_snapshot_only_on_request() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    cluster.encrypt()?;
    cluster.start_all().await?;
    let (file, endpoints) = (cluster.path("snapshot"), format!("--endpoints={}", cluster.address));
    let check = |source: &[&str]| {
        let save =
            |flags: &[&str]| programs::run_quorate(&[&["snapshot", "save", &file], source, flags].concat());
        assert_contains(
            &save(&[]).expect_err("a readable copy").to_string(),
            &["--unencrypted", "backup --once"],
        );
        assert!(!Path::new(&file).exists());
        save(&["--unencrypted"])?;
        anyhow::Ok(fs::remove_file(&file)?)
    };
    check(&[&endpoints])?;

    let etcdctl = cluster.path("etcdctl");
    std::os::unix::fs::symlink(programs::quorate()?, &etcdctl)?;
    programs::output(Command::new(etcdctl).args([
        &endpoints,
        "snapshot",
        "save",
        &cluster.path("for-etcd"),
    ]))?;

    cluster.kill_all()?;
    check(&["--data-dir", &cluster.path("m1"), &cluster.members[0].key_flag().context("no key")?])
}

#[tokio::test]
async fn a_learner_tells_snapshot_save_that_it_is_encrypted() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    cluster.encrypt()?;
    cluster.start_all().await?;
    cluster.members.push(cluster.new_member("learner")?);
    cluster.add(1, true).await?;
    let (file, learner) = (cluster.path("snapshot"), &mut cluster.members[1]);
    learner.spawn()?;
    eventually("the member is a learner", async || Ok(learner.client.status().await?.is_learner)).await?;
    let saved = programs::run_quorate(&["--endpoints", &learner.client.address, "snapshot", "save", &file]);
    assert_contains(&saved.expect_err("a readable copy").to_string(), &["--unencrypted"]);
    Ok(())
}

#[tokio::test]
async fn scrapers_read_the_metrics_under_any_name_but_pages_do_not() -> Result<()> {
    const SCRAPER: &str = "user-agent: Prometheus/3.0\r\n";
    // A page may choose the values of both headers.
    const PAGE: &str = "user-agent: Prometheus/3.0\r\naccept-language:\r\n";
    let status = async |address: &str, host: &str, headers: &str| {
        let request = format!("GET /metrics HTTP/1.1\r\nhost: {host}\r\n{headers}connection: close\r\n\r\n");
        let response = read_until_closed(send_plain(address, request.as_bytes()).await?).await?;
        anyhow::Ok(response.split(' ').nth(1).context("no status")?.parse::<u16>()?)
    };
    let probes = free_address()?;
    let mut cluster =
        Cluster::start(Server::Quorate, 1, &[&format!("--listen-metrics-urls=http://{probes}")]).await?;
    for address in [&cluster.address, &probes] {
        for (host, headers, expected) in
            [("other", SCRAPER, 200), ("other", PAGE, 421), ("localhost", PAGE, 200)]
        {
            assert_eq!(status(address, host, headers).await?, expected, "{address} as {host}: {headers}");
        }
    }
    cluster.members[0].set("--host-whitelist", "127.0.0.1,listed");
    cluster.members[0].restart().await?;
    for (host, headers, expected) in [("other", SCRAPER, 200), ("other", PAGE, 421), ("listed", PAGE, 200)] {
        assert_eq!(status(&probes, host, headers).await?, expected, "{host}: {headers}");
    }
    Ok(())
}

/// Stops the wall clock of a process at the time of the last change of the file `CLOCK_FILE`, once it exists.
const STOPPED_CLOCK: &str = r#"
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    struct stat file;
    if (clock != CLOCK_REALTIME || stat(getenv("CLOCK_FILE"), &file)) return syscall(SYS_clock_gettime, clock, now);
    *now = file.st_mtim;
    return 0;
}
"#;

#[tokio::test]
async fn a_clock_that_goes_back_revives_no_signed_token() -> Result<()> {
    const TTL: Duration = Duration::from_secs(3);
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[FAST_LOGINS])?;
    let [secret, library, clock, login] =
        ["secret", "clock.so", "clock", "login"].map(|name| cluster.path(name));
    fs::write(&secret, "a secret")?;
    programs::compile(STOPPED_CLOCK, &["-shared", "-fPIC"], library.as_ref())?;
    let member = &mut cluster.members[0];
    member.set("--auth-token", &format!("jwt,sign-method=HS256,ttl={TTL:?},priv-key={secret}"));
    member.environment.extend([("LD_PRELOAD".into(), library), ("CLOCK_FILE".into(), clock.clone())]);
    cluster.start_all().await?;
    let old = cluster.with_token(&users::enable(&cluster).await?);
    fs::write(&login, "")?;
    tokio::time::sleep(TTL + Duration::from_millis(10)).await;

    fs::rename(login, clock)?;
    assert_rejected(old.get("k").await, Code::Unauthenticated, INVALID_TOKEN);
    let read = async || Ok(Some(cluster.login("root", PASSWORD).await?.get("k").await?));
    eventually("a new token is valid", read).await.map(drop)
}
