//! `--users-file`.

use harness::{prelude::*, users::FAST_LOGINS};
use std::fs;

#[tokio::test]
async fn a_new_cluster_never_serves_a_client_without_a_login() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[FAST_LOGINS])?;
    let (file, password) = (cluster.path("users.yaml"), cluster.path("password"));
    let users = format!(
        "root: {{password-file: {password}, roles: [root]}}, ann: {{password-file: {password}, roles: [web]}}"
    );
    fs::write(&file, format!("users: {{{users}}}\nroles: {{web: {{web/: readwrite}}}}"))?;
    cluster.members.iter_mut().for_each(|member| member.set("--users-file", &file));
    cluster.members[0].start_failing(&["--users-file", &password]).await?;
    fs::write(&password, "secret")?;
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
