//! Sets and lists the quotas of prefixes. See [`quorate_core::kv::quota`].

use crate::{
    api_error::ApiError,
    backend::{Backend, Consistency},
    limits::permit::WithPermit,
    proto::quoratepb::{self as pb, ListQuotasResponse, SetQuotaResponse},
    service::{Call, Service},
};
use bytes::Bytes;
use quorate_core::{
    command::Command,
    kv::{
        auth::Caller,
        quota::{PERIOD_MAX_S, Quota, QuotaChange, Rate, Usage},
    },
    machine::View,
    storage::StateReader,
    types::KeyRange,
};

/// The bytes of a quota in a response, besides its prefix.
const LISTED_BYTES: usize = 128;

impl<B: Backend> Service<B> {
    pub(crate) async fn set_quota(
        &self,
        request: pb::Quota,
        call: &Call,
    ) -> Result<SetQuotaResponse, ApiError> {
        self.admit_root(call)?;
        let command = Command::Quota(QuotaChange::Set(quota(request)?));
        if command.feature_level() > self.backend.current().feature_levels().cluster() {
            // Another member may have finalized the upgrade a moment ago.
            self.view(Consistency::Linearizable, call).await?;
        }
        self.replicate(command, 0, call).await?;
        Ok(SetQuotaResponse {})
    }

    pub(crate) async fn list_quotas(&self, call: &Call) -> Result<WithPermit<ListQuotasResponse>, ApiError> {
        self.admit(call, false)?;
        let view = self.view(Consistency::Linearizable, call).await?;
        let caller = call.context.caller;
        view.auth().check_user(caller)?;
        let bytes = listed_bytes(&view);
        self.read_whole(view, bytes, call, move |view| {
            Ok(ListQuotasResponse { quotas: visible(view, caller) })
        })
        .await
    }
}

/// Converts a request.
///
/// # Errors
/// The period is missing, too long, or belongs to no limit.
pub fn quota(request: pb::Quota) -> Result<Quota, ApiError> {
    let pb::Quota { prefix, max_bytes, max_keys, max_written_bytes, period_seconds } = request;
    let written = match (max_written_bytes, period_seconds) {
        (None, 0) => None,
        (Some(bytes), period_s @ 1..=PERIOD_MAX_S) => Some(Rate { bytes, period_s }),
        _ => return Err(ApiError::BadQuotaPeriod),
    };
    // A slice would keep the buffer of the connection in memory.
    Ok(Quota { prefix: Bytes::copy_from_slice(&prefix), bytes: max_bytes, keys: max_keys, written })
}

/// About the size of [`visible`] for root.
pub(crate) fn listed_bytes<R: StateReader>(view: &View<R>) -> u64 {
    view.quotas().iter().map(|quota| (LISTED_BYTES + quota.prefix.len()) as u64).sum()
}

/// The quotas whose keys all belong to the caller. The size of any other would tell about the keys of other users.
pub(crate) fn visible<R: StateReader>(view: &View<R>, caller: Caller) -> Vec<pb::QuotaUsage> {
    let caller = if let Caller::OldToken(user) = caller { Caller::User(user) } else { caller };
    let is_own = |usage: &Usage<'_>| {
        let interval = usage.quota.interval();
        let zero = || Bytes::from_static(b"\0");
        let range = KeyRange { key: interval.start.max(zero()), end: interval.end.unwrap_or_else(zero) };
        view.auth().check_read(caller, &range).or_else(|_| view.auth().check_write(caller, &range)).is_ok()
    };
    view.quota_usage().filter(is_own).map(listed).collect()
}

fn listed(Usage { quota, size, written }: Usage<'_>) -> pb::QuotaUsage {
    let quota = pb::Quota {
        prefix: quota.prefix.clone(),
        max_bytes: quota.bytes,
        max_keys: quota.keys,
        max_written_bytes: quota.written.map(|rate| rate.bytes),
        period_seconds: quota.written.map_or(0, |rate| rate.period_s),
    };
    pb::QuotaUsage { quota: Some(quota), bytes: size.bytes, keys: size.keys, written_bytes: written }
}
