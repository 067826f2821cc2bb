//! The data of earlier releases, which this release must open with all its content.
//!
//! `tests/releases` has a folder for each release or format, with the expected answers and archives, plain and encrypted.
//! A backup and a snapshot stay for ever. The data directory stays until the second minor release after it. The
//! tests need tar and xz.

use harness::{backup, prelude::*};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const ANSWERS: &str = "answers.json";
/// A new value of this key is written after the data was opened.
const PROBE: &str = "cHJvYmU=";
/// Requests that change the data, in order, as paths and bodies of the JSON API. Keys and values are in
/// base64.
const CONTENT: [(&str, &str); 19] = [
    ("v3/lease/grant", r#"{"ID": "7587", "TTL": "1000000000"}"#),
    ("v3/kv/put", r#"{"key": "YQ==", "value": "MQ=="}"#),
    ("v3/kv/put", r#"{"key": "YQ==", "value": "Mg=="}"#),
    ("v3/kv/put", r#"{"key": "Yg==", "value": "MQ==", "lease": "7587"}"#),
    ("v3/kv/put", r#"{"key": "Yw==", "value": "MQ=="}"#),
    ("v3/kv/deleterange", r#"{"key": "Yw=="}"#),
    ("v3/kv/compaction", r#"{"revision": "4", "physical": true}"#),
    (
        "v3/kv/txn",
        r#"{"success": [{"requestPut": {"key": "ZA==", "value": "MQ=="}}, {"requestPut": {"key": "ZQ==", "value": "MQ=="}}]}"#,
    ),
    ("v3/kv/put", r#"{"key": "YQ==", "value": "Mw=="}"#),
    ("v3/auth/user/add", r#"{"name": "root", "password": "root"}"#),
    ("v3/auth/user/grant", r#"{"user": "root", "role": "root"}"#),
    ("v3/auth/role/add", r#"{"name": "app"}"#),
    (
        "v3/auth/role/grant",
        r#"{"name": "app", "perm": {"permType": "READWRITE", "key": "YQ==", "range_end": "Yg=="}}"#,
    ),
    ("v3/auth/user/add", r#"{"name": "alice", "password": "secret"}"#),
    ("v3/auth/user/grant", r#"{"user": "alice", "role": "app"}"#),
    ("v2/keys/config/color?value=blue", ""),
    ("v2/keys/config/size?value=large", ""),
    ("v2/auth/users/bob", r#"{"user": "bob", "password": "secret"}"#),
    ("v3/auth/enable", "{}"),
];
/// Requests that read all of the data.
const QUESTIONS: [(&str, &str); 11] = [
    ("v3/kv/range", r#"{"key": "AA==", "range_end": "AA=="}"#),
    ("v3/kv/range", r#"{"key": "AA==", "range_end": "AA==", "revision": "5"}"#),
    ("v3/maintenance/hashkv", r#"{"revision": "6"}"#),
    ("v3/lease/leases", "{}"),
    ("v3/auth/user/list", "{}"),
    ("v3/auth/user/get", r#"{"name": "alice"}"#),
    ("v3/auth/role/list", "{}"),
    ("v3/auth/role/get", r#"{"role": "app"}"#),
    ("v3/maintenance/alarm", r#"{"action": "GET"}"#),
    ("v2/keys/?recursive=true&sorted=true", ""),
    ("v2/auth/users", ""),
];

fn releases() -> PathBuf {
    programs::workspace().join("tests/releases")
}

#[tokio::test]
async fn this_release_opens_the_data_of_earlier_releases() -> Result<()> {
    let mut folders = fs::read_dir(releases())?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    folders.retain(|folder| folder.is_dir());
    let has_directory = |folder: &Path| Path::new(&archive(folder, "data", false)).exists();
    assert!(folders.iter().any(|folder| has_directory(folder)), "tests/releases has no data directory");
    for folder in &folders {
        for encrypted in [false, true] {
            if has_directory(folder) {
                open(folder, encrypted).await.with_context(|| archive(folder, "data", encrypted))?;
            }
            restore(folder, encrypted).await.with_context(|| archive(folder, "backup", encrypted))?;
        }
    }
    Ok(())
}

/// That release marked a move by a file. Its log and states were incomplete then, so they must not be opened.
#[tokio::test]
async fn this_release_finishes_the_replacement_or_restore_that_the_first_candidate_has_begun() -> Result<()> {
    let folder = releases().join("0.1.0-rc.1");
    for (marker, reason) in [("aside.tmp", "replaced"), ("restoring-backup", "unfinished")] {
        let mut cluster = prepare(false)?;
        unpack(&archive(&folder, "backup", false), cluster.folder())?;
        let snapshot = cluster.path("snapshot");
        let member = &mut cluster.members[0];
        unpack(&archive(&folder, "data", false), &member.data_dir)?;
        let files = member.data_dir.join("member");
        if marker == "aside.tmp" {
            fs::create_dir(files.join(marker))?;
            fs::rename(files.join("state"), files.join("aside.tmp/state"))?;
        } else {
            fs::write(files.join(marker), "")?;
        }
        member.set("--restore-from", &snapshot);
        member.start().await?;
        write_probe(member)?;
        let aside = files.join(format!("aside/1-{reason}"));
        assert!(aside.join(marker).exists() && aside.join("wal").exists(), "{marker}");
        member.restart().await?;
        let read = ask(member, Some(&log_in(member)?), "v3/kv/range", &json!({"key": PROBE}).to_string())?;
        assert_eq!(read["count"], "1", "{read}");
    }
    Ok(())
}

/// The files of that release stand for the result of its import, and the moves are in its order.
#[tokio::test]
async fn this_release_finishes_the_import_that_the_first_candidate_has_begun() -> Result<()> {
    let folder = releases().join("0.1.0-rc.1");
    for has_moved_logs in [false, true] {
        let mut of_etcd = Cluster::start(Server::Etcd, 1, &[]).await?;
        of_etcd.members[0].stop().await?;
        let mut cluster = prepare(false)?;
        let member = &mut cluster.members[0];
        harness::files::copy(&of_etcd.members[0].data_dir, &member.data_dir)?;
        let root = member.data_dir.clone();
        let rename = |from: &str, to: &str| fs::rename(root.join(from), root.join(to));
        unpack(&archive(&folder, "data", false), &root.join("member/quorate-importing"))?;
        fs::create_dir_all(root.join("member.etcd/snap"))?;
        rename("member/snap/db", "member.etcd/snap/db")?;
        if has_moved_logs {
            rename("member/wal", "member.etcd/wal")?;
        }
        let log = if has_moved_logs { "member/wal" } else { "member/wal/quorate-importing" };
        rename("member/quorate-importing/member/wal", log)?;
        member.start().await?;
        assert_eq!(answers(member)?, expected(&folder)?);
        write_probe(member)?;
    }
    Ok(())
}

/// The archive is the snapshot of 0.1.0-rc.1 after a restore with the default bump, a start, one put and a kill.
#[tokio::test]
async fn this_release_opens_a_log_that_skips_revisions_after_a_restore() -> Result<()> {
    let mut cluster = prepare(false)?;
    let member = &mut cluster.members[0];
    unpack(&archive(&releases(), "restored-data", false), &member.data_dir)?;
    member.start().await?;
    let read = ask(member, Some(&log_in(member)?), "v3/kv/range", &json!({"key": PROBE}).to_string())?;
    assert_eq!(read["kvs"][0]["mod_revision"], "6347335036501", "{read}");
    Ok(())
}

/// In the archive, the prefix `a/` allows one key and has it, and its user ann holds one lease. The quota also limits
/// the written bytes, and has changed after the only snapshot of the backup.
#[tokio::test]
async fn this_release_keeps_the_quotas_of_the_first_release_that_has_them() -> Result<()> {
    for source in ["data", "snapshot", "backup"] {
        let mut cluster = prepare(false)?;
        unpack(&archive(&releases(), "quota-data", false), cluster.folder())?;
        let path = cluster.path(source);
        let member = &mut cluster.members[0];
        match source {
            "data" => fs::rename(path, &member.data_dir)?,
            _ => backup::restore(&member.binary, &path, member)?,
        }
        member.start().await?;
        let ann = member.client.login("ann", "ann").await?;
        assert_contains(ann.set("a/2", "").await.expect_err(source).message(), &["\"a/\" allows 1 key;"]);
        // A restore forgets who holds a lease.
        assert_eq!(ann.grant(0, 60).await.is_err(), source == "data", "{source}");
    }
    Ok(())
}

/// With the variable `QUORATE_SAVE_RELEASE`, the archives are kept in `tests/releases` for later releases.
#[tokio::test]
async fn this_release_opens_archives_of_its_own_data() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let root =
        std::env::var_os("QUORATE_SAVE_RELEASE").map_or_else(|| temporary.path().into(), |_| releases());
    let folder = root.join(env!("CARGO_PKG_VERSION"));
    fs::create_dir_all(&folder)?;
    let (plain, encrypted) = (save(&folder, false).await?, save(&folder, true).await?);
    assert_eq!(encrypted, plain);
    fs::write(folder.join(ANSWERS), format!("{plain:#}\n"))?;
    for encrypted in [false, true] {
        open(&folder, encrypted).await?;
        restore(&folder, encrypted).await?;
    }
    Ok(())
}

fn archive(folder: &Path, name: &str, encrypted: bool) -> String {
    format!("{}/{name}{}.tar.xz", folder.display(), if encrypted { "-encrypted" } else { "" })
}

fn pack(archive: &str, folder: &Path, names: &[&str]) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sparse", "--owner=0", "--group=0", "--numeric-owner", "-cJf", archive, "-C"]);
    programs::output(tar.arg(folder).args(names)).map(drop)
}

fn unpack(archive: &str, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    programs::output(Command::new("tar").args(["-xJf", archive, "-C"]).arg(folder)).map(drop)
}

fn expected(folder: &Path) -> Result<Value> {
    Ok(serde_json::from_str(&fs::read_to_string(folder.join(ANSWERS))?)?)
}

/// Packs a data directory, a backup and a snapshot of this release, and returns their answers.
async fn save(folder: &Path, encrypted: bool) -> Result<Value> {
    let mut cluster = prepare(encrypted)?;
    let backup = cluster.path("backup");
    cluster.members[0].set("--backup-to", &backup);
    cluster.start_all().await?;
    for (path, body) in CONTENT {
        // Otherwise the backup would begin with a later snapshot, and have no changes.
        if path == "v3/lease/grant" || path == "v3/kv/compaction" {
            backup::wait_saved_by(&cluster).await?;
        }
        ask(&cluster.members[0], None, path, body)?;
    }
    backup::wait_saved_by(&cluster).await?;
    backup::save(&cluster, &["--user=root:root"])?;
    let member = &mut cluster.members[0];
    let token = log_in(member)?;
    let status = ask(member, Some(&token), "v3/maintenance/status", "{}")?;
    change_alarm(member, &token, "ACTIVATE", &status["header"]["member_id"])?;
    let answers = answers(member)?;
    // The newest entries are only in the log.
    member.kill()?;
    pack(&archive(folder, "data", encrypted), &member.data_dir, &["."])?;
    pack(&archive(folder, "backup", encrypted), cluster.folder(), &["backup", "snapshot"])?;
    Ok(answers)
}

/// Opens the data directory of a release, and compares and changes its content.
async fn open(folder: &Path, encrypted: bool) -> Result<()> {
    let mut cluster = prepare(encrypted)?;
    let member = &mut cluster.members[0];
    unpack(&archive(folder, "data", encrypted), &member.data_dir)?;
    member.start().await?;
    // The second start reads what this release has written.
    for start in ["first", "second"] {
        assert_eq!(answers(member)?, expected(folder)?, "after the {start} start on {}", folder.display());
        member.restart().await?;
    }
    write_probe(member)
}

/// Restores the backup and the snapshot of a release, and compares and changes their content.
async fn restore(folder: &Path, encrypted: bool) -> Result<()> {
    for source in ["backup", "snapshot"] {
        let mut cluster = prepare(encrypted)?;
        unpack(&archive(folder, "backup", encrypted), cluster.folder())?;
        let path = cluster.path(source);
        let member = &mut cluster.members[0];
        backup::restore(&member.binary, &path, member)?;
        member.start().await?;
        let [mut found, mut expected] = [answers(member)?, expected(folder)?];
        for answers in [&mut found, &mut expected].into_iter().filter_map(Value::as_object_mut) {
            // The alarm is younger than the snapshot.
            answers.retain(|question, _| !question.contains("alarm"));
        }
        assert_eq!(found, expected, "in the {source} of {}", folder.display());
        write_probe(member)?;
    }
    Ok(())
}

fn write_probe(member: &Member) -> Result<()> {
    let token = log_in(member)?;
    // A backup may have saved the alarm, which then names a member of the earlier cluster.
    let listed = ask(member, Some(&token), "v3/maintenance/alarm", r#"{"action": "GET"}"#)?;
    for alarm in listed["alarms"].as_array().into_iter().flatten() {
        change_alarm(member, &token, "DEACTIVATE", &alarm["memberID"])?;
    }
    ask(member, Some(&token), "v3/kv/put", &json!({"key": PROBE, "value": PROBE}).to_string()).map(drop)
}

fn prepare(encrypted: bool) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--enable-v2"])?;
    cluster.members[0].unset("--encryption-key-file");
    if encrypted {
        cluster.encrypt()?;
    }
    Ok(cluster)
}

/// Raises or disarms the member's own NOSPACE alarm.
fn change_alarm(member: &Member, token: &str, action: &str, id: &Value) -> Result<()> {
    let change = json!({"action": action, "alarm": "NOSPACE", "memberID": id}).to_string();
    ask(member, Some(token), "v3/maintenance/alarm", &change).map(drop)
}

fn log_in(member: &Member) -> Result<String> {
    let answer = ask(member, None, "v3/auth/authenticate", r#"{"name": "root", "password": "root"}"#)?;
    Ok(answer["token"].as_str().context("no token")?.to_owned())
}

/// The answers to all questions, without the ids of members and without terms.
fn answers(member: &Member) -> Result<Value> {
    let token = log_in(member)?;
    let mut answers = serde_json::Map::new();
    for (path, body) in QUESTIONS {
        let mut answer = ask(member, Some(&token), path, body)?;
        if let Some(answer) = answer.as_object_mut() {
            answer.remove("header");
        }
        let alarms = answer.get_mut("alarms").and_then(Value::as_array_mut).into_iter().flatten();
        for alarm in alarms.filter_map(Value::as_object_mut) {
            alarm.remove("memberID");
        }
        answers.insert(format!("{path} {body}").trim().to_owned(), answer);
    }
    Ok(answers.into())
}

/// A request to the JSON API, or to the v2 API: a read if there is nothing to write.
fn ask(member: &Member, token: Option<&str>, path: &str, body: &str) -> Result<Value> {
    let url = format!("http://{}/{path}", member.client);
    let response = if !path.starts_with("v2") {
        let request = ureq::post(url);
        let request = if let Some(token) = token { request.header("Authorization", token) } else { request };
        request.send(body)
    } else if path.contains("value=") || !body.is_empty() {
        ureq::put(url).send(body)
    } else {
        ureq::get(url).call()
    };
    let mut response = response.with_context(|| format!("{path} {body}"))?;
    Ok(serde_json::from_str(&response.body_mut().read_to_string()?)?)
}
