//! The JSON gateway, and helpers for HTTP/1.1. The v2 API and the endpoints for operators also use these
//! helpers.

pub(crate) mod cors;
pub(crate) mod cross_origin;
pub(crate) mod gateway;
pub(crate) mod gzip;
pub(crate) mod middleware;
pub(crate) mod plain_text;
pub(crate) mod query;
pub(crate) mod request_body;
pub(crate) mod response_body;
pub(crate) mod websocket;
