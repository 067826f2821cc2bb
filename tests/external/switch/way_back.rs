//! Special cases of `quorate migrate --back`. `cell` has the usual ones.

use super::cell::go_back;
use harness::{content, message::op, prelude::*};
use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
    process::Command,
};

/// The last leader has entries that no other member has. They are committed only if it leads again.
#[tokio::test]
async fn etcd_decides_about_the_entries_that_quorate_has_not_committed() -> Result<()> {
    for is_kept in [true, false] {
        let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
        content::fill(&cluster).await?;
        cluster.move_leader(0).await?;
        let (revision, client) = (cluster.revision().await?, cluster.with_limit(Duration::from_secs(1)));
        cluster.members[1..].iter_mut().try_for_each(|member| member.kill())?;
        let changes = [op(message::put("new", "1")), op(message::delete("t", "u"))];
        let pending = tokio::join!(
            client.txn(message::all(changes)),
            client.revoke(2),
            client.grant(3, 3_600),
            client.compact(revision)
        );
        assert!(pending.0.is_err(), "a member commits alone");
        cluster.members[0].kill()?;
        for member in &mut cluster.members {
            go_back(member, &["--etcd-version=3.7"])?;
            member.binary = Server::Etcd.binary()?;
        }
        let first = if is_kept { [0, 1] } else { [1, 2] };
        first.into_iter().try_for_each(|at| cluster.members[at].spawn())?;
        cluster.members[1].wait_ready().await?;
        cluster.start_all().await?;
        assert_eq!(cluster.revision().await?, revision + if is_kept { 2 } else { 0 });
        assert_eq!(cluster.time_to_live(3).await?.granted_ttl, if is_kept { 3_600 } else { 0 });
        let expected = content::read(&cluster).await?;
        for member in &cluster.members[1..] {
            assert_eq!(content::read(&member.client).await?, expected, "{}", member.name);
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_member_goes_back_only_if_nothing_is_lost_and_can_switch_again() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let member = &mut cluster.members[0];
    for round in ["first", "second"] {
        member.client.set(round, "etcd").await?;
        member.stop().await?;
        assert_contains(&go_back(member, &[]).expect_err("no switch").to_string(), &["data of etcd already"]);
        member.binary = programs::quorate()?;
        member.start().await?;
        member.client.set(round, "quorate").await?;
        member.client.agent.put(format!("http://{}/v2/keys/old?value=1", member.client)).send_empty()?;
        assert_contains(&go_back(member, &[]).expect_err("it runs").to_string(), &["in use"]);
        let expected = content::read(&member.client).await?;
        member.stop().await?;
        assert_contains(&go_back(member, &[]).expect_err("v2 keys").to_string(), &["--without-v2"]);
        go_back(member, &["--without-v2"])?;
        member.binary = Server::Etcd.binary()?;
        member.start().await?;
        assert_eq!(content::read(&member.client).await?, expected);
    }
    Ok(())
}

#[tokio::test]
async fn the_way_back_harms_neither_files_of_root_nor_a_running_etcd() -> Result<()> {
    const OWNER: u32 = 1_234;
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let foreign = cluster.folder().join("foreign");
    fs::set_permissions(cluster.folder(), fs::Permissions::from_mode(0o755))?;
    let member = &mut cluster.members[0];
    member.stop().await?;
    programs::output(Command::new("chown").args(["-R", &OWNER.to_string()]).arg(&member.data_dir))?;
    fs::write(&foreign, "of root")?;
    symlink(&foreign, member.data_dir.join("member/snap/quorate-leaving.new"))?;
    go_back(member, &["--etcd-version=3.7"])?;
    assert_eq!((fs::read_to_string(&foreign)?.as_str(), foreign.metadata()?.uid()), ("of root", 0));
    assert_eq!(member.data_dir.join("member/aside/1-quorate").metadata()?.uid(), OWNER);

    // An interrupted command of 0.1.0-rc.1 leaves this file.
    fs::write(member.data_dir.join("member/quorate-leaving"), "")?;
    member.binary = Server::Etcd.binary()?;
    member.start().await?;
    assert_contains(&go_back(member, &[]).expect_err("etcd runs").to_string(), &["in use by a running etcd"]);
    member.stop().await?;
    assert_contains(&go_back(member, &[])?, &["completed"]);
    Ok(())
}
