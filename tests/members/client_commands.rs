//! The client commands (`quorate lock` and others), mostly while the leader is killed. They also play a part
//! of the scenarios for the v3 API: see the table in `slow/scenarios.rs`.

mod auth_apply;
mod etcdctl;
mod lock;
mod message;
mod password;
mod queue;
mod service;
mod shell;
mod top;

use harness::{prelude::*, users, wait::assert_within};
use quorate_web::proto::authpb::{Permission, permission::Type};
use shell::{Shell, TTL_S, start, wait_for_watches};

#[tokio::test]
async fn one_candidate_leads_and_the_next_after_it_is_killed_or_resigns() -> Result<()> {
    let (mut cluster, shell) = start(3).await?;
    let _observer = shell.spawn("elect chief >leaders")?;
    let mut candidates = Vec::new();
    for (name, ttl) in [("a", TTL_S), ("b", 600), ("c", 600)] {
        candidates.push((name, shell.spawn(&format!("elect chief {name} --ttl {ttl} >{name}"))?));
        shell::wait_for_keys(&cluster, "chief", candidates.len()).await?;
    }
    let mut leaders = String::new();
    while !candidates.is_empty() {
        let (name, mut leader) = candidates.remove(0);
        leaders += &format!("{name}\n");
        shell.wait_for_text("leaders", &leaders).await?;
        shell.wait_for_text(name, &format!("{name}\n")).await?;
        assert!(candidates.iter().all(|(other, _)| shell.read(other).is_empty()), "two candidates lead");
        if name == "a" {
            leader.kill()?;
            cluster.kill_leader().await?;
        } else {
            assert!(leader.stop().await?.success());
        }
    }
    assert_eq!(shell.read("leaders"), leaders);
    Ok(())
}

#[tokio::test]
async fn the_file_of_a_load_balancer_lists_exactly_the_live_instances() -> Result<()> {
    let (mut cluster, shell) = start(3).await?;
    let mut watcher = shell.spawn("service watch web -o nginx --file upstream -- cp upstream loaded")?;
    // A plain address, written without these commands, is ignored.
    eventually("a key is written", async || Ok(Some(cluster.set("services/web/old", "10.0.0.9:80").await?)))
        .await?;
    let mut first = shell.spawn(&format!("service register web 10.0.0.1:80 --ttl {TTL_S}"))?;
    let mut second = shell.spawn("service register web 10.0.0.2:80 --weight 5")?;
    let loads = async |servers: &[&str]| {
        let servers: String = servers.iter().map(|server| format!("    server {server};\n")).collect();
        shell.wait_for_text("loaded", &format!("upstream web {{\n{servers}}}\n")).await
    };
    loads(&["10.0.0.1:80 weight=1", "10.0.0.2:80 weight=5"]).await?;
    cluster.kill_leader().await?;
    first.kill()?;
    loads(&["10.0.0.2:80 weight=5"]).await?;
    second.stop().await?;
    loads(&["127.0.0.1:1 down"]).await?;
    watcher.stop().await.map(drop)
}

#[tokio::test]
async fn clients_wait_at_a_barrier_until_it_is_released() -> Result<()> {
    let (mut cluster, shell) = start(3).await?;
    shell.run("barrier hold start").await?;
    let mut waiting =
        (0..sized(10, 200)).map(|_| shell.spawn("barrier wait start")).collect::<Result<Vec<_>>>()?;
    wait_for_watches(&cluster, waiting.len()).await?;
    cluster.kill_leader().await?;
    shell.run("publish news 'a new leader was elected'").await?;
    // A client that has passed the barrier has no watch.
    wait_for_watches(&cluster, waiting.len()).await?;
    let released = Instant::now();
    shell.run("barrier release start").await?;
    // A new barrier must not stop clients that waited for the previous one.
    shell.run("barrier hold start").await?;
    for client in &mut waiting {
        client.wait_success().await?;
    }
    assert_within("all clients pass the barrier", released.elapsed(), Duration::from_secs(1));
    Ok(())
}

#[tokio::test]
async fn status_lists_all_members_and_fails_if_one_is_dead() -> Result<()> {
    let (mut cluster, shell) = start(3).await?;
    let dead = cluster.kill_leader().await?;
    let cause = format!("{} does not answer", cluster.members[dead].name);
    eventually("the status shows each role once", async || {
        let code = shell.spawn("status >page")?.wait_end().await?.code();
        let page = shell.read("page");
        ensure!(code == Some(1) && page.contains(&cause), "{code:?}: {page}");
        for role in ["  leader ", "  follower ", "  no answer "] {
            ensure!(page.matches(role).count() == 1, "{page}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn status_is_critical_if_its_endpoints_belong_to_different_clusters() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    for name in ["twin", "other"] {
        cluster.members.push(cluster.new_member(name)?);
    }
    // Machines from one template have equal IDs.
    for flag in ["--name", "--initial-cluster", "--initial-advertise-peer-urls"] {
        let value = cluster.members[0].option(flag).context(flag)?.to_owned();
        cluster.members[1].set(flag, &value);
    }
    cluster.members[2].arguments.push("--console=false".into());
    cluster.start_all().await?;
    let addresses = cluster.addresses();
    let status = |[one, other]: [usize; 2]| {
        programs::run_quorate(&["status", "--endpoints", &format!("{},{}", addresses[one], addresses[other])])
    };
    for pair in [[0, 1], [0, 2], [2, 0]] {
        let text = status(pair).expect_err("the clusters differ").to_string();
        assert_contains(&text, &["Critical: Several clusters", &addresses[pair[1]]]);
    }
    let text = status([0, 0]).unwrap_or_else(|warning| warning.to_string());
    assert!(!text.contains("Several clusters"), "{text}");
    Ok(())
}

#[tokio::test]
async fn commands_with_name_and_password_follow_the_permissions_of_the_user() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &["--bcrypt-cost=4"]).await?;
    // The status request will require a login.
    let (shell, leader) = (Shell::new(&cluster), cluster.leader().await?);
    add_users(&cluster).await?;
    for (line, error) in [
        ("publish desk x", "etcdserver: user name is empty"),
        (
            "--user clerk:other publish desk x",
            "etcdserver: authentication failed, invalid user ID or password",
        ),
        ("--user clerk:word service list web", "etcdserver: permission denied"),
        ("--user clerk publish desk x", "--user=clerk has no password"),
    ] {
        shell.spawn(line)?.wait_failure(&[error]).await?;
    }
    let status = async || Ok(shell.run("--user root:secret status").await?.contains("leader"));
    eventually("the status shows a leader", status).await?;
    let mut subscriber = shell.subscribe("desk", "--user clerk:word --count 1").await?;
    cluster.members[leader].kill()?;
    shell.run("--user clerk --password word publish desk heard").await?;
    subscriber.wait_success().await?;
    assert_eq!(shell.read("desk"), "heard\n");
    Ok(())
}

#[tokio::test]
async fn a_team_uses_all_recipes_inside_the_prefix_of_its_role() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[users::FAST_LOGINS]).await?;
    let shell = Shell::new(&cluster);
    users::add_role(&cluster, "team", users::Access::Readwrite, "team/", "team0").await?;
    users::add(&cluster, "ann", &["team"]).await?;
    users::enable(&cluster).await?;
    let login = format!("--user ann:{}", users::PASSWORD);
    let team = format!("{login} --prefix team/");
    shell.spawn(&format!("queue push mail x {login}"))?.wait_failure(&["permission denied"]).await?;
    let mut subscriber = shell.subscribe("news", &format!("{team} --count 1")).await?;
    let _instance = shell.spawn(&format!("service register web 10.0.0.1:80 {team}"))?;
    for line in
        ["publish news x", "queue push mail x", "queue pop mail", "barrier hold a", "barrier release a"]
    {
        shell.run(&format!("{line} {team}")).await?;
    }
    for name in ["lock a", "elect a b"] {
        let key = shell.run(&format!("{name} {team} -- printenv ETCD_LOCK_KEY")).await?;
        assert!(key.starts_with("team/a/"), "{key}");
    }
    let is_listed = async || Ok(shell.run(&format!("service list web {team}")).await?.contains("10.0.0.1"));
    eventually("the instance is listed", is_listed).await?;
    subscriber.wait_success().await.map(drop)
}

/// Enables authentication on all members. The user `clerk` may use only messages.
async fn add_users(cluster: &Cluster) -> Result<()> {
    let mut auth = cluster.auth();
    for (name, password) in [("root", "secret"), ("clerk", "word")] {
        auth.user_add(AuthUserAddRequest {
            name: name.into(),
            password: password.into(),
            ..Default::default()
        })
        .await?;
        auth.role_add(AuthRoleAddRequest { name: name.into() }).await?;
        auth.user_grant_role(AuthUserGrantRoleRequest { user: name.into(), role: name.into() }).await?;
    }
    let perm = Permission {
        perm_type: Type::Readwrite.into(),
        key: "messages/".into(),
        range_end: "messages0".into(),
    };
    auth.role_grant_permission(AuthRoleGrantPermissionRequest { name: "clerk".into(), perm: Some(perm) })
        .await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    for member in &cluster.members {
        eventually("a member accepts a login", async || {
            Ok(Some(member.client.token("root", "secret").await?))
        })
        .await?;
    }
    Ok(())
}
