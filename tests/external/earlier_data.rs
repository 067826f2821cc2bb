//! Data directories of earlier releases, which this release must open with all their content.
//!
//! `tests/releases` has an archive for each release, plain and encrypted, and the expected answers. The tests
//! need tar and xz.

use harness::prelude::*;
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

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
async fn this_release_opens_the_data_of_all_earlier_releases() -> Result<()> {
    let mut answers = harness::files::list(&releases())?;
    answers.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    assert!(!answers.is_empty(), "tests/releases has no release");
    for path in answers {
        for encrypted in [false, true] {
            open(&path, encrypted).await.with_context(|| archive(&path, encrypted))?;
        }
    }
    Ok(())
}

/// With the variable `QUORATE_SAVE_RELEASE`, the archives are kept in `tests/releases` for later releases.
#[tokio::test]
async fn this_release_opens_archives_of_its_own_data() -> Result<()> {
    let temporary = tempfile::tempdir()?;
    let folder =
        std::env::var_os("QUORATE_SAVE_RELEASE").map_or_else(|| temporary.path().into(), |_| releases());
    let path = folder.join(format!("{}.json", env!("CARGO_PKG_VERSION")));
    let (plain, encrypted) = (save(&path, false).await?, save(&path, true).await?);
    assert_eq!(encrypted, plain);
    fs::write(&path, format!("{plain:#}\n"))?;
    open(&path, false).await?;
    open(&path, true).await
}

/// The path of the archive that belongs to a file with answers.
fn archive(answers: &Path, encrypted: bool) -> String {
    format!("{}{}.tar.xz", answers.with_extension("").display(), if encrypted { "-encrypted" } else { "" })
}

/// Packs a data directory of this release, and returns its answers.
async fn save(path: &Path, encrypted: bool) -> Result<Value> {
    let mut cluster = prepare(encrypted)?;
    let member = &mut cluster.members[0];
    member.start().await?;
    for (path, body) in CONTENT {
        ask(member, None, path, body)?;
    }
    change_alarm(member, &log_in(member)?, "ACTIVATE")?;
    let answers = answers(member)?;
    // The newest entries are only in the log.
    member.kill()?;
    let mut tar = Command::new("tar");
    tar.args(["--sparse", "--owner=0", "--group=0", "-cJf", &archive(path, encrypted), "-C"]);
    programs::output(tar.arg(&member.data_dir).arg("."))?;
    Ok(answers)
}

/// Opens the data of a release, and compares and changes its content.
async fn open(path: &Path, encrypted: bool) -> Result<()> {
    let expected: Value = serde_json::from_str(&fs::read_to_string(path)?)?;
    let mut cluster = prepare(encrypted)?;
    let member = &mut cluster.members[0];
    fs::create_dir(&member.data_dir)?;
    programs::output(
        Command::new("tar").args(["-xJf", &archive(path, encrypted), "-C"]).arg(&member.data_dir),
    )?;
    member.start().await?;
    // The second start reads what this release has written.
    for start in ["first", "second"] {
        assert_eq!(answers(member)?, expected, "after the {start} start on {}", archive(path, encrypted));
        member.restart().await?;
    }
    let token = log_in(member)?;
    change_alarm(member, &token, "DEACTIVATE")?;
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
fn change_alarm(member: &Member, token: &str, action: &str) -> Result<()> {
    let id = ask(member, Some(token), "v3/maintenance/status", "{}")?["header"]["member_id"].clone();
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
