//! Saves a new snapshot whenever one is due, while the backup continues to record changes.

use super::{Backup, PAUSE, PAUSE_MAX, cluster::Seen, metrics::Task, next_step, say};
use crate::{
    backup::directory::{History, SampleWriter},
    client::{ANSWER_LIMIT, Channel},
    snapshot::save,
};
use anyhow::{Result, anyhow, bail, ensure};
use quorate_core::types::Revision;
use quorate_etcd::{Base, EtcdState};
use quorate_node::{clock::Clock, import::DatabaseFile, storage::encryption::FileKey};
use std::{fs, path::Path};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// Changes of less than this size need no new snapshot.
const SMALL_BYTES: u64 = 64 << 20;

impl Backup<'_> {
    /// Saves a snapshot whenever one is due.
    pub(super) async fn save_snapshots(&self) {
        let mut pause = PAUSE;
        loop {
            sleep(pause).await;
            let Some(history) = self.recorder.borrow().history().filter(|history| self.is_due(history))
            else {
                pause = PAUSE;
                continue;
            };
            let newest = history.bases.last().map_or(Revision(0), |base| base.revision);
            let least = newest.max(self.recorder.borrow().first_reached());
            let saved = self.save_snapshot(&history, least).await;
            // Old data is deleted even if the snapshot failed, because that data may have filled the disk.
            let pruned = self.prune();
            match saved.and_then(|base| pruned.map(|()| base)) {
                Ok(base) => {
                    // Snapshots must not pile up while a bucket is unreachable.
                    self.uploaded().await;
                    self.progress.borrow_mut().succeed(Task::Snapshots);
                    say(&format!("saved a snapshot of revision {}", base.revision));
                    pause = PAUSE;
                }
                Err(error) => {
                    self.failed(Task::Snapshots, &format!("cannot save a snapshot: {error:#}"));
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    fn is_due(&self, history: &History) -> bool {
        let Some(newest) = history.bases.last() else { return true };
        let local_bytes = fs::metadata(history.snapshot(newest)).map_or(0, |file| file.len());
        let snapshot_bytes = if local_bytes > 0 { local_bytes } else { self.skipped_snapshot_bytes };
        let age = Clock.now().wall.0.saturating_sub(newest.time.0);
        u128::from(age) >= self.options.base_interval.as_millis()
            || self.recorder.borrow().bytes() > snapshot_bytes.max(SMALL_BYTES)
            || self.progress.borrow().status.is_some_and(|status| status != newest.status)
            || self.progress.borrow().is_wrong
    }

    /// `least`: the revision that the snapshot must have reached, so that it joins the saved changes.
    pub(super) async fn save_snapshot(&self, history: &History, least: Revision) -> Result<Base> {
        let members = self.client.members();
        let (address, member) = &members[self.source.get() % members.len()];
        let path = history.unfinished_snapshot();
        let described = self.receive_snapshot(member, &path, history.key.clone()?).await;
        let described = described.and_then(|(base, state)| {
            let found = base.revision;
            ensure!(found >= least, "the member is behind: it has revision {found}, but {least} is needed");
            // The watch may have begun another history in the meantime.
            let current = self.recorder.borrow().history().map(|current| current.number);
            if !self.options.once && current != Some(history.number) {
                bail!("the changes could not be followed in the meantime");
            }
            // On a full disk, the recorder could not adopt the snapshot.
            self.recorder.borrow_mut().sync()?;
            history.add(&base)?;
            Ok((base, state))
        });
        let (base, state) = described.map_err(|error| {
            // The unfinished file may have filled the disk. The next attempt may succeed with another member.
            let _ = fs::remove_file(&path);
            self.source.set(self.source.get() + 1);
            error.context(address.clone())
        })?;
        self.recorder.borrow_mut().add_snapshot(base, Some(SampleWriter::open(history, &base, state)?))?;
        let mut progress = self.progress.borrow_mut();
        progress.snapshot = Some(base.time);
        progress.is_wrong = false;
        // The snapshot may be newer than the last check of the cluster.
        progress.status = None;
        Ok(base)
    }

    async fn receive_snapshot(
        &self,
        member: &Channel,
        path: &Path,
        key: FileKey,
    ) -> Result<(Base, EtcdState)> {
        let time = Clock.now().wall;
        // A member that is cut off from the others would send old data.
        let seen =
            timeout(ANSWER_LIMIT, self.client.ask_member(member, async |member| self.look(member).await))
                .await;
        let seen = seen.map_err(|_| anyhow!("the member does not answer, or has no leader"))?;
        let Seen { cluster, status, .. } = seen.map_err(|status| anyhow!(next_step(&status)))?;
        save::receive(self.client, member, None, path, key.clone(), &|_, _| {})
            .await
            .map_err(save::flatten_status)?;
        self.warn_of_missing_content(member).await;
        let path = path.to_owned();
        let (base, state) = spawn_blocking(move || describe(&path, key)).await??;
        let previous_until = self.recorder.borrow().confirmed();
        Ok((Base { cluster, time, status, previous_until, ..base }, state))
    }
}

/// Reads the revisions of a snapshot.
fn describe(path: &Path, key: FileKey) -> Result<(Base, EtcdState)> {
    let database = DatabaseFile::database(path, key)?;
    let state = EtcdState::read(&database)?;
    let newest = database.newest_revision()?;
    let compact_revision = state.compact_revision;
    let revision = newest.max(compact_revision).max(Revision(1));
    Ok((Base { revision, compact_revision, unversioned: state.unversioned_hash(), ..Base::default() }, state))
}
