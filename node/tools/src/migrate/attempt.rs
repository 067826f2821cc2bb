//! One attempt to migrate: follows the changes of the source, receives a snapshot, and copies both.

use super::{
    Again, Migration,
    confirmation::Confirmation,
    copy::{Copier, Parts},
    live_copy::LiveCopy,
};
use crate::{
    client::{
        newest_revision,
        requests::every_key,
        watch::{follow_revisions, rows_by_revision},
    },
    migrate::changes::{ChangeReader, ChangeWriter},
    snapshot::save,
};
use anyhow::{Result, bail};
use quorate_core::types::WallMs;
use quorate_etcd::{Database, EtcdState, HistoryRecord};
use quorate_node::{
    import::DatabaseFile,
    storage::{data_dir::DataDir, encryption::FileKey},
};
use quorate_web::proto::mvccpb::Event;
use std::{ops::ControlFlow, path::Path, sync::Arc};
use tokio::sync::watch;
use tonic::Code;

/// After this many bytes of changes, the copy begins again with a new snapshot.
const CHANGES_BYTES_MAX: u64 = 1 << 30;

impl Migration {
    /// Copies the source and switches over. [`Again`] if the copy must begin again.
    pub(super) async fn attempt(&self, confirmation: &mut Confirmation) -> Result<()> {
        let directory = self.member.create()?;
        let path = directory.root().join("changes");
        let mut writer = ChangeWriter::create(&path, directory.data_key())?;
        let changes = ChangeReader::open(&path, directory.data_key())?;
        // The watch begins before the snapshot, so the source can compact its history at any time.
        let from = self.client.revision().await?;
        let (newest, seen) = watch::channel(from);
        let keep = |events: &[Event]| {
            let mut last = *newest.borrow();
            for (revision, rows) in rows_by_revision(events) {
                writer.push(&HistoryRecord::Changes { revision, time: WallMs(0), rows });
                last = revision.0;
            }
            if let Err(error) = writer.write() {
                return ControlFlow::Break(error);
            }
            if writer.bytes() > CHANGES_BYTES_MAX {
                return ControlFlow::Break(Again::TooManyChanges.into());
            }
            newest.send_replace(last);
            ControlFlow::Continue(())
        };
        let every_key = every_key();
        tokio::select! {
            ended = follow_revisions(&self.client, &every_key, from + 1, keep) => Err(match ended {
                Ok(error) => error,
                Err(status) if status.code() == Code::Aborted => Again::Compacted.into(),
                Err(status) => status.into(),
            }),
            done = Box::pin(self.copy(directory, changes, seen, confirmation)) => done,
        }
    }

    async fn copy(
        &self,
        directory: DataDir,
        changes: ChangeReader,
        seen: watch::Receiver<i64>,
        confirmation: &mut Confirmation,
    ) -> Result<()> {
        let base_path = directory.root().join("base");
        let key = directory.data_key();
        let base = self.snapshot(&base_path, &key).await?;
        let state = EtcdState::read(&base)?;
        let total = base.used_bytes();
        let member = Arc::clone(&self.member);
        let parts = Parts { member, directory, base, base_path, state: state.clone(), changes };
        let (copier, progress) = Copier::start(parts)?;
        let mut copy = LiveCopy { migration: self, copier, progress, seen, state, key };
        copy.catch_up(total).await?;
        copy.compare().await?;
        let is_ours = copy.confirm(confirmation).await?;
        copy.switch_over(is_ours).await
    }

    /// Saves a snapshot with everything that was acknowledged before.
    pub(super) async fn snapshot(&self, path: &Path, key: &FileKey) -> Result<Database<DatabaseFile>> {
        let progress = |received: u64, left: u64| {
            let (received, total) = (received >> 20, (received + left) >> 20);
            self.bar.set_message(format!("receiving a snapshot: {received} of {total} MiB"));
        };
        let mut failure = String::new();
        for (address, member) in self.client.members() {
            let received = async {
                self.client.ask_member(member, newest_revision).await?;
                save::receive(&self.client, member, None, path, key.clone(), &progress).await
            };
            match received.await.map_err(save::flatten_status) {
                Ok(_) => return Ok(DatabaseFile::database(path, key.clone())?),
                Err(error) => failure = format!("cannot receive a snapshot from {address}: {error:#}"),
            }
            self.say(&failure);
        }
        bail!(failure)
    }
}
