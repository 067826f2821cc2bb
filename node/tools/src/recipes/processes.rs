//! Finds and signals the processes of a job.

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{ffi::OsStr, fs};

/// A child process and its descendants.
#[derive(Clone, Copy, Debug)]
pub struct Processes {
    pub first: i32,
    /// Whether `first` leads a process group.
    pub has_group: bool,
}

impl Processes {
    pub fn signal(self, signal: Signal) {
        if self.has_group {
            // The group may just have ended.
            let _ = kill(Pid::from_raw(-self.first), signal);
        } else {
            process_tree(self.first).iter().for_each(|process| process.signal(signal));
        }
    }

    /// Also kills descendants that have left the group.
    pub fn kill(self) {
        // Stopped processes start no children that the search would miss.
        self.signal(Signal::SIGSTOP);
        let descendants = process_tree(self.first);
        self.signal(Signal::SIGKILL);
        descendants.iter().for_each(|process| process.signal(Signal::SIGKILL));
    }
}

/// A process. The start time distinguishes it from a later one with the same id.
#[derive(PartialEq, Eq)]
pub struct Process {
    id: i32,
    started: String,
}

impl Process {
    pub fn of(id: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        // The twentieth field after the name. The name is in parentheses and can contain any characters.
        let started = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.to_owned();
        Some(Self { id, started })
    }

    pub fn signal(&self, signal: Signal) {
        if Self::of(self.id).as_ref() == Some(self) {
            let _ = kill(Pid::from_raw(self.id), signal);
        }
    }
}

/// A process and all its descendants.
pub fn process_tree(first: i32) -> Vec<Process> {
    let mut found: Vec<Process> = Process::of(first).into_iter().collect();
    let mut looked_at = 0;
    while let Some(parent) = found.get(looked_at) {
        let threads = fs::read_dir(format!("/proc/{}/task", parent.id)).into_iter().flatten().flatten();
        let children: String =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
        found.extend(children.split_whitespace().filter_map(|id| Process::of(id.parse().ok()?)));
        looked_at += 1;
    }
    found
}

/// The processes that were started with this variable, each with its descendants.
pub fn with_variable(name: &str, value: &OsStr) -> impl Iterator<Item = Processes> {
    let wanted = [name.as_bytes(), b"=", value.as_encoded_bytes()].concat();
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
        let first = entry.file_name().to_str()?.parse().ok()?;
        let variables = fs::read(entry.path().join("environ")).ok()?;
        let has_variable = variables.split(|byte| *byte == 0).any(|variable| variable == wanted);
        has_variable.then_some(Processes { first, has_group: false })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::{self, BufRead as _},
        process::{self, Stdio},
    };

    #[test]
    fn descendants_of_a_command_are_found_and_stopped() {
        let mut shell = process::Command::new("sh");
        let mut shell =
            shell.args(["-c", "sh -c 'sleep 60 & echo $!; wait'; :"]).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        io::BufReader::new(shell.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let found = process_tree(i32::try_from(shell.id()).unwrap());
        assert_eq!((found.len(), found.last().map(|process| process.id)), (3, line.trim().parse().ok()));
        found.iter().for_each(|process| process.signal(Signal::SIGKILL));
        assert!(!shell.wait().unwrap().success());
    }
}
