//! Cross-origin resource sharing: the headers that tell a browser whether `--cors` allows a page.

use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HeaderMap,
    HeaderValue, ORIGIN, USER_AGENT,
};
use quorate_options::Cors;

/// Whether the operator has listed this origin. `*` lists none.
pub(crate) fn is_listed(origin: &HeaderValue, cors: &Cors) -> bool {
    matches!(cors, Cors::Only(origins) if origin.to_str().is_ok_and(|origin| origins.contains(origin)))
}

/// Value of `Access-Control-Allow-Origin` for a request.
pub(crate) fn allowed_origin(headers: &HeaderMap, cors: &Cors) -> Option<HeaderValue> {
    let origin = headers.get(ORIGIN);
    match cors {
        // Other programs get the same headers as from etcd.
        Cors::SameOrigin if origin.is_some() || is_browser(headers) => None,
        Cors::SameOrigin | Cors::Any => Some(HeaderValue::from_static("*")),
        Cors::Only(_) => origin.filter(|origin| is_listed(origin, cors)).cloned(),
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
