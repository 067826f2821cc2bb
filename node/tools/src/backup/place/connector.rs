//! The HTTP client for buckets and their credentials, from the libraries that the program has anyway.

use http_body_util::{BodyExt as _, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect},
    rt::TokioExecutor,
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpService,
    },
};
use quorate_config::bucket_limits::{BODY_BYTES_MAX, REQUEST_LIMIT};
use quorate_node::{
    client::root_cause,
    full_text,
    net::tls::{cryptography, server_verifier},
};
use std::{env, error::Error, sync::Arc, time::Duration};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct Connector {
    client: Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>,
    /// The reason why no server can be verified. An endpoint without TLS still works.
    distrust: Option<String>,
}

impl Connector {
    pub fn new() -> anyhow::Result<Self> {
        let mut tls = ClientConfig::builder_with_provider(Arc::new(cryptography()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let verifier = server_verifier(env::var_os("AWS_CA_BUNDLE").map(Into::into), false);
        let distrust = verifier.map(|verifier| tls.dangerous().set_certificate_verifier(verifier)).err();
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_LIMIT));
        let client = Client::builder(TokioExecutor::new()).build(HttpsConnector::from((tcp, tls)));
        Ok(Self { client, distrust: distrust.map(|error| full_text(&error)) })
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Box<dyn Error + Send + Sync>> {
        if let (Some(reason), Some("https")) = (&self.distrust, request.uri().scheme_str()) {
            return Err(format!("{reason}: set AWS_CA_BUNDLE to a file with CA certificates").into());
        }
        let (head, body) = self.client.request(request).await?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await?.to_bytes();
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let cause = match tokio::time::timeout(REQUEST_LIMIT, self.send(request)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => root_cause(&*error),
            Err(_) => format!("no response within {REQUEST_LIMIT:?}"),
        };
        // The library retries this kind. Each request of a backup is safe to repeat.
        Err(HttpError::new_boxed(HttpErrorKind::Request, format!("{host}: {cause}").into()))
    }
}
