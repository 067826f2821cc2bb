//! Maintenance: streams a snapshot of this member as a file (see [`quorate_etcd`]).

use crate::{
    api_error::ApiError,
    backend::Backend,
    limits::permit::ResponsePermit,
    proto::etcdserverpb::SnapshotResponse,
    server_context::Stopping,
    service::{Call, Service},
};
use aws_lc_rs::digest::{self, SHA256};
use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use quorate_core::knob;
use quorate_core::{
    command::{RequestError, limit::Limit},
    machine::View,
};
use quorate_etcd::{BackupWalk, Versions};
use std::{sync::Arc, time::Instant};
use tokio::sync::OwnedSemaphorePermit;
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
            walk: Some((walk, digest::Context::new(&SHA256))),
            piece: Bytes::new(),
            permit: ResponsePermit::default(),
            stopping: self.server.stopping(),
            begun: Instant::now(),
            _snapshot_permit: permit,
        };
        Ok(stream::try_unfold(sender, SnapshotSender::next).err_into().boxed())
    }
}

/// A snapshot that is being sent. One piece of the file is in memory.
struct SnapshotSender<B: Backend> {
    service: Service<B>,
    call: Call,
    view: Arc<View<B::Reader>>,
    /// With the digest of the pieces so far. `None` at the end of the stream.
    walk: Option<(BackupWalk, digest::Context)>,
    /// The part of the current piece that is not yet sent.
    piece: Bytes,
    /// Permit of the current piece.
    permit: ResponsePermit,
    /// Bytes of the file that are not yet sent.
    remaining: u64,
    stopping: Stopping,
    begun: Instant,
    _snapshot_permit: OwnedSemaphorePermit,
}

impl<B: Backend> SnapshotSender<B> {
    async fn next(mut self) -> Result<Option<(SnapshotResponse, Self)>, ApiError> {
        if self.stopping.has_begun() {
            return Err(RequestError::Stopped.into());
        }
        let blob = if self.remaining > 0 {
            if self.piece.is_empty() {
                self.read_piece().await?;
            }
            let blob = self.piece.split_to(self.piece.len().min(knob!(BLOB_BYTES, 3_000)));
            self.remaining -= blob.len() as u64;
            self.permit.attach(blob)
        } else {
            let Some((_, digest)) = self.walk.take() else { return Ok(None) };
            let seconds = self.begun.elapsed().as_secs_f64();
            self.service.server.metrics().durations.snapshots.observe(seconds);
            Bytes::copy_from_slice(digest.finish().as_ref())
        };
        let version = self.service.server.options().versions.storage.clone();
        Ok(Some((SnapshotResponse { header: None, remaining_bytes: self.remaining, blob, version }, self)))
    }

    /// There are so few snapshots at once that they need not wait for memory.
    async fn read_piece(&mut self) -> Result<(), ApiError> {
        self.permit = ResponsePermit::default();
        let (mut walk, mut digest) = self.walk.take().ok_or(RequestError::StorageFailed)?;
        let advance = move |view: &View<B::Reader>| {
            let piece = walk.advance(view, knob!(PIECE_BYTES, 8 << 10))?;
            digest.update(&piece);
            Ok((Some((walk, digest)), Bytes::from(piece)))
        };
        (self.walk, self.piece) =
            self.service.read(Arc::clone(&self.view), u64::MAX, &self.call, advance).await?;
        let limits = self.service.server.limits();
        self.permit = limits.count_response(self.call.connection.as_ref(), self.piece.len()).of_snapshot();
        Ok(())
    }
}
