//! The copy while the source changes, up to the switch-over.

use super::{
    Again, Migration, POLL,
    confirmation::Confirmation,
    copy::{Copier, Progress},
    fence::Fence,
    source::{self, Writes},
};
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_core::types::Revision;
use quorate_etcd::EtcdState;
use quorate_node::{import::RESTORING, storage::encryption::FileKey};
use std::time::Duration;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, interval, timeout},
};

/// The copy is ready for the switch-over when at most this many revisions are missing.
const LAG_MAX: i64 = 1_000;
/// Interval at which users and roles are compared, so that few changes are left for the switch-over.
const USERS_INTERVAL: Duration = Duration::from_secs(5);

/// A copy that follows the source.
pub(super) struct LiveCopy<'a> {
    pub migration: &'a Migration,
    pub copier: Copier,
    pub progress: watch::Receiver<Progress>,
    /// The newest revision in the file of changes.
    pub seen: watch::Receiver<i64>,
    /// Everything except the keys, as in the base snapshot.
    pub state: EtcdState,
    pub key: FileKey,
}

impl LiveCopy<'_> {
    pub async fn catch_up(&mut self, total: u64) -> Result<()> {
        self.migration.say("copying the data; the source continues to accept writes");
        loop {
            self.progress.changed().await.map_err(|_| self.copier.failure())?;
            let progress = *self.progress.borrow_and_update();
            match progress {
                Progress::Base(bytes) => self.migration.bar.set_message(format!(
                    "importing the snapshot: {} of {} MiB",
                    bytes >> 20,
                    total >> 20
                )),
                Progress::Changes(revision) if *self.seen.borrow() - revision.0 <= LAG_MAX => return Ok(()),
                Progress::Changes(_) => self.show_lag(),
            }
        }
    }

    fn show_lag(&self) {
        let Progress::Changes(copied) = *self.progress.borrow() else { return };
        let lag = (*self.seen.borrow() - copied.0).max(0);
        self.migration.bar.set_message(format!("copied revision {copied}; {lag} revisions behind"));
    }

    /// Compares all keys of the copy with those of the source at its newest revision. `None` as in
    /// [`source::hash`].
    pub async fn compare(&mut self) -> Result<Option<source::Hash>> {
        let Some(source) = source::hash(&self.migration.client).await? else { return Ok(None) };
        let (revision, compacted) = (Revision(source.revision), Revision(source.compact_revision));
        self.seen.wait_for(|seen| *seen >= revision.0).await?;
        let copy = self.copier.hash(revision, compacted).await?;
        ensure!(
            copy == source.hash,
            "the copy differs from the source at revision {revision}: its hash is {copy} instead of {}. \
             Check that all members of the source have the same hash: quorate endpoint hashkv --cluster. If \
             the source is Quorate, move it with `quorate member add` or with a snapshot instead",
            source.hash
        );
        Ok(Some(source))
    }

    /// Copies users and roles again if they have changed. Only a snapshot has the hashes of passwords.
    async fn update_users(&mut self) -> Result<()> {
        if source::auth(&self.migration.client).await? != self.state.auth_status() {
            let path = self.migration.member.data_dir.join(RESTORING).join("second");
            let database = self.migration.snapshot(&path, &self.key).await?;
            self.state.replace_users(EtcdState::read(&database)?);
            std::fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Waits until the switch-over may begin. Returns whether it is this command that raises the fence.
    pub async fn confirm(&mut self, confirmation: &mut Confirmation) -> Result<bool> {
        let Migration { client, options, .. } = self.migration;
        if !options.yes {
            confirmation.discard_typed().await;
            self.migration.say(
                "ready. Press Enter (or send SIGUSR1) to switch over: the source will refuse writes from \
                 then on. If the new cluster has several members, wait until all commands are ready, and \
                 confirm only one",
            );
        }
        let (mut looks, mut updates) = (interval(POLL), interval(USERS_INTERVAL));
        loop {
            tokio::select! {
                _ = looks.tick() => {
                    if source::writes(client).await? != Writes::Accepted {
                        return Ok(false);
                    }
                    if options.yes {
                        return Ok(true);
                    }
                    self.show_lag();
                }
                _ = updates.tick() => self.update_users().await?,
                () = confirmation.wait() => return Ok(true),
                changed = self.progress.changed() => changed.map_err(|_| self.copier.failure())?,
            }
        }
    }

    pub async fn switch_over(&mut self, is_ours: bool) -> Result<()> {
        let migration = self.migration;
        let fence = if is_ours {
            self.update_users().await?;
            migration.say(format_args!(
                "switching over. If this machine fails now, run `{}` to resume writes at the source",
                source::DISARM
            ));
            Some(spawn_blocking(Fence::raise).await??)
        } else {
            migration.say("the source refuses writes: copying the last changes");
            None
        };
        let began = Instant::now();
        let late = |_| {
            anyhow!("the switch-over took longer than --max-pause={} seconds", migration.options.max_pause)
        };
        let revision = timeout(migration.max_pause(), Box::pin(self.finish())).await.map_err(late)??;
        match fence {
            Some(fence) => {
                migration.is_final.set(true);
                spawn_blocking(move || fence.keep(revision)).await??;
            }
            None => {
                if migration.settle().await? != Writes::Moved
                    || migration.client.revision().await? != revision
                {
                    return Err(Again::Aborted.into());
                }
            }
        }
        migration.member.unfinished.finish()?;
        migration.say(format_args!(
            "{} has everything through revision {revision}, {:.1} s after the last write. Start the new \
             members now. Until they accept the first write, you can return to the source: stop them and run \
             `{}`",
            migration.member.data_dir.display(),
            began.elapsed().as_secs_f64(),
            source::DISARM
        ));
        Ok(())
    }

    /// Completes the copy while the source rejects writes. Returns its final revision.
    async fn finish(&mut self) -> Result<i64> {
        let Migration { client, .. } = self.migration;
        let leases = async { Ok(source::leases(client).await?) };
        let (leases, source) = futures::try_join!(leases, self.compare())?;
        let source = source.context("the source has accepted writes during the switch-over")?;
        self.update_users().await?;
        let mut state = self.state.clone();
        state.replace_leases(leases);
        state.alarms.clear();
        state.compact_revision = Revision(source.compact_revision);
        self.copier.finish(state).await?;
        Ok(source.revision)
    }
}
