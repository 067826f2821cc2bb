//! Health checks: `/health`, `/livez` and `/readyz`.

use crate::{
    api::http::{plain_text::text, query::parameters},
    api_error::ApiError,
    backend::{Backend, Consistency, Context},
    service::Service,
};
use actix_web::{
    HttpRequest, HttpResponse,
    http::{StatusCode, header::ContentType},
};
use bytes::Bytes;
use quorate_core::{
    command::{AlarmKind, Range, RequestError},
    types::{KeyRange, timeline::Timeline},
};
use serde_json::json;
use std::fmt::Write as _;

/// Returns the values of a query parameter in order.
fn parameter(request: &HttpRequest, name: &str) -> Vec<String> {
    let named = parameters(request.query_string().as_bytes(), std::slice::from_ref(&name));
    named.map(|(_, value)| String::from_utf8_lossy(&value).into_owned()).collect()
}

/// As in etcd, the response is JSON with the content type of plain text.
pub(super) async fn health<B: Backend>(service: Service<B>, request: HttpRequest) -> HttpResponse {
    let excluded = parameter(&request, "exclude");
    let serializable = parameter(&request, "serializable").iter().any(|value| value == "true");
    match unhealthy(&service, &excluded, serializable).await {
        None => {
            service.server.metrics().counters.health_success.inc();
            HttpResponse::Ok().content_type(ContentType::plaintext()).body(r#"{"health":"true","reason":""}"#)
        }
        Some(reason) => {
            service.server.metrics().counters.health_failure.inc();
            let mut body = json!({ "health": "false", "reason": reason });
            // Probes compare the reason with etcd's, so this has a field of its own.
            if let Some(fork) = describe_fork(&service) {
                body["fork"] = fork.into();
            }
            // Go's HTTP library adds a newline to errors.
            HttpResponse::ServiceUnavailable()
                .content_type(ContentType::plaintext())
                .body(format!("{body}\n"))
        }
    }
}

/// The place of the newer data, if this member knows that a side has gone back in time.
fn describe_fork<B: Backend>(service: &Service<B>) -> Option<String> {
    let loss = service.backend.current().loss().map(|loss| loss.describe(|member| member));
    loss.or_else(|| service.backend.status().raft.fork.map(|fork| fork.to_string()))
}

/// Returns the first problem: an alarm, a missing leader, or a failed read.
async fn unhealthy<B: Backend>(
    service: &Service<B>,
    excluded: &[String],
    serializable: bool,
) -> Option<String> {
    let alarm = service
        .backend
        .current()
        .alarms()
        .iter()
        .map(|alarm| alarm.kind.etcd_name())
        .find(|name| !excluded.iter().any(|e| e == name));
    if let Some(alarm) = alarm {
        return Some(format!("ALARM {alarm}"));
    }
    if !serializable && service.backend.status().raft.leader.is_none() {
        return Some("RAFT NO LEADER".into());
    }
    let consistency = if serializable { Consistency::Serializable } else { Consistency::Linearizable };
    read(service, consistency).await.err().map(|error| format!("RANGE ERROR:{}", error_text(error)))
}

/// Reads the first key of the store.
async fn read<B: Backend>(service: &Service<B>, consistency: Consistency) -> Result<(), RequestError> {
    let context = Context::internal(None);
    let first = KeyRange { key: Bytes::from_static(b"\0"), end: Bytes::from_static(b"\0") };
    let range = Range { range: first, limit: 1, keys_only: true, ..Range::default() };
    let view = service.backend.view(consistency, context, &mut Timeline::default()).await;
    view.and_then(|view| view.range(&range)).map(drop)
}

fn error_text(error: RequestError) -> String {
    ApiError::from(error).reply().text.into_owned()
}

/// A check of `/livez` or `/readyz`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Check {
    /// Succeeds also while the member replaces a diverged state, because a restart would only delay that.
    Alive,
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

/// Checks of `/livez`: should the process keep running?
pub(super) const LIVE: &[Check] = &[Check::Alive];
/// Checks of `/readyz`: should clients be sent to this member?
pub(super) const READY: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    pub const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::Alive | Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run<B: Backend>(self, service: &Service<B>) -> Result<(), String> {
        match self {
            Self::Alive => match read(service, Consistency::Serializable).await {
                Err(RequestError::Diverged) => Ok(()),
                result => result.map_err(error_text),
            },
            Self::DataCorruption => {
                let corrupt = service
                    .backend
                    .current()
                    .alarms()
                    .iter()
                    .any(|alarm| alarm.kind.public() == AlarmKind::Corrupt);
                if corrupt { Err("alarm activated: CORRUPT".into()) } else { Ok(()) }
            }
            Self::SerializableRead => read(service, Consistency::Serializable).await.map_err(error_text),
            Self::LinearizableRead => read(service, Consistency::Linearizable).await.map_err(error_text),
            Self::NonLearner => {
                if service.backend.status().raft.is_learner {
                    Err("member is a learner".into())
                } else {
                    Ok(())
                }
            }
        }
    }
}

/// Runs the checks of an endpoint except for excluded ones. The response lists the results if a check failed
/// or the client asks for `verbose`.
pub(super) async fn run_checks<B: Backend>(
    service: Service<B>,
    request: HttpRequest,
    probe: &'static str,
    checks: &'static [Check],
) -> HttpResponse {
    let excluded = parameter(&request, "exclude");
    let verbose = parameter(&request, "verbose").iter().any(|value| value != "false");
    let mut lines = String::new();
    let mut failed = false;
    for check in checks {
        let name = check.name();
        // Writing to a string cannot fail.
        let _ = if excluded.iter().any(|excluded| excluded == name) {
            writeln!(lines, "[+]{name} excluded: ok")
        } else {
            let result = check.run(&service).await;
            let counters = &service.server.metrics().counters;
            let status = if result.is_ok() { "success" } else { "error" };
            counters.checks.get_or_create(&[("name", name), ("type", probe)]).set(result.is_ok().into());
            counters
                .checks_by_status
                .get_or_create(&[("name", name), ("status", status), ("type", probe)])
                .inc();
            match result {
                Ok(()) => writeln!(lines, "[+]{name} ok"),
                Err(reason) => {
                    failed = true;
                    writeln!(lines, "[-]{name} failed: {reason}")
                }
            }
        };
    }
    match (failed, verbose) {
        // Go's HTTP library adds a newline to errors.
        (true, _) => text(StatusCode::SERVICE_UNAVAILABLE, lines + "\n"),
        (false, true) => text(StatusCode::OK, lines + "ok\n"),
        (false, false) => text(StatusCode::OK, "ok\n"),
    }
}
