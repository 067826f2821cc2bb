//! Moves snapshots and data directories between real etcd and Quorate processes. All keys at every readable
//! revision, leases, users and roles must remain equal, and so must etcd's own hash.

pub(crate) mod bucket;
mod continuous;
mod large;
mod model;
mod older;
mod tools;

use harness::{backup::restore, content, prelude::*, users::FAST_LOGINS};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Revisions of [`content::fill`] at which hashes are compared; 0 is the newest.
const HASHED: [i64; 4] = [5, 7, 9, 0];

pub fn etcdutl() -> Result<PathBuf> {
    programs::etcd_tool("etcdutl")
}

/// Starts etcd and fills it; also returns its content.
async fn filled_etcd(flags: &[&str]) -> Result<(Cluster, Vec<String>)> {
    let cluster = Cluster::start(Server::Etcd, 1, &[&[FAST_LOGINS], flags].concat()).await?;
    let content = content::fill(&cluster).await?;
    Ok((cluster, content))
}

/// Saves a snapshot with etcdctl, next to the data directory of the member, and returns its path.
pub fn save(member: &Member, name: &str) -> Result<String> {
    let path = member.data_dir.with_file_name(name).display().to_string();
    member.etcdctl(&["snapshot", "save", &path])?;
    Ok(path)
}

/// etcd's hashes of the keys in a snapshot of a member, at these revisions.
pub fn hashes(member: &Member, revisions: &[i64]) -> Result<Vec<String>> {
    let (snapshot, etcdutl) = (save(member, "hashed")?, etcdutl()?);
    let hash = |at: &i64| {
        programs::output(Command::new(&etcdutl).args(["hashkv", &snapshot, &format!("--rev={at}")]))
    };
    revisions.iter().map(hash).collect()
}

/// Starts a member with the program of a server, and checks its content.
pub async fn assert_starts_with(member: &mut Member, server: Server, expected: &[String]) -> Result<()> {
    member.binary = server.binary()?;
    member.start().await?;
    assert_eq!(content::read(&member.client).await?, expected, "{} as {}", server.name(), member.name);
    Ok(())
}

#[tokio::test]
async fn snapshots_move_from_etcd_to_quorate_and_back() -> Result<()> {
    let (cluster, expected) = filled_etcd(&[]).await?;
    let source = &cluster.members[0];
    let expected_hashes = hashes(source, &HASHED)?;
    let mut quorate = cluster.new_member("quorate")?;
    restore(&programs::quorate()?, &save(source, "first")?, &quorate)?;
    // The order of the changes in a revision must survive a restart.
    for _ in 0..2 {
        assert_starts_with(&mut quorate, Server::Quorate, &expected).await?;
        assert_eq!(hashes(&quorate, &HASHED)?, expected_hashes);
        save(&quorate, "second")?;
        quorate.stop().await?;
    }
    let second = cluster.path("second");
    let status = ["snapshot", "status", &second, "-w", "json"];
    assert_eq!(programs::run_quorate(&status)?, programs::output(Command::new(etcdutl()?).args(status))?);

    let mut etcd = cluster.new_member("etcd")?;
    restore(&etcdutl()?, &second, &etcd)?;
    assert_starts_with(&mut etcd, Server::Etcd, &expected).await?;
    etcd.client.set("after", "1").await?;
    Ok(())
}

async fn member_list(client: &Client) -> Result<Vec<quorate_web::proto::etcdserverpb::Member>> {
    Ok(client.members().member_list(MemberListRequest::default()).await?.into_inner().members)
}

/// Puts back the files of etcd, which Quorate has kept.
fn put_back_etcd_files(member: &Member) -> Result<()> {
    let [used, kept] = ["member", "kept"].map(|name| member.data_dir.join(name));
    fs::rename(used.join("aside/1-etcd"), &kept)?;
    fs::remove_dir_all(&used)?;
    Ok(fs::rename(kept, used)?)
}

/// Starts Quorate with the flags and files of an etcd that has ended, and then etcd again.
async fn assert_takes_over(member: &mut Member, expected: &[String]) -> Result<()> {
    assert_starts_with(member, Server::Quorate, expected).await?;
    // The files are imported only once, so later writes must remain.
    member.client.set("after", "1").await?;
    member.restart().await?;
    assert_eq!(member.client.value("after").await?, "1");
    let members = member_list(&member.client).await?;
    member.stop().await?;
    put_back_etcd_files(member)?;
    assert_starts_with(member, Server::Etcd, expected).await?;
    assert_eq!(members, member_list(&member.client).await?);
    Ok(())
}

#[tokio::test]
async fn quorate_starts_on_the_data_of_a_stopped_etcd() -> Result<()> {
    let (mut cluster, expected) = filled_etcd(&[]).await?;
    cluster.members[0].stop().await?;
    assert_takes_over(&mut cluster.members[0], &expected).await
}

#[tokio::test]
async fn quorate_starts_on_the_data_of_a_killed_etcd() -> Result<()> {
    // With these flags, etcd writes changes of keys only to its WAL.
    let flags = ["--backend-batch-interval", "1h", "--backend-batch-limit", "1000000"];
    let (mut cluster, _) = filled_etcd(&flags).await?;
    let member = &mut cluster.members[0];
    let expected = eventually("etcd is killed before its database has the last write", async || {
        if !member.is_started() {
            member.start().await?;
        }
        // Listing the roles makes etcd write to its database, so it comes first.
        let leases_and_users = content::leases_and_users(&member.client).await?;
        let last = format!("the write after revision {}", member.client.revision().await?);
        let keys = content::keys(&member.client, member.client.set("last", &last).await?).await?;
        member.kill()?;
        let database = fs::read(member.data_dir.join("member/snap/db"))?;
        Ok((!String::from_utf8_lossy(&database).contains(&last)).then(|| [leases_and_users, keys].concat()))
    })
    .await?;
    flags.chunks(2).for_each(|flag| member.unset(flag[0]));
    assert_takes_over(member, &expected).await
}

#[tokio::test]
async fn quorate_starts_on_data_restored_by_etcdutl() -> Result<()> {
    let (cluster, expected) = filled_etcd(&[]).await?;
    let mut restored = cluster.new_member("restored")?;
    restore(&etcdutl()?, &save(&cluster.members[0], "snapshot")?, &restored)?;
    assert_starts_with(&mut restored, Server::Quorate, &expected).await?;
    assert_eq!(hashes(&restored, &HASHED)?, hashes(&cluster.members[0], &HASHED)?);
    Ok(())
}

/// Tries two values of `--wal-dir`: a separate directory, and the path of the default directory.
#[tokio::test]
async fn quorate_imports_etcd_with_any_wal_dir() -> Result<()> {
    let (source, expected) = filled_etcd(&[]).await?;
    let snapshot = save(&source.members[0], "snapshot")?;
    for wal_dir in ["separate", "m1/member/wal"] {
        for program in [etcdutl()?, programs::quorate()?] {
            let mut cluster = Cluster::prepare(Server::Etcd, 1, &[])?;
            let (wal, member) = (cluster.path(wal_dir), &mut cluster.members[0]);
            member.set("--wal-dir", &wal);
            restore(&program, &snapshot, member)?;
            // The second start finds the files of the first one.
            for _ in 0..2 {
                assert_starts_with(member, Server::Quorate, &expected).await?;
                member.stop().await?;
            }
            if wal_dir == "separate" && program == etcdutl()? {
                return_to_etcd(member, wal.as_ref(), &expected).await?;
            }
        }
    }
    Ok(())
}

/// Puts etcd's files back, starts etcd, and then Quorate again, which must not read its own old log.
async fn return_to_etcd(member: &mut Member, wal: &Path, expected: &[String]) -> Result<()> {
    put_back_etcd_files(member)?;
    for file in fs::read_dir(member.data_dir.join("member/wal"))? {
        let file = file?;
        fs::rename(file.path(), wal.join(file.file_name()))?;
    }
    member.start_failing(&["has the log of an earlier member of Quorate"]).await?;
    for file in fs::read_dir(wal)? {
        let file = file?;
        if !file.file_name().to_string_lossy().contains('-') {
            fs::remove_file(file.path())?;
        }
    }
    for server in [Server::Etcd, Server::Quorate] {
        assert_starts_with(member, server, expected).await?;
        member.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn three_members_restored_from_one_snapshot_form_a_cluster() -> Result<()> {
    let (source, expected) = filled_etcd(&[]).await?;
    let snapshot = save(&source.members[0], "snapshot")?;
    for program in [etcdutl()?, programs::quorate()?] {
        let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
        cluster.members.iter().try_for_each(|member| restore(&program, &snapshot, member))?;
        cluster.start_all().await?;
        for member in &cluster.members {
            assert_eq!(content::read(&member.client).await?, expected, "{}", member.name);
        }
        cluster.set("after", "1").await?;
        for member in &cluster.members {
            assert_eq!(member.client.value("after").await?, "1", "{}", member.name);
        }
    }
    Ok(())
}

#[tokio::test]
async fn data_of_a_running_etcd_is_rejected() -> Result<()> {
    let cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let mut second = cluster.new_member("second")?;
    second.set("--data-dir", &cluster.path("m1"));
    second.binary = programs::quorate()?;
    second.start_failing(&["is in use by a running etcd"]).await?;
    cluster.set("unharmed", "1").await?;
    Ok(())
}
