//! `--backup-to`: the leader runs `quorate backup` as a child process, so that neither a slow bucket nor a crash of
//! the backup reaches the member. The child connects through a private Unix socket, on which it is the user root.

mod finish;
pub(super) mod master_key;
mod report;
mod volume;

pub(super) use finish::OwnBackup;
pub use report::Report;

use crate::{
    actors::{MemberHandle, Shared},
    clock::Clock,
    net::listen::{Bound, ListenerOptions, readiness::Readiness},
    storage::error::failed,
};
use anyhow::{Context as _, Result, bail};
use nix::{fcntl::OFlag, sys::stat::Mode};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use quorate_client::transport::Backoff;
use quorate_config::{Config, bucket_limits::MARGIN_BYTES, memory::is_group_nearly_full};
use quorate_core::{
    cluster::lineage::Lineage,
    command::{Command as Proposal, Superseded},
    history::Holder,
    types::timeline::Timeline,
};
use quorate_web::{
    BackupHealth, Observations,
    backend::{Backend as _, Context},
};
use std::{
    env, fmt,
    fs::{self, DirBuilder, File},
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{fs::DirBuilderExt as _, net::UnixListener},
    },
    path::{Path, PathBuf, absolute},
    process::Stdio,
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    task::spawn_blocking,
    time::sleep,
};

/// The directory, in the data directory, for temporary files.
pub const FOLDER: &str = "quorate-backup-work";
/// The exit code of a child that must not write to the backup.
pub const REFUSED: u8 = 20;
/// As [`REFUSED`], if the backup proves that the cluster went back in time.
pub const SUPERSEDED: u8 = 21;
const EVENTS: [(&str, &str); 2] = [
    ("quorate_restored_timestamp_seconds", "Time of the last restore or recovery of the cluster, or 0"),
    (
        "quorate_replaced_timestamp_seconds",
        "Time at which this process last let a member replace itself, or 0",
    ),
];
/// Interval at which the role, the free space and the free memory are read.
const INTERVAL: Duration = Duration::from_millis(200);
/// First and longest pause before a failed backup starts again.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A former leader reports the last state of its backup for this time, because the next leader must read it first.
const HANDOVER: Duration = Duration::from_secs(10);
const WORK: &str = "work";
const NO_PIPE: &str = "the backup has no pipe";

/// The source of the metrics and of the verdict on the backup.
#[derive(Clone, Debug)]
pub(super) struct BackupMetrics {
    values: Arc<Mutex<Values>>,
    observations: Observations,
}

#[derive(Debug, Default)]
struct Values {
    /// The start of this leadership, and the last report.
    leading: Option<(Instant, Report)>,
    restored_ms: u64,
}

#[derive(Clone)]
pub(super) struct Supervisor {
    pub config: Config,
    pub backend: MemberHandle,
    pub shared: Arc<Shared>,
    pub metrics: BackupMetrics,
}

impl Supervisor {
    /// Starts the tasks. Also returns the socket that the member must serve. `None` without `--backup-to`.
    pub fn start(self, readiness: Readiness) -> Option<(OwnBackup, (Bound, ListenerOptions))> {
        let folder = self.folder();
        // A new directory is certainly private. If the old one remains, the next step fails.
        let _ = fs::remove_dir_all(&folder);
        let to = self.config.backup.backup_to.clone()?;
        let socket = DirBuilder::new().mode(0o700).create(&folder).and_then(|()| nameless_socket(&folder));
        if let Err(error) = &socket {
            // A member with a full disk must still start.
            tracing::error!(
                target: "quorate", path = %folder.display(), %error,
                "cannot create the socket for --backup-to: this member runs no backup until it restarts"
            );
        }
        actix_rt::spawn(self.clone().report_health(socket.is_ok()));
        actix_rt::spawn(self.clone().remember_volume(to.clone()));
        let (socket, handle) = socket.ok()?;
        actix_rt::spawn(self.clone().follow_master_key(to.clone()));
        let backup = OwnBackup::start(self, to, handle, readiness.clone());
        let options = ListenerOptions { is_for_backup: true, readiness, ..ListenerOptions::default() };
        Some((backup, (Bound::Unix(socket), options)))
    }

    fn folder(&self) -> PathBuf {
        self.config.data_dir.join(FOLDER)
    }

    fn leads(&self) -> bool {
        let raft = self.backend.status().raft;
        raft.leader == Some(raft.member)
    }

    /// The age must also grow while no child runs.
    async fn report_health(self, can_run: bool) {
        let mut worked = Instant::now();
        let unknown = || BackupHealth { is_unknown: true, ..BackupHealth::default() };
        let mut last = (Instant::now(), unknown());
        loop {
            if !self.leads() {
                self.metrics.values().leading = None;
            } else {
                let no_socket =
                    || "the leader cannot create a socket in its data directory: restart it".to_owned();
                self.metrics.update(|report| {
                    if !can_run {
                        report.errors = vec![no_socket()];
                    }
                });
            }
            let leading = self.metrics.values().leading.clone();
            if leading.as_ref().is_none_or(|(_, report)| report.errors.is_empty()) {
                worked = Instant::now();
            }
            if let Some((since, report)) = leading {
                let age_ms = report.saved_until.map(|saved| Clock.now().wall.0.saturating_sub(saved.0));
                let health = BackupHealth {
                    behind_ms: age_ms.unwrap_or_else(|| since.elapsed().as_millis() as u64),
                    is_unknown: age_ms.is_none(),
                    failing_ms: worked.elapsed().as_millis() as u64,
                    is_refused: report.is_refused,
                    is_broken: report.is_broken,
                    error: report.errors.into_iter().next(),
                };
                last = (Instant::now(), health);
            }
            let is_recent = last.0.elapsed() < HANDOVER;
            self.metrics.observations.set_backup(if is_recent { last.1.clone() } else { unknown() });
            sleep(INTERVAL).await;
        }
    }

    async fn supervise(self, to: String, socket: Rc<OwnedFd>) {
        let mut pauses = Backoff::new(PAUSE, PAUSE_MAX);
        let mut lacked_room = None;
        loop {
            while !self.leads() {
                sleep(INTERVAL).await;
            }
            let began = Instant::now();
            let ended = self.run_child(&to, &socket, &mut lacked_room).await;
            self.metrics.update(|report| report.is_verifying = false);
            let work = self.folder().join(WORK);
            // The next child deletes any rest.
            let _ = spawn_blocking(move || fs::remove_dir_all(work)).await;
            if let Err(error) = ended {
                if began.elapsed() > PAUSE_MAX {
                    pauses.reset();
                }
                let pause = pauses.fail();
                tracing::warn!(
                    target: "quorate", to, error = format!("{error:#}"), pause_s = pause.as_secs_f64(),
                    "the backup has stopped, and starts again after a pause"
                );
                self.metrics.update(|report| report.errors = vec![format!("{error:#}")]);
                self.wait(pause).await;
            } else {
                pauses.reset();
            }
        }
    }

    /// Ends early if an operator disarms the alarm: only the next child can raise it again, and until then the
    /// cluster accepts writes.
    async fn wait(&self, pause: Duration) {
        let has_alarm = || self.backend.current().is_superseded();
        let began = Instant::now();
        let had_alarm = has_alarm();
        while began.elapsed() < pause && (has_alarm() || !had_alarm) {
            sleep(INTERVAL).await;
        }
    }

    /// Succeeds when this member no longer leads, or must turn trial restores on or off. Returning kills the child.
    async fn run_child(&self, to: &str, socket: &OwnedFd, lacked_room: &mut Option<Instant>) -> Result<()> {
        let verify_interval = self.verify_interval(lacked_room);
        let work = self.folder().join(WORK);
        fs::create_dir_all(&work).map_err(failed("create", &work))?;
        let mut command = self.saving_command(to, socket)?;
        command.arg(format!("--verify-interval={}ms", verify_interval.as_millis())).stdout(Stdio::piped());
        let mut child = command.spawn().context("cannot start `quorate backup`")?;
        tracing::info!(target: "quorate", to, "this member runs the backup");
        // The child exits when this pipe closes, so it never outlives the member.
        let _input = child.stdin.take();
        let mut errors = BufReader::new(child.stderr.take().context(NO_PIPE)?).lines();
        let mut reports = BufReader::new(child.stdout.take().context(NO_PIPE)?).lines();
        let mut last_error = None;
        while self.leads() && self.verify_interval(lacked_room) == verify_interval {
            let line = tokio::select! {
                Ok(Some(line)) = reports.next_line() => {
                    // The other lines are for people.
                    if let Ok(new) = serde_json::from_str(&line) {
                        self.metrics.update(|report| *report = new);
                    }
                    continue;
                }
                line = errors.next_line() => line?,
                () = sleep(INTERVAL) => continue,
            };
            let Some(error) = line else {
                let status = child.wait().await?;
                if let Some(Ok(code @ (REFUSED | SUPERSEDED))) = status.code().map(u8::try_from) {
                    self.metrics.update(|report| report.is_refused = true);
                    if code == SUPERSEDED {
                        self.raise_alarm(to).await;
                    }
                }
                // After a signal, the last line is not the cause.
                let cause = last_error.filter(|_| status.code().is_some());
                bail!(cause.unwrap_or_else(|| format!("`quorate backup` has ended with {status}")));
            };
            tracing::warn!(target: "quorate", to, error, "the backup has a problem");
            self.metrics.update(|report| {
                // Until its first session, the child prints no report.
                if report.saved_until.is_none() {
                    report.errors = vec![error.clone()];
                }
            });
            last_error = Some(error);
        }
        Ok(child.kill().await?)
    }

    async fn raise_alarm(&self, to: &str) {
        tracing::error!(
            target: "quorate", to,
            "the backup has newer data than this cluster, so the alarm CORRUPT stops all writes. Stop all members, \
             move their --data-dir and --wal-dir away, and start them with --restore-from and \
             --initial-cluster-state=new. To keep this data instead, choose a new --backup-to and run `quorate alarm disarm`"
        );
        let raise = Proposal::Superseded(Superseded { holder: Holder::Backup, history: None });
        // After a failure, the next child finds the same proof.
        let _ = self.backend.propose(raise, Context::internal(None), &mut Timeline::default()).await;
    }

    /// Zero for one interval after the disk or the memory was nearly full. A trial restore must not raise NOSPACE, and
    /// in a container, the kernel would end the member together with its child.
    fn verify_interval(&self, lacked_room: &mut Option<Instant>) -> Duration {
        let disk = *self.shared.disk.borrow();
        let interval = self.config.backup.backup_verify_interval;
        let is_verifying =
            self.metrics.values().leading.as_ref().is_some_and(|(_, report)| report.is_verifying);
        let lack = if disk.spare_bytes(self.backend.current().state_size()) < MARGIN_BYTES {
            Some("--data-dir is nearly full: enlarge the disk")
        } else {
            (is_verifying && is_group_nearly_full(Path::new("/")))
                .then_some("the memory is nearly used up: raise its limit")
        };
        match lack.filter(|_| !interval.is_zero()) {
            None => drop(lacked_room.take_if(|since| since.elapsed() >= interval.max(PAUSE_MAX))),
            Some(lack) if lacked_room.replace(Instant::now()).is_none() => {
                tracing::warn!(target: "quorate", "the backup continues without trial restores, because {lack}");
            }
            Some(_) => {}
        }
        if lacked_room.is_some() { Duration::ZERO } else { interval }
    }

    /// The command of a child that connects to this member.
    fn saving_command(&self, to: &str, socket: &OwnedFd) -> Result<Command> {
        let mut command = self.command(to)?;
        command.arg("--for-member").arg(format!("--endpoints=unix:///proc/self/fd/{}", socket.as_raw_fd()));
        command.args(self.has_seen_backup(to).then_some("--had-backup"));
        Ok(command)
    }

    fn command(&self, to: &str) -> Result<Command> {
        let backup = &self.config.backup;
        let founding = self.config.founding();
        // This path stays valid when an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("quorate").args(["backup", "--work-dir", WORK]);
        command.arg("--to").arg(if to.contains("://") { PathBuf::from(to) } else { absolute(to)? });
        command.args(founding.map(|founding| format!("--owner={}", founding.cluster)));
        command.arg(format!("--retention={}ms", backup.backup_retention.as_millis()));
        command.arg(format!("--base-interval={}ms", backup.backup_base_interval.as_millis()));
        if let Some(file) = &backup.backup_encryption_key_file {
            command.arg("--encryption-key-file").arg(absolute(file)?);
        }
        command
            .env_clear()
            .envs(env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"ETCD")));
        for name in ["AWS_CA_BUNDLE", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]
        {
            command.envs(env::var_os(name).and_then(|file| Some((name, absolute(file).ok()?))));
        }
        command.current_dir(self.folder()).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        Ok(command)
    }
}

/// A socket without a name in the directory, because kubeadm copies the data directory and fails at a socket. Only
/// children can connect to it: they inherit the returned handle, which /proc turns into a path.
fn nameless_socket(private: &Path) -> io::Result<(UnixListener, OwnedFd)> {
    let directory = File::open(private)?;
    // The real path may be too long for a socket.
    let path = format!("/proc/self/fd/{}/socket", directory.as_raw_fd());
    let socket = UnixListener::bind(&path)?;
    let handle = nix::fcntl::open(path.as_str(), OFlag::O_PATH, Mode::empty());
    fs::remove_file(path)?;
    Ok((socket, handle?))
}

impl BackupMetrics {
    pub fn new(observations: Observations) -> Self {
        Self { values: Arc::default(), observations }
    }

    /// Whether this member leads, and its backup has accepted the cluster and has saved changes.
    pub fn has_saved(&self) -> bool {
        self.values().leading.as_ref().is_some_and(|(_, report)| report.saved_until.is_some())
    }

    pub fn note_lineage(&self, lineage: &Lineage) {
        self.values().restored_ms = lineage.forks.first().map_or(0, |_| lineage.began.0);
    }

    fn values(&self) -> MutexGuard<'_, Values> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the report. It outlasts a child, so the next one begins with the last known times.
    fn update(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.values().leading.get_or_insert_with(|| (Instant::now(), Report::default())).1);
    }
}

impl Collector for BackupMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (restored_ms, gauges) = {
            let values = self.values();
            (values.restored_ms, values.leading.as_ref().map(|(_, report)| report.gauges()))
        };
        let times = [restored_ms, self.observations.replaced_at_ms()].map(|ms| ms as f64 / 1e3);
        let events = EVENTS.into_iter().zip(times).map(|((name, help), time)| (name, help, time));
        for (name, help, value) in events.chain(gauges.into_iter().flatten()) {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        Ok(())
    }
}
