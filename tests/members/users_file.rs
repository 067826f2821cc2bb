//! `--users-file`.

use harness::{
    prelude::*,
    users::{self, Access, FAST_LOGINS},
};
use std::fs;

/// Both users have their password in the file `password`, which does not exist yet.
fn write_file(cluster: &Cluster) -> Result<String> {
    let (file, password) = (cluster.path("users.yaml"), cluster.path("password"));
    let user = |name, role| format!("{name}: {{password-file: {password}, roles: [{role}]}}");
    let users = [user("root", "root"), user("ann", "web")].join(", ");
    fs::write(&file, format!("users: {{{users}}}\nroles: {{web: {{web/: readwrite}}}}\n---\n"))?;
    Ok(file)
}

#[tokio::test]
async fn a_new_cluster_never_serves_a_client_without_a_login() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[FAST_LOGINS])?;
    let (file, password) = (write_file(&cluster)?, cluster.path("password"));
    cluster.members.iter_mut().for_each(|member| member.set("--users-file", &file));
    cluster.members[0].start_failing(&["--users-file", &password]).await?;
    fs::write(&password, "\u{feff}secret\r\n")?;
    let clients = Vec::from_iter(cluster.members.iter().map(|member| member.client.reconnected()));
    let strangers = Load::start(Pace::Clients(3, Duration::from_millis(1)), async move |at, _| {
        clients[at].set("open", "1").await?;
        Ok(())
    });
    cluster.start_all().await?;
    let ann = cluster.login("ann", "secret").await?;
    ann.set("web/key", "1").await?;
    assert_rejected(ann.set("other", "1").await, Code::PermissionDenied, "etcdserver: permission denied");
    assert_eq!(strangers.stop().await?.succeeded().count(), 0);

    // Once authentication is on, the cluster decides.
    fs::write(&password, "changed")?;
    cluster.members[0].restart().await?;
    cluster.login("root", "secret").await?;
    Ok(())
}

#[tokio::test]
async fn the_file_replaces_the_rights_that_strangers_have_given_to_its_users() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    users::add_role(&cluster, "web", Access::Readwrite, "other", "").await?;
    users::add(&cluster, "ann", &["root", "web"]).await?;
    users::add(&cluster, "stranger", &["root"]).await?;
    programs::run_quorate(&["--endpoints", &cluster.address, "user", "add", "root", "--no-password"])?;
    let file = write_file(&cluster)?;
    fs::write(cluster.path("password"), "new")?;
    cluster.members[0].set("--users-file", &file);
    cluster.members[0].restart().await?;
    cluster.members[0].wait_logged(&["not in --users-file", "stranger"]).await?;
    cluster.login("root", "new").await?;
    let denied = cluster.login("stranger", users::PASSWORD).await?.get("other").await;
    assert_rejected(denied, Code::PermissionDenied, "etcdserver: permission denied");
    let denied = cluster.login("ann", "new").await?.set("other", "1").await;
    assert_rejected(denied, Code::PermissionDenied, "etcdserver: permission denied");
    Ok(())
}

#[tokio::test]
async fn a_member_refuses_a_file_with_which_root_could_not_log_in() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[FAST_LOGINS])?;
    let file = cluster.path("users.yaml");
    fs::write(&file, "users: {root: {roles: [root]}}")?;
    cluster.members[0].set("--users-file", &file);
    cluster.members[0].start_failing(&["nobody could manage", "password-file"]).await?;
    write_file(&cluster)?;
    fs::write(cluster.path("password"), "secret")?;
    cluster.start_all().await?;
    cluster.login("root", "secret").await?;
    Ok(())
}
