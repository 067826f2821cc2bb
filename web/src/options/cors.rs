//! Cross-origin resource sharing: the web origins that may call this endpoint (`--cors`), and the headers for
//! browsers.

use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HeaderMap,
    HeaderValue, ORIGIN, USER_AGENT,
};
use std::collections::BTreeSet;

/// Allowed origins.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Cors {
    /// Only the pages of the member itself.
    #[default]
    SameOrigin,
    /// `*`: pages of all sites, but no changes or WebSockets with the browser's certificate.
    Any,
    /// The member's own pages, and these exact values of the header `Origin`.
    Only(BTreeSet<String>),
}

impl Cors {
    /// Whether the operator has listed this origin. `*` lists none.
    pub(crate) fn lists(&self, origin: &HeaderValue) -> bool {
        matches!(self, Self::Only(origins) if origin.to_str().is_ok_and(|origin| origins.contains(origin)))
    }

    /// Value of `Access-Control-Allow-Origin` for a request.
    pub(crate) fn allowed(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN);
        match self {
            // Other programs get the same headers as from etcd.
            Self::SameOrigin if origin.is_some() || is_browser(headers) => None,
            Self::SameOrigin | Self::Any => Some(HeaderValue::from_static("*")),
            Self::Only(_) => origin.filter(|origin| self.lists(origin)).cloned(),
        }
    }
}

/// A page can change this header, except for a WebSocket.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

pub(crate) fn add_headers(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"));
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(
        ACCESS_CONTROL_ALLOW_HEADERS,
        HeaderValue::from_static("accept, content-type, authorization"),
    );
}
