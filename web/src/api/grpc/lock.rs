//! Lock: named locks that belong to leases.

use crate::{
    api::grpc::lock_queue::lease,
    api_error::ApiError,
    backend::Backend,
    proto::{
        etcdserverpb::DeleteRangeRequest,
        v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
    },
    service::{Call, Service},
};
use quorate_core::kv::lock_queue::Acquisition;

impl<B: Backend> Service<B> {
    /// Returns once the caller holds the lock, which lasts until the key in the response is deleted. Several
    /// calls with the same lease share the lock.
    pub(crate) async fn lock(&self, request: LockRequest, call: &Call) -> Result<LockResponse, ApiError> {
        self.admit(call, false)?;
        let acquisition = Acquisition { name: request.name, lease: lease(request.lease), value: None };
        let ownership = self
            .acquire(acquisition, call)
            .await
            .map_err(ApiError::relayed)?
            .ok_or(ApiError::SessionExpired)?;
        Ok(LockResponse { header: self.header(ownership.owned_at), key: ownership.queue_key.key })
    }

    pub(crate) async fn unlock(
        &self,
        request: UnlockRequest,
        call: &Call,
    ) -> Result<UnlockResponse, ApiError> {
        self.admit(call, false)?;
        let request = DeleteRangeRequest { key: request.key, ..Default::default() };
        let deleted = self.delete_range(request, call).await.map_err(ApiError::relayed)?;
        Ok(UnlockResponse { header: self.header(deleted.revision()) })
    }
}
