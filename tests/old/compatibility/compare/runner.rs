//! Runs cases against one of the two compared servers.

mod sessions;

use super::{Target, cases::Case};
use crate::harness::{
    process::{Cluster, Server},
    programs,
    server::TestServer,
};
use serde_json::{Value, json};
use sessions::Session;
use std::{
    error::Error,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Mutex,
    time::{Duration, Instant},
};

/// Silence after which the output of a watch counts as complete.
const WATCH_SILENCE: Duration = Duration::from_millis(700);
/// Time limit for the first line of a watch.
const WATCH_START: Duration = Duration::from_secs(10);
/// Time limit of a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
/// Time limit of a command.
const COMMAND_LIMIT_S: &str = "20s";
/// Time limit for all members to reach the same state.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
const SETTLE_POLL: Duration = Duration::from_millis(5);

/// Result of a command, compared between the servers.
#[derive(PartialEq, Eq, Debug)]
pub struct CommandResult {
    pub exit: String,
    pub output: String,
}

#[derive(Debug)]
pub struct Runner {
    etcdctl: PathBuf,
    server: TestServer,
    target: Target,
    /// IDs of the members, in their order.
    ids: Vec<u64>,
    /// Token of root while authentication is enabled.
    token: Mutex<String>,
}

impl Runner {
    pub fn start(etcdctl: &Path, server: Server, target: Target) -> Result<Self, String> {
        let cluster = Cluster::start(server, target.members, &[]).map_err(|error| error.to_string())?;
        let server = TestServer::new(cluster, RESPONSE_LIMIT).map_err(|error| error.to_string())?;
        let mut runner =
            Self { etcdctl: etcdctl.to_path_buf(), server, target, ids: Vec::new(), token: Mutex::default() };
        for member in 0..target.members {
            let status = runner.status(member).map_err(|error| error.to_string())?;
            runner.ids.push(number(&status["header"]["member_id"]));
        }
        Ok(runner)
    }

    pub fn name(&self) -> &'static str {
        self.server.cluster.server.name()
    }

    /// Runs a case on the member of this target, once the first member leads and all members have applied the
    /// same entries.
    pub fn run(&self, case: &Case) -> Result<CommandResult, String> {
        let run = || {
            self.settle()?;
            match case {
                Case::Etcdctl { arguments, input } => self.etcdctl(arguments, input),
                Case::Watch { arguments, meanwhile } => self.watch(arguments, meanwhile),
                Case::Http { path, body } => self.http(path, body),
                Case::Contend { name, sessions } => self.contend(name, sessions),
                Case::Leave => self.leave(),
                Case::Mirror => self.mirror(),
            }
        };
        run().map_err(|error: Box<dyn Error>| format!("{}: {case}: {error}", self.name()))
    }

    /// The hash of every member's state.
    pub fn hashes(&self) -> Result<Vec<Value>, Box<dyn Error>> {
        self.settle()?;
        (0..self.target.members)
            .map(|member| {
                let response = self.post(member, "/v3/maintenance/hashkv", &json!({}))?;
                if number(&response["hash"]) == 0 {
                    Err(format!("no hash in {response}").into())
                } else {
                    Ok(response["hash"].clone())
                }
            })
            .collect()
    }

    /// Saves a snapshot and inspects it with `quorate snapshot status` and with `etcdutl`. Returns a
    /// description of a difference, if any.
    pub fn unsaved(&self) -> Result<Option<String>, Box<dyn Error>> {
        self.settle()?;
        let saved = self.etcdctl("snapshot save {folder}/whole", "")?;
        let file = self.server.cluster.folder().join("whole");
        let status = |program: PathBuf| -> Result<String, Box<dyn Error>> {
            let output =
                Command::new(program).args(["snapshot", "status", "-w", "json"]).arg(&file).output()?;
            Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
        };
        let (ours, theirs) =
            (status(Server::Quorate.binary()?)?, status(programs::etcd_tools()?.join("etcdutl"))?);
        let revision =
            number(&self.post(self.target.member, "/v3/maintenance/hashkv", &json!({}))?["hash_revision"]);
        let found: Value = serde_json::from_str(&ours).unwrap_or_default();
        let is_right = ours == theirs && found["revision"].as_u64() == Some(revision);
        Ok((!is_right)
            .then(|| format!("revision {revision}, quorate: {ours}, etcdutl: {theirs} ({})", saved.output)))
    }

    /// Sends a JSON request, as root if authentication is enabled.
    fn post(&self, member: usize, path: &str, body: &Value) -> Result<Value, Box<dyn Error>> {
        let token = || self.token.lock().expect("no thread panics with the lock");
        let response = self.post_with(&token(), member, path, body)?;
        if response["message"] != "etcdserver: user name is empty"
            && response["message"] != "etcdserver: invalid auth token"
        {
            return Ok(response);
        }
        let login = self.post_with(
            "",
            member,
            "/v3/auth/authenticate",
            &json!({ "name": "root", "password": "secret" }),
        )?;
        *token() = login["token"].as_str().unwrap_or_default().to_owned();
        self.post_with(&token(), member, path, body)
    }

    fn post_with(
        &self,
        token: &str,
        member: usize,
        path: &str,
        body: &Value,
    ) -> Result<Value, Box<dyn Error>> {
        let client = &self.server.clients[member];
        let (_, response) = match token {
            "" => client.post(path, &body.to_string())?,
            _ => client.post_with(path, ("authorization", token), &body.to_string())?,
        };
        Ok(response)
    }

    fn status(&self, member: usize) -> Result<Value, Box<dyn Error>> {
        self.post(member, "/v3/maintenance/status", &json!({}))
    }

    /// Makes the first member the leader, and waits until all members know it and have applied all committed
    /// entries. Later responses then depend only on the roles of the members.
    fn settle(&self) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + SETTLE_LIMIT;
        loop {
            let statuses =
                (0..self.target.members).map(|member| self.status(member)).collect::<Result<Vec<_>, _>>()?;
            let leader = number(&statuses[0]["leader"]);
            let state = |status: &Value| {
                (number(&status["leader"]), number(&status["raftIndex"]), number(&status["raftAppliedIndex"]))
            };
            let (_, committed, _) = state(&statuses[0]);
            if statuses.iter().all(|status| state(status) == (self.ids[0], committed, committed)) {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("the members do not agree within {SETTLE_LIMIT:?}: {statuses:?}").into());
            }
            if let Some(other) = self.ids.iter().position(|id| *id == leader).filter(|leader| *leader > 0) {
                // That member may have lost leadership meanwhile; the next iteration checks again.
                self.post(
                    other,
                    "/v3/maintenance/transfer-leadership",
                    &json!({ "targetID": self.ids[0].to_string() }),
                )?;
            }
            std::thread::park_timeout(SETTLE_POLL);
        }
    }

    /// The member that `{follower}` stands for: the second member, or the only one.
    fn follower(&self) -> u64 {
        self.ids[self.target.members.min(2) - 1]
    }

    /// ID of the added member that never started, or 1 if there is none.
    fn added(&self) -> Result<u64, Box<dyn Error>> {
        let list = self.post(0, "/v3/cluster/member/list", &json!({}))?;
        let members = list["members"].as_array().ok_or("no members")?;
        Ok(members.iter().find(|member| member["name"].is_null()).map_or(1, |member| number(&member["ID"])))
    }

    /// Replaces placeholders; `show` formats IDs.
    fn fill_in(&self, text: &str, show: fn(u64) -> String) -> Result<String, Box<dyn Error>> {
        let mut text = text
            .replace("{follower}", &show(self.follower()))
            .replace("{own}", &format!("http://{}", self.server.cluster.members[0].peer));
        if text.contains("{added}") {
            text = text.replace("{added}", &show(self.added()?));
        }
        Ok(text)
    }

    fn command(&self, member: usize, arguments: &str) -> Result<Command, Box<dyn Error>> {
        let mut command = Command::new("timeout");
        command
            .args(["--signal=KILL", COMMAND_LIMIT_S])
            .arg(&self.etcdctl)
            .args(["--endpoints", &self.server.cluster.members[member].client]);
        command.env_clear();
        let folder = self.server.cluster.folder().display().to_string();
        let filled = self.fill_in(arguments, |id| format!("{id:x}"))?;
        command.args(filled.split_whitespace().map(|argument| argument.replace("{folder}", &folder)));
        command.stdout(Stdio::piped()).stderr(Stdio::null());
        Ok(command)
    }

    fn etcdctl(&self, arguments: &str, input: &str) -> Result<CommandResult, Box<dyn Error>> {
        let mut child = self.command(self.target.member, arguments)?.stdin(Stdio::piped()).spawn()?;
        // A command that fails immediately may have closed its input.
        let _ = child.stdin.take().ok_or("no stdin")?.write_all(input.as_bytes());
        let ended = child.wait_with_output()?;
        let folder = self.server.cluster.folder().display().to_string();
        let output = String::from_utf8_lossy(&ended.stdout).replace(&folder, "{folder}");
        Ok(CommandResult { exit: ended.status.to_string(), output })
    }

    /// Reads the output of a watch until it is silent, runs the `meanwhile` command on another member, reads
    /// again, and interrupts the watch.
    fn watch(&self, arguments: &str, meanwhile: &str) -> Result<CommandResult, Box<dyn Error>> {
        let mut session = Session::start(self.command(self.target.member, arguments)?)?;
        session.read(WATCH_START);
        if !meanwhile.is_empty() {
            let elsewhere = (self.target.member + 1) % self.target.members;
            let ended = self.command(elsewhere, meanwhile)?.stdin(Stdio::null()).output()?;
            if !ended.status.success() {
                return Err(format!(
                    "{meanwhile} ended with {}: {}",
                    ended.status,
                    String::from_utf8_lossy(&ended.stderr)
                )
                .into());
            }
            session.read(WATCH_START);
        }
        session.end()
    }

    fn http(&self, path: &str, body: &str) -> Result<CommandResult, Box<dyn Error>> {
        let client = &self.server.clients[self.target.member];
        let url = |path: &str| format!("http://{}{path}", client.address);
        let mut response = match path.split_once(' ') {
            Some(("OPTIONS", path)) => client.agent.options(url(path)).call()?,
            Some((_, path)) => client.agent.get(url(path)).call()?,
            None => {
                let body = self.fill_in(body, |id| id.to_string())?;
                client.agent.post(url(path)).content_type("application/json").send(body)?
            }
        };
        let header = |name: &str| {
            response
                .headers()
                .get(name)
                .map_or_else(String::new, |value| format!(" {}", String::from_utf8_lossy(value.as_bytes())))
        };
        let told = [
            "content-type",
            "access-control-allow-origin",
            "access-control-allow-methods",
            "access-control-allow-headers",
        ];
        let exit = format!("{}{}", response.status(), told.map(header).concat());
        let text = response.body_mut().read_to_string()?;
        // Go's JSON encoding of protobuf messages contains spaces that vary between builds.
        let output =
            serde_json::from_str::<Value>(&text).map_or_else(|_| sort_checks(&text), |json| json.to_string());
        Ok(CommandResult { exit, output })
    }
}

/// Parses a number of the JSON gateway, which writes 64-bit numbers as strings and omits zeros.
fn number(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

/// Sorts the checks of a probe, which etcd lists in random order.
fn sort_checks(text: &str) -> String {
    let (mut checks, rest): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.starts_with('['));
    checks.sort_unstable();
    checks.extend(rest);
    checks.join("\n")
}
