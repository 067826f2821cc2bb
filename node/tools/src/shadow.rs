//! `quorate shadow`: follows one member of a running etcd, and compares the two states at intervals.
//! [`Shadow`] has the state; this module asks etcd, and decides when to do what.

mod directory;
mod follower;
mod page;
mod replica;
mod report;
mod tail;

use crate::{
    client::{ANSWER_LIMIT, Channel, Client, member_status, newest_revision},
    output::{Outcome, print_line},
    snapshot::save::{flatten_status, receive},
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use directory::Shadow;
use quorate_client::transport::Backoff;
use quorate_config::{Config, flags::parse_duration};
use quorate_core::{
    types::{LogId, LogIndex, Term},
    wal::Identity,
};
use quorate_node::{
    import::etcd_data::{Flags, Places},
    storage::{keep_files_private, space::file_system},
    telemetry::process_metrics::ProcessMetrics,
};
use quorate_web::size_text;
use report::{LIMITS, Report};
use std::{
    ffi::OsString,
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};
use tail::Gap;
use tokio::time::{sleep, timeout};

/// Between two requests for the status of etcd, and two checks of the disk.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// Between two syncs of the state, and two measurements of disk and memory.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
const PRINT_INTERVAL: Duration = Duration::from_secs(60);
/// The time until the first comparison. It doubles up to `--compare-every`.
const FIRST_COMPARISON: Duration = Duration::from_secs(60);
/// The pauses after a gap or a failed download. Each snapshot costs etcd a read of all keys.
const RETRY: Backoff = Backoff::new(STATUS_INTERVAL, Duration::from_secs(300));
/// The free space that stays beside the room for a defragmentation of etcd: a tenth of the disk, up to this.
const RESERVE_BYTES_MAX: u64 = 1 << 30;
const NICENESS: i32 = 19;

#[derive(Args, Debug)]
#[command(
    after_help = "Give the client URL of the same member in --endpoints. If etcd has users, log in as root.\n\
    Exit code: 0 no difference, 1 a difference, 2 the shadow cannot continue."
)]
pub struct Options {
    /// Data directory of the running member of etcd. It is only read
    #[arg(value_name = "DATA-DIR")]
    data_dir: PathBuf,
    /// Directory for the state of the shadow (default: DATA-DIR.shadow)
    #[arg(long, value_name = "DIRECTORY")]
    shadow_dir: Option<PathBuf>,
    /// Longest time between two comparisons. Each downloads a snapshot of etcd
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    compare_every: Duration,
    /// End with a last comparison after this time (default: never)
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
    /// Serve the report as a page and as /metrics, such as 127.0.0.1:2390. Neither names a key
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Directory of the write-ahead log, if etcd runs with --wal-dir
    #[arg(long, value_name = "DIRECTORY")]
    wal_dir: Option<PathBuf>,
    /// The flags --election-timeout, --heartbeat-interval and --max-learners, if etcd has them
    #[arg(last = true, value_name = "FLAGS")]
    etcd_flags: Vec<OsString>,
}

fn duration(text: &str) -> Result<Duration> {
    parse_duration(text).filter(|found| !found.is_zero()).context("expected a duration such as 30s or 1h30m")
}

pub async fn run(client: &Client, options: &Options) -> Outcome {
    const CANNOT_CONTINUE: u8 = 2;
    follow(client, options).await.or_else(|error| {
        crate::output::report(format_args!("{error:#}"));
        Ok(ExitCode::from(CANNOT_CONTINUE))
    })
}

async fn follow(client: &Client, options: &Options) -> Outcome {
    let config = Config::read(options.etcd_flags.clone(), []).map_err(|usage| anyhow!(usage.message))?;
    let places = Places::of(&options.data_dir, options.wal_dir.as_deref().or(config.wal_dir.as_deref()));
    places.require_whole()?;
    yield_to_etcd()?;
    keep_files_private();
    let directory = options.shadow_dir.clone().unwrap_or_else(|| Shadow::beside(&options.data_dir));
    let shadow = Shadow::open(&directory, places.clone(), Flags::of(&config))?;
    let report = Arc::new(Mutex::new(Report::default()));
    if let Some(address) = options.listen {
        page::serve(address, Arc::clone(&report))?;
        print_line(format_args!("the report is at http://{address}/"))?;
    }
    print_line(LIMITS)?;
    let started = Instant::now();
    let mut session = Session {
        client,
        options,
        places: &places,
        directory,
        shadow,
        report,
        started,
        known: LogId::default(),
        trouble: None,
    };
    session.update(|_| {});
    // The starting member has the ports of etcd and may not answer yet, so no request is awaited.
    let switched = async {
        while !places.is_taken_over() {
            sleep(STATUS_INTERVAL).await;
        }
    };
    tokio::select! {
        followed = Box::pin(session.follow_through_gaps()) => followed?,
        () = switched => {}
    }
    session.shadow.save()?;
    session.finish().await
}

/// Threads inherit the priority, so this comes before the first one.
fn yield_to_etcd() -> Result<()> {
    rustix::process::setpriority_process(None, NICENESS).context("cannot lower the priority")?;
    // If the memory gets short, the kernel should end this process first. Not every container permits this.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    Ok(())
}

struct Session<'a> {
    client: &'a Client,
    options: &'a Options,
    places: &'a Places,
    directory: PathBuf,
    shadow: Shadow,
    report: Arc<Mutex<Report>>,
    started: Instant,
    /// The last entry that etcd has reported as applied.
    known: LogId,
    /// The last reason why etcd did not answer, until it does again.
    trouble: Option<String>,
}

impl<'a> Session<'a> {
    fn difference(&self) -> Option<&str> {
        Some(&self.shadow.record().run.as_ref()?.difference.as_ref()?.text)
    }

    fn is_due(&self) -> bool {
        self.options.duration.is_some_and(|duration| self.started.elapsed() >= duration)
    }

    async fn follow_through_gaps(&mut self) -> Result<()> {
        let comparisons = |shadow: &Shadow| shadow.record().run.as_ref().map_or(0, |run| run.comparisons);
        let mut retry = RETRY;
        while self.difference().is_none() {
            let before = comparisons(&self.shadow);
            let gap = match self.follow().await {
                // The files of etcd have gone aside.
                Err(_) if self.places.is_taken_over() => break,
                Err(error) if error.is::<Gap>() => error,
                ended => return ended,
            };
            if comparisons(&self.shadow) > before {
                retry.reset();
            }
            print_line(format_args!("gap: {gap:#}. The shadow begins again with a new snapshot"))?;
            self.shadow.give_up()?;
            self.update(|_| {});
            sleep(retry.fail()).await;
        }
        Ok(())
    }

    /// Follows one run until the end, a difference or a gap.
    async fn follow(&mut self) -> Result<()> {
        let identity = self.shadow.identity()?;
        let mut retry = RETRY;
        self.known = LogId::default();
        self.shadow.resume()?;
        while self.shadow.applied().is_none() {
            if self.download(&identity).await? {
                self.shadow.begin()?;
            } else {
                sleep(retry.fail()).await;
            }
        }
        let applied = self.shadow.applied().unwrap_or_default();
        print_line(format_args!(
            "following member {} of cluster {} after entry {applied}",
            identity.member, identity.cluster
        ))?;
        let mut interval = FIRST_COMPARISON.min(self.options.compare_every);
        let [mut ask, mut save] = [Instant::now(); 2];
        let mut compare = ask + interval;
        let mut print = ask + PRINT_INTERVAL;
        loop {
            self.shadow.advance(self.known)?;
            if has_come(&mut ask, STATUS_INTERVAL) {
                if self.places.is_taken_over() {
                    break;
                }
                self.require_space(0)?;
                self.find_member(&identity).await?;
                self.update(|_| {});
            }
            if has_come(&mut save, SAVE_INTERVAL) {
                self.shadow.save()?;
                self.measure().await;
            }
            if has_come(&mut print, PRINT_INTERVAL) {
                print_line(self.update(|report| report.line()))?;
            }
            let is_last = self.is_due();
            if !(is_last || Instant::now() >= compare) {
                continue;
            }
            if !self.download(&identity).await? {
                compare = Instant::now() + retry.fail();
                continue;
            }
            self.shadow.compare(self.known)?;
            if is_last || self.difference().is_some() {
                break;
            }
            print_line(self.update(|report| report.line()))?;
            interval = (2 * interval).min(self.options.compare_every);
            retry.reset();
            compare = Instant::now() + interval;
        }
        Ok(())
    }

    /// Asks the endpoints for their status. Returns the member whose files the shadow reads, if it answers.
    async fn find_member(&mut self, identity: &Identity) -> Result<Option<&'a Channel>> {
        let client = self.client;
        let mut reasons = Vec::new();
        for (address, member) in client.members() {
            let status = timeout(STATUS_INTERVAL * 2, client.ask_member(member, member_status)).await;
            match status.map(|status| status.map(|status| (status.header.unwrap_or_default(), status))) {
                Ok(Ok((header, status)))
                    if (header.cluster_id, header.member_id) == (identity.cluster.0, identity.member.0) =>
                {
                    self.known =
                        LogId { term: Term(status.raft_term), index: LogIndex(status.raft_applied_index) };
                    return Ok(Some(member));
                }
                Ok(Ok((header, _))) => reasons.push(format!(
                    "{address} is member {:x}, but the files are those of member {}; correct --endpoints",
                    header.member_id, identity.member
                )),
                Ok(Err(status)) => {
                    reasons.push(format!("{address}: {}", quorate_node::client::cause(&status)))
                }
                Err(_) => reasons.push(format!("{address} does not answer")),
            }
        }
        self.note_trouble(reasons.join("; "))?;
        Ok(None)
    }

    /// Saves a snapshot of etcd that has all entries of the shadow. Returns `false` if etcd has sent none.
    async fn download(&mut self, identity: &Identity) -> Result<bool> {
        let client = self.client;
        let path = self.shadow.snapshot_path();
        // The first snapshot also becomes a state.
        let copies = if self.shadow.applied().is_some() { 1 } else { 2 };
        self.require_space(copies * self.shadow.disk_bytes().1)?;
        if let Some(member) = self.find_member(identity).await? {
            let save = async {
                // etcd logs an entry before it applies it. After this read, it has applied all committed ones.
                timeout(ANSWER_LIMIT, client.ask_member(member, newest_revision))
                    .await
                    .context("etcd has no leader")??;
                receive(client, member, None, &path, None, &|_, _| {}).await
            };
            match save.await.map_err(flatten_status) {
                Ok(_) if self.find_member(identity).await?.is_some() => {
                    self.trouble = None;
                    return Ok(true);
                }
                Ok(_) => {}
                Err(error) => self.note_trouble(format!("cannot get a snapshot: {error:#}"))?,
            }
            // The file may not exist.
            let _ = fs::remove_file(&path);
        }
        // A shadow that has never worked has wrong flags, most likely.
        let record = self.shadow.record();
        let is_new = record.run.is_none() && record.gaps == 0;
        let due = if is_new { Some(Duration::ZERO) } else { self.options.duration };
        let is_late = due.is_some_and(|due| self.started.elapsed() > due + client.settings().patience);
        ensure!(!is_late, "the shadow stops, because etcd sends no snapshot");
        Ok(false)
    }

    fn note_trouble(&mut self, reason: String) -> Result<()> {
        if self.trouble.as_ref() != Some(&reason) {
            print_line(format_args!("cannot compare now: {reason}"))?;
        }
        self.trouble = Some(reason);
        Ok(())
    }

    /// Ends the shadow before etcd could lack space. The two may share a disk.
    fn require_space(&self, more_bytes: u64) -> Result<()> {
        let path = self.directory.display();
        let disk = file_system(&self.directory)
            .with_context(|| format!("cannot measure the free space of {path}"))?;
        let needed_bytes =
            more_bytes + self.shadow.disk_bytes().1 + (disk.total_bytes / 10).min(RESERVE_BYTES_MAX);
        if disk.free_bytes < needed_bytes {
            bail!(
                "the shadow stops, because the disk of {path} has only {} free, and it needs {} with a reserve for \
                 etcd. Delete that directory, and choose a --shadow-dir on another disk",
                size_text(disk.free_bytes),
                size_text(needed_bytes)
            );
        }
        Ok(())
    }

    async fn measure(&self) {
        let metrics = timeout(STATUS_INTERVAL, self.client.page("/metrics")).await;
        let etcd_memory = metrics.ok().and_then(Result::ok).and_then(|(_, text)| {
            let value = text.lines().find_map(|line| line.strip_prefix("process_resident_memory_bytes "))?;
            value.parse::<f64>().ok().map(|bytes| bytes as u64)
        });
        let (disk, etcd_disk) = self.shadow.disk_bytes();
        self.update(|report| {
            report.disk_bytes = [Some(disk), Some(etcd_disk)];
            report.memory_bytes = [ProcessMetrics::resident_bytes(), etcd_memory];
        });
    }

    /// Brings the report up to date, and passes it to `then`.
    fn update<T>(&self, then: impl FnOnce(&mut Report) -> T) -> T {
        let mut report = self.report.lock().unwrap_or_else(PoisonError::into_inner);
        report.record = self.shadow.record().clone();
        let applied = self.shadow.applied().filter(|_| self.known.index.0 > 0);
        report.lag_entries = applied.map(|applied| self.known.index.0.saturating_sub(applied.0));
        then(&mut report)
    }

    async fn finish(mut self) -> Outcome {
        if self.places.is_taken_over() {
            if self.difference().is_none() {
                self.shadow.discard()?;
            }
            print_line("the shadow ends, because Quorate starts in the place of etcd")?;
        } else {
            self.measure().await;
        }
        print_line(self.update(|report| report.line()))?;
        let Some(text) = self.difference() else { return Ok(ExitCode::SUCCESS) };
        print_line(format_args!(
            "difference: {text}. Do not switch. The shadow keeps its state for an analysis; to begin again, delete {}",
            self.directory.display()
        ))?;
        // Monitoring must see the difference.
        while self.options.listen.is_some() && !self.is_due() && !self.places.is_taken_over() {
            sleep(STATUS_INTERVAL).await;
        }
        Ok(ExitCode::FAILURE)
    }
}

/// Whether it is time for a regular task. If so, `at` becomes the next time.
fn has_come(at: &mut Instant, interval: Duration) -> bool {
    let now = Instant::now();
    let has_come = now >= *at;
    if has_come {
        *at = now + interval;
    }
    has_come
}
