//! A leader that stops finishes the backup, because all other members may be stopping, too.
//!
//! The quorum may be gone already, so the usual child, which needs linearizable reads, cannot do this. A last child
//! saves the member's own state instead. That state has only committed writes, and all that the member has acknowledged.

use super::{NO_PIPE, Supervisor};
use crate::net::listen::readiness::Readiness;
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_config::bucket_limits::FINISH_LIMIT;
use quorate_web::backend::Backend as _;
use std::{
    cell::Cell,
    os::fd::OwnedFd,
    rc::Rc,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    task::JoinHandle,
    time::{sleep, timeout},
};

/// Interval at which the open writes are counted.
const POLL: Duration = Duration::from_millis(5);

/// The backup of a running member.
pub(in crate::startup) struct OwnBackup {
    supervisor: Supervisor,
    to: String,
    socket: Rc<OwnedFd>,
    readiness: Readiness,
    /// Runs the usual child.
    task: JoinHandle<()>,
    /// No other member has led since this one. That stays true when a leader steps down for lack of a quorum.
    is_last_leader: Rc<Cell<bool>>,
    /// The value of `is_last_leader` before the leadership transfer.
    was_last_leader: bool,
}

impl OwnBackup {
    pub(super) fn start(supervisor: Supervisor, to: String, socket: OwnedFd, readiness: Readiness) -> Self {
        let socket = Rc::new(socket);
        let is_last_leader = Rc::new(Cell::new(false));
        let (own, noted) = (supervisor.shared.member.member, Rc::clone(&is_last_leader));
        let mut leadership = supervisor.shared.leadership.subscribe();
        leadership.mark_changed();
        actix_rt::spawn(async move {
            while leadership.changed().await.is_ok() {
                if let Some(leader) = leadership.borrow_and_update().leader {
                    noted.set(leader == own);
                }
            }
        });
        let task = actix_rt::spawn(supervisor.clone().supervise(to.clone(), Rc::clone(&socket)));
        Self { supervisor, to, socket, readiness, task, is_last_leader, was_last_leader: false }
    }

    /// Kills the usual child. To be called before the leadership transfer.
    pub async fn begin_stop(&mut self) {
        self.was_last_leader = self.is_last_leader.get();
        self.task.abort();
        let _ = (&mut self.task).await;
    }

    /// Whether this member must call [`Self::finish`]. A member that was never ready has acknowledged nothing.
    pub fn is_due(&self) -> bool {
        self.readiness.is_ready() && (self.was_last_leader || self.is_last_leader.get())
    }

    /// Saves all writes that this member has applied. It must accept no new requests, and its open writes get
    /// `write_time` to be applied.
    pub async fn finish(&self, write_time: Duration) {
        let Self { supervisor, to, .. } = self;
        supervisor.shared.backup_reads_locally.store(true, Ordering::Relaxed);
        let mut last_error = None;
        let save = async {
            loop {
                let is_settled = self.settle(write_time).await;
                let before = supervisor.backend.current().applied();
                self.run_child(&mut last_error).await?;
                // A leader that has found no successor still commits the writes of other members.
                let view = supervisor.backend.current();
                let may_commit = supervisor.leads() && (!is_settled || view.members().len() > 1);
                if !may_commit || view.applied() == before {
                    return anyhow::Ok(());
                }
            }
        };
        let saved = timeout(FINISH_LIMIT, Box::pin(save)).await;
        match saved.unwrap_or_else(|_| Err(anyhow!("the backup has not finished within {FINISH_LIMIT:?}"))) {
            Ok(()) => tracing::info!(target: "quorate", to, "finished the backup"),
            Err(error) => tracing::warn!(
                target: "quorate", to, error = last_error.unwrap_or_else(|| format!("{error:#}")),
                revision = supervisor.backend.current().revision().0,
                "stopping, although the backup may lack the last writes. If the whole cluster stops, keep its data \
                 directories until `quorate snapshot status` shows this revision in the backup"
            ),
        }
    }

    /// Waits until the open writes of this member are decided, and all committed ones are applied. `false` after `limit`.
    async fn settle(&self, limit: Duration) -> bool {
        let began = Instant::now();
        while began.elapsed() < limit {
            sleep(POLL).await;
            let raft = self.supervisor.shared.status();
            if raft.proposals_pending == 0
                && self.supervisor.backend.current().applied().index >= raft.committed
            {
                return true;
            }
        }
        false
    }

    async fn run_child(&self, last_error: &mut Option<String>) -> Result<()> {
        let mut command = self.supervisor.saving_command(&self.to, &self.socket)?;
        let mut child = command.arg("--finish").spawn().context("cannot start `quorate backup`")?;
        // The child exits when this pipe closes.
        let _input = child.stdin.take();
        let mut errors = BufReader::new(child.stderr.take().context(NO_PIPE)?).lines();
        while let Some(error) = errors.next_line().await? {
            *last_error = Some(error);
        }
        let status = child.wait().await?;
        ensure!(status.success(), "`quorate backup` has ended with {status}");
        *last_error = None;
        Ok(())
    }
}
