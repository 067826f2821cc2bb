//! A second process that kills a job if its wrapper cannot: because the wrapper was killed, or is paused.
//!
//! The wrapper writes lines to the guard: `DEADLINE`, and once the job runs `DEADLINE PID HAS_GROUP`. The guard kills the job
//! at the end of its input, or when the last deadline has passed. `PR_SET_PDEATHSIG` would reach only the first process of
//! the job, and miss a pause.
//!
//! The wrapper can die between the start of the job and its next line. So the job also has a mark in its environment, which
//! is the argument of the guard.

use super::processes::{Process, Processes, with_variable};
use anyhow::{Context as _, Result};
use nix::time::{ClockId, clock_gettime};
use quorate_client::Session;
use std::{
    ffi::OsStr,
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
/// The variable with the mark.
const MARK: &str = "QUORATE_GUARD";
/// A process shows its environment only once its program is loaded, so the search for the mark is repeated.
const SEARCHES: usize = 20;
const SEARCH_PAUSE: Duration = Duration::from_millis(50);

pub struct Guard<'a> {
    process: Child,
    orders: PipeWriter,
    session: &'a Session,
    job: Option<Processes>,
    /// The deadline that the guard knows.
    told: Option<Instant>,
}

impl<'a> Guard<'a> {
    /// Must be called before `job` is spawned.
    pub fn start(session: &'a Session, job: &mut Command) -> Result<Self> {
        let mark = format!("{}-{}", std::process::id(), monotonic().as_nanos());
        job.env(MARK, &mark);
        let (input, orders) = io::pipe()?;
        // This path works even after an upgrade has replaced the file.
        let mut command = Command::new("/proc/self/exe");
        // In a group of its own, it survives a signal to the group of the wrapper.
        command
            .arg0(NAME)
            .arg(mark)
            .process_group(0)
            .stdin(input)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let process =
            command.spawn().context("cannot start the process that guards the job; is /proc mounted?")?;
        let mut guard = Self { process, orders, session, job: None, told: None };
        guard.tell();
        Ok(guard)
    }

    pub fn watch(&mut self, job: Processes) {
        (self.job, self.told) = (Some(job), None);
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
        if self.told.replace(deadline) == Some(deadline) {
            return;
        }
        let job = self
            .job
            .map(|Processes { first, has_group }| format!(" {first} {has_group}"))
            .unwrap_or_default();
        // In this order, a pause between the two readings makes the deadline earlier, not later.
        let deadline = monotonic() + deadline.saturating_duration_since(Instant::now());
        // If the guard is gone, the wrapper still stops the job itself.
        let _ = self.orders.write_all(format!("{}{job}\n", deadline.as_millis()).as_bytes());
    }
}

/// The clock that both processes share.
fn monotonic() -> Duration {
    clock_gettime(ClockId::CLOCK_MONOTONIC).expect("Linux has this clock").into()
}

fn parse(line: &str) -> Option<(Duration, Option<Processes>)> {
    let mut words = line.split(' ');
    let deadline = Duration::from_millis(words.next()?.parse().ok()?);
    let Some(first) = words.next() else { return Some((deadline, None)) };
    let first = first.parse().ok().filter(|first| *first > 1)?;
    Some((deadline, Some(Processes { first, has_group: words.next()?.parse().ok()? })))
}

/// The guard itself.
pub fn run(mark: &OsStr) -> ExitCode {
    let (sender, orders) = mpsc::channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(|line| parse(&line.ok()?)).try_for_each(|order| sender.send(order))
    });
    // A late start must not act on an outdated deadline, so waiting orders get a moment to arrive.
    let left = |deadline: Duration| deadline.saturating_sub(monotonic()).max(Duration::from_millis(10));
    let (mut order, mut known) = (orders.recv().ok(), None);
    while let Some((deadline, job)) = order {
        known = known.or_else(|| job.map(|job| (job, Process::of(job.first))));
        order = orders.recv_timeout(left(deadline)).ok();
    }
    match known {
        Some((job, first)) if Process::of(job.first).is_none_or(|now| first.as_ref() == Some(&now)) => {
            job.kill()
        }
        Some(_) => {}
        None => {
            for _ in 0..SEARCHES {
                with_variable(MARK, mark).for_each(Processes::kill);
                std::thread::sleep(SEARCH_PAUSE);
            }
        }
    }
    ExitCode::SUCCESS
}
