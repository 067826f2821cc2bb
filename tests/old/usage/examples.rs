//! Runs the example programs, one for each language with its usual client. All print the same lines, and must
//! continue when the leader is killed.

use crate::harness::{
    process::{Cluster, Server},
    programs,
};
use std::{
    error::Error,
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Command, Stdio},
};

const MEMBERS: usize = 3;
/// Time limit of an example in seconds.
const LIMIT_S: &str = "60";

/// Expected output. At `KILL`, the program waits until a member was killed.
const SAID: [&str; 10] = [
    "leading",
    "locked",
    "saw 1",
    "saw 2",
    "saw 3",
    KILL,
    "saw 4",
    "saw 5",
    "saw 6",
    "still leading and locked",
];
const KILL: &str = "kill a member, then press Enter";
/// The only remaining key: leadership and lock must be released.
const LEFT: &str = "example/number\n6\n";

struct Example {
    /// Name of the folder.
    name: &'static str,
    build: &'static str,
    run: &'static str,
}

const EXAMPLES: [Example; 6] = [
    Example { name: "curl", build: "curl --version && jq --version", run: "./example.sh" },
    Example { name: "go", build: "go build -o example", run: "./example" },
    Example {
        name: "java",
        build: "mvn --quiet --batch-mode compile dependency:copy-dependencies",
        run: "java -cp 'target/classes:target/dependency/*' Example",
    },
    Example { name: "node", build: "npm ci --ignore-scripts", run: "node example.js" },
    Example {
        name: "python",
        build: "python3 -m venv venv && venv/bin/pip install --quiet --requirement requirements.txt",
        run: "venv/bin/python example.py",
    },
    Example {
        name: "rust",
        build: "cargo build --quiet --locked --target-dir target",
        run: "target/debug/example",
    },
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Run only examples with this text in their name.
    #[arg(long, default_value = "")]
    only: String,
    /// Run the examples against etcd: any failure is an error of the example.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    let mut cluster = Cluster::start(server, MEMBERS, &[])?;
    let (mut passed, mut failed) = (0, 0);
    for example in EXAMPLES.iter().filter(|example| example.name.contains(&options.only)) {
        let folder = programs::install(&format!("examples/{}", example.name), example.build)?;
        let continues = test_with_kill(&mut cluster, example, &folder)?;
        if continues { passed += 1 } else { failed += 1 }
    }
    println!("examples: {passed} passed, {failed} failed");
    Ok(failed == 0 && passed > 0)
}

/// Runs an example with additional arguments, such as certificates, and checks its output. No member is
/// killed.
pub fn check_output(name: &str, arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let example = EXAMPLES.iter().find(|example| example.name == name).ok_or("unknown example")?;
    let folder = programs::install(&format!("examples/{name}"), example.build)?;
    let mut program = Command::new("timeout");
    program
        .args(["--signal=KILL", LIMIT_S, "sh", "-c", &format!("echo | {} \"$@\"", example.run), name])
        .args(arguments);
    let said = String::from_utf8(programs::output(program.current_dir(folder).stdin(Stdio::null()))?)?;
    if said.lines().eq(SAID) {
        Ok(())
    } else {
        Err(format!("unexpected output of the example in {name}: {said}").into())
    }
}

fn test_with_kill(cluster: &mut Cluster, example: &Example, folder: &Path) -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let leader = cluster.leader(&runtime)?;
    // Some clients use only the first endpoint, so the leader, which will be killed, comes first.
    let others =
        cluster.members.iter().enumerate().filter(|(number, _)| *number != leader).map(|(_, member)| member);
    let endpoints = [&cluster.members[leader]]
        .into_iter()
        .chain(others)
        .map(|member| member.client.as_str())
        .collect::<Vec<_>>()
        .join(",");
    let mut program = Command::new("timeout")
        .args(["--signal=KILL", LIMIT_S, "sh", "-c", &format!("exec {} \"$0\"", example.run), &endpoints])
        .current_dir(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut input = program.stdin.take().ok_or("no input")?;
    let mut said = Vec::new();
    for line in BufReader::new(program.stdout.take().ok_or("no output")?).lines() {
        said.push(line?);
        if said.last().is_some_and(|line| line == KILL) {
            cluster.members[leader].kill()?;
            writeln!(input)?;
        }
    }
    let status = program.wait()?;
    let left = cluster.members[(leader + 1) % MEMBERS].etcdctl(&["get", "", "--prefix"])?;
    if cluster.members[leader].pid().is_none() {
        cluster.members[leader].start()?;
        cluster.members[leader].wait_ready()?;
    }
    let passed = status.success() && said == SAID && left == LEFT;
    println!("{}example in {}: exited with {status}", if passed { "" } else { "FAILED: " }, example.name);
    if !passed {
        println!("output:\n{}\nremaining keys:\n{left}", said.join("\n"));
    }
    Ok(passed)
}
