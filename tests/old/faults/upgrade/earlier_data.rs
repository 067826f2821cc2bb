//! Data directories of earlier releases, which this release must open with all their content.
//!
//! `tests/releases` has an archive for each release, plain and encrypted, and the expected answers. `--save`
//! writes those of this release.

use crate::harness::{
    process::{Cluster, Member, Server, Site},
    programs::{self, workspace},
    sealed_log::MASTER_KEY_LINE,
};
use serde_json::{Value, json};
use std::{
    error::Error,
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

type Outcome = Result<(), Box<dyn Error>>;

fn folder() -> PathBuf {
    workspace().join("tests/releases")
}

/// Packs a data directory of this release.
pub fn save() -> Outcome {
    let release = env!("CARGO_PKG_VERSION");
    let mut plain = None;
    fs::create_dir_all(folder())?;
    for encrypted in [false, true] {
        let mut cluster = prepare(encrypted)?;
        let member = &mut cluster.members[0];
        member.start()?;
        member.wait_ready()?;
        for (path, body) in CONTENT {
            ask(member, None, path, body)?;
        }
        let token = log_in(member)?;
        change_alarm(member, &token, "ACTIVATE")?;
        let answers = answers(member)?;
        if *plain.get_or_insert_with(|| answers.clone()) != answers {
            return Err(format!("the encrypted member answers {answers:#}, unlike the plain one").into());
        }
        // The newest entries are only in the log.
        member.kill()?;
        let archive = folder().join(archive_name(release, encrypted));
        let mut tar = Command::new("tar");
        tar.args(["--sparse", "--owner=0", "--group=0", "-cJf"]).arg(&archive).arg("-C");
        programs::output(tar.arg(&member.data_dir).arg("."))?;
        fs::write(folder().join(format!("{release}.json")), format!("{answers:#}\n"))?;
        println!("saved {}, {} bytes", archive.display(), fs::metadata(&archive)?.len());
    }
    Ok(())
}

/// Opens the data of each earlier release, and compares and changes its content.
pub fn open_all() -> Result<bool, Box<dyn Error>> {
    let (mut opened, mut failed) = (0, 0);
    for entry in fs::read_dir(folder())? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(release) = name.strip_suffix(".json") else { continue };
        let expected: Value = serde_json::from_str(&fs::read_to_string(&path)?)?;
        for encrypted in [false, true] {
            let archive = archive_name(release, encrypted);
            match open(&folder().join(&archive), encrypted, &expected) {
                Ok(()) => {
                    opened += 1;
                    println!("opened {archive}");
                }
                Err(error) => {
                    failed += 1;
                    println!("FAILED {archive}: {error}");
                }
            }
        }
    }
    Ok(failed == 0 && opened > 0)
}

fn archive_name(release: &str, encrypted: bool) -> String {
    format!("{release}{}.tar.xz", if encrypted { "-encrypted" } else { "" })
}

fn open(archive: &Path, encrypted: bool, expected: &Value) -> Outcome {
    let mut cluster = prepare(encrypted)?;
    let member = &mut cluster.members[0];
    fs::create_dir(&member.data_dir)?;
    programs::output(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(&member.data_dir))?;
    // The second start reads what this release has written.
    for start in ["first", "second"] {
        member.start()?;
        member.wait_ready()?;
        let found = answers(member)?;
        if &found != expected {
            return Err(format!("after the {start} start, expected {expected:#}, found {found:#}").into());
        }
        member.kill()?;
    }
    member.start()?;
    member.wait_ready()?;
    let token = log_in(member)?;
    change_alarm(member, &token, "DEACTIVATE")?;
    ask(member, Some(&token), "v3/kv/put", &json!({"key": PROBE, "value": PROBE}).to_string())?;
    member.kill()
}

fn prepare(encrypted: bool) -> Result<Cluster, Box<dyn Error>> {
    let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(1)?, &["--enable-v2"])?;
    if encrypted {
        let keys = cluster.folder().join("keys");
        fs::write(&keys, MASTER_KEY_LINE)?;
        cluster.members[0].set("--encryption-key-file", keys.to_str().ok_or("a path is not UTF-8")?);
    } else {
        cluster.members[0].unset("--encryption-key-file");
    }
    Ok(cluster)
}

/// Raises or disarms the member's own NOSPACE alarm.
fn change_alarm(member: &Member, token: &str, action: &str) -> Outcome {
    let id = ask(member, Some(token), "v3/maintenance/status", "{}")?["header"]["member_id"].clone();
    let change = json!({"action": action, "alarm": "NOSPACE", "memberID": id}).to_string();
    ask(member, Some(token), "v3/maintenance/alarm", &change).map(drop)
}

fn log_in(member: &Member) -> Result<String, Box<dyn Error>> {
    let answer = ask(member, None, "v3/auth/authenticate", r#"{"name": "root", "password": "root"}"#)?;
    Ok(answer["token"].as_str().ok_or("no token")?.to_owned())
}

/// The answers to all questions, without the ids of members and without terms.
fn answers(member: &Member) -> Result<Value, Box<dyn Error>> {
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
fn ask(member: &Member, token: Option<&str>, path: &str, body: &str) -> Result<Value, Box<dyn Error>> {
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
    let mut response = response.map_err(|error| format!("{path} {body}: {error}"))?;
    Ok(serde_json::from_str(&response.body_mut().read_to_string()?)?)
}
