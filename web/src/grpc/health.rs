//! The health protocol of gRPC: a member that responds is healthy. As in etcd, learners reject these calls,
//! so that load balancers skip them.

use crate::{
    api_error::ApiError,
    backend::Backend,
    proto::health::{
        HealthCheckRequest, HealthCheckResponse, HealthListResponse, health_check_response::ServingStatus,
    },
    service::Service,
};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::Status;

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

impl<B: Backend> Service<B> {
    /// The only known service is "", which stands for the member.
    pub(super) fn check_health(&self, request: &HealthCheckRequest) -> Result<HealthCheckResponse, ApiError> {
        self.admit_probe()?;
        match request.service.as_str() {
            "" => Ok(response(ServingStatus::Serving)),
            _ => Err(ApiError::UnknownHealthService),
        }
    }

    /// Streams one status and then nothing, because it never changes while the member runs.
    pub(super) fn watch_health(
        &self,
        request: &HealthCheckRequest,
    ) -> Result<BoxStream<'static, Result<HealthCheckResponse, Status>>, ApiError> {
        self.admit_probe()?;
        let status = match request.service.as_str() {
            "" => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        };
        Ok(stream::iter([Ok(response(status))]).chain(stream::pending()).boxed())
    }

    pub(super) fn list_health(&self) -> Result<HealthListResponse, ApiError> {
        self.admit_probe()?;
        Ok(HealthListResponse { statuses: [(String::new(), response(ServingStatus::Serving))].into() })
    }

    fn admit_probe(&self) -> Result<(), ApiError> {
        if self.backend.status().raft.is_learner { Err(ApiError::NotSupportedForLearner) } else { Ok(()) }
    }
}
