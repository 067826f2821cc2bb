//! Streams the v2 tree to `quorate backup`. No watch reports all changes of this tree.

use crate::{
    api_error::ApiError,
    backend::Backend,
    limits::UNCOUNTED_BYTES,
    proto::quoratepb::{V2Row, V2RowsRequest, V2RowsResponse},
    service::{Call, Service},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::Status;

impl<B: Backend> Service<B> {
    /// The last response has no rows. At most two responses are in memory.
    pub(crate) fn v2_rows(
        &self,
        request: V2RowsRequest,
        call: &Call,
    ) -> Result<BoxStream<'static, Result<V2RowsResponse, Status>>, ApiError> {
        self.admit_root(call)?;
        let view = self.backend.current();
        view.check_not_diverged()?;
        let index = view.v2_index();
        if index == request.known_index {
            return Ok(stream::empty().boxed());
        }
        let piece = move |after: Option<&Bytes>| {
            let (mut rows, mut bytes) = (Vec::new(), 0);
            for (key, value) in view.v2_rows(after.map(|key| &key[..])) {
                bytes += key.len() + value.len();
                rows.push(V2Row { key, value });
                if bytes >= UNCOUNTED_BYTES {
                    break;
                }
            }
            Some(V2RowsResponse { index, rows })
        };
        let pieces = std::iter::successors(piece(None), move |last| piece(Some(&last.rows.last()?.key)));
        Ok(stream::iter(pieces.map(Ok)).boxed())
    }
}
