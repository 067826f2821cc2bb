//! The settings of the HTTP client for buckets and their credentials. It verifies servers and looks up their names
//! as the rest of the program does.

use anyhow::{Context as _, Result};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector},
};
use quorate_config::{bucket_limits::REQUEST_LIMIT, dns};
use quorate_node::net::tls::client_trusting;
use reqwest::{
    Client,
    dns::{Addrs, Name, Resolve, Resolving},
    redirect::Policy,
};
use std::{env, time::Duration};

const CONNECT_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Connector(Client);

impl Connector {
    pub fn new() -> Result<Self> {
        let trusted = env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty());
        let tls = client_trusting(trusted.map(Into::into)).context("cannot use AWS_CA_BUNDLE")?;
        let builder = Client::builder().tls_backend_preconfigured(tls).dns_resolver(Resolver);
        // The credentials of a machine come over plain HTTP, so they must pass no proxy and no other host.
        let builder = builder.no_proxy().redirect(Policy::none());
        Ok(Self(builder.connect_timeout(CONNECT_LIMIT).timeout(REQUEST_LIMIT).build()?))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(super::listing::Tolerant(HttpClient::new(self.0.clone()))))
    }
}

struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, host: Name) -> Resolving {
        Box::pin(async move { Ok(Box::new(dns::addresses(host.as_str(), 0).await?.into_iter()) as Addrs) })
    }
}
