//! The web console: a page for browsers at `/`, and the JSON endpoints under `/console/api` that the page
//! needs besides the gateway. docs/reference/console-api.md describes the endpoints.
//!
//! The page itself is in `web/console`. It has no privileges: it sends the token of its user with each
//! request, and each endpoint checks that user as the gateway does.

mod charts;
mod cluster;
mod deletions;
mod endpoint;
mod files;
mod json;
mod keys;
mod leases;
mod login;
pub(crate) mod quotas;
pub(crate) mod reports;
mod requests;
pub(crate) mod sampler;
pub(crate) mod scraped;
pub(crate) mod search;
pub(crate) mod size;
mod stopping;
mod top;
mod users;
mod verdict;

use crate::{api::http::gateway::error_response, api_error::ApiError, backend::Backend, service::Service};
use actix_web::{
    Resource,
    web::{self, ServiceConfig},
};
use endpoint::endpoint;

/// The number of endpoints. The test of their permissions has a table of this length, so it cannot omit one.
pub const CONSOLE_ENDPOINTS: usize = 18;

pub(crate) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    let options = service.server.options();
    // An operator who disables the gateway does not want keys served over HTTP/1.1.
    if !(options.console && options.gateway) {
        return;
    }
    let endpoints: [Resource; CONSOLE_ENDPOINTS] = [
        endpoint(service, login::log_in),
        endpoint(service, users::session),
        endpoint(service, users::list),
        endpoint(service, users::explain),
        endpoint(service, cluster::status),
        endpoint(service, cluster::timeline),
        endpoint(service, cluster::bundle),
        endpoint(service, charts::list),
        endpoint(service, cluster::move_leader),
        endpoint(service, keys::folder),
        endpoint(service, keys::history),
        endpoint(service, keys::past),
        endpoint(service, deletions::slice),
        endpoint(service, search::slice),
        endpoint(service, leases::list),
        endpoint(service, leases::locks),
        endpoint(service, requests::list),
        endpoint(service, top::list),
    ];
    config.service(
        web::scope("/console/api")
            .service(Vec::from(endpoints))
            .default_service(web::to(|| async { error_response(&ApiError::NotFound) })),
    );
    files::configure(config);
}
