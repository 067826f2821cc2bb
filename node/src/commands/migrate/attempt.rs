//! One attempt to migrate: follows the changes of the source, receives a snapshot, and copies both.

use super::{
    Again, Migration, changes,
    confirmation::Confirmation,
    copy::{Copier, Parts},
    live_copy::LiveCopy,
};
use crate::{
    commands::{client::newest_revision, requests::every_key, snapshot::save, watch::follow_revisions},
    storage::{data_dir::DataDir, import::DatabaseFile},
};
use quorate_core::backup::{Database, EtcdState};
use quorate_web::proto::mvccpb::Event;
use std::{error::Error, ops::ControlFlow, path::Path, sync::Arc};
use tokio::sync::watch;
use tonic::Code;

/// After this many bytes of changes, the copy begins again with a new snapshot.
const CHANGES_BYTES_MAX: u64 = 1 << 30;

impl Migration {
    /// Copies the source and switches over. [`Again`] if the copy must begin again.
    pub(super) async fn attempt(&self, confirmation: &mut Confirmation) -> Result<(), Box<dyn Error>> {
        let directory = self.member.create()?;
        let cannot_write =
            |error| format!("cannot write the changes to {}: {error}", self.member.data_dir.display());
        let (mut writer, changes) =
            changes::create(&directory.root().join("changes")).map_err(cannot_write)?;
        // The watch begins before the snapshot, so the source can compact its history at any time.
        let from = self.client.revision().await?;
        let (newest, seen) = watch::channel(from);
        let keep = |events: &[Event]| match writer.add(events) {
            Ok(_) if writer.bytes() > CHANGES_BYTES_MAX => ControlFlow::Break(Box::<dyn Error>::from(Again(
                "the source has changed too much since the copy began",
            ))),
            Ok(revision) => {
                revision.map(|revision| newest.send_replace(revision));
                ControlFlow::Continue(())
            }
            Err(error) => ControlFlow::Break(cannot_write(error).into()),
        };
        let every_key = every_key();
        tokio::select! {
            ended = follow_revisions(&self.client, &every_key, from + 1, keep) => Err(match ended {
                Ok(error) => error,
                Err(status) if status.code() == Code::Aborted => {
                    Again("the source has compacted changes that were not copied yet").into()
                }
                Err(status) => status.into(),
            }),
            done = Box::pin(self.copy(directory, changes, seen, confirmation)) => done,
        }
    }

    async fn copy(
        &self,
        directory: DataDir,
        changes: changes::Reader,
        seen: watch::Receiver<i64>,
        confirmation: &mut Confirmation,
    ) -> Result<(), Box<dyn Error>> {
        let base_path = directory.root().join("base");
        let base = self.snapshot(&base_path).await?;
        let state = EtcdState::read(&base)?;
        let total = base.used_bytes();
        let parts = Parts {
            member: Arc::clone(&self.member),
            directory,
            base,
            base_path,
            state: state.clone(),
            changes,
        };
        let (copier, progress) = Copier::start(parts)?;
        let mut copy = LiveCopy { migration: self, copier, progress, seen, state };
        copy.catch_up(total).await?;
        copy.compare().await?;
        let is_ours = copy.confirm(confirmation).await?;
        copy.switch_over(is_ours).await
    }

    /// Saves a snapshot with everything that was acknowledged before.
    pub(super) async fn snapshot(&self, path: &Path) -> Result<Database<DatabaseFile>, Box<dyn Error>> {
        let progress = |received: u64, left: u64| {
            let (received, total) = (received >> 20, (received + left) >> 20);
            self.bar.set_message(format!("receiving a snapshot: {received} of {total} MiB"));
        };
        let mut failure = String::new();
        for (address, member) in self.client.members() {
            let received = async {
                self.client.ask_member(member, newest_revision).await?;
                save::receive(&self.client, member, None, path, &progress).await
            };
            match received.await {
                Ok(_) => return Ok(Database::open(DatabaseFile::open(path)?)?),
                Err(error) => failure = format!("cannot receive a snapshot from {address}: {error}"),
            }
            self.say(&failure);
        }
        Err(failure.into())
    }
}
