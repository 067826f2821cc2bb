//! Runs the integration tests of the Rust crate `etcd-client` unchanged: copies them from cargo's registry
//! and builds them in `target`. They expect fixed ports, so they run in an isolated network.

use harness::{cluster::Site, network, prelude::*};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The test that requires a cluster and adds a host to it, where a member must then start.
const CLUSTER_TEST: &str = "test_cluster";
const ADDED: &str = "node4";

/// Unpacks and builds the tests with pinned dependencies; returns the test programs.
fn build() -> Result<Vec<PathBuf>> {
    // Cargo requires a library or a program in every package.
    let folder =
        programs::install("peers/etcd-client", "mkdir -p src; [ -e src/lib.rs ] || touch src/lib.rs")?;
    let _lock = programs::lock("etcd-client")?;
    let cargo = |line: &str| programs::output(programs::cargo().args(line.split(' ')).current_dir(&folder));
    let metadata: Value = serde_json::from_str(&cargo("metadata --locked --format-version 1")?)?;
    let package = metadata["packages"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|package| package["name"] == "etcd-client");
    let manifest =
        package.and_then(|package| package["manifest_path"].as_str()).context("etcd-client is not pinned")?;
    programs::output(
        Command::new("cp").arg("-ru").arg(Path::new(manifest).with_file_name("tests")).arg(&folder),
    )?;
    let built = cargo("test --locked --no-run --tests --target-dir target --message-format json")?;
    let messages = built.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    Ok(messages.iter().filter_map(|message| message["executable"].as_str()).map(PathBuf::from).collect())
}

fn site(number: usize, wrapper: &[&str]) -> Site {
    let wrapper = wrapper.iter().map(ToString::to_string).collect();
    Site { client: format!("127.0.0.{number}:2379"), peer: format!("127.0.0.{number}:2380"), wrapper }
}

#[tokio::test]
async fn the_tests_for_one_member_pass() -> Result<()> {
    let suites = build()?;
    network::isolate()?;
    // The tests of range streams need a small limit, to get several chunks; those of tokens need a short TTL.
    let flags = ["--max-request-bytes=10240", "--auth-token-ttl=2"];
    let mut cluster = Cluster::prepare_at(Server::Quorate, vec![site(1, &[])], &flags)?;
    cluster.start_all().await?;
    // The tests log in as this user after enabling authentication.
    let root = AuthUserAddRequest { name: "root".into(), password: "rootpwd".into(), ..Default::default() };
    cluster.auth().user_add(root).await?;
    cluster
        .auth()
        .user_grant_role(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() })
        .await?;
    let mut passed = 0;
    for suite in suites {
        let text = programs::output(Command::new(suite).args([
            "--include-ignored",
            "--exact",
            "--skip",
            CLUSTER_TEST,
        ]))?;
        passed += text.matches("... ok\n").count();
    }
    println!("{passed} tests passed");
    assert!(passed > 0);
    Ok(())
}

#[tokio::test]
async fn the_test_for_a_cluster_passes() -> Result<()> {
    let is_main =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("client-"));
    let suite = build()?.into_iter().find(is_main).context("the client tests were not built")?;
    network::isolate()?;
    // Gives members their own `/etc/hosts` in a mount namespace.
    let hosts = tempfile::NamedTempFile::new()?;
    fs::write(&hosts, format!("127.0.0.1 localhost\n127.0.0.4 {ADDED}\n"))?;
    let mount = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
    let wrapper = ["unshare", "--mount", "sh", "-c", mount, hosts.path().to_str().context("not UTF-8")?];
    // The strict check requires members that have been connected for some time.
    let sites = (1..=3).map(|number| site(number, &wrapper)).collect();
    let mut cluster = Cluster::prepare_at(Server::Quorate, sites, &["--strict-reconfig-check=false"])?;
    cluster.start_all().await?;
    let mut added = cluster.new_member(ADDED)?;
    (added.peer, added.wrapper) = (format!("{ADDED}:2380"), cluster.members[0].wrapper.clone());
    added.set("--listen-peer-urls", "http://127.0.0.4:2380");
    added.set("--initial-advertise-peer-urls", &added.peer_url());

    let mut test = Process::spawn(Command::new(suite).args(["--include-ignored", "--exact", CLUSTER_TEST]))?;
    let members = eventually("the test adds the member, or ends", async || {
        let members = cluster.members().member_list(MemberListRequest::default()).await?.into_inner().members;
        let is_added = members.iter().any(|member| member.peer_ur_ls.contains(&added.peer_url()));
        Ok((is_added || test.has_ended()?).then_some(members))
    })
    .await?;
    added.join(&members);
    added.spawn()?;
    assert_contains(&test.wait_success().await?, &["ok. 1 passed"]);
    Ok(())
}
