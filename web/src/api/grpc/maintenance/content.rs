//! Streams the content that no watch reports to `quorate backup`: lineage, users, alarms, quotas, leases and the v2 tree.

use crate::{
    api_error::ApiError,
    backend::Backend,
    limits::UNCOUNTED_BYTES,
    proto::quoratepb::{ContentRequest, ContentResponse, GrantedLease, V2Row},
    service::{Call, Service},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use quorate_core::types::LeaseId;
use std::{iter, sync::Arc};
use tonic::Status;

/// A lease needs less than 32 bytes.
const LEASES_IN_RESPONSE: usize = UNCOUNTED_BYTES / 32;

fn to_json(numbers: &impl serde::Serialize) -> Bytes {
    serde_json::to_vec(numbers).expect("numbers can always be encoded").into()
}

impl<B: Backend> Service<B> {
    /// All responses come from one view, and are encoded on demand.
    pub(crate) fn content(
        &self,
        request: ContentRequest,
        call: &Call,
    ) -> Result<BoxStream<'static, Result<ContentResponse, Status>>, ApiError> {
        // Learners serve snapshots, and `snapshot save` first asks whether the member is encrypted.
        self.admit(call, request.only_lineage)?;
        self.require_root(call)?;
        let view = self.backend.current();
        view.check_not_diverged()?;
        let index = view.v2_index();
        let empty = move || ContentResponse { index, ..ContentResponse::default() };
        let lineage = to_json(view.lineage());
        let quota_revision = view.quotas().revision();
        let with_users =
            request.with_users || !request.only_lineage && request.known_quota_revision != quota_revision;
        let users = if with_users { quorate_etcd::users_and_alarms(&view) } else { Vec::new() };
        let history = if request.with_history { to_json(view.outline()) } else { Bytes::new() };
        let is_encrypted = self.server.options().is_encrypted;
        let head = iter::once(ContentResponse {
            lineage,
            history,
            is_encrypted,
            quota_revision,
            users_and_alarms: users.into(),
            ..empty()
        });
        if request.only_lineage {
            return Ok(stream::iter(head.map(Ok)).boxed());
        }
        let of_leases = Arc::clone(&view);
        let leases = move |first: i64| {
            let leases = of_leases.leases_from(LeaseId(first)).take(LEASES_IN_RESPONSE);
            let leases = leases.map(|(id, lease)| GrantedLease { id: id.0, ttl: lease.ttl_s }).collect();
            Some(ContentResponse { leases, ..empty() })
        };
        let leases =
            iter::successors(leases(i64::MIN), move |last| leases(last.leases.last()?.id.checked_add(1)?));
        let piece = move |after: Option<&Bytes>| {
            let mut rows = Vec::new();
            let mut bytes = 0;
            for (key, value) in view.v2_rows(after.map(|key| &key[..])) {
                bytes += key.len() + value.len();
                rows.push(V2Row { key, value });
                if bytes >= UNCOUNTED_BYTES {
                    break;
                }
            }
            Some(ContentResponse { rows, ..empty() })
        };
        let first = if index == request.known_index { None } else { piece(None) };
        let pieces = iter::successors(first, move |last| piece(Some(&last.rows.last()?.key)));
        Ok(stream::iter(head.chain(leases).chain(pieces).map(Ok)).boxed())
    }
}
