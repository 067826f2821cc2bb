//! Recognises requests that a page of another site has made a browser send (cross-site request forgery).
//! A browser sends some of them without asking the server first, so the server must reject them itself.

use crate::{Cors, api::http::cors::is_listed};
use actix_web::http::header::{HOST, HeaderMap, HeaderValue, ORIGIN};

/// Whether the request comes from a page of another origin, and `--cors` does not list that origin. `*` lists
/// none. Few programs send one of the headers that tell this.
pub(crate) fn is_unlisted(headers: &HeaderMap, cors: &Cors) -> bool {
    let origin = headers.get(ORIGIN);
    // Browsers send the first header only to loopback and over TLS. It also holds behind a proxy.
    let is_foreign = match headers.get("sec-fetch-site") {
        Some(site) => site != "same-origin" && site != "none",
        None => origin.is_some_and(|origin| !is_same_origin(origin, headers.get(HOST))),
    };
    is_foreign && !origin.is_some_and(|origin| is_listed(origin, cors))
}

/// Whether a page was loaded from this endpoint (RFC 6454: scheme, host and port).
fn is_same_origin(origin: &HeaderValue, host: Option<&HeaderValue>) -> bool {
    let named = origin.to_str().ok().and_then(|origin| origin.split_once("://")).map(|(_, named)| named);
    named.zip(host).is_some_and(|(named, host)| host.as_bytes().eq_ignore_ascii_case(named.as_bytes()))
}
