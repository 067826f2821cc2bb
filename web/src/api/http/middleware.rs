//! Middleware of every HTTP/1 request: checks the host name, adds the CORS headers, and adapts responses for
//! clients of HTTP/1.0.

use crate::{
    Cors, Hosts,
    api::http::{cors, cross_origin, gateway::error_response, plain_text::text},
    api_error::ApiError,
    limits::connection::Connection,
    options::Options,
};
use actix_web::{
    Error, HttpResponse,
    body::{BodySize, BoxBody, MessageBody},
    dev::{Service, ServiceRequest, ServiceResponse},
    http::{
        ConnectionType, Method, StatusCode, Version,
        header::{ACCEPT_LANGUAGE, HOST, ORIGIN},
    },
};
use bytes::Bytes;
use quorate_core::command::RequestError;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

/// A body whose connection is not idle, even if it is that of a quiet watch.
#[derive(Debug)]
pub struct OpenBody {
    body: BoxBody,
    _open_call: Option<Arc<()>>,
}

impl MessageBody for OpenBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        Pin::new(&mut self.body).poll_next(context)
    }
}

/// Passes requests to `service`, except for `OPTIONS`, for requests with a host name that is not allowed,
/// and for forged requests.
///
/// # Errors
/// Only those of `service`. A rejection is a response.
pub fn handle_http<B, S>(
    options: &Options,
    request: ServiceRequest,
    service: &S,
) -> impl Future<Output = Result<ServiceResponse<OpenBody>, Error>> + use<B, S>
where
    B: MessageBody + 'static,
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error>,
{
    let open_call = request.conn_data::<Connection>().map(Connection::open_call);
    let host = host_name(&request);
    let skips_host_check = request.conn_data::<Connection>().is_some_and(|of| of.origin().skips_host_check);
    let is_early = request.conn_data::<Connection>().is_some_and(|of| of.origin().is_early);
    let (allowed, result) = if skips_host_check || allows_host(options, &request, host) {
        let allowed = cors::allowed_origin(request.headers(), &options.cors);
        let result = if request.method() == Method::OPTIONS {
            Err((request, HttpResponse::Ok().finish()))
        } else if is_forged(options, &request) {
            Err((request, error_response(&ApiError::CrossOrigin)))
        } else if is_early
            && !matches!(request.path(), "/" | "/console")
            && !request.path().starts_with("/console/")
        {
            Err((request, error_response(&ApiError::from(RequestError::NoLeader))))
        } else {
            Ok(service.call(request))
        };
        (allowed, result)
    } else {
        let rejection = misdirected(host);
        (None, Err((request, rejection)))
    };
    async move {
        let mut response = match result {
            Ok(responding) => responding.await?.map_into_boxed_body(),
            Err((request, response)) => request.into_response(response),
        };
        if let Some(origin) = allowed {
            cors::add_headers(response.headers_mut(), origin);
        }
        // Some clients offer an upgrade to HTTP/2 with each request. The library closes the connection after
        // such a request, which the response must announce.
        let offers_upgrade =
            response.request().head().upgrade() && response.status() != StatusCode::SWITCHING_PROTOCOLS;
        // HTTP/1.0 has no chunked encoding: the end of the connection ends a body of unknown length.
        let is_bare = response.request().version() < Version::HTTP_11
            && response.response().body().size() == BodySize::Stream;
        let head = response.response_mut().head_mut();
        // Scripts search for header names as etcd capitalises them.
        head.set_camel_case_headers(true);
        if is_bare {
            head.no_chunking(true);
        }
        if is_bare || offers_upgrade || is_early {
            head.set_connection_type(ConnectionType::Close);
        }
        Ok(response.map_body(|_, body| OpenBody { body, _open_call: open_call }))
    }
}

/// Without `--host-whitelist`, pages may use only the host names that no other site can own. The GET of a page can look
/// like that of a program, so this holds for all clients where a GET returns keys or settings.
fn allows_host(options: &Options, request: &ServiceRequest, host: &str) -> bool {
    let is_for_probes = request.conn_data::<Connection>().is_some_and(|of| of.origin().is_for_probes);
    let (headers, own) = match &options.hosts {
        Hosts::Only(hosts) if !is_for_probes => return hosts.contains(host),
        _ if options.cors == Cors::Any => return true,
        Hosts::Only(names) | Hosts::Own(names) => (request.headers(), names),
    };
    // This path is decoded, as the router sees it.
    let path = request.match_info().as_str();
    let is_private = ["/v2/", "/console/api", "/debug/"].iter().any(|prefix| path.starts_with(prefix));
    let may_be_page = match headers.get(ORIGIN) {
        // Libraries for WebSocket send an origin, too.
        Some(origin) => {
            !cors::is_listed(origin, &options.cors)
                && (!request.head().upgrade() || cors::is_browser(headers))
        }
        // Scrapers call a member by any name. A page can change this header, but cannot remove it (Fetch standard,
        // "fetch"), and scrapers send none.
        None => is_private || path == "/metrics" && headers.contains_key(ACCEPT_LANGUAGE),
    };
    let is_address = || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    !may_be_page
        || ["", "localhost"].contains(&host)
        || is_address()
        || own.contains(&host.to_ascii_lowercase())
}

/// Whether a page of another site tries to use the browser's place in the network, or its certificate. As in
/// etcd, `--cors=*` allows the first. It never allows the second (Fetch standard, "CORS protocol and
/// credentials").
fn is_forged(options: &Options, request: &ServiceRequest) -> bool {
    let may_change = !request.method().is_safe() || request.head().upgrade();
    let has_certificate = || request.conn_data::<Connection>().is_some_and(|of| of.origin().has_certificate);
    (may_change || options.cors == Cors::SameOrigin && request.headers().contains_key(ORIGIN))
        && (options.cors != Cors::Any || has_certificate())
        && cross_origin::is_unlisted(request.headers(), &options.cors)
}

fn misdirected(host: &str) -> HttpResponse {
    let message = format!(
        "host name {host:?} is not allowed: use a host name in --host-whitelist, or add \
         this one to the flag\n"
    );
    text(StatusCode::MISDIRECTED_REQUEST, message)
}

/// The host name in the request, without the port.
fn host_name(request: &ServiceRequest) -> &str {
    let named = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = request.uri().authority().map(|authority| authority.as_str()).or(named).unwrap_or_default();
    match host.rsplit_once(':') {
        Some((name, _)) if !name.contains(':') => name,
        Some((name, _)) => name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(host),
        None => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::test::TestRequest;

    #[test]
    fn host_names_have_no_port() {
        for (header, name) in [
            ("a.b", "a.b"),
            ("a.b:1", "a.b"),
            ("127.0.0.1:2379", "127.0.0.1"),
            ("[::1]:2379", "::1"),
            ("[::1]", "[::1]"),
        ] {
            let request = TestRequest::default().insert_header((HOST, header)).to_srv_request();
            assert_eq!(host_name(&request), name, "{header}");
        }
        assert_eq!(host_name(&TestRequest::default().to_srv_request()), "");
    }
}
