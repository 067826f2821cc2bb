//! Encryption at rest: contents of data directories, rotation of master keys under load, and missing or wrong
//! keys.

use harness::{files, history::sealed_log::MASTER_KEY_LINE, prelude::*};
use regex::bytes::Regex;
use std::{fs, path::Path};

const FLAG: &str = "--encryption-key-file";
/// Two further master keys with their names.
const OTHERS: [(&str, &str); 2] = [
    ("second", "second CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=\n"),
    ("third", "third CQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQk=\n"),
];
const KEY: &str = "a-key-that-is-known";
const VALUE: &str = "a-value-that-is-known";
const PASSWORD: &str = "a-password-that-is-known";
/// Prefix of password hashes.
const HASH: &str = "$2b$04$";
/// Offset of a byte in the body of a segment's first record.
const FIRST_BODY: u64 = 4608 + 50;
const WRITERS: usize = 4;
/// Number of acknowledged writes between two key changes.
const WRITES: u64 = 50;

/// Starts one member and writes [`KEY`]. Also returns the path of the master key file.
async fn start(is_encrypted: bool) -> Result<(Cluster, String)> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--bcrypt-cost=4"])?;
    cluster.encrypt()?;
    let keys = cluster.members[0].option(FLAG).context("no key file")?.to_owned();
    if !is_encrypted {
        cluster.members[0].unset(FLAG);
    }
    cluster.start_all().await?;
    cluster.set(KEY, VALUE).await?;
    Ok((cluster, keys))
}

/// Whether each text occurs in a file below a folder.
fn readable<const N: usize>(folder: &Path, texts: [&str; N]) -> Result<[bool; N]> {
    let contents: Vec<_> =
        files::list(folder)?.iter().map(|path| files::content(path)).collect::<Result<_, _>>()?;
    let patterns = texts.map(|text| Regex::new(&regex::escape(text)).expect("a literal"));
    Ok(patterns.map(|pattern| contents.iter().any(|content| pattern.is_match(content))))
}

#[tokio::test]
async fn values_passwords_and_hashes_are_encrypted_on_disk() -> Result<()> {
    // The member without encryption shows that the search works.
    for is_encrypted in [false, true] {
        let (mut cluster, _) = start(is_encrypted).await?;
        let user = AuthUserAddRequest { name: "ann".into(), password: PASSWORD.into(), ..Default::default() };
        cluster.auth().user_add(user).await?;
        // The data is first in the log and in new rows, then in compacted rows, then in rows that a restart
        // has written.
        for step in ["written", "compacted", "written again"] {
            let revision = cluster.set(KEY, VALUE).await?;
            if step == "compacted" {
                cluster.kv().compact(CompactionRequest { revision, physical: true }).await?;
            }
            let member = &mut cluster.members[0];
            member.kill()?;
            let found = readable(&member.data_dir, [VALUE, HASH, PASSWORD])?;
            assert_eq!(found, [!is_encrypted, !is_encrypted, false], "value, hash and password, {step}");
            assert_eq!(readable(&member.data_dir.join("member/wal"), [KEY])?, [!is_encrypted], "key, {step}");
            member.start().await?;
            assert_eq!(cluster.value(KEY).await?, VALUE, "{step}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn master_keys_are_rotated_under_load_without_failed_requests() -> Result<()> {
    let (mut cluster, keys) = start(true).await?;
    let client = cluster.reconnected();
    let load = Load::start(Pace::Clients(WRITERS, Duration::from_millis(10)), async move |_, _| {
        Ok(client.set(KEY, VALUE).await.map(drop)?)
    });
    let mut before = MASTER_KEY_LINE;
    for (name, line) in OTHERS {
        load.progress(WRITES).await?;
        fs::write(&keys, format!("{line}{before}"))?;
        cluster.members[0].wait_logged(&[&format!(r#""master-key":"{name}""#)]).await?;
        fs::write(&keys, line)?;
        before = line;
    }
    load.progress(WRITES).await?;
    let tally = load.stop().await?;
    tally.ensure_success()?;
    cluster.members[0].restart().await?;
    let version = cluster.get(KEY).await?.context("the key is lost")?.version;
    assert_eq!(usize::try_from(version)?, 1 + tally.operations.len());
    cluster.members[0].kill()?;
    fs::write(&keys, MASTER_KEY_LINE)?;
    cluster.members[0].start_failing(&["has no master key that decrypts", "third"]).await.map(drop)
}

#[tokio::test]
async fn a_flipped_bit_in_an_encrypted_wal_is_reported_with_file_and_offset() -> Result<()> {
    let (mut cluster, _) = start(true).await?;
    let member = &mut cluster.members[0];
    // The second start records that the data of the first is synced.
    member.restart().await?;
    member.client.set(KEY, VALUE).await?;
    member.kill()?;
    let segment = files::segments(&member.data_dir)?.remove(0);
    files::flip(&segment, FIRST_BODY, 0)?;
    member.start_failing(&["0000000000000001.wal is corrupt at offset 4608"]).await?;
    files::flip(&segment, FIRST_BODY, 0)?;
    member.start().await?;
    assert_eq!(cluster.value(KEY).await?, VALUE);
    Ok(())
}

#[tokio::test]
async fn missing_and_wrong_master_keys_return_clear_errors() -> Result<()> {
    let (mut cluster, keys) = start(true).await?;
    let member = &mut cluster.members[0];
    member.kill()?;
    member.unset(FLAG);
    member.start_failing(&["is encrypted", FLAG, "suites"]).await?;
    member.set(FLAG, &keys);
    fs::write(&keys, OTHERS[0].1)?;
    member.start_failing(&["has no master key that decrypts", "suites"]).await?;
    fs::write(&keys, "second tooshort\n")?;
    member.start_failing(&["line 1 must be a name and 32 bytes in base64"]).await?;
    fs::write(&keys, MASTER_KEY_LINE)?;
    let (key, aside) = (member.data_dir.join("member/key"), member.data_dir.join("aside"));
    fs::rename(&key, &aside)?;
    member.start_failing(&["member/key is missing", "restore this file"]).await?;
    member.unset(FLAG);
    member.start_failing(&["is encrypted, but the data directory has no key"]).await?;
    member.set(FLAG, &keys);
    fs::rename(&aside, &key)?;
    member.start().await?;
    assert_eq!(cluster.value(KEY).await?, VALUE);
    Ok(())
}

#[tokio::test]
async fn a_master_key_for_unencrypted_data_returns_a_clear_error() -> Result<()> {
    let (mut cluster, keys) = start(false).await?;
    let member = &mut cluster.members[0];
    member.kill()?;
    member.set(FLAG, &keys);
    let parts = ["the data directory has no data key", "start it with an empty data directory"];
    member.start_failing(&parts).await?;
    member.unset(FLAG);
    member.start().await?;
    assert_eq!(cluster.value(KEY).await?, VALUE);
    Ok(())
}
