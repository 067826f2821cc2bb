//! A second process that kills a job if its wrapper cannot: because the wrapper was killed, or is paused.
//!
//! The wrapper writes lines to the guard: `PID HAS_GROUP DEADLINE`. The guard kills the job at the end of its input, or
//! when the last deadline has passed. `PR_SET_PDEATHSIG` would reach only the first process of the job, and miss a pause.

use super::processes::{Process, Processes};
use anyhow::{Context as _, Result};
use nix::time::{ClockId, clock_gettime};
use quorate_client::Session;
use std::{
    io::{self, PipeWriter, Write as _},
    process::{ExitCode, Stdio},
    sync::mpsc,
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep},
};

/// The guard is this program under another name, so that `pkill quorate` does not kill both processes.
pub const NAME: &str = "job-guard";

pub struct Guard<'a> {
    process: Child,
    orders: PipeWriter,
    session: &'a Session,
    job: Option<Processes>,
    /// The deadline that the guard knows.
    told: Option<Instant>,
}

impl<'a> Guard<'a> {
    pub fn start(session: &'a Session) -> Result<Self> {
        let (input, orders) = io::pipe()?;
        // This path works even after an upgrade has replaced the file.
        let mut command = Command::new("/proc/self/exe");
        // In a group of its own, it survives a signal to the group of the wrapper.
        command.arg0(NAME).process_group(0).stdin(input).stdout(Stdio::null()).stderr(Stdio::null());
        let process =
            command.spawn().context("cannot start the process that guards the job; is /proc mounted?")?;
        Ok(Self { process, orders, session, job: None, told: None })
    }

    pub fn watch(&mut self, job: Processes) {
        self.job = Some(job);
        self.tell();
    }

    /// Waits for a moment, and passes on a renewal of the session.
    pub async fn postpone(&mut self) {
        self.tell();
        let left = self.session.deadline().saturating_duration_since(Instant::now());
        sleep((left / 16).max(Duration::from_millis(10))).await;
    }

    /// Ends the guard after the end of the job.
    pub async fn dismiss(mut self) {
        let _ = self.process.kill().await;
    }

    fn tell(&mut self) {
        let deadline = self.session.deadline();
        let Some(Processes { first, has_group }) = self.job.filter(|_| self.told != Some(deadline)) else {
            return;
        };
        self.told = Some(deadline);
        // In this order, a pause between the two readings makes the deadline earlier, not later.
        let deadline = monotonic() + deadline.saturating_duration_since(Instant::now());
        // If the guard is gone, the wrapper still stops the job itself.
        let _ = self.orders.write_all(format!("{first} {has_group} {}\n", deadline.as_millis()).as_bytes());
    }
}

/// The clock that both processes share.
fn monotonic() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).expect("Linux has this clock").into()
}

fn parse(line: &str) -> Option<(Processes, Duration)> {
    let mut words = line.split(' ');
    let first = words.next()?.parse().ok().filter(|first| *first > 1)?;
    let job = Processes { first, has_group: words.next()?.parse().ok()? };
    Some((job, Duration::from_millis(words.next()?.parse().ok()?)))
}

/// The guard itself.
pub fn run() -> ExitCode {
    let (sender, orders) = mpsc::channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(|line| parse(&line.ok()?)).try_for_each(|order| sender.send(order))
    });
    let Ok((job, mut deadline)) = orders.recv() else { return ExitCode::SUCCESS };
    let first = Process::of(job.first);
    // A late start must not act on an outdated deadline, so waiting orders get a moment to arrive.
    let left = |deadline: Duration| deadline.saturating_sub(monotonic()).max(Duration::from_millis(10));
    while let Ok((_, later)) = orders.recv_timeout(left(deadline)) {
        deadline = later;
    }
    if Process::of(job.first).is_none_or(|now| first == Some(now)) {
        job.kill();
    }
    ExitCode::SUCCESS
}
