//! `quorate demo` with its three real members.

use super::quorate;
use nix::{
    pty::openpty,
    sys::{
        signal::{Signal, kill},
        termios::tcgetattr,
    },
    unistd::Pid,
};
use std::{
    fs::{self, File},
    io::{BufReader, Read, Write},
    net::TcpStream,
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::{Duration, Instant},
};

/// Only ends a test that hangs.
const PATIENCE: Duration = Duration::from_secs(180);

#[test]
fn the_demo_loses_no_write_with_its_leader_and_cleans_up() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = Demo::with_pipes(folder.path());
    demo.read_until("Console   http://");
    let console = demo.read_until(" ");
    let members = demo.member_addresses();
    demo.read_until("checked ");

    // On a busy machine, the key may arrive during an election.
    demo.press("k");
    loop {
        match demo.read_until("\n") {
            line if line.contains("killed the leader") => break,
            line if line.contains("no leader is known") => demo.press("k"),
            _ => {}
        }
    }
    demo.expect_check_of(2);
    demo.press("rA");
    demo.read_until("paused ");
    demo.expect_check_of(2);

    let mut connection = TcpStream::connect(&console).unwrap();
    connection.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!("GET /v2/keys/legacy HTTP/1.1\r\nHost: {console}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).unwrap();
    let response = std::io::read_to_string(connection).unwrap();
    assert!(response.contains("db.example.com"), "the address avoids the paused member: {response}");

    kill(Pid::from_raw(i32::try_from(demo.process.id()).unwrap()), Signal::SIGTERM).unwrap();
    demo.expect_end(folder.path());
    assert!(!members.iter().any(|address| runs(address)));
}

#[test]
fn a_killed_demo_leaves_no_member_and_the_next_restores_its_terminal() {
    let folder = tempfile::tempdir().unwrap();
    let mut killed = Demo::with_pipes(folder.path());
    let members = killed.member_addresses();
    killed.press("B");
    killed.read_until("paused ");
    assert!(members.iter().all(|address| runs(address)));
    drop(killed);
    let began = Instant::now();
    while members.iter().any(|address| runs(address)) {
        assert!(began.elapsed() < PATIENCE, "a member survives the demo");
        thread::yield_now();
    }

    let terminal = openpty(None, None).unwrap();
    let master = File::from(terminal.master);
    let slave = terminal.slave;
    let modes = || tcgetattr(&slave).unwrap().local_flags;
    let original = modes();
    let handle = || slave.try_clone().unwrap();
    let process = command(folder.path()).stdin(handle()).stdout(handle()).spawn().unwrap();
    let mut demo = Demo::new(process, master.try_clone().unwrap(), master);
    demo.read_until("READ BACK");
    assert_ne!(modes(), original);
    demo.press("\x03");
    demo.read_until("\x1b[?25h\x1b[?1049l");
    demo.expect_end(folder.path());
    assert_eq!(modes(), original);
}

/// The variables would break a member or a client that reads them.
fn command(folder: &Path) -> Command {
    let mut command = Command::new(quorate());
    command.args(["demo", "--free-ports"]).env_clear().env("TMPDIR", folder);
    command.env("ETCD_CONFIG_FILE", "/missing").env("ETCDCTL_CERT", "/missing");
    command
}

/// Whether a process has this address in its flags.
fn runs(address: &str) -> bool {
    let flag = format!("--listen-client-urls=http://{address}\0");
    let mut processes = fs::read_dir("/proc").unwrap().flatten();
    processes.any(|process| {
        fs::read_to_string(process.path().join("cmdline")).is_ok_and(|line| line.contains(&flag))
    })
}

/// A running demo, which is killed when it is dropped.
struct Demo {
    process: Child,
    input: Box<dyn Write>,
    output: Receiver<u8>,
    deadline: Instant,
}

impl Demo {
    fn with_pipes(folder: &Path) -> Self {
        let mut process = command(folder).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let input = process.stdin.take().unwrap();
        let output = process.stdout.take().unwrap();
        Self::new(process, input, output)
    }

    fn new(process: Child, input: impl Write + 'static, output: impl Read + Send + 'static) -> Self {
        let (sender, receiver) = channel();
        thread::spawn(move || {
            BufReader::new(output).bytes().map_while(Result::ok).try_for_each(|byte| sender.send(byte))
        });
        Self { process, input: Box::new(input), output: receiver, deadline: Instant::now() + PATIENCE }
    }

    fn press(&mut self, keys: &str) {
        self.input.write_all(keys.as_bytes()).unwrap();
    }

    /// Returns the output before `end`.
    fn read_until(&self, end: &str) -> String {
        let mut read = Vec::new();
        while !read.ends_with(end.as_bytes()) {
            match self.output.recv_timeout(self.deadline.saturating_duration_since(Instant::now())) {
                Ok(byte) => read.push(byte),
                Err(error) => panic!("{error}: no {end:?} in {:?}", String::from_utf8_lossy(&read)),
            }
        }
        String::from_utf8_lossy(&read[..read.len() - end.len()]).into_owned()
    }

    fn member_addresses(&self) -> [String; 3] {
        ['a', 'b', 'c'].map(|name| {
            self.read_until(&format!("Member {name}  http://"));
            self.read_until(" ")
        })
    }

    /// The demo prints this line when all running members have a write that is newer than the last fault.
    fn expect_check_of(&self, members: usize) {
        self.read_until("checked ");
        assert_eq!(self.read_until(":").split(", ").count(), members);
        let counts = self.read_until("\n");
        assert!(counts.ends_with(" 0 lost"), "{counts}");
    }

    fn expect_end(&mut self, folder: &Path) {
        self.read_until("The demo has ended");
        self.read_until(" 0 lost.");
        assert!(self.process.wait().unwrap().success());
        assert_eq!(fs::read_dir(folder).unwrap().count(), 0, "the data of all demos is deleted");
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
