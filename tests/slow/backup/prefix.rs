//! `quorate snapshot restore-prefix` brings the keys of one team back while the cluster runs.

use harness::{
    backup::{Backup, NO_VERIFICATION, save},
    prelude::*,
    users::{self, FAST_LOGINS, PASSWORD},
};

#[tokio::test]
async fn a_deleted_prefix_returns_without_harm_to_newer_values() -> Result<()> {
    // The limit is below the size of a batch.
    let cluster = Cluster::start(Server::Quorate, 1, &["--max-txn-ops=10", FAST_LOGINS]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    cluster.set("team/gone", "deleted on purpose").await?;
    cluster.set("team/0", "first").await?;
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_current().await?;
    cluster.delete(message::delete("team/gone", "")).await?;
    cluster.grant(7, 3_600).await?;
    cluster.put(PutRequest { lease: 7, ..message::put("team/lock", "held") }).await?;
    cluster.set("teams", "of others").await?;
    for number in 0..70 {
        cluster.set(&format!("team/{number}"), "saved").await?;
    }
    let (at, snapshot) = (format!("--at={}", cluster.revision().await?), save(&cluster, &[])?);
    cluster.delete(message::delete("team", "tean")).await?;
    let revision = cluster.set("team/1", "newer").await?;
    backup.wait_saved(revision).await?;
    let root = cluster.with_token(&users::enable(&cluster).await?);
    let restore = |source: &str, flags: &[&str]| {
        let user = format!("--user=root:{PASSWORD}");
        let command = ["snapshot", "restore-prefix", source, "team/", "--endpoints", &cluster.address, &user];
        programs::run_quorate(&[&command, flags].concat())
    };

    let plan = ["69 to create, 1 kept with another value, 1 left out for a lease", "nothing was changed"];
    assert_contains(&restore(&backup.directory, &[&at])?, &plan);
    assert_contains(&restore(&snapshot, &[])?, &plan);
    assert_eq!(root.revision().await?, revision);

    assert_contains(&restore(&backup.directory, &[&at, "--write"])?, &["69 created"]);
    assert_eq!([root.value("team/0").await?, root.value("team/1").await?], ["saved", "newer"]);
    for key in ["team/gone", "team/lock", "teams"] {
        assert_eq!(root.get(key).await?, None);
    }
    let revision = root.revision().await?;
    assert_contains(&restore(&snapshot, &["--write"])?, &["69 equal"]);
    assert_eq!(root.revision().await?, revision, "a repetition writes nothing");

    assert_contains(&restore(&snapshot, &["--write", "--overwrite"])?, &["1 replaced"]);
    assert_eq!(root.value("team/1").await?, "saved");
    let mut database = std::fs::read(&snapshot)?;
    database.truncate(database.len() - 32);
    std::fs::write(&snapshot, database)?;
    assert_contains(&restore(&snapshot, &[]).expect_err("no digest").to_string(), &["--skip-hash-check"]);
    assert_contains(&restore(&snapshot, &["--skip-hash-check"])?, &["70 equal"]);
    let too_early = restore(&backup.directory, &["--at=1"]).expect_err("the prefix was empty");
    assert_contains(&too_early.to_string(), &["no key begins with"]);
    Ok(())
}
