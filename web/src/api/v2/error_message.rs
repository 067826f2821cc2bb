//! Responses of `/v2/auth` and `/v2/members`. Their errors are a status with a message.

use crate::{
    api::v2::calls,
    api_error::ApiError,
    backend::Backend,
    service::{Call, Service},
};
use actix_web::{
    HttpResponse,
    http::{StatusCode, header::ContentType},
};
use quorate_core::{command::RequestError, v2::AuthError};

/// An error as its HTTP status and the text for the client.
pub(super) struct ErrorMessage(pub StatusCode, pub String);

impl ErrorMessage {
    pub fn bad_request(text: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, text.into())
    }
}

impl From<ApiError> for ErrorMessage {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Request(RequestError::PeerUrlExists) => {
                Self(StatusCode::CONFLICT, "membership: peerURL exists".into())
            }
            ApiError::BadMemberUrls | ApiError::UnixPeerUrl | ApiError::BadJson(_) => {
                Self::bad_request(error.reply().text)
            }
            _ => Self(StatusCode::INTERNAL_SERVER_ERROR, error.reply().text.into()),
        }
    }
}

impl From<AuthError> for ErrorMessage {
    fn from(error: AuthError) -> Self {
        Self(
            StatusCode::from_u16(error.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            error.to_string(),
        )
    }
}

/// As [`respond`], after noting the outcome in the record of the call.
pub(super) fn respond_audited<B: Backend>(
    service: &Service<B>,
    call: &Call,
    served: Result<HttpResponse, ErrorMessage>,
) -> HttpResponse {
    calls::end(call, served.as_ref().map_err(|ErrorMessage(status, text)| (status.as_u16(), &text[..])));
    respond(service, served)
}

/// Adds the id of the cluster to the headers.
pub(super) fn respond<B: Backend>(
    service: &Service<B>,
    served: Result<HttpResponse, ErrorMessage>,
) -> HttpResponse {
    let mut response = served.unwrap_or_else(|ErrorMessage(status, message)| {
        HttpResponse::build(status)
            .content_type(ContentType::json())
            .body(serde_json::json!({ "message": message }).to_string())
    });
    let cluster = service.backend.status().cluster.to_string();
    let cluster = cluster.parse().expect("a number is a valid header");
    response.headers_mut().insert("x-etcd-cluster-id".parse().expect("a valid name"), cluster);
    response
}
