//! Quotas of prefixes, with real members.

use harness::{
    backup::{self, Backup, NO_VERIFICATION},
    load::value,
    prelude::*,
    users::{FAST_LOGINS, PASSWORD},
};
use quorate_web::proto::{
    quoratepb::{Quota, quotas_client::QuotasClient},
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use serde_json::Value;
use std::{fs, process::Command};

const REJECTED: &str = "etcdserver: mvcc: database space exceeded: the quota of the prefix";
/// Each flood of values would fill the store without its quota.
const SMALL_STORE: &str = "--quota-backend-bytes=4MiB";
const REQUESTS: usize = 200;
const VALUE_BYTES: usize = 32 << 10;

/// Ann owns `/a/`, and Bob `/b/`.
fn users_file(cluster: &Cluster, quotas: &str) -> Result<String> {
    let (file, password) = (cluster.path("users.yaml"), cluster.path("password"));
    fs::write(&password, PASSWORD)?;
    let user = |(name, role)| format!("{name}: {{password-file: {password}, roles: [{role}]}}");
    let users = [("root", "root"), ("ann", "a"), ("bob", "b")].map(user).join(", ");
    let roles = "a: {/a/: readwrite}, b: {/b/: readwrite}";
    fs::write(&file, format!("users: {{{users}}}\nroles: {{{roles}}}\nquotas: {{{quotas}}}\n"))?;
    Ok(file)
}

/// Returns once all members know the users.
async fn start(members: usize, flags: &[&str], quotas: &str) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Server::Quorate, members, &[flags, &[FAST_LOGINS]].concat())?;
    let file = users_file(&cluster, quotas)?;
    cluster.members.iter_mut().for_each(|member| member.set("--users-file", &file));
    cluster.start_all().await?;
    Ok(cluster)
}

fn command(member: &Client, user: &str, words: &str) -> Result<Command> {
    let mut command = Command::new(programs::quorate()?);
    command
        .args(["--endpoints", &member.address, &format!("--user={user}:{PASSWORD}")])
        .args(words.split(' '));
    Ok(command)
}

fn run(member: &Client, user: &str, words: &str) -> Result<String> {
    programs::output(&mut command(member, user, words)?)
}

fn prefixes(member: &Client, user: &str) -> Result<Vec<String>> {
    let listed: Vec<Value> = serde_json::from_str(&run(member, user, "quota list -w json")?)?;
    Ok(listed.iter().map(|quota| quota["prefix"].as_str().unwrap_or_default().to_owned()).collect())
}

/// A majority with `--users-file` waits 30 s for the last founder. This test gets to the same state without the wait.
#[tokio::test]
async fn the_quotas_of_the_users_file_are_set_once_a_late_founder_starts() -> Result<()> {
    for stops_before in [false, true] {
        let mut cluster = Cluster::prepare(Server::Quorate, 3, &[FAST_LOGINS])?;
        let file = users_file(&cluster, "")?;
        cluster.members.iter_mut().for_each(|member| member.set("--users-file", &file));
        cluster.members[..2].iter_mut().try_for_each(Member::spawn)?;
        cluster.members[0].wait_ready().await?;
        cluster.members[1].wait_ready().await?;
        users_file(&cluster, "/a/: {keys: 1}, /b/: {keys: 2}, /old/: {}")?;
        if stops_before {
            cluster.members[0].stop().await?;
            cluster.members[1].stop().await?;
        }
        cluster.start_all().await?;
        eventually("the quotas are set", async || Ok(prefixes(&cluster, "root")? == ["/a/", "/b/"])).await?;
    }
    Ok(())
}

fn large(key: &str, number: usize) -> PutRequest {
    PutRequest { value: value(number, VALUE_BYTES), ..message::put(key, "") }
}

/// Sends many requests at once. Some must succeed, and the others must fail with this prefix and limit.
async fn flood<T>(limit: &str, request: impl AsyncFn(usize) -> Result<T, Status>) {
    let results = futures::future::join_all((0..REQUESTS).map(|number| request(number))).await;
    let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!((REQUESTS / 3..REQUESTS).contains(&errors.len()), "{} rejections by {limit}", errors.len());
    for error in errors {
        assert_contains(error.message(), &[REJECTED, limit]);
        assert_eq!(error.code(), Code::ResourceExhausted);
    }
}

#[tokio::test]
async fn one_team_floods_its_prefix_in_each_way_while_another_works() -> Result<()> {
    let quotas = "/a/: {bytes: 512KiB, keys: 100}, /a/inner/: {keys: 10}, /a/hot/: {written: 256KiB/24h}, \
                  /b/: {bytes: 1MiB}";
    let cluster = start(3, &[SMALL_STORE, "--enable-v2=true"], quotas).await?;
    let bob = cluster.members[1].client.login("bob", PASSWORD).await?;
    let lease = bob.grant(0, 600).await?.id;
    let bob = bob.reconnected();
    let work = Load::start(Pace::Clients(1, Duration::from_millis(5)), async move |_, number| {
        bob.set("/b/key", &number.to_string()).await?;
        ensure!(bob.keep_alive(lease).await?.ttl == 600, "the lease has ended");
        let own = bob.grant(0, 600).await?.id;
        let mut locks = LockClient::new(bob.channel());
        let key = locks.lock(LockRequest { name: "/b/lock".into(), lease: own }).await?.into_inner().key;
        locks.unlock(UnlockRequest { key }).await?;
        Ok(bob.revoke(own).await.map(drop)?)
    });
    let ann = cluster.login("ann", PASSWORD).await?;
    // Bob works while the prefix is full, and then Ann's delete works.
    let empty = async || {
        work.progress(2).await?;
        anyhow::Ok(ann.delete(message::delete("/a/", "/a0")).await.map(drop)?)
    };

    flood(r#""/a/" allows 524288 bytes"#, async |at| ann.put(large(&format!("/a/{at}"), at)).await).await;
    empty().await?;
    flood(r#""/a/" allows 100 keys"#, async |at| ann.set(&format!("/a/{at}"), "").await).await;
    empty().await?;
    flood(r#""/a/inner/" allows 10 keys"#, async |at| ann.set(&format!("/a/inner/{at}"), "").await).await;
    ann.set("/a/beside-inner", "").await?;
    empty().await?;
    let nested = |at| message::op(message::all([message::op(large(&format!("/a/{at}/nested"), at))]));
    let txn = |at| message::all([message::op(message::put(&format!("/a/{at}"), "")), nested(at)]);
    flood(r#""/a/" allows 524288 bytes"#, async |at| ann.txn(txn(at)).await).await;
    empty().await?;
    let written = r#""/a/hot/" allows 262144 written bytes in 86400 s"#;
    flood(written, async |at| ann.put(large("/a/hot/key", at)).await).await;
    let kept = ann.put(PutRequest { ignore_value: true, ..message::put("/a/hot/key", "") }).await;
    assert_contains(kept.expect_err("the value is written again").message(), &[written]);
    empty().await?;
    flood(r#""/a/" allows 100 leases"#, async |_| ann.grant(0, 600).await).await;
    assert_rejected(
        ann.put(large("/outside", 0)).await,
        Code::PermissionDenied,
        "etcdserver: permission denied",
    );
    empty().await?;

    let node = format!("value={}", "v".repeat(VALUE_BYTES));
    let post = || {
        let request = cluster.agent.post(format!("http://{}/v2/keys/a/queue", cluster.address));
        let mut response = request.content_type("application/x-www-form-urlencoded").send(&node)?;
        anyhow::Ok(response.body_mut().read_to_string()?)
    };
    let responses = (0..REQUESTS).map(|_| post()).collect::<Result<Vec<_>>>()?;
    assert_contains(&responses[0], &["create"]);
    assert_contains(&responses[REQUESTS - 1], &[REJECTED, "allows 524288 bytes"]);
    work.progress(2).await?;
    work.stop().await?.ensure_success()?;

    let root = cluster.login("root", PASSWORD).await?;
    root.put(large("/outside", 0)).await?;
    assert_eq!(root.status().await?.errors, [""; 0]);
    let refused = cluster.metric(r#"quorate_requests_refused_total{limit="prefix-quota"}"#)?;
    assert!(refused >= 2.0 * REQUESTS as f64, "{refused}");
    Ok(())
}

#[tokio::test]
async fn writes_continue_after_their_period_also_under_another_leader() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    let set = ["--endpoints", &cluster.address, "quota", "set", "/a/", "--written=40KiB/3s"];
    eventually("the cluster takes a quota", async || Ok(Some(programs::run_quorate(&set)?))).await?;
    let (_, follower) = cluster.roles().await?;
    let client = cluster.members[follower].client.clone();
    let is_rejected = async || match client.put(large("/a/key", 0)).await {
        Err(error) if error.message().starts_with(REJECTED) => Ok(true),
        other => Ok(other.map(|_| false)?),
    };
    eventually("a put is rejected", is_rejected).await?;
    cluster.kill_leader().await?;
    eventually("the period ends", async || Ok(!is_rejected().await?)).await
}

#[tokio::test]
async fn only_root_sets_quotas_and_users_see_their_own() -> Result<()> {
    let cluster = start(1, &[], "/a/: {keys: 5}, /old/: {keys: 5}").await?;
    let fails =
        |user, words, part| assert_contains(&run(&cluster, user, words).unwrap_err().to_string(), &[part]);
    fails("ann", "quota set /a/ --keys 9", "permission denied");
    fails("ann", "quota delete /a/", "permission denied");
    fails("root", "quota set /a/ --written 1MiB", "such as 10MiB/1m");
    fails("root", "quota set /a/", "--bytes");
    fails("root", "quota delete /a", "has no quota");
    let root = cluster.login("root", PASSWORD).await?;
    let endless = Quota { max_written_bytes: Some(1), ..Quota::default() };
    assert_eq!(
        QuotasClient::new(root.channel()).set(endless).await.unwrap_err().code(),
        Code::InvalidArgument
    );

    run(&cluster, "root", "quota set /planted\"\x1b/ --bytes 1MiB --written 2KiB/1m")?;
    let file = users_file(&cluster, "/a/: {keys: 7}, /b/: {bytes: 4096}, /old/: {}")?;
    run(&cluster, "root", &format!("auth apply {file}"))?;
    assert_eq!(prefixes(&cluster, "root")?, ["/a/", "/b/", "/planted\"\\x1b/"]);
    assert_eq!(prefixes(&cluster, "ann")?, ["/a/"]);

    root.set("/a/key", "value").await?;
    let status = run(&cluster, "ann", "status")?;
    assert!(status.contains("1 of 7") && !status.contains("/b/"), "{status}");
    assert_contains(&run(&cluster, "root", "status")?, &["0 B of 4 KiB", "0 B of 2 KiB in 60 s"]);
    for (metric, value) in [("used", 1.0), ("limit", 7.0)] {
        assert_eq!(
            cluster.metric(&format!(r#"quorate_prefix_quota_{metric}{{prefix="/a/",resource="keys"}}"#))?,
            value
        );
    }
    assert_contains(&cluster.get_page("/metrics")?.1, &[r#"prefix="/planted\"\\x1b/",resource="bytes""#]);
    let bundle = cluster.path("bundle.json");
    run(&cluster, "root", &format!("status --bundle {bundle}"))?;
    assert!(!fs::read_to_string(bundle)?.contains("planted"));
    run(&cluster, "root", "quota delete /b/")?;
    assert_eq!(prefixes(&cluster, "bob")?, [""; 0]);
    Ok(())
}

#[tokio::test]
async fn at_nospace_root_sees_the_prefix_and_the_user_that_have_filled_the_store() -> Result<()> {
    let cluster = start(1, &[SMALL_STORE], "").await?;
    let bob = cluster.login("bob", PASSWORD).await?;
    // Bob has the most keys and live bytes, but Ann the longest history.
    for number in 0..10 {
        bob.put(large(&format!("/b/data/{number}"), number)).await?;
    }
    let ann = cluster.login("ann", PASSWORD).await?;
    let rejection = async {
        for number in 0..REQUESTS {
            ann.put(large("/a/cache/key", number)).await?;
        }
        Ok(())
    };
    assert_rejected(rejection.await, Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
    let verdict = |user| anyhow::Ok(String::from_utf8(command(&cluster, user, "status")?.output()?.stdout)?);
    let named = async || Ok(Some(verdict("root")?).filter(|text| text.contains("user ann")));
    let text = eventually("the verdict names the user", named).await?;
    assert_contains(
        &text,
        &["Alarm NOSPACE", "The prefix \"/a/cache/\" takes 3.", "user ann at 127.0.0.1 has written"],
    );
    let text = verdict("bob")?;
    assert!(text.contains("Root can see") && !text.contains("/a/") && !text.contains("user ann"), "{text}");
    Ok(())
}

#[tokio::test]
async fn quotas_survive_snapshots_and_backups_but_stay_behind_on_the_way_back() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let quota = |words: &str| {
        let command = format!("--endpoints {} quota {words}", cluster.address);
        programs::run_quorate(&Vec::from_iter(command.split(' ')))
    };
    eventually("the cluster takes a quota", async || Ok(Some(quota("set a/ --keys 1")?))).await?;
    cluster.set("a/1", "").await?;
    let snapshot = backup::save(&cluster, &[])?;
    let mut continuous = Backup::new(cluster.path("backup"));
    continuous.start(&cluster, &[NO_VERIFICATION])?;
    continuous.wait_current().await?;
    // These changes have no revision, and follow the backup's only snapshot.
    quota("delete a/")?;
    quota("set b/ --keys 0")?;
    continuous.wait_current().await?;
    continuous.process.stop().await?;

    for (name, source, [limited, free]) in
        [("from-snapshot", &snapshot, ["a/2", "b/1"]), ("from-backup", &continuous.directory, ["b/1", "a/2"])]
    {
        let mut member = cluster.new_member(name)?;
        programs::output(&mut backup::skipping_restore(&member.binary, source, &member))?;
        member.start().await?;
        assert_contains(member.client.set(limited, "").await.expect_err(name).message(), &[REJECTED]);
        member.client.set(free, "").await?;
        assert!(
            member.client.metric("quorate_feature_level")? >= 2.0,
            "an earlier release must refuse the data"
        );
    }

    let member = &mut cluster.members[0];
    member.stop().await?;
    let mut back = Command::new(&member.binary);
    back.args(["migrate", "--etcd-version=3.6", "--unencrypted", "--back"]).arg(&member.data_dir);
    assert_contains(
        &programs::output(back.args(member.key_flag()))?,
        &["they stay behind: 1 will no longer apply"],
    );
    member.start().await?;
    member.client.reconnected().set("b/1", "").await?;
    Ok(())
}
