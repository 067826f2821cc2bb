//! The tasks of a backup while it follows one member.

use super::{
    Backup, PAUSE, POLL, Rejected,
    cluster::{self, Unversioned, Watch},
    metrics::Task,
    name::{Name, Snapshot},
    recorder::Recorder,
    say,
    store::Writer,
};
use crate::client::{ANSWER_LIMIT, Channel, watch::rows_by_revision};
use anyhow::{Error, Result};
use quorate_config::bucket_limits::UNSENT_BYTES_MAX;
use quorate_core::types::{Revision, WallMs};
use quorate_etcd::Confirmation;
use quorate_node::clock::Clock;
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Code;

/// Interval at which the revision and all content without revisions are compared with the saved ones.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this many failed checks in a row, the next member is tried.
const FAILED_CHECKS_MAX: usize = 3;
/// In place of [`quorate_etcd::Base::status`], which is a hash.
const UNKNOWN_STATUS: u64 = u64::MAX;

pub(super) struct Session<'a> {
    pub backup: &'a Backup<'a>,
    pub member: Channel,
    pub writer: Arc<Writer>,
    pub recorder: RefCell<Recorder>,
    /// The newest snapshot that the changes continue. Without one, they wait in memory, because the newest moment of
    /// the backup must stay restorable.
    pub snapshot: Cell<Option<Snapshot>>,
    /// The changes of other runs up to this time were compared with the cluster.
    pub compared: Cell<WallMs>,
    /// Another run has saved a change that the cluster lacks, so nothing may be pruned.
    pub has_rival: Cell<bool>,
}

fn is_denial(error: &Error) -> bool {
    let codes = [Code::InvalidArgument, Code::PermissionDenied, Code::Unauthenticated];
    error.downcast_ref().is_some_and(|Rejected(status)| codes.contains(&status.code()))
}

impl Session<'_> {
    /// Returns the reason for the end, once everything that was received is stored.
    pub async fn run(&self, watch: Watch) -> Error {
        self.backup.folder.set(self.snapshot.get().map(|_| self.writer.folder));
        let Err(error) = tokio::select! {
            ended = self.follow(watch) => ended,
            ended = Box::pin(self.check_regularly()) => ended,
            ended = self.flush_regularly() => ended,
            ended = Box::pin(self.save_snapshots()) => ended,
            ended = self.upkeep_regularly() => ended,
        };
        self.backup.folder.set(None);
        self.flush_with_upkeep().await;
        if let Some(denial) = self.look().await.err().filter(is_denial) {
            self.lock_out();
            self.flush_with_upkeep().await;
            return denial.context("cannot check the cluster");
        }
        error
    }

    /// In a full place, only the upkeep can make room for the last records.
    pub async fn flush_with_upkeep(&self) {
        tokio::select! {
            () = self.flush() => {}
            _ = Box::pin(self.upkeep_regularly()) => self.flush().await,
        }
    }

    /// Notes that the users are unknown from now on, because the cluster rejects the backup.
    fn lock_out(&self) {
        let mut recorder = self.recorder.borrow_mut();
        let at = Confirmation { time: Clock.now().wall, revision: recorder.last };
        let unknown =
            Unversioned { status: UNKNOWN_STATUS, users: Default::default(), ..recorder.known.clone() };
        // Before the first sample, the leases and the v2 tree are unknown, too.
        if recorder.known.status != 0 {
            recorder.sample(unknown, at);
        }
    }

    async fn until(&self, holds: impl Fn(&Recorder) -> bool) {
        while !holds(&self.recorder.borrow()) {
            sleep(POLL).await;
        }
    }

    pub async fn follow(&self, mut watch: Watch) -> Result<Infallible> {
        loop {
            self.until(|recorder| recorder.unsent_bytes < UNSENT_BYTES_MAX).await;
            let events = watch.next().await;
            if events.as_ref().is_err_and(|status| status.code() == Code::Aborted) {
                // Otherwise, a snapshot that takes longer than the interval of compactions would never be complete.
                self.until(|_| self.snapshot.get().is_some()).await;
            }
            for (revision, rows) in rows_by_revision(&events.map_err(Rejected)?) {
                let recorded = self.recorder.borrow_mut().record(revision, rows, Clock.now().wall);
                recorded.inspect_err(|_| self.backup.has_skipped.set(true))?;
            }
        }
    }

    pub async fn flush_regularly(&self) -> Result<Infallible> {
        loop {
            let next = Instant::now() + self.backup.options.sync_interval.clamp(POLL, CHECK_INTERVAL);
            if self.backup.is_stopping.get() || !self.recorder.borrow().may_wait(Clock.now().wall) {
                self.flush().await;
            }
            sleep_until(next).await;
        }
    }

    /// Retries until the present records are stored, because they may be the last copy.
    async fn flush(&self) {
        let backup = self.backup;
        let mut left = self.snapshot.get().map_or(0, |_| self.recorder.borrow_mut().close());
        while left > 0 {
            let Some(batch) = self.recorder.borrow().oldest() else { break };
            let writer = Arc::clone(&self.writer);
            let current = batch.current;
            let written = backup
                .with_store(move |store| store.write(&writer, Name::Segment(batch.segment), &batch.body));
            if let Err(error) = written.await {
                backup.failed(Task::Uploads, &format!("{error:#}"));
                sleep(PAUSE).await;
                continue;
            }
            self.recorder.borrow_mut().stored();
            left -= 1;
            let mut progress = backup.progress.borrow_mut();
            progress.current = current.or(progress.current);
            if current.is_some() && (progress.succeed(Task::Uploads) | progress.succeed(Task::Changes)) {
                say("all changes are saved again");
            }
        }
    }

    /// The newest revision of the cluster. Fails if the member has another lineage now.
    pub async fn revision(&self) -> Result<Revision> {
        let lineage = self.writer.folder.lineage;
        self.backup
            .ask(&self.member, ANSWER_LIMIT, async |member| cluster::revision_of(member, lineage).await)
            .await
    }

    /// [`Self::revision`], and then [`quorate_etcd::Base::status`].
    pub async fn look(&self) -> Result<(Revision, u64)> {
        let status = async |member| cluster::status(self.backup.client, member).await;
        Ok((self.revision().await?, self.backup.ask(&self.member, ANSWER_LIMIT, status).await?))
    }

    async fn check_regularly(&self) -> Result<Infallible> {
        let mut round = 0;
        let mut failures = 0;
        loop {
            self.until(|recorder| self.snapshot.get().is_some() && recorder.unsent_bytes < UNSENT_BYTES_MAX)
                .await;
            let next = Instant::now() + CHECK_INTERVAL;
            round += 1;
            failures += 1;
            match self.check(round).await {
                Ok(()) => {
                    self.backup.progress.borrow_mut().succeed(Task::Checks);
                    failures = 0;
                }
                Err(error) if is_denial(&error) || failures >= FAILED_CHECKS_MAX => return Err(error),
                Err(error) => {
                    self.backup.failed(Task::Checks, &format!("cannot check the cluster: {error:#}"))
                }
            }
            sleep_until(next).await;
        }
    }

    /// Records a sample, and confirms that the backup is current.
    pub async fn check(&self, round: usize) -> Result<()> {
        let asked = Clock.now().wall;
        let stamp = self.backup.stamp_of_read(&self.recorder.borrow(), asked);
        let is_etcd = self.writer.origin.identity.is_etcd;
        let (seen, status) = self.look().await?;
        let has_peers = self.backup.ask(&self.member, ANSWER_LIMIT, cluster::has_peers).await?;
        self.recorder.borrow_mut().tip.has_peers = has_peers;
        let known = self.recorder.borrow().known.clone();
        let read = async |member| cluster::unversioned(member, is_etcd, &known, status, round).await;
        // The v2 tree may be large, so only each of its pieces has a time limit.
        let found = self.backup.ask(&self.member, Duration::MAX, read).await?;
        let revision = self.revision().await?;
        self.recorder.borrow_mut().note_history(found.history.as_ref(), stamp, Clock.now().wall);
        self.recorder.borrow_mut().sample(found, Confirmation { time: Clock.now().wall, revision });
        self.until(|recorder| recorder.last >= revision).await;
        // Only a snapshot has the users of etcd.
        if !is_etcd || self.snapshot.get().is_some_and(|snapshot| snapshot.base.status == status) {
            let mut recorder = self.recorder.borrow_mut();
            // A stopping member repeats the last confirmation, because the trail is stored only with a record.
            let moment = if self.backup.options.finish {
                recorder.tip.confirmed
            } else {
                Confirmation { time: asked, revision: seen }
            };
            recorder.confirm(moment, Clock.now().wall);
        }
        Ok(())
    }
}
