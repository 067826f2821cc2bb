//! The steps of other people's launchers that depend on etcd's files, log lines and output. The launchers
//! themselves do not run here. `deployments` has their flags and restores.

use harness::{
    backup::{restore, wait_saved_by},
    fixture::REMOVED,
    prelude::*,
};
use std::{fs, process::Command};

/// At each restart, Bitnami's script starts the member and waits without a limit for one of these phrases.
#[tokio::test]
async fn bitnami_learns_from_the_log_whether_a_member_still_belongs() -> Result<()> {
    let mut cluster = Cluster::start(Server::tested(), 3, &[]).await?;
    let (id, mut stranger) = (cluster.members[2].id().await?, cluster.members[2].twin());
    cluster.members[2].restart().await?;
    cluster.members[2].wait_logged(&["established TCP streaming connection with remote peer"]).await?;
    cluster.members[2].stop().await?;
    stranger.set("--data-dir", &cluster.path("stranger"));
    stranger.set("--initial-cluster-token", "another");
    stranger.spawn()?;
    stranger.wait_logged(&[r#""error":"cluster ID mismatch""#]).await?;
    stranger.kill()?;
    cluster.remove(id).await?;
    cluster.members[2].spawn()?;
    cluster.members[2].wait_logged(&[REMOVED]).await.map(drop)
}

/// kubespray starts a new member once before it adds it. OpenShift looks for `member/snap`, and then passes only
/// a name. k0s looks for `member/snap/db`, which the operator creates, and then passes no members.
#[tokio::test]
async fn a_member_joins_as_with_kubespray_and_restarts_as_with_openshift_and_k0s() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &["--proxy=off", "--enable-v2=True"]).await?;
    cluster.set("k", "v").await?;
    let mut member = cluster.new_member("m2")?;
    member
        .set("--initial-cluster", &format!("m1={},m2={}", cluster.members[0].peer_url(), member.peer_url()));
    member.set("--initial-cluster-state", "existing");
    member.start_failing(&["member add"]).await?;
    cluster.members.push(member);
    cluster.add(1, false).await?;
    cluster.start_all().await?;
    let member = &mut cluster.members[1];
    member.etcdctl(&["endpoint", "health", "--cluster"])?;

    assert!(member.data_dir.join("member/snap").is_dir());
    member.set("--initial-cluster", "m2");
    member.restart().await?;

    fs::write(member.data_dir.join("member/snap/db"), [])?;
    member.unset("--initial-cluster");
    member.unset("--initial-cluster-state");
    member.restart().await?;
    assert_eq!(member.client.value("k").await?, "v");
    Ok(())
}

/// Before an upgrade, kubeadm copies the directory of the running member. This is its own code for the copy.
#[tokio::test]
async fn the_keys_are_saved_from_a_copy_of_a_running_member() -> Result<()> {
    let kubeadm = programs::go_build("kubernetes/kube-apiserver", "./kubeadm-copy", "kubeadm-copy")?;
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    let (data, backup) = (cluster.path("m1"), cluster.path("backup"));
    let copy_to = |copy: &str| programs::output(Command::new(&kubeadm).arg(&data).arg(copy)).map(drop);
    cluster.members[0].set("--backup-to", &backup);
    cluster.start_all().await?;
    wait_saved_by(&cluster).await?;
    let client = cluster.reconnected();
    cluster.set("old", "1").await?;
    let load = Load::start(Pace::Clients(4, Duration::from_millis(2)), async move |_, number| {
        Ok(client.put(load::numbered_put(number, 500, 2_000)).await.map(drop)?)
    });
    for round in 0..sized(2, 24) {
        load.progress(500).await?;
        let (copy, snapshot) = (cluster.path(&format!("copy-{round}")), cluster.path("snapshot"));
        // The copy fails if a file vanishes, and kubeadm then tries again.
        eventually("the copy succeeds", async || {
            let _ = fs::remove_dir_all(&copy);
            copy_to(&copy)
        })
        .await?;
        programs::run_quorate(&["snapshot", "save", &snapshot, "--data-dir", &copy])?;
        let mut restored = cluster.new_member(&format!("restored-{round}"))?;
        restore(&restored.binary, &snapshot, &restored)?;
        restored.start().await?;
        let all = RangeRequest {
            revision: restored.client.revision().await?,
            ..message::range(message::OPEN, message::OPEN)
        };
        assert_eq!(restored.client.value("old").await?, "1");
        assert!(
            restored.client.range(all.clone()).await?.kvs == cluster.range(all).await?.kvs,
            "round {round}"
        );
    }
    load.stop().await?;
    cluster.members[0].stop().await?;
    programs::run_quorate(&["migrate", "--back", &data, "--etcd-version=3.7"])?;
    copy_to(&cluster.path("copy-of-etcd"))
}
