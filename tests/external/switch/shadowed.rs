//! A shadow beside etcd: its restarts, its gaps, and differences. `cell` ends it by a switch.

use super::cell::go_back;
use harness::{content, files, prelude::*, shadow, users};
use std::fs;

#[tokio::test]
async fn a_shadow_continues_after_kills_and_begins_again_after_a_gap() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let member = &mut cluster.members[0];
    let mut first = shadow::start(member, &[]).await?;
    content::fill(&member.client).await?;
    shadow::wait_equal(&first, member.client.revision().await?).await?;
    first.kill()?;
    member.client.set("unseen", "1").await?;
    let address = free_address()?;
    let second = shadow::start(member, &[format!("--listen={address}")]).await?;
    member.restart().await?;
    shadow::wait_equal(&second, member.client.set("restarted", "1").await?).await?;
    let report = Client::new(&address);
    assert_eq!(
        (report.metric("quorate_shadow_gaps_total")?, report.metric("quorate_shadow_difference")?),
        (0.0, 0.0)
    );
    assert!(report.metric("quorate_shadow_equal_commands")? > 20.0, "the count began again");
    assert_contains(&report.get_page("/")?.1, &["Equal for", "does not test"]);

    // The new member has the same IDs, and a log file with the same name.
    member.kill()?;
    fs::rename(&member.data_dir, member.data_dir.with_extension("old"))?;
    second.pause()?;
    member.start().await?;
    second.resume()?;
    for _ in 0..30 {
        member.client.set("other", "1").await?;
    }
    shadow::wait_equal(&second, 31).await?;
    assert_eq!(report.metric("quorate_shadow_gaps_total")?, 1.0);
    Ok(())
}

#[tokio::test]
async fn a_shadow_logs_in_again_and_follows_changes_of_users() -> Result<()> {
    for server in [Server::EtcdV2, Server::Etcd] {
        let cluster = Cluster::start(server, 1, &[users::FAST_LOGINS]).await?;
        users::add(&cluster, "ann", &[]).await?;
        let root = cluster.with_token(&users::enable(&cluster).await?);
        let shadow =
            shadow::start(&cluster.members[0], &[format!("--user=root:{}", users::PASSWORD)]).await?;
        let password = if server == Server::Etcd { "" } else { "new" }.into();
        let change = AuthUserChangePasswordRequest { name: "ann".into(), password, ..Default::default() };
        root.auth().user_change_password(change).await?;
        // This ends all tokens.
        root.auth().auth_disable(AuthDisableRequest {}).await?;
        cluster.auth().auth_enable(AuthEnableRequest {}).await?;
        shadow::wait_equal(&shadow, cluster.login("root", users::PASSWORD).await?.set("k", "v").await?)
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_difference_names_its_key_and_a_switch_takes_the_data_of_etcd() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let member = &mut cluster.members[0];
    let mut first = shadow::start(member, &[]).await?;
    shadow::wait_equal(&first, member.client.set("early", "1").await?).await?;
    first.kill()?;
    let revision = member.client.set("secret", "first-value").await?;
    member.stop().await?;
    let path = member.data_dir.join("member/snap/db");
    let mut database = fs::read(&path)?;
    for at in 0..database.len() {
        if database[at..].starts_with(b"first-value") {
            database[at..at + 5].copy_from_slice(b"other");
        }
    }
    fs::write(path, database)?;
    member.start().await?;
    let expected = format!("at revision {revision}, the key \"secret\" has another value");
    let output = shadow::spawn(&programs::quorate()?, member, &[])?.wait_failure(&[&expected]).await?;
    assert!(!output.contains("-value"), "{output}");
    member.stop().await?;
    member.binary = programs::quorate()?;
    member.start().await?;
    assert_eq!(member.client.value("secret").await?, "other-value");
    Ok(())
}

#[tokio::test]
async fn a_shadow_changes_no_file_of_others_and_reports_a_wrong_member() -> Result<()> {
    let (mut cluster, other) =
        tokio::try_join!(Cluster::start(Server::Etcd, 1, &[]), Cluster::start(Server::Etcd, 1, &[]))?;
    let member = &mut cluster.members[0];
    member.stop().await?;
    let before = files::fingerprint(&member.data_dir)?;
    for (flag, reason) in [
        (format!("--endpoints={}", other.address), "correct --endpoints"),
        (format!("--shadow-dir={}", member.data_dir.display()), "has other files"),
    ] {
        shadow::spawn(&programs::quorate()?, member, &[flag, "--patience=1".into()])?
            .wait_failure(&[reason])
            .await?;
    }
    assert_eq!(files::fingerprint(&member.data_dir)?, before);
    Ok(())
}

#[tokio::test]
async fn an_encrypted_member_leaves_readable_values_only_in_the_files_of_etcd_and_on_request() -> Result<()> {
    const VALUE: &[u8] = b"a-value-that-is-known";
    let is_in = |folder: &std::path::Path| {
        let contents =
            files::list(folder)?.iter().map(|file| files::content(file)).collect::<Result<Vec<_>, _>>()?;
        anyhow::Ok(contents.iter().any(|content| content.windows(VALUE.len()).any(|part| part == VALUE)))
    };
    let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let keys = cluster.path("master-keys");
    fs::write(&keys, harness::history::sealed_log::MASTER_KEY_LINE)?;
    let cluster_folder = cluster.folder().to_owned();
    let member = &mut cluster.members[0];
    let revision = member.client.set("k", str::from_utf8(VALUE)?).await?;
    let mut shadow = shadow::start(member, &[]).await?;
    shadow::wait_equal(&shadow, revision).await?;
    member.stop().await?;
    member.binary = programs::quorate()?;
    member.set("--encryption-key-file", &keys);
    member.start_failing(&["is unchanged", "--keep-plain-etcd-files"]).await?;
    let [beside, own, of_etcd] = [
        member.data_dir.with_extension("shadow"),
        member.data_dir.join("member"),
        cluster_folder.join("of-etcd"),
    ];
    assert!(is_in(&beside)?, "the search does not work");
    member.arguments.push("--keep-plain-etcd-files".into());
    member.start().await?;
    assert_eq!(member.client.value("k").await?.as_bytes(), VALUE);
    shadow.wait_success().await?;
    fs::rename(own.join("aside/1-etcd"), &of_etcd)?;
    assert_eq!([is_in(&beside)?, is_in(&own)?, is_in(&of_etcd)?], [false, false, true]);
    member.stop().await?;
    let key_file = format!("--encryption-key-file={}", std::path::Path::new(&keys).display());
    assert_contains(
        &go_back(member, &[&key_file]).expect_err("a plain copy").to_string(),
        &["--unencrypted"],
    );
    assert!(!is_in(&own)?);
    go_back(member, &[&key_file, "--unencrypted", "--etcd-version=3.7"])?;
    assert!(is_in(&own)?);
    Ok(())
}
