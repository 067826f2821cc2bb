//! Maintenance: streams a snapshot of this member as a file (see [`quorate_core::backup`]).

use crate::{
    api_error::ApiError,
    backend::Backend,
    limits::permit::ResponsePermit,
    proto::etcdserverpb::SnapshotResponse,
    service::{Call, Service},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use quorate_core::{
    backup::{BackupWalk, Versions},
    command::RequestError,
    limit::Limit,
    mvcc::View,
};
use sha2::{Digest as _, Sha256};
use std::{sync::Arc, time::Instant};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tonic::Status;

/// Bytes of the file that are read from the state store at once.
pub(crate) const PIECE_BYTES: usize = 256 << 10;
/// Bytes of the file in one message, as in etcd.
const BLOB_BYTES: usize = 32 << 10;

/// The file in order, then the SHA-256 of its contents.
pub(crate) type SnapshotResponses = BoxStream<'static, Result<SnapshotResponse, Status>>;

impl<B: Backend> Service<B> {
    /// A snapshot of this member's current state. Learners serve it, too. Later changes are not included.
    pub(crate) async fn snapshot(&self, call: &Call) -> Result<SnapshotResponses, ApiError> {
        self.admit(call, true)?;
        self.require_root(call)?;
        let permit =
            self.server.limits().try_snapshot().ok_or(RequestError::TooManyRequests(Limit::Snapshots))?;
        let view = self.backend.current();
        view.check_not_diverged()?;
        let own = &self.server.options().versions;
        let versions = call
            .etcd_release
            .as_deref()
            .and_then(|release| Versions::of_release(str::from_utf8(release).ok()?));
        let versions = versions
            .unwrap_or_else(|| Versions { cluster: own.cluster.clone(), storage: own.storage.clone() });
        // This reads the whole index, so it runs on a blocking thread.
        let begin = move |view: &View<B::Reader>| Ok(BackupWalk::begin(view, versions));
        let walk = self.read(Arc::clone(&view), u64::MAX, call, begin).await?;
        let sender = SnapshotSender {
            service: self.clone(),
            call: call.clone(),
            view,
            remaining: walk.bytes(),
            walk: Some(walk),
            piece: Bytes::new(),
            permit: ResponsePermit::default(),
            digest: Some(Sha256::new()),
            stopping: self.server.stopping(),
            begun: Instant::now(),
            _snapshot_permit: permit,
        };
        Ok(stream::unfold(Some(sender), SnapshotSender::next).boxed())
    }
}

/// A snapshot that is being sent. One piece of the file is in memory.
struct SnapshotSender<B: Backend> {
    service: Service<B>,
    call: Call,
    view: Arc<View<B::Reader>>,
    /// `None` once a piece could not be read, which ends the stream.
    walk: Option<BackupWalk>,
    /// The part of the current piece that is not yet sent.
    piece: Bytes,
    /// Permit of the current piece.
    permit: ResponsePermit,
    /// Bytes of the file that are not yet sent.
    remaining: u64,
    /// Digest of the sent bytes; `None` once it was sent itself.
    digest: Option<Sha256>,
    /// Whether the process is stopping.
    stopping: watch::Receiver<bool>,
    begun: Instant,
    _snapshot_permit: OwnedSemaphorePermit,
}

impl<B: Backend> SnapshotSender<B> {
    async fn next(this: Option<Self>) -> Option<(Result<SnapshotResponse, Status>, Option<Self>)> {
        let mut this = this?;
        match this.message().await {
            Ok(message) => message.map(|message| (Ok(message), Some(this))),
            Err(error) => Some((Err(error.into()), None)),
        }
    }

    async fn message(&mut self) -> Result<Option<SnapshotResponse>, ApiError> {
        if *self.stopping.borrow() {
            return Err(RequestError::Stopped.into());
        }
        let Some(digest) = &mut self.digest else { return Ok(None) };
        let blob = if self.remaining > 0 {
            if self.piece.is_empty() {
                self.piece =
                    read(&self.service, &self.call, &self.view, &mut self.walk, &mut self.permit).await?;
            }
            let blob = self.piece.split_to(self.piece.len().min(BLOB_BYTES));
            digest.update(&blob);
            self.remaining -= blob.len() as u64;
            self.permit.attach(blob)
        } else {
            let digest = self.digest.take().map(Sha256::finalize).unwrap_or_default();
            let seconds = self.begun.elapsed().as_secs_f64();
            self.service.server.metrics().durations.snapshots.observe(seconds);
            Bytes::copy_from_slice(&digest)
        };
        let version = self.service.server.options().versions.storage.clone();
        Ok(Some(SnapshotResponse { header: None, remaining_bytes: self.remaining, blob, version }))
    }
}

/// Reads the next piece. There are so few snapshots at once that they need not wait for memory.
async fn read<B: Backend>(
    service: &Service<B>,
    call: &Call,
    view: &Arc<View<B::Reader>>,
    walk: &mut Option<BackupWalk>,
    permit: &mut ResponsePermit,
) -> Result<Bytes, ApiError> {
    *permit = ResponsePermit::default();
    let mut ahead = walk.take().ok_or(RequestError::StorageFailed)?;
    let advance = move |view: &View<B::Reader>| ahead.advance(view, PIECE_BYTES).map(|piece| (ahead, piece));
    let (ahead, piece) = service.read(Arc::clone(view), u64::MAX, call, advance).await?;
    *walk = Some(ahead);
    *permit = service.server.limits().count_response(call.connection.as_ref(), piece.len());
    Ok(piece.into())
}
