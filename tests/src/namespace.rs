//! Linux namespaces that end with the test. Creating one needs root.

use crate::programs;
use anyhow::{Context as _, Result, ensure};
use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

/// A namespace, held by a process that ends when its input closes.
#[derive(Debug)]
pub struct Namespace {
    kind: &'static str,
    holder: Child,
}

impl Namespace {
    /// Creates a namespace of the kind `net` or `mount`, and runs a shell script in it.
    pub fn create(kind: &'static str, script: &str) -> Result<Self> {
        let mut unshare = Command::new("unshare");
        unshare.args([&format!("--{kind}"), "sh", "-c", &format!("{script} && echo made && exec cat")]);
        let holder =
            unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("cannot start unshare")?;
        let (mut namespace, mut line) = (Self { kind, holder }, String::new());
        BufReader::new(namespace.holder.stdout.take().context("no output")?).read_line(&mut line)?;
        ensure!(line == "made\n", "cannot create a {kind} namespace: run this test as root");
        Ok(namespace)
    }

    /// Creates a namespace in which the new `folder` is a file system that is easy to fill.
    pub fn small_disk(folder: &Path, mebibytes: u64) -> Result<Self> {
        std::fs::create_dir(folder)?;
        Self::create(
            "mount",
            &format!("mount -t tmpfs -o size={mebibytes}m,mode=0700 small '{}'", folder.display()),
        )
    }

    /// As [`Self::small_disk`], with ext4 in an image next to `folder`. Its files do not count as memory.
    pub fn real_disk(folder: &Path, mebibytes: u64) -> Result<Self> {
        std::fs::create_dir(folder)?;
        let folder = folder.display();
        let format = format!("/sbin/mkfs.ext4 -q -m 0 '{folder}.img' {mebibytes}m >/dev/null");
        Self::create("mount", &format!("{format} && mount -o loop '{folder}.img' '{folder}'"))
    }

    /// Changes the size of a [`Self::small_disk`] while programs use it.
    pub fn resize(&self, folder: &Path, mebibytes: u64) -> Result<()> {
        self.run(&["mount", "-o", &format!("remount,size={mebibytes}m"), &folder.display().to_string()])
    }

    /// The ID of the process that holds the namespace.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// The command prefix that runs a program in this namespace.
    pub fn enter(&self) -> Vec<String> {
        ["nsenter", "--target", &self.pid().to_string(), &format!("--{}", self.kind)]
            .map(str::to_owned)
            .into()
    }

    /// Runs a command in this namespace.
    pub fn run(&self, command: &[&str]) -> Result<()> {
        let enter = self.enter();
        programs::output(Command::new(&enter[0]).args(&enter[1..]).args(command)).map(drop)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
