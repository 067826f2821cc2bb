//! `quorate status --bundle`, in a cluster with TLS, users, encryption and a backup.

use base64::{Engine as _, prelude::BASE64_STANDARD_NO_PAD};
use harness::{
    authority::Authority,
    prelude::*,
    secured::{prepare_peers, start_with_tls},
    users::{self, Access, FAST_LOGINS, PASSWORD},
};
use serde_json::Value;
use std::fs;

/// Each key, value, name and secret that the test chooses contains this word.
const PLANTED: &str = "planted";

#[tokio::test]
async fn a_bundle_has_all_members_but_no_key_value_or_secret() -> Result<()> {
    let authority = Authority::new()?;
    let flags = [
        FAST_LOGINS,
        "--initial-cluster-token=planted-token",
        "--discovery-user=planted-user",
        "--discovery-password=918273645546372819",
        "--distributed-tracing-instance-id=planted-id",
        // Every request is slow, so that members remember it with its key.
        "--warning-unary-request-duration=1ns",
        "--max-txn-ops=77",
    ];
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &flags)?;
    cluster.encrypt()?;
    let backup = cluster.path("backup");
    cluster.members.iter_mut().for_each(|member| member.set("--backup-to", &backup));
    let clients = start_with_tls(&mut cluster, &authority).await?;
    users::add_role(&clients[0], "planted-role", Access::Readwrite, "planted/", "planted0").await?;
    users::add(&clients[0], "planted-user", &["planted-role"]).await?;
    let root = users::enable(&clients[0]).await?;
    for client in &clients {
        let log_in = async || Ok(Some(client.login("planted-user", PASSWORD).await?));
        let user = eventually("a login succeeds", log_in).await?;
        eventually("a put succeeds", async || Ok(Some(user.set("planted/key", "planted value").await?)))
            .await?;
        assert!(user.set("forbidden-planted", "planted").await.is_err());
        assert!(client.token("planted-stranger", "planted password").await.is_err());
    }

    let endpoint = format!("--endpoints=https://{}", clients[0].address);
    let (cacert, folder) = (format!("--cacert={}", authority.ca()), cluster.folder().to_owned());
    let collect = |user: &str, name: &str| {
        let file = folder.join(name).display().to_string();
        programs::run_quorate(&[
            "status",
            "--bundle",
            &file,
            &endpoint,
            &cacert,
            &format!("--user={user}:{PASSWORD}"),
        ])?;
        anyhow::Ok(fs::read_to_string(file)?)
    };
    let members = |text: &str| anyhow::Ok(serde_json::from_str::<Vec<Value>>(&part(text, "members")?)?);
    let text = eventually("all members are in a bundle", async || {
        let _ = fs::remove_file(folder.join("all"));
        let text = collect("root", "all")?;
        Ok(members(&text)?.iter().all(|member| member["error"].is_null()).then_some(text))
    })
    .await?;
    assert!(part(&text, "cluster")?.contains("verdict"));
    assert_eq!(members(&text)?.len(), 3);
    for member in members(&text)? {
        assert_eq!(member["flags"]["max-txn-ops"], "77");
        assert_eq!(member["flags"]["initial-cluster-token"], "(hidden)");
        assert!(member["metrics"].to_string().contains("etcd_server_has_leader"), "{member}");
        assert!(member["events"].to_string().contains("leader_changed"), "{member}");
    }
    let master_key = fs::read_to_string(cluster.path("master-keys"))?;
    let master_key = master_key.split_whitespace().last().context("no master key")?;
    let encoded = BASE64_STANDARD_NO_PAD.encode(&PLANTED[..6]);
    for secret in
        [PLANTED, &encoded, "918273645546372819", PASSWORD, &root, master_key, "PRIVATE KEY", "$2b$"]
    {
        assert!(!text.contains(secret), "the bundle contains {secret}: {text}");
    }

    for (user, name, reason) in
        [("planted-user", "denied", "role root"), ("root", "all", "cannot write a new file")]
    {
        let error = collect(user, name).expect_err(reason).to_string();
        assert!(error.contains(reason), "{error}");
    }

    // An operator needs a bundle most without a quorum.
    cluster.members[1..].iter_mut().try_for_each(|member| member.kill())?;
    eventually("a bundle shows the loss", async || {
        let _ = fs::remove_file(folder.join("alone"));
        let members = members(&collect("root", "alone")?)?;
        Ok(members.iter().filter(|member| member["metrics"].is_array()).count() == 1)
    })
    .await
}

/// A field of the first answer in a bundle, as JSON.
fn part(bundle: &str, field: &str) -> Result<String> {
    Ok(serde_json::from_str::<Value>(bundle)?["answers"][0][field].to_string())
}
