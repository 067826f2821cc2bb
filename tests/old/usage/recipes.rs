//! Tests the client commands (`quorate lock` and others), each while the leader is killed.

use crate::harness::{
    checks,
    process::{Cluster, Server},
};
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use std::{
    error::Error,
    fs::{self, File},
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Mutex,
    time::{Duration, Instant},
};

const MEMBERS: usize = 3;
/// Time limit for every expected event.
const LIMIT: Duration = Duration::from_secs(60);
/// TTL in seconds of sessions that end with a killed command.
const TTL: &str = "5";

type Outcome = Result<(), Box<dyn Error>>;

/// The claim, and the function that checks it.
type Recipe = (&'static str, fn(&mut Fixture) -> Outcome);

const RECIPES: [Recipe; 9] = [
    ("a lock has one holder at a time and passes on from failed holders", lock),
    ("one candidate leads, and the next after it is killed or resigns", elect),
    ("jobs are done once, in order of priority, and again after a failure", queue),
    ("a load balancer's file lists exactly the live instances", service),
    ("a restarted subscriber prints every message once and in order", messages),
    ("a subscriber continues after a compaction and after a restore", compacted),
    ("clients wait at a barrier until it is released", barrier),
    ("the monitor shows leader, unreachable members and services", monitor),
    ("commands with name and password follow the user's permissions", users),
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Check only claims with this text in their name.
    #[arg(long, default_value = "")]
    only: String,
    /// Run the commands against etcd: any failure is an error of the commands.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    let fixture = Mutex::new(Fixture {
        cluster: Cluster::start(server, MEMBERS, &[])?,
        quorate: Server::Quorate.binary()?,
    });
    let chosen = RECIPES.iter().filter(|(name, _)| name.contains(&options.only));
    let check = |(name, recipe): &Recipe| {
        let mut fixture = fixture.lock().expect("no thread panics with the lock");
        let done = recipe(&mut fixture).and_then(|()| fixture.cluster.start_all());
        [done.map(|()| (*name).to_owned()).map_err(|error| format!("{name}: {error}"))]
    };
    Ok(checks::run("recipes", 1, chosen, check))
}

struct Fixture {
    cluster: Cluster,
    quorate: PathBuf,
}

/// A background command in its own process group. The whole group is killed on drop.
struct BackgroundCommand(Child);

impl Fixture {
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.quorate);
        command
            .args(words)
            .env("ETCDCTL_ENDPOINTS", self.cluster.endpoints())
            .current_dir(self.cluster.folder())
            .stdin(Stdio::null());
        command
    }

    /// Runs a command and returns its output.
    fn run(&self, words: &[&str]) -> Result<String, Box<dyn Error>> {
        let output = self.command(words).output()?;
        if output.status.success() {
            return Ok(String::from_utf8(output.stdout)?);
        }
        Err(format!(
            "quorate {}: {}, {}",
            words.join(" "),
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )
        .into())
    }

    /// Starts a background command that appends its output to a file.
    fn start(&self, output: &str, words: &[&str]) -> Result<BackgroundCommand, Box<dyn Error>> {
        let output = File::options().create(true).append(true).open(self.cluster.folder().join(output))?;
        Ok(BackgroundCommand(self.command(words).stdout(output).process_group(0).spawn()?))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.cluster.folder().join(file)).unwrap_or_default()
    }

    /// Waits until the content of a file matches; returns the content.
    fn until(&self, file: &str, wanted: impl Fn(&str) -> bool) -> Result<String, Box<dyn Error>> {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let text = self.read(file);
            if wanted(&text) {
                return Ok(text);
            }
            std::thread::park_timeout(Duration::from_millis(20));
        }
        Err(format!("unexpected content of {file} after {LIMIT:?}: {}", self.read(file)).into())
    }

    fn leader(&self) -> Result<usize, Box<dyn Error>> {
        self.cluster.leader(&tokio::runtime::Builder::new_current_thread().enable_all().build()?)
    }

    fn kill_leader(&mut self) -> Outcome {
        let leader = self.leader()?;
        self.cluster.members[leader].kill()
    }
}

impl BackgroundCommand {
    fn id(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.0.id()).expect("a pid"))
    }

    /// Terminates the command and waits for its end.
    fn end(mut self) -> Outcome {
        kill(self.id(), Signal::SIGTERM)?;
        self.0.wait()?;
        Ok(())
    }

    /// Waits until the command has exited successfully.
    fn wait(mut self) -> Outcome {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            if let Some(status) = self.0.try_wait()? {
                return if status.success() {
                    Ok(())
                } else {
                    Err(format!("a command ended with {status}").into())
                };
            }
            std::thread::park_timeout(Duration::from_millis(10));
        }
        Err(format!("a command still runs after {LIMIT:?}").into())
    }
}

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        // The process group no longer exists if all its processes have ended.
        let _ = killpg(self.id(), Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

fn expect(holds: bool, otherwise: impl Into<Box<dyn Error>>) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

fn lock(fixture: &mut Fixture) -> Outcome {
    const HOLDERS: usize = 30;
    // Keys of another format in the same directory must not count as waiters.
    fixture.cluster.members[0].etcdctl(&["put", "ledger/notes", "x"])?;
    let hold = [
        "lock",
        "ledger",
        "--",
        "sh",
        "-c",
        "echo in $QUORATE_FENCING_TOKEN; sleep 0.02; echo out $QUORATE_FENCING_TOKEN",
    ];
    let holders = (0..HOLDERS).map(|_| fixture.start("ledger", &hold)).collect::<Result<Vec<_>, _>>()?;
    fixture.until("ledger", |text| text.lines().count() > HOLDERS / 2)?;
    fixture.kill_leader()?;
    holders.into_iter().try_for_each(BackgroundCommand::wait)?;
    let text = fixture.read("ledger");
    let lines: Vec<_> = text.lines().collect();
    let tokens = lines.chunks(2).map(|pair| match pair {
        [first, last] => {
            let token = first.strip_prefix("in ")?;
            (last.strip_prefix("out ")? == token).then(|| token.parse::<u64>().ok())?
        }
        _ => None,
    });
    let tokens = tokens.collect::<Option<Vec<_>>>().unwrap_or_default();
    expect(
        tokens.len() == HOLDERS && tokens.is_sorted_by(|one, next| one < next),
        format!("unexpected output of the lock holders: {text}"),
    )?;

    let deaf = "(trap '' TERM; exec sleep 60) & echo $!; wait";
    let paused = fixture.start("paused", &["lock", "ledger", "--ttl", TTL, "--", "sh", "-c", deaf])?;
    let deaf = fixture.until("paused", |text| text.ends_with('\n'))?;
    kill(paused.id(), Signal::SIGSTOP)?;
    fixture.run(&["lock", "ledger", "--", "true"])?;
    kill(paused.id(), Signal::SIGCONT)?;
    expect(paused.wait().is_err(), "a holder whose session expired during a pause exited successfully")?;
    let left = fs::read(format!("/proc/{}/cmdline", deaf.trim())).unwrap_or_default();
    expect(left.is_empty(), "a child process of the command still runs after the lock was lost")?;

    let killed = fixture.start(
        "killed",
        &[
            "lock",
            "ledger",
            "--ttl",
            TTL,
            "--",
            "sh",
            "-c",
            "echo held; while kill -0 $PPID; do sleep 0.1; done 2>/dev/null",
        ],
    )?;
    fixture.until("killed", |text| text == "held\n")?;
    drop(killed);
    fixture.run(&["lock", "ledger", "--", "true"])?;

    // A command forwards the signal that ends it to all processes that it has started.
    let hung_up = fixture
        .start("hung-up", &["lock", "ledger", "--", "sh", "-c", "sh -c 'echo $$; exec sleep 60'; :"])?;
    let inner = fixture.until("hung-up", |text| text.ends_with('\n'))?;
    kill(hung_up.id(), Signal::SIGHUP)?;
    expect(hung_up.wait().is_err(), "a command that received SIGHUP exited successfully")?;
    let left = fs::read(format!("/proc/{}/cmdline", inner.trim())).unwrap_or_default();
    expect(left.is_empty(), "a command still runs without the lock")
}

fn elect(fixture: &mut Fixture) -> Outcome {
    let observer = fixture.start("leaders", &["elect", "chief"])?;
    let mut candidates = Vec::new();
    for name in ["a", "b", "c"] {
        candidates.push((name, fixture.start(name, &["elect", "chief", name, "--ttl", TTL])?));
    }
    let mut led = Vec::new();
    for turn in 1..=3 {
        let text = fixture.until("leaders", |text| text.lines().count() == turn)?;
        let newest = text.lines().last().unwrap_or_default().to_owned();
        let at = candidates
            .iter()
            .position(|(name, _)| *name == newest)
            .ok_or_else(|| format!("the new leader is not a remaining candidate: {text}"))?;
        let (name, leader) = candidates.swap_remove(at);
        // The elected candidate knows that it leads, and no other candidate was elected.
        fixture.until(name, |text| text == format!("{name}\n"))?;
        expect(
            candidates.iter().all(|(other, _)| fixture.read(other).is_empty()),
            "two candidates were elected",
        )?;
        if turn == 1 {
            fixture.kill_leader()?;
            drop(leader);
        } else {
            leader.end()?;
        }
        led.push(name);
    }
    drop(observer);
    expect(fixture.read("leaders") == format!("{}\n", led.join("\n")), "a leader was reported twice")
}

fn queue(fixture: &mut Fixture) -> Outcome {
    const JOBS: usize = 20;
    let jobs = JOBS.to_string();
    fixture.run(&["queue", "condition", "work", "--jobs", &jobs])?;
    let take = |output, command| {
        fixture.start(output, &["queue", "pop", "work", "--wait", "--", "sh", "-c", command])
    };
    // The failing consumer returns its job and exits.
    let failing = take("failed", "echo $QUORATE_JOB; exit 3")?;
    for job in 0..JOBS {
        expect(fixture.read("failed").is_empty(), "a job was taken before the condition was met")?;
        let priority = if job % 2 == 0 { "7" } else { "3" };
        fixture.run(&["queue", "push", "work", &job.to_string(), "--priority", priority])?;
    }
    expect(failing.wait().is_err(), "a consumer exited successfully although its command failed")?;
    expect(fixture.read("failed") == "1\n", "the first job with the highest priority did not come first")?;
    for turn in 0..JOBS {
        if turn == JOBS / 2 {
            fixture.kill_leader()?;
        }
        fixture.start("done", &["queue", "pop", "work", "--", "sh", "-c", "echo $QUORATE_JOB"])?.wait()?;
    }
    let order =
        (1..JOBS).step_by(2).chain((0..JOBS).step_by(2)).map(|job| format!("{job}\n")).collect::<String>();
    expect(fixture.read("done") == order, format!("wrong order of jobs: {}", fixture.read("done")))?;
    expect(fixture.run(&["queue", "list", "work", "-o", "json"])? == "[]\n", "the queue is not empty")?;
    expect(fixture.run(&["queue", "pop", "work"]).is_err(), "a job was taken from an empty queue")?;

    fixture.run(&["queue", "condition", "gated", "--exists", "go"])?;
    fixture.run(&["queue", "push", "gated", "late"])?;
    expect(
        fixture.run(&["queue", "pop", "gated"]).is_err(),
        "a job was taken before the required key existed",
    )?;
    fixture.cluster.members[fixture.leader()?].etcdctl(&["put", "go", ""])?;
    expect(fixture.run(&["queue", "pop", "gated"])? == "late\n", "another job was taken")
}

fn service(fixture: &mut Fixture) -> Outcome {
    let watcher = [
        "service",
        "watch",
        "web",
        "-o",
        "nginx",
        "--file",
        "upstream",
        "--",
        "sh",
        "-c",
        "cat upstream > loaded",
    ];
    let watcher = fixture.start("reloads", &watcher)?;
    // A plain address, written without these commands.
    fixture.cluster.members[0].etcdctl(&["put", "services/web/old", "10.0.0.9:80"])?;
    let serve = |address, weight| {
        fixture.start("served", &["service", "register", "web", address, "--weight", weight, "--ttl", TTL])
    };
    let upstream = |servers: &[&str]| {
        format!(
            "upstream web {{\n{}}}\n",
            servers.iter().map(|server| format!("    server {server};\n")).collect::<String>()
        )
    };
    let (one, two) = ("10.0.0.1:80 weight=1", "10.0.0.2:80 weight=5");
    let (first, second) = (serve("10.0.0.1:80", "1")?, serve("10.0.0.2:80", "5")?);
    fixture.until("loaded", |text| text == upstream(&[one, two]))?;
    fixture.kill_leader()?;
    drop(first);
    fixture.until("loaded", |text| text == upstream(&[two]))?;
    second.end()?;
    fixture.until("loaded", |text| text == upstream(&["127.0.0.1:1 down"]))?;
    watcher.end()
}

fn messages(fixture: &mut Fixture) -> Outcome {
    const MESSAGES: usize = 30;
    const EACH: usize = 10;
    let each = EACH.to_string();
    let subscribe = ["subscribe", "news", "--state", "read", "--count", &each];
    let first = fixture.start("news", &subscribe)?;
    // The subscription has started, so later messages cannot be missed.
    fixture.until("read", |text| !text.is_empty())?;
    for message in 0..MESSAGES {
        if message == EACH / 2 {
            fixture.kill_leader()?;
        }
        fixture.run(&["publish", "news", &message.to_string()])?;
    }
    first.wait()?;
    for _ in 1..MESSAGES / EACH {
        fixture.start("news", &subscribe)?.wait()?;
    }
    let all = (0..MESSAGES).map(|message| format!("{message}\n")).collect::<String>();
    expect(fixture.read("news") == all, format!("unexpected output: {}", fixture.read("news")))
}

/// Only revisions without messages are compacted, so the subscriber must not report a loss.
fn compacted(fixture: &mut Fixture) -> Outcome {
    let subscriber =
        fixture.start("quiet", &["subscribe", "quiet", "--state", "quiet.read", "--count", "1"])?;
    fixture.until("quiet.read", |text| !text.is_empty())?;
    for _ in 0..5 {
        fixture.run(&["publish", "other", "x"])?;
    }
    let status = fixture.cluster.members[0].etcdctl(&["get", "none", "-w", "fields"])?;
    let revision =
        status.lines().find_map(|line| line.strip_prefix("\"Revision\" : ")).ok_or("no revision")?;
    fixture.cluster.members[0].etcdctl(&["compact", revision])?;
    fixture.kill_leader()?;
    fixture.run(&["publish", "quiet", "heard"])?;
    subscriber.wait()?;
    expect(fixture.read("quiet") == "heard\n", "the message was not received")?;

    // After a restore from a backup, the last read revision may be in the future.
    const AHEAD: &str = "1000000";
    fs::write(fixture.cluster.folder().join("ahead.read"), AHEAD)?;
    let subscriber =
        fixture.start("ahead", &["subscribe", "ahead", "--state", "ahead.read", "--count", "1"])?;
    fixture.until("ahead.read", |text| text != AHEAD)?;
    fixture.run(&["publish", "ahead", "heard"])?;
    subscriber.wait()?;
    expect(fixture.read("ahead") == "heard\n", "the message was not received")
}

fn barrier(fixture: &mut Fixture) -> Outcome {
    fixture.run(&["barrier", "hold", "start"])?;
    let wait = || fixture.start("waited", &["barrier", "wait", "start"]);
    let mut waiting = (0..5).map(|_| wait()).collect::<Result<Vec<_>, _>>()?;
    fixture.kill_leader()?;
    fixture.run(&["publish", "news", "a new leader was elected"])?;
    expect(waiting.iter_mut().all(|one| matches!(one.0.try_wait(), Ok(None))), "a client did not wait")?;
    fixture.run(&["barrier", "release", "start"])?;
    // A new barrier must not stop clients that waited for the previous one.
    fixture.run(&["barrier", "hold", "start"])?;
    waiting.into_iter().try_for_each(BackgroundCommand::wait)
}

fn monitor(fixture: &mut Fixture) -> Outcome {
    let served = fixture.start("served", &["service", "register", "db", "10.0.0.3:5432"])?;
    fixture.kill_leader()?;
    let deadline = Instant::now() + LIMIT;
    loop {
        let page = fixture.run(&["monitor", "--once"])?;
        let shows = |word| {
            page.lines()
                .filter(|line| line.split_whitespace().any(|found| found.trim_end_matches(':') == word))
                .count()
        };
        if (shows("leader"), shows("follower"), shows("unreachable"), shows("10.0.0.3:5432")) == (1, 1, 1, 1)
        {
            return served.end();
        }
        expect(Instant::now() < deadline, format!("unexpected output of the monitor:\n{page}"))?;
    }
}

fn users(fixture: &mut Fixture) -> Outcome {
    // Determined now, because the status request will require authentication later.
    let leader = fixture.leader()?;
    let etcdctl = |words: &str| fixture.cluster.members[0].etcdctl(&words.split(' ').collect::<Vec<_>>());
    for words in [
        "user add root:secret",
        "user grant-role root root",
        "user add clerk:word",
        "role add clerk",
        "role grant-permission clerk readwrite --prefix=true messages/",
        "user grant-role clerk clerk",
        "auth enable",
    ] {
        etcdctl(words)?;
    }
    let tried = check_permissions(fixture, leader);
    fixture.cluster.members[0].etcdctl(&["--user", "root:secret", "auth", "disable"])?;
    tried
}

/// Runs while authentication is enabled.
fn check_permissions(fixture: &mut Fixture, leader: usize) -> Outcome {
    let error_of =
        |words: &[&str]| fixture.run(words).err().map(|error| error.to_string()).unwrap_or_default();
    for (words, expected) in [
        (vec!["publish", "desk", "x"], "etcdserver: user name is empty"),
        (
            vec!["--user", "clerk:other", "publish", "desk", "x"],
            "etcdserver: authentication failed, invalid user ID or password",
        ),
        (vec!["--user", "clerk:word", "service", "list", "web"], "etcdserver: permission denied"),
        (vec!["--user", "clerk", "publish", "desk", "x"], "--user=clerk has no password"),
    ] {
        expect(error_of(&words).contains(expected), format!("{words:?}: {}", error_of(&words)))?;
    }
    let page = fixture.run(&["--user", "root:secret", "monitor", "--once"])?;
    expect(page.contains("leader"), format!("the monitor shows:\n{page}"))?;
    let subscriber = fixture.start(
        "desk",
        &["--user", "clerk:word", "subscribe", "desk", "--state", "desk.read", "--count", "1"],
    )?;
    fixture.until("desk.read", |text| !text.is_empty())?;
    fixture.cluster.members[leader].kill()?;
    fixture.run(&["--user", "clerk", "--password", "word", "publish", "desk", "heard"])?;
    subscriber.wait()?;
    fixture.cluster.start_all()?;
    expect(fixture.read("desk") == "heard\n", "the message was not received")
}
