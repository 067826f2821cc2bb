//! `--backup-to`: the leader runs `quorate backup` as a child process, so that neither a slow bucket nor a crash of
//! the backup reaches the member. The child connects through a private Unix socket, on which it is the user root.

use crate::{
    actors::{MemberHandle, Shared},
    net::listen::{Bound, ListenerOptions, readiness::Readiness},
    storage::{error::failed, owner},
};
use anyhow::{Context as _, Result, bail, ensure};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use quorate_config::{Config, bucket_limits::MARGIN_BYTES};
use quorate_web::backend::Backend as _;
use std::{
    env, fmt,
    fs::{self, DirBuilder, File},
    os::{
        fd::AsRawFd as _,
        unix::{fs::DirBuilderExt as _, net::UnixListener},
    },
    path::{PathBuf, absolute},
    process::Stdio,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    task::spawn_blocking,
    time::sleep,
};

/// The names and descriptions of the gauges of a backup.
pub const GAUGES: [(&str, &str); 4] = [
    ("quorate_backup_changes_saved_until_timestamp_seconds", "Time up to which all changes are saved"),
    ("quorate_backup_snapshot_timestamp_seconds", "Time of the newest snapshot"),
    ("quorate_backup_verified_timestamp_seconds", "Time of the newest successful trial restore"),
    ("quorate_backup_failing", "Tasks with a failed last attempt"),
];
/// Interval at which the role, the free space and the metrics of the child are read.
const INTERVAL: Duration = Duration::from_millis(200);
/// First and longest pause before a failed backup starts again.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const FAILING: &str = "quorate_backup_failing 1";
const WORK: &str = "work";
const METRICS: &str = "work/metrics";

/// The values of [`GAUGES`], while this member leads.
#[derive(Clone, Debug, Default)]
pub(super) struct BackupMetrics(Arc<Mutex<Option<[f64; 4]>>>);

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
            self.metrics.update(FAILING);
        }
        let socket = socket.ok()?;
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

    async fn supervise(self, to: String) {
        let mut pause = PAUSE;
        loop {
            while !self.leads() {
                *self.metrics.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
                sleep(INTERVAL).await;
            }
            let began = Instant::now();
            let ended = self.run_child(&to).await;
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
                sleep(pause).await;
            } else {
                // A first attempt often collides with the last upload of the old leader. Such failures must not add up.
                pause = PAUSE;
            }
        }
    }

    /// Succeeds when this member no longer leads. Returning kills the child.
    async fn run_child(&self, to: &str) -> Result<()> {
        self.require_room(to, 2 * self.backend.status().db_bytes_in_use.unsigned_abs())?;
        let work = self.folder().join(WORK);
        fs::create_dir_all(&work).map_err(failed("create", &work))?;
        let mut child = self.command(to)?.spawn().context("cannot start `quorate backup`")?;
        tracing::info!(target: "quorate", to, "this member runs the backup");
        // The child exits when this pipe closes, so it never outlives the member.
        let _input = child.stdin.take();
        let mut errors = BufReader::new(child.stderr.take().context("the backup has no pipe")?).lines();
        while self.leads() {
            self.require_room(to, 0)?;
            self.metrics.update(&fs::read_to_string(self.folder().join(METRICS)).unwrap_or_default());
            let Ok(line) = tokio::time::timeout(INTERVAL, errors.next_line()).await else { continue };
            let Some(error) = line? else {
                let status = child.wait().await?;
                bail!("`quorate backup` has ended with {status}");
            };
            tracing::warn!(target: "quorate", to, error, "the backup has a problem");
        }
        Ok(child.kill().await?)
    }

    /// The working copy of a bucket must not raise the alarm NOSPACE.
    fn require_room(&self, to: &str, bytes: u64) -> Result<()> {
        let disk = *self.shared.disk.borrow();
        let (room, needed) = (disk.spare_bytes(self.backend.current().state_size()), bytes + MARGIN_BYTES);
        ensure!(
            room >= needed || !to.contains("://"),
            "the backup needs {needed} bytes in --data-dir, but only {room} are available: enlarge the disk"
        );
        Ok(())
    }

    fn command(&self, to: &str) -> Result<Command> {
        let (backup, founding) = (&self.config.backup, self.config.founding());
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
        command.arg(format!("--for-member={:x}", founding.map_or(0, |founding| founding.cluster.0)));
        let since = owner::since(&self.config.data_dir).unwrap_or_else(|_| SystemTime::now());
        command.arg(format!("--member-since={}", since.duration_since(UNIX_EPOCH)?.as_millis()));
        command.arg(format!("--retention={}ms", backup.backup_retention.as_millis()));
        command.arg(format!("--base-interval={}ms", backup.backup_base_interval.as_millis()));
        command.arg(format!("--verify-interval={}ms", backup.backup_verify_interval.as_millis()));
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
    /// Adopts the values in a text of Prometheus' format.
    fn update(&self, text: &str) {
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for ((name, _), value) in GAUGES.into_iter().zip(values.get_or_insert_default()) {
            *value = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok())
                .unwrap_or(*value);
        }
    }
}

impl Collector for BackupMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let values = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for ((name, help), value) in GAUGES.into_iter().zip(values.into_iter().flatten()) {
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
