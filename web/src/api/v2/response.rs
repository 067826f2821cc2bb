//! Responses in etcd's JSON: one line, with etcd's order of fields.

use crate::{api_error::ApiError, backend::Status, observe::observations::json::unix_ms};
use actix_web::{
    HttpResponse, HttpResponseBuilder,
    http::{
        StatusCode,
        header::{ContentType, HeaderName},
    },
};
use bytes::Bytes;
use quorate_core::{
    command::RequestError,
    types::WallMs,
    v2::{Action, Error, ErrorCode, Event, Listing, NodeImage},
};
use serde::Serialize;
use std::{borrow::Cow, time::SystemTime};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

const X_ETCD_CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const X_ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const X_RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const X_RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// Values for the headers of a response.
#[derive(Debug)]
pub(super) struct Headers {
    cluster: String,
    index: u64,
    raft_index: u64,
    raft_term: u64,
}

impl Headers {
    /// `index`: index of the tree in the response.
    pub(super) fn new(status: &Status, index: u64) -> Self {
        let raft = &status.raft;
        Self {
            cluster: status.cluster.to_string(),
            index,
            raft_index: raft.committed.0,
            raft_term: raft.term.0,
        }
    }

    fn begin(&self, status: StatusCode) -> HttpResponseBuilder {
        let mut response = HttpResponse::build(status);
        response.content_type(ContentType::json());
        response.insert_header((X_ETCD_CLUSTER_ID, self.cluster.as_str()));
        response.insert_header((X_ETCD_INDEX, self.index));
        response
    }

    /// Begins a successful response.
    pub(super) fn response(&self, status: StatusCode) -> HttpResponseBuilder {
        let mut response = self.begin(status);
        response.insert_header((X_RAFT_INDEX, self.raft_index));
        response.insert_header((X_RAFT_TERM, self.raft_term));
        response
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ErrorJson<'a> {
    error_code: u16,
    message: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cause: &'a str,
    index: u64,
}

/// An action with its node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventJson<'a> {
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<Node<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prev_node: Option<Node<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Node<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "is_default")]
    dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    ttl: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<Node<'a>>,
    #[serde(skip_serializing_if = "is_default")]
    modified_index: u64,
    #[serde(skip_serializing_if = "is_default")]
    created_index: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl<'a> Node<'a> {
    fn of(image: &'a NodeImage, nodes: Vec<Self>, at: WallMs) -> Self {
        Self {
            key: image.path.as_str(),
            value: image.value.as_deref().map(String::from_utf8_lossy),
            dir: image.is_directory,
            expiration: image.expires.and_then(rfc3339),
            ttl: image.ttl_s(at),
            nodes,
            modified_index: image.modified,
            created_index: image.created,
        }
    }

    fn listed(listing: &'a Listing, at: WallMs) -> Self {
        let nodes = listing.children.iter().flatten().map(|child| Self::listed(child, at)).collect();
        Self::of(&listing.node, nodes, at)
    }
}

impl<'a> EventJson<'a> {
    pub(super) fn event(event: &'a Event) -> Self {
        let node = |image: &'a NodeImage| Node::of(image, Vec::new(), event.at);
        Self {
            action: event.action.name(),
            node: Some(node(&event.node)),
            prev_node: event.previous.as_ref().map(node),
        }
    }

    pub(super) const fn action(action: Action) -> Self {
        Self { action: action.name(), node: None, prev_node: None }
    }

    pub(super) fn line(&self) -> Bytes {
        line(self)
    }
}

/// Encodes one line of JSON and escapes the same characters as Go, so that clients can compare bytes with
/// etcd's.
pub(super) fn line<T: Serialize>(value: &T) -> Bytes {
    let mut json = serde_json::to_string(value).expect("strings and numbers can always be encoded");
    // All escaped characters begin with one of these bytes, and most responses have none. Testing every byte
    // is faster than stopping at the first match, because the compiler vectorises it.
    if !json.bytes().fold(false, |found, byte| found | matches!(byte, b'&' | b'<' | b'>' | 0xE2 | 0xEF)) {
        json.push('\n');
        return json.into();
    }
    let mut line = String::with_capacity(json.len() + 1);
    for character in json.chars() {
        match character {
            '&' | '<' | '>' | '\u{2028}' | '\u{2029}' | char::REPLACEMENT_CHARACTER => {
                line += &format!("\\u{:04x}", u32::from(character))
            }
            _ => line.push(character),
        }
    }
    line.push('\n');
    line.into()
}

/// A response without an index in its headers.
pub(super) fn json<T: Serialize>(status: StatusCode, value: &T) -> HttpResponse {
    HttpResponse::build(status).content_type(ContentType::json()).body(line(value))
}

/// RFC 3339 in UTC, with as many fractional digits as needed.
pub(super) fn rfc3339(at: WallMs) -> Option<String> {
    let date = OffsetDateTime::from_unix_timestamp_nanos(i128::from(at.0) * 1_000_000).ok()?;
    date.format(&Rfc3339).ok()
}

/// Milliseconds since 1970.
pub(super) fn wall_ms(at: SystemTime) -> WallMs {
    WallMs(unix_ms(at))
}

/// Converts an error that is not about the tree.
pub(super) fn from_api_error(error: ApiError) -> Error {
    let code = if matches!(error, ApiError::Request(RequestError::RequestTooLarge)) {
        ErrorCode::InvalidForm
    } else {
        ErrorCode::RaftInternal
    };
    Error::of_request(code, error.reply().text.into_owned())
}

pub(super) fn error(status: &Status, error: &Error) -> HttpResponse {
    let head = Headers::new(status, error.index);
    let http = StatusCode::from_u16(error.code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let body = ErrorJson {
        error_code: error.code.number(),
        message: error.code.message(),
        cause: &error.cause,
        index: error.index,
    };
    head.begin(http).body(line(&body))
}

pub(super) fn listing(listing: &Listing, at: WallMs) -> Bytes {
    EventJson { action: Action::Get.name(), node: Some(Node::listed(listing, at)), prev_node: None }.line()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_no_superfluous_digits() {
        for (ms, expected) in [
            (1_795_328_682_239, "2026-11-22T06:24:42.239Z"),
            (1_795_328_682_200, "2026-11-22T06:24:42.2Z"),
            (1_795_328_682_000, "2026-11-22T06:24:42Z"),
            (253_402_300_799_000, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(rfc3339(WallMs(ms)).as_deref(), Some(expected));
        }
    }
}
