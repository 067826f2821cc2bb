//! Checks the log of running members: slow requests with the phases in which they waited, a limit for their
//! lines, and a log level that changes while a member runs.

use crate::harness::{
    checks,
    client::Client,
    message,
    process::{Cluster, Member, Server, metric},
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{
    error::Error,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

/// The message of etcd, which tools search for.
const SLOW: &str = "apply request took too long";
/// Time for which a majority does not answer: longer than the limit for a slow request, shorter than an
/// election timeout.
const PAUSE: Duration = Duration::from_millis(450);
/// On a busy machine, the leader may lose its leadership during the pause.
const ATTEMPTS: usize = 5;
const LIMIT: Duration = Duration::from_secs(30);

type Outcome = Result<(), Box<dyn Error>>;
type Check = (&'static str, fn() -> Outcome);

pub fn run() -> Result<bool, Box<dyn Error>> {
    Server::Quorate.binary()?;
    let all: [Check; 4] = [
        ("slow requests are logged with their phases", slow_requests_are_logged_with_their_phases),
        ("lines about slow requests have a limit", lines_about_slow_requests_have_a_limit),
        ("a finished compaction is logged", a_finished_compaction_is_logged),
        ("the log level changes while a member runs", the_log_level_changes_while_a_member_runs),
    ];
    Ok(checks::run("logs", all.len(), all.into_iter(), |(name, check)| {
        [check().map(|()| name.to_owned()).map_err(|error| format!("{name}: {error}"))]
    }))
}

/// The lines about slow requests, as JSON.
fn slow_lines(member: &Member) -> Result<Vec<Value>, Box<dyn Error>> {
    let text = member.log_text()?;
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(lines.filter(|line| line["msg"] == SLOW).collect())
}

fn require(holds: bool, found: &Value) -> Outcome {
    if holds { Ok(()) } else { Err(format!("unexpected: {found}").into()) }
}

fn slow_requests_are_logged_with_their_phases() -> Outcome {
    let runtime = Runtime::new()?;
    let _entered = runtime.enter();
    let cluster = Cluster::start(Server::Quorate, 3, &["--log-level=warn"])?;
    for attempt in 0..ATTEMPTS {
        let leader = cluster.leader(&runtime)?;
        let key = format!("/slow/{attempt}/{}", "k".repeat(100));
        let Some(revision) = write_without_followers(&runtime, &cluster, leader, &key)? else { continue };
        let lines = slow_lines(&cluster.members[leader])?;
        let line = lines.iter().find(|line| line["key"].as_str().is_some_and(|cut| key.starts_with(cut)));
        let line = line.ok_or("the slow write is not in the log")?;
        let waited = |phase: &str| line[phase].as_u64().unwrap_or_default();
        require(line["request"] == "Put" && line["outcome"] == "Succeeded", line)?;
        require(line["key-bytes"] == key.len() && line["revision"] == revision, line)?;
        require(line["remote-addr"].as_str().is_some_and(|address| address.starts_with("127.0.0.1:")), line)?;
        require(waited("replicate-ms") > waited("queue-ms") + waited("apply-ms"), line)?;
        require(!line.to_string().contains("secret"), line)?;
        return Ok(());
    }
    Err(format!("no write succeeded in {ATTEMPTS} attempts").into())
}

/// Writes a key while the followers are stopped for a moment. `None`: the leader has lost its leadership.
fn write_without_followers(
    runtime: &Runtime,
    cluster: &Cluster,
    leader: usize,
    key: &str,
) -> Result<Option<i64>, Box<dyn Error>> {
    let client = Client::new(&cluster.members[leader].client, LIMIT)?;
    let followers = || cluster.members.iter().enumerate().filter(|(number, _)| *number != leader);
    let signal = |signal| followers().try_for_each(|(_, member)| member.signal(signal));
    signal(Signal::SIGSTOP)?;
    let put = message::put(key, "secret");
    let writing = runtime.spawn(async move { client.put(put).await });
    let deadline = Instant::now() + LIMIT;
    while metric(&cluster.members[leader], "etcd_server_proposals_pending")? == 0 {
        if Instant::now() > deadline {
            return Err("the write never reached the log".into());
        }
    }
    std::thread::sleep(PAUSE);
    signal(Signal::SIGCONT)?;
    let written = runtime.block_on(writing)?;
    Ok(written.ok().and_then(|response| response.header).map(|header| header.revision))
}

fn lines_about_slow_requests_have_a_limit() -> Outcome {
    /// More slow requests than the rate limit of the process log allows in one burst.
    const WRITES: u64 = 300;
    let runtime = Runtime::new()?;
    let _entered = runtime.enter();
    let cluster = Cluster::start(Server::Quorate, 1, &["--warning-unary-request-duration=0s"])?;
    let client = Client::new(&cluster.members[0].client, LIMIT)?;
    let deadline = Instant::now() + LIMIT;
    let mut writes = 0;
    loop {
        runtime.block_on(client.put(message::put("a", "1")))?;
        writes += 1;
        let suppressed = |line: &Value| line["suppressed"].as_u64().unwrap_or_default();
        let lines = if writes < WRITES { Vec::new() } else { slow_lines(&cluster.members[0])? };
        let left_out: u64 = lines.iter().map(suppressed).sum();
        if left_out > 0 {
            let logged = lines.len() as u64;
            // The member itself makes a few requests at its start.
            return if logged < WRITES / 2 && logged + left_out <= writes + 10 {
                Ok(())
            } else {
                Err(format!("{writes} writes, {logged} lines, {left_out} left out").into())
            };
        }
        if Instant::now() > deadline {
            return Err(format!("no line counts those left out after {writes} writes").into());
        }
    }
}

fn a_finished_compaction_is_logged() -> Outcome {
    let cluster = Cluster::start(Server::Quorate, 1, &[])?;
    let member = &cluster.members[0];
    for value in ["1", "2"] {
        member.etcdctl(&["put", "a", value])?;
    }
    member.etcdctl(&["compact", "--physical", "3"])?;
    let begun = Instant::now();
    while !member.log_text()?.contains("finished compaction") {
        require(begun.elapsed() < LIMIT, &json!(member.log_text()?))?;
        std::thread::park_timeout(Duration::from_millis(20));
    }
    Ok(())
}

fn the_log_level_changes_while_a_member_runs() -> Outcome {
    const CHANGED: &str = "changed the log level";
    let cluster = Cluster::start(Server::Quorate, 1, &["--log-level=error"])?;
    let member = &cluster.members[0];
    let client = Client::new(&member.client, LIMIT)?;
    let url = format!("http://{}/config/local/log", member.client);
    let level = || -> Result<Value, Box<dyn Error>> {
        Ok(serde_json::from_str(&client.get_page("/config/local/log")?.1)?)
    };
    let set = |body: Value| client.agent.put(&url).send(body.to_string());
    require(level()? == json!({ "Level": "error" }), &level()?)?;
    require(!member.log_text()?.contains("raft leadership changed"), &json!("lines below the level"))?;
    let status = set(json!({ "Level": "DEBUG" }))?.status();
    require(status == 204, &json!(status.as_u16()))?;
    require(level()? == json!({ "Level": "debug" }), &level()?)?;
    require(member.log_text()?.contains(CHANGED), &json!(member.log_text()?))?;
    let mut rejected = set(json!({ "Level": "loud" }))?;
    let text = rejected.body_mut().read_to_string()?;
    require(rejected.status() == 400 && text.contains("takes debug, info, warn"), &json!(text))?;
    require(set(json!({ "Level": "error" }))?.status() == 204, &level()?)?;
    require(level()? == json!({ "Level": "error" }), &level()?)
}
