//! The health protocol of gRPC: a member that responds is healthy. As in etcd, learners reject these calls,
//! so that load balancers skip them. So does a member without a leader, if the call has `hasleader`.

use crate::{
    api_error::ApiError,
    proto::health::{
        HealthCheckRequest, HealthCheckResponse, HealthListResponse, health_check_response::ServingStatus,
    },
};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tonic::Status;

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

/// The only known service is "", which stands for the member.
pub(super) fn check(request: &HealthCheckRequest) -> Result<HealthCheckResponse, ApiError> {
    match request.service.as_str() {
        "" => Ok(response(ServingStatus::Serving)),
        _ => Err(ApiError::UnknownHealthService),
    }
}

/// Streams one status and then nothing, because it never changes while the member runs.
pub(super) fn watch(request: &HealthCheckRequest) -> BoxStream<'static, Result<HealthCheckResponse, Status>> {
    let status = match request.service.as_str() {
        "" => ServingStatus::Serving,
        _ => ServingStatus::ServiceUnknown,
    };
    stream::iter([Ok(response(status))]).chain(stream::pending()).boxed()
}

pub(super) fn list() -> HealthListResponse {
    HealthListResponse { statuses: [(String::new(), response(ServingStatus::Serving))].into() }
}
