//! The process of a member or a command: its threads, its terminal, its help and its metrics.

mod allocator;
mod closed_pipe;
mod demo;
mod file_size_limit;
mod help;
mod logs_on_a_terminal;
mod member_names;
mod metrics_page;
mod missing_features;
mod password;
mod thread_names;

use harness::{ports, programs};
use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

fn quorate() -> PathBuf {
    programs::quorate().unwrap()
}

/// Adds the flags of a member with free ports and its data below `folder`. Returns its address for clients.
fn add_flags(command: &mut Command, folder: &Path) -> String {
    let [address, peer] = [(); 2].map(|()| ports::free_address().unwrap());
    let client = format!("http://{address}");
    let peer = format!("http://{peer}");
    command
        .args(["--data-dir", folder.join("data").to_str().unwrap()])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("default={peer}"), "--log-outputs", "stderr"])
        .env_clear();
    address
}

/// A running member, which is killed when it is dropped.
struct Member {
    process: Child,
    address: String,
    /// The log until the member was ready.
    log: String,
}

impl Member {
    /// Returns when the member serves clients.
    fn start(folder: &Path, flags: &[&str]) -> Self {
        let mut command = Command::new(quorate());
        let address = add_flags(&mut command, folder);
        let process = command.args(flags).current_dir(folder).stderr(Stdio::piped()).spawn().unwrap();
        let mut member = Self { process, address, log: String::new() };
        let mut lines = BufReader::new(member.process.stderr.take().unwrap()).lines().map_while(Result::ok);
        let mut log = String::new();
        while !log.contains("ready to serve client requests") {
            log += &lines.next().unwrap_or_else(|| panic!("the member has exited: {log}"));
        }
        member.log = log;
        // A full pipe would block the member.
        std::thread::spawn(move || lines.count());
        member
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
