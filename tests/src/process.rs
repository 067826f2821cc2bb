//! A program that runs in the background.

use crate::wait::{PATIENCE, eventually};
use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::{
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, WaitStatus, waitid},
    },
    time::ClockId,
    unistd::Pid,
};
use std::{
    fs::{self, File},
    io::Write as _,
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempPath;

/// Number of lines of the output that errors show.
const LINES_SHOWN: usize = 15;

/// A process and its output. The process is killed when this value is dropped.
#[derive(Debug, Default)]
pub struct Process {
    child: Option<Child>,
    /// The file with the standard output and standard error.
    output: Option<TempPath>,
    /// Number of lines that [`Self::next_line`] has returned.
    lines_read: usize,
}

impl Process {
    /// Starts a command without input.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        Self::spawn_with(command, Stdio::null())
    }

    /// Starts a command that waits for [`Self::press_enter`] between its steps.
    pub fn spawn_with_input(command: &mut Command) -> Result<Self> {
        Self::spawn_with(command, Stdio::piped())
    }

    fn spawn_with(command: &mut Command, input: Stdio) -> Result<Self> {
        let output = tempfile::NamedTempFile::with_prefix("quorate-tests-")?.into_temp_path();
        let file = File::options().append(true).open(&output)?;
        let child = command.stdin(input).stdout(file.try_clone()?).stderr(file).spawn();
        Ok(Self {
            child: Some(child.with_context(|| format!("cannot start {command:?}"))?),
            output: Some(output),
            lines_read: 0,
        })
    }

    /// Writes an empty line to the input.
    pub fn press_enter(&mut self) -> Result<()> {
        let input = self.child.as_mut().and_then(|child| child.stdin.as_mut());
        Ok(input.context("the process has no input")?.write_all(b"\n")?)
    }

    /// Waits for the next line of the output; `None` once the process has ended.
    pub async fn next_line(&mut self) -> Result<Option<String>> {
        let look = async || {
            let (has_ended, text) = (self.has_ended()?, self.log_text()?);
            let line =
                text.split_inclusive('\n').nth(self.lines_read).and_then(|line| line.strip_suffix('\n'));
            Ok((has_ended || line.is_some()).then(|| line.map(str::to_owned)))
        };
        let line = eventually("the process prints a line", look).await.with_context(|| self.last_lines())?;
        self.lines_read += 1;
        Ok(line)
    }

    /// Closes the input, and waits until the process exits with success. Returns the output.
    pub async fn wait_success(&mut self) -> Result<String> {
        drop(self.child.as_mut().and_then(|child| child.stdin.take()));
        let (status, text) = (self.wait_end().await?, self.log_text()?);
        ensure!(status.success(), "the process ended with {status}: {text}");
        Ok(text)
    }

    /// Whether the process was started, and has been neither killed nor waited for.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    pub fn pid(&self) -> Result<Pid> {
        Ok(Pid::from_raw(self.child.as_ref().context("the process does not run")?.id().try_into()?))
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(self.pid()?, signal)?)
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::SIGSTOP)?;
        waitid(Id::Pid(self.pid()?), WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)?;
        Ok(())
    }

    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::SIGCONT)
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(&mut self) -> Result<()> {
        // A program that counts for `packaging/train` writes its counts only at a normal exit.
        if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
            self.signal(Signal::SIGTERM)?;
            let begun = Instant::now();
            while !self.has_ended()? && begun.elapsed() < PATIENCE {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        let mut child = self.child.take().context("the process does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Sends SIGTERM and waits until the process has ended.
    pub async fn stop(&mut self) -> Result<ExitStatus> {
        self.signal(Signal::SIGTERM)?;
        self.wait_end().await
    }

    /// Whether the process has ended. It can still be waited for and signalled.
    pub fn has_ended(&self) -> Result<bool> {
        let look = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        Ok(waitid(Id::Pid(self.pid()?), look)? != WaitStatus::StillAlive)
    }

    /// Waits until the process ends by itself.
    pub async fn wait_end(&mut self) -> Result<ExitStatus> {
        let child = self.child.as_mut().context("the process does not run")?;
        let status = eventually("the process ends", async || Ok(child.try_wait()?)).await;
        let status = status.with_context(|| self.last_lines())?;
        self.child = None;
        Ok(status)
    }

    /// Waits until the process exits with an error that contains every part. Returns the output.
    pub async fn wait_failure(&mut self, parts: &[&str]) -> Result<String> {
        let (status, text) = (self.wait_end().await?, self.log_text()?);
        ensure!(status.code().is_some_and(|code| code != 0), "the process ended with {status}: {text}");
        crate::assert_contains(&text, parts);
        Ok(text)
    }

    /// The standard output and standard error so far.
    pub fn log_text(&self) -> Result<String> {
        let bytes = self.output.as_ref().map(fs::read).transpose()?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Deletes the output, so that an expected panic does not fail the test.
    pub fn forget_output(&mut self) {
        self.output = None;
    }

    /// Waits until one line of the output contains all parts, and returns this line.
    pub async fn wait_logged(&self, parts: &[&str]) -> Result<String> {
        let has_all = |line: &&str| parts.iter().all(|part| line.contains(part));
        let find = async || Ok(self.log_text()?.lines().find(has_all).map(str::to_owned));
        eventually(&format!("a line contains {parts:?}"), find).await.with_context(|| self.last_lines())
    }

    /// The end of the output, for errors.
    pub fn last_lines(&self) -> String {
        let text = self.log_text().unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("the output ends:\n{}", lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n"))
    }

    /// CPU time (user and system) of all threads.
    pub fn cpu(&self) -> Result<Duration> {
        Ok(ClockId::pid_cpu_clock_id(self.pid()?)?.now()?.into())
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> Result<u64> {
        memory_bytes(&format!("/proc/{}/status", self.pid()?), "VmRSS:")
    }

    /// The largest resident memory since the start or since [`Self::forget_peak`], in bytes.
    pub fn peak_bytes(&self) -> Result<u64> {
        memory_bytes(&format!("/proc/{}/status", self.pid()?), "VmHWM:")
    }

    /// Measures the largest resident memory from now on (proc(5), `clear_refs`).
    pub fn forget_peak(&self) -> Result<()> {
        Ok(fs::write(format!("/proc/{}/clear_refs", self.pid()?), "5")?)
    }
}

/// A field of a file below `/proc` that counts kibibytes, in bytes.
pub fn memory_bytes(file: &str, field: &str) -> Result<u64> {
    let text = fs::read_to_string(file)?;
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
    Ok(value.with_context(|| format!("{file} has no field {field}"))?.parse::<u64>()? * 1024)
}

impl Drop for Process {
    /// Fails the test after a panic of the process. A cluster hides the end of one member from its clients.
    fn drop(&mut self) {
        // The process may have been waited for already.
        let _ = self.kill();
        if !std::thread::panicking() {
            let has_panicked = self.log_text().is_ok_and(|text| text.contains(" panicked at "));
            assert!(!has_panicked, "a process has panicked; {}", self.last_lines());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[should_panic(expected = "a process has panicked")]
    async fn a_panic_of_a_process_fails_the_test() {
        let mut process =
            Process::spawn(Command::new("echo").arg("thread 'log' panicked at a.rs")).expect("echo");
        process.wait_end().await.expect("echo ends");
    }
}
