//! The HTTP client for buckets and their credentials. It verifies servers and looks up their names as the rest of the
//! program does.

use super::listing::Tolerant;
use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use quorate_config::bucket_limits::BUCKET_STALL;
use quorate_node::net::{http_client, tls::client_trusting};
use std::env;

/// The library has no switch for the metadata service of the machine. So it gets this address for the service, and the
/// client rejects it without a connection.
pub const NO_METADATA: &str = "disabled://metadata";
/// The error for that address.
pub const NO_CREDENTIALS: &str =
    "no credentials are set, and AWS_EC2_METADATA_DISABLED excludes the role of the machine";

#[derive(Clone, Debug)]
pub struct Connector(http_client::HttpClient<HttpRequestBody>);

impl Connector {
    pub fn new() -> Result<Self> {
        let trusted = env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty());
        let tls = client_trusting(trusted.map(Into::into)).context("cannot use AWS_CA_BUNDLE")?;
        Ok(Self(http_client::HttpClient::new(tls, BUCKET_STALL)))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Tolerant(HttpClient::new(self.clone()))))
    }
}

impl HttpService for Connector {
    fn call<'own: 'call, 'call>(
        &'own self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        Self: 'call,
    {
        Box::pin(async move {
            if request.uri().to_string().starts_with(NO_METADATA) {
                return Err(HttpError::new_boxed(HttpErrorKind::InvalidRequest, NO_CREDENTIALS.into()));
            }
            // The library repeats each request after this kind of error. That is safe, because objects never change.
            let response = self.0.send(request, |error| HttpError::new_boxed(HttpErrorKind::Request, error));
            Ok(response.await?.map(HttpResponseBody::new))
        })
    }
}
