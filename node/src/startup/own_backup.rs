//! `--backup-to`: the leader runs `quorate backup` as a child process, so that neither a slow bucket nor a crash of
//! the backup reaches the member. The child connects through a private Unix socket, on which it is the user root.

pub(super) mod master_key;

use crate::{
    actors::{MemberHandle, Shared},
    clock::Clock,
    net::listen::{Bound, ListenerOptions, readiness::Readiness},
    storage::error::failed,
};
use anyhow::{Context as _, Result, bail};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use quorate_config::{Config, bucket_limits::MARGIN_BYTES};
use quorate_core::{
    cluster::lineage::Lineage,
    command::{Alarm, AlarmChange, AlarmKind, Command as Proposal},
    types::{MemberId, timeline::Timeline},
};
use quorate_web::{
    BackupHealth, Observations,
    backend::{Backend as _, Context},
};
use std::{
    env, fmt,
    fs::{self, DirBuilder, File},
    os::{
        fd::AsRawFd as _,
        unix::{fs::DirBuilderExt as _, net::UnixListener},
    },
    path::{PathBuf, absolute},
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    task::spawn_blocking,
    time::sleep,
};

/// The names and descriptions of the gauges of a backup.
pub const GAUGES: [(&str, &str); 5] = [
    ("quorate_backup_changes_saved_until_timestamp_seconds", "Time up to which all changes are saved"),
    ("quorate_backup_snapshot_timestamp_seconds", "Time of the newest snapshot"),
    ("quorate_backup_verified_timestamp_seconds", "Time of the newest successful trial restore"),
    ("quorate_backup_failing", "Tasks with a failed last attempt"),
    ("quorate_backup_refused", "Whether the backup has data that the cluster must not replace: 1 is yes"),
];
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
/// Interval at which the role, the free space and the metrics of the child are read.
const INTERVAL: Duration = Duration::from_millis(200);
/// First and longest pause before a failed backup starts again.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const FAILING: &str = "quorate_backup_failing 1";
const WORK: &str = "work";
const METRICS: &str = "work/metrics";

/// The source of the metrics and of the verdict on the backup.
#[derive(Clone, Debug)]
pub(super) struct BackupMetrics {
    values: Arc<Mutex<Values>>,
    observations: Observations,
}

#[derive(Debug, Default)]
struct Values {
    /// The start of this leadership, and the values of [`GAUGES`].
    leading: Option<(Instant, [f64; 5])>,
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
    /// Starts the task, and returns the socket that the member must serve. `None` without `--backup-to`.
    pub fn start(self, readiness: Readiness) -> Option<(Bound, ListenerOptions)> {
        let folder = self.folder();
        // A new directory is certainly private. If the old one remains, the next step fails.
        let _ = fs::remove_dir_all(&folder);
        let to = self.config.backup.backup_to.clone()?;
        let opened = DirBuilder::new().mode(0o700).create(&folder).and_then(|()| File::open(&folder));
        // The real path may be too long for a socket.
        let socket = opened
            .and_then(|opened| UnixListener::bind(format!("/proc/self/fd/{}/socket", opened.as_raw_fd())));
        if let Err(error) = &socket {
            // A member with a full disk must still start.
            tracing::error!(
                target: "quorate", path = %folder.display(), %error,
                "cannot create the socket for --backup-to: this member runs no backup until it restarts"
            );
        }
        actix_rt::spawn(self.clone().report_health(socket.is_ok()));
        let socket = socket.ok()?;
        actix_rt::spawn(self.clone().follow_master_key(to.clone()));
        actix_rt::spawn(self.supervise(to));
        Some((
            Bound::Unix(socket),
            ListenerOptions { is_root: true, readiness, ..ListenerOptions::default() },
        ))
    }

    fn folder(&self) -> PathBuf {
        self.config.data_dir.join("quorate-backup-work")
    }

    fn leads(&self) -> bool {
        let raft = self.backend.status().raft;
        raft.leader == Some(raft.member)
    }

    /// The age must also grow while no child runs.
    async fn report_health(self, can_run: bool) {
        let mut worked = Instant::now();
        loop {
            if self.leads() {
                self.metrics.update(if can_run { "" } else { FAILING });
            } else {
                self.metrics.values().leading = None;
            }
            let leading = self.metrics.values().leading;
            if leading.is_none_or(|(_, [.., failing, _])| failing < 1.0) {
                worked = Instant::now();
            }
            let health = leading.map(|(since, [saved_s, .., refused])| {
                let age_ms = Clock.now().wall.0.saturating_sub((saved_s * 1e3) as u64);
                BackupHealth {
                    behind_ms: if saved_s > 0.0 { age_ms } else { since.elapsed().as_millis() as u64 },
                    failing_ms: worked.elapsed().as_millis() as u64,
                    is_refused: refused > 0.0,
                }
            });
            self.metrics.observations.set_backup(health.unwrap_or_default());
            sleep(INTERVAL).await;
        }
    }

    async fn supervise(self, to: String) {
        let mut pause = PAUSE;
        let mut lacked_room = None;
        loop {
            while !self.leads() {
                sleep(INTERVAL).await;
            }
            let began = Instant::now();
            let ended = self.run_child(&to, &mut lacked_room).await;
            let work = self.folder().join(WORK);
            // The next child deletes any rest.
            let _ = spawn_blocking(move || fs::remove_dir_all(work)).await;
            if let Err(error) = ended {
                pause = if began.elapsed() > PAUSE_MAX { PAUSE } else { (pause * 2).min(PAUSE_MAX) };
                tracing::warn!(
                    target: "quorate", to, error = format!("{error:#}"), pause_s = pause.as_secs_f64(),
                    "the backup has stopped, and starts again after a pause"
                );
                self.metrics.update(FAILING);
                self.wait(pause).await;
            } else {
                pause = PAUSE;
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
    async fn run_child(&self, to: &str, lacked_room: &mut Option<Instant>) -> Result<()> {
        let verify_interval = self.verify_interval(lacked_room);
        let work = self.folder().join(WORK);
        fs::create_dir_all(&work).map_err(failed("create", &work))?;
        let mut command = self.command(to)?;
        command.arg("--for-member").arg(format!("--verify-interval={}ms", verify_interval.as_millis()));
        let mut child = command.spawn().context("cannot start `quorate backup`")?;
        tracing::info!(target: "quorate", to, "this member runs the backup");
        // The child exits when this pipe closes, so it never outlives the member.
        let _input = child.stdin.take();
        let mut errors = BufReader::new(child.stderr.take().context("the backup has no pipe")?).lines();
        while self.leads() && self.verify_interval(lacked_room) == verify_interval {
            self.metrics.update(&fs::read_to_string(self.folder().join(METRICS)).unwrap_or_default());
            let Ok(line) = tokio::time::timeout(INTERVAL, errors.next_line()).await else { continue };
            let Some(error) = line? else {
                let status = child.wait().await?;
                if let Some(Ok(code @ (REFUSED | SUPERSEDED))) = status.code().map(u8::try_from) {
                    self.metrics.update("quorate_backup_refused 1");
                    if code == SUPERSEDED {
                        self.raise_alarm(to).await;
                    }
                }
                bail!("`quorate backup` has ended with {status}");
            };
            tracing::warn!(target: "quorate", to, error, "the backup has a problem");
        }
        Ok(child.kill().await?)
    }

    async fn raise_alarm(&self, to: &str) {
        let alarm = Alarm { member: MemberId(0), kind: AlarmKind::Superseded };
        tracing::error!(
            target: "quorate", to,
            "the backup has newer data than this cluster, so the alarm CORRUPT stops all writes. Stop all members, \
             move their --data-dir and --wal-dir away, and start them with --restore-from and \
             --initial-cluster-state=new. To keep this data instead, choose a new --backup-to and run `quorate alarm disarm`"
        );
        let raise = Proposal::Alarm(AlarmChange { alarm, active: true });
        // After a failure, the next child finds the same proof.
        let _ = self.backend.propose(raise, Context::internal(None), &mut Timeline::default()).await;
    }

    /// Zero for one interval after the disk was nearly full, because a trial restore must not raise NOSPACE.
    fn verify_interval(&self, lacked_room: &mut Option<Instant>) -> Duration {
        let disk = *self.shared.disk.borrow();
        let interval = self.config.backup.backup_verify_interval;
        if interval.is_zero() || disk.spare_bytes(self.backend.current().state_size()) >= MARGIN_BYTES {
            lacked_room.take_if(|since| since.elapsed() >= interval.max(PAUSE_MAX));
        } else if lacked_room.replace(Instant::now()).is_none() {
            tracing::warn!(
                target: "quorate",
                "the backup continues without trial restores, because --data-dir is nearly full: enlarge the disk"
            );
        }
        if lacked_room.is_some() { Duration::ZERO } else { interval }
    }

    fn command(&self, to: &str) -> Result<Command> {
        let backup = &self.config.backup;
        let founding = self.config.founding();
        // This path stays valid when an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("quorate").args([
            "backup",
            "--endpoints=unix://socket",
            "--work-dir",
            WORK,
            "--metrics-file",
            METRICS,
        ]);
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

impl BackupMetrics {
    pub fn new(observations: Observations) -> Self {
        Self { values: Arc::default(), observations }
    }

    pub fn note_lineage(&self, lineage: &Lineage) {
        self.values().restored_ms = lineage.forks.first().map_or(0, |_| lineage.began.0);
    }

    fn values(&self) -> MutexGuard<'_, Values> {
        self.values.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adopts the values in a text of Prometheus' format.
    fn update(&self, text: &str) {
        let mut values = self.values();
        let (_, gauges) = values.leading.get_or_insert_with(|| (Instant::now(), Default::default()));
        for ((name, _), value) in GAUGES.into_iter().zip(gauges) {
            *value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
                .unwrap_or(*value);
        }
    }
}

impl Collector for BackupMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Values { leading, restored_ms } = *self.values();
        let times = [restored_ms, self.observations.replaced_at_ms()].map(|ms| ms as f64 / 1e3);
        let gauges = GAUGES.into_iter().zip(leading.into_iter().flat_map(|(_, gauges)| gauges));
        for ((name, help), value) in EVENTS.into_iter().zip(times).chain(gauges) {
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
