//! Saves a new snapshot whenever one is due, while the backup continues to record changes. It needs no local file.

use super::{
    PAUSE, PAUSE_MAX, POLL, cluster,
    metrics::Task,
    name::{Name, Snapshot},
    recorder::hash_rows,
    say,
    session::Session,
    store::{Body, Store, Writer},
    stored_snapshot::StoredSnapshot,
};
use crate::snapshot::save;
use anyhow::{Result, ensure};
use bytes::BytesMut;
use quorate_config::bucket_limits::{PIECE_BYTES, PIECES_AT_ONCE};
use quorate_core::types::Revision;
use quorate_etcd::{Base, Database, EtcdState};
use quorate_node::clock::Clock;
use std::{collections::VecDeque, convert::Infallible, sync::Arc};
use tokio::time::{Instant, sleep};

/// Changes of less than this size need no new snapshot.
const SMALL_BYTES: u64 = 64 << 20;

impl Session<'_> {
    /// Fails once the pause after an error has reached its limit, because another member may succeed.
    pub(super) async fn save_snapshots(&self) -> Result<Infallible> {
        // The time of the newest snapshot may be in the future, after a jump of the clock.
        let mut pause = PAUSE;
        let mut saved = Instant::now();
        loop {
            while !self.is_due() && saved.elapsed() < self.backup.options.base_interval {
                sleep(POLL).await;
            }
            match self.save_snapshot().await {
                Ok(revision) => {
                    self.backup.progress.borrow_mut().succeed(Task::Snapshots);
                    say(&format!("saved a snapshot of revision {revision}"));
                    pause = PAUSE;
                    saved = Instant::now();
                }
                Err(error) if pause >= PAUSE_MAX => return Err(error),
                Err(error) => {
                    self.backup.failed(Task::Snapshots, &format!("cannot save a snapshot: {error:#}"));
                    pause *= 2;
                }
            }
            sleep(pause).await;
        }
    }

    fn is_due(&self) -> bool {
        let Some(Snapshot { base, parts, .. }) = self.snapshot.get() else { return true };
        let age = Clock.now().wall.0.saturating_sub(base.time.0);
        let recorder = self.recorder.borrow();
        u128::from(age) >= self.backup.options.base_interval.as_millis()
            || recorder.bytes > ((parts + 1) * PIECE_BYTES as u64).max(SMALL_BYTES)
            || recorder.has_chain && recorder.known.status != base.status
            || self.backup.progress.borrow().is_wrong
    }

    pub(super) async fn save_snapshot(&self) -> Result<Revision> {
        // A member that is cut off from the others would send old data.
        let least = self.recorder.borrow().last;
        let (revision, status) = self.look().await?;
        ensure!(revision >= least, "the member has revision {revision}, but the backup has {least}");
        let time = self.recorder.borrow_mut().stamp(Clock.now().wall);
        let base = Base {
            time,
            revision,
            status,
            previous_until: self.recorder.borrow().tip.confirmed,
            ..Base::default()
        };
        let mut snapshot = Snapshot { run: self.recorder.borrow().run, parts: 0, base };
        let uploaded = self.upload_parts(&mut snapshot).await;
        let writer = Arc::clone(&self.writer);
        let saved = self.backup.with_store(move |store| {
            let body = uploaded.inspect_err(|_| {
                // The parts may have filled the disk. After another error, the upkeep deletes them.
                let _ =
                    (0..snapshot.parts).try_for_each(|number| store.delete(&writer, snapshot.object(number)));
            })?;
            complete(store, &writer, snapshot, &body)
        });
        let snapshot = saved.await?;
        self.backup.note_volume();
        self.recorder.borrow_mut().add_snapshot(&snapshot.base);
        self.snapshot.set(Some(snapshot));
        self.backup.folder.set(Some(self.writer.folder));
        let mut progress = self.backup.progress.borrow_mut();
        progress.snapshot = Some(time);
        progress.is_wrong = false;
        Ok(snapshot.base.revision)
    }

    /// Returns the body of the last object.
    async fn upload_parts(&self, snapshot: &mut Snapshot) -> Result<Body> {
        let backup = self.backup;
        let mut rest = BytesMut::new();
        let mut uploads = VecDeque::new();
        let write = async |bytes: &[u8]| {
            rest.extend_from_slice(bytes);
            while rest.len() > PIECE_BYTES {
                snapshot.parts += 1;
                let writer = Arc::clone(&self.writer);
                let name = snapshot.object(snapshot.parts - 1);
                let body = Body { data: rest.split_to(PIECE_BYTES).freeze(), ..Body::default() };
                uploads.push_back(backup.with_store(move |store| store.write(&writer, name, &body)));
                if uploads.len() == PIECES_AT_ONCE
                    && let Some(oldest) = uploads.pop_front()
                {
                    oldest.await?;
                }
            }
            Ok(())
        };
        let received = save::stream(backup.client, &self.member, None, write, &|_, _| {}).await;
        futures::future::join_all(uploads).await.into_iter().collect::<Result<()>>()?;
        received.map_err(save::flatten_status)?;
        self.revision().await?;
        cluster::warn_of_late_users(backup.client, &self.member).await;
        Ok(Body { data: rest.freeze(), tip: self.recorder.borrow().tip, ..Body::default() })
    }
}

/// Reads the revisions of a snapshot, and writes its last object.
fn complete(store: &Arc<Store>, writer: &Writer, mut snapshot: Snapshot, body: &Body) -> Result<Snapshot> {
    let is_etcd = writer.origin.identity.is_etcd;
    let database =
        Database::open(StoredSnapshot::new(store, writer.folder, snapshot, body.data.clone(), is_etcd)?)?;
    let EtcdState { compact_revision, v2_rows, .. } = EtcdState::read(&database)?;
    let revision = database.newest_revision()?.max(compact_revision).max(Revision(1));
    let least = snapshot.base.revision;
    ensure!(revision >= least, "the member is behind: it has revision {revision}, but {least} is needed");
    snapshot.base =
        Base { revision, compact_revision, unversioned: hash_rows(v2_rows.iter()), ..snapshot.base };
    store.write(writer, Name::Snapshot(snapshot), body).map(|()| snapshot)
}
