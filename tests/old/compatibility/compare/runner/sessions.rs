//! Commands that run until they are interrupted: watches, locks, elections and mirrors.

use super::{CommandResult, Runner, SETTLE_LIMIT, SETTLE_POLL, WATCH_SILENCE, number};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use std::{
    error::Error,
    io::{BufRead, BufReader, Write as _},
    net::TcpStream,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// Clients print a key and its value, one per line.
const KEY_VALUE_LINES: usize = 2;
/// Prefixes of the mirrored keys and of their copies.
const MIRRORED: &str = "source/";
const MIRROR: &str = "mirror/";
/// Name of the lock for the test of a disconnected waiter.
const LEFT: &str = "left";

/// A running command and its output.
#[derive(Debug)]
pub struct Session {
    child: Child,
    lines: mpsc::Receiver<String>,
    pump: JoinHandle<()>,
    pub output: String,
}

impl Session {
    pub fn start(mut command: Command) -> Result<Self, Box<dyn Error>> {
        let mut child = command.stdin(Stdio::null()).spawn()?;
        let reader = BufReader::new(child.stdout.take().ok_or("no stdout")?);
        let (sender, lines) = mpsc::channel();
        let pump = std::thread::spawn(move || {
            // The receiver is dropped when the session ends.
            let _ = reader.lines().map_while(Result::ok).try_for_each(|line| sender.send(line));
        });
        Ok(Self { child, lines, pump, output: String::new() })
    }

    fn append(&mut self, line: &str) {
        self.output += line;
        self.output.push('\n');
    }

    /// Reads output until the command is silent; the first line may take up to `first`.
    pub fn read(&mut self, first: Duration) {
        let mut patience = first;
        while let Ok(line) = self.lines.recv_timeout(patience) {
            self.append(&line);
            patience = WATCH_SILENCE;
        }
    }

    /// Whether the command has printed a key and its value.
    fn has_printed_key(&mut self) -> bool {
        while let Ok(line) = self.lines.try_recv() {
            self.append(&line);
        }
        self.output.lines().count() >= KEY_VALUE_LINES
    }

    /// Reads output until the condition holds or the command ends.
    fn read_until(&mut self, is_complete: impl Fn(&str) -> bool) {
        while !is_complete(&self.output)
            && let Ok(line) = self.lines.recv()
        {
            self.append(&line);
        }
    }

    /// Interrupts the command unless it has ended already.
    pub fn end(mut self) -> Result<CommandResult, Box<dyn Error>> {
        let _ = kill(Pid::from_raw(i32::try_from(self.child.id())?), Signal::SIGTERM);
        let status = self.child.wait()?;
        while let Ok(line) = self.lines.recv() {
            self.append(&line);
        }
        let _ = self.pump.join();
        // An exit code for a command that ended by itself, "interrupted" otherwise.
        let exit = if matches!(status.code(), Some(124 | 143)) {
            "interrupted".to_owned()
        } else {
            status.to_string()
        };
        Ok(CommandResult { exit, output: self.output })
    }
}

impl Runner {
    /// Starts each session once the previous one has its key in the queue or has printed something. Then
    /// interrupts one session after another, as soon as it has printed its key and all observers have printed
    /// it, too.
    pub(super) fn contend(&self, name: &str, sessions: &[&str]) -> Result<CommandResult, Box<dyn Error>> {
        let prefix = format!("{name}/");
        let mut running: Vec<Session> = Vec::new();
        for arguments in sessions {
            let before = self.count_below(&prefix)?;
            let mut session = Session::start(self.command(self.target.member, arguments)?)?;
            self.wait(|| Ok(session.has_printed_key() || self.count_below(&prefix)? > before))?;
            running.push(session);
        }
        let mut output = String::new();
        let mut running = std::collections::VecDeque::from(running);
        while let Some(mut session) = running.pop_front() {
            session.read_until(|output| output.lines().count() >= KEY_VALUE_LINES);
            for observer in running.iter_mut().filter(|observer| !observer.output.is_empty()) {
                observer.read_until(|output| output.contains(&session.output));
            }
            let ended = session.end()?;
            output += &format!("{}\n{}", ended.exit, ended.output);
        }
        Ok(CommandResult { exit: format!("{} keys left", self.count_below(&prefix)?), output })
    }

    /// Two clients wait for a lock over HTTP/1.1, and the second one disconnects. Returns the remaining keys
    /// below the lock's name.
    pub(super) fn leave(&self) -> Result<CommandResult, Box<dyn Error>> {
        let lock = |lease: u64| json!({ "name": BASE64_STANDARD.encode(LEFT), "lease": lease.to_string() });
        for lease in [1, 2] {
            self.post(
                self.target.member,
                "/v3/lease/grant",
                &json!({ "ID": lease.to_string(), "TTL": "600" }),
            )?;
        }
        self.post(self.target.member, "/v3/lock/lock", &lock(1))?;
        let below = format!("{LEFT}/");
        let mut connection = TcpStream::connect(&self.server.cluster.members[self.target.member].client)?;
        let body = lock(2).to_string();
        write!(
            connection,
            "POST /v3/lock/lock HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        self.wait(|| Ok(self.count_below(&below)? == 2))?;
        drop(connection);
        self.wait(|| Ok(self.count_below(&below)? == 1))?;
        self.etcdctl(&format!("get --prefix {below}"), "")
    }

    /// Runs `make-mirror` to another prefix of the same cluster, through another member. Both existing keys
    /// and later changes must be copied.
    pub(super) fn mirror(&self) -> Result<CommandResult, Box<dyn Error>> {
        let run = |arguments: &str| self.etcdctl(&arguments.replace("{source}", MIRRORED), "").map(drop);
        run("put {source}a 1")?;
        run("put {source}b 2")?;
        let elsewhere = &self.server.cluster.members[(self.target.member + 1) % self.target.members].client;
        let arguments = format!("make-mirror {elsewhere} --prefix {MIRRORED} --dest-prefix {MIRROR}");
        let session = Session::start(self.command(self.target.member, &arguments)?)?;
        self.wait(|| Ok(self.count_below(MIRROR)? == 2))?;
        run("put {source}a 3")?;
        run("del {source}b")?;
        // Changes are copied in order, so this one arrives last.
        run("put {source}last 4")?;
        self.wait(|| Ok(self.count_below(&format!("{MIRROR}last"))? == 1))?;
        let exit = session.end()?.exit;
        Ok(CommandResult { exit, ..self.etcdctl(&format!("get --prefix {MIRROR}"), "")? })
    }

    /// Number of keys with this prefix, or of all keys if it is empty.
    pub(super) fn count_below(&self, prefix: &str) -> Result<u64, Box<dyn Error>> {
        let key = if prefix.is_empty() { b"\0" } else { prefix.as_bytes() };
        let mut end = key.to_vec();
        if let Some(last) = end.last_mut().filter(|last| **last != 0) {
            *last += 1;
        }
        let [key, end] = [BASE64_STANDARD.encode(key), BASE64_STANDARD.encode(end)];
        let range = json!({ "key": key, "range_end": end, "count_only": true });
        Ok(number(&self.post(self.target.member, "/v3/kv/range", &range)?["count"]))
    }

    fn wait(&self, mut holds: impl FnMut() -> Result<bool, Box<dyn Error>>) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + SETTLE_LIMIT;
        while !holds()? {
            if Instant::now() > deadline {
                return Err(format!("the expected state was not reached within {SETTLE_LIMIT:?}").into());
            }
            std::thread::park_timeout(SETTLE_POLL);
        }
        Ok(())
    }
}
