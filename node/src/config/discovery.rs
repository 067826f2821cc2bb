//! `--discovery-srv` and `--discovery-endpoints`: sources from which a member without data learns the members
//! of its cluster, in place of `--initial-cluster`.

use super::{Invalid, duration, flag, invalid};
use crate::config::flags::Given;
use std::time::Duration;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Discovery {
    /// SRV records of a domain.
    Domain {
        domain: String,
        /// The name of the cluster, if the domain has several; otherwise empty.
        cluster: String,
    },
    /// Keys in another cluster.
    Registry(Registry),
}

/// Another cluster of Quorate or etcd, in whose keys the members of a new cluster register.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registry {
    /// Identifies the new cluster among those that use the registry.
    pub token: String,
    pub endpoints: Vec<String>,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    /// Endpoints without a scheme are `https`.
    pub uses_tls: bool,
    pub skips_verification: bool,
    pub cert_file: String,
    pub key_file: String,
    pub trusted_ca_file: String,
    pub user: String,
    pub password: String,
}

impl Discovery {
    pub(super) fn read(given: &Given) -> Result<Option<Self>, Invalid> {
        let (domain, token, endpoints) =
            (given.text("discovery-srv"), given.text("discovery-token"), given.text("discovery-endpoints"));
        let sources = [given.text("initial-cluster"), domain, endpoints];
        if sources.iter().filter(|source| !source.is_empty()).count() > 1 {
            return Err("multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                        \"discovery-endpoints\" or \"discovery-srv\""
                .to_owned()
                .into());
        }
        if token.is_empty() != endpoints.is_empty() {
            return Err("both --discovery-token and --discovery-endpoints must be set".to_owned().into());
        }
        let cluster = given.text("discovery-srv-name").to_owned();
        if !cluster.is_empty() && domain.is_empty() {
            return Err(invalid(given, "discovery-srv-name", "set --discovery-srv to the domain, too"));
        }
        if !domain.is_empty() {
            return Ok(Some(Self::Domain { domain: domain.to_owned(), cluster }));
        }
        let registry = Registry::read(given)?;
        Ok((!endpoints.is_empty()).then_some(Self::Registry(registry)))
    }
}

impl Registry {
    fn read(given: &Given) -> Result<Self, Invalid> {
        let endpoints = given.text("discovery-endpoints");
        let endpoints: Vec<String> =
            endpoints.split(',').map(|endpoint| endpoint.trim().to_owned()).collect();
        if endpoints.len() > 1 && endpoints.iter().any(String::is_empty) {
            return Err("--discovery-endpoints must not contain empty endpoints".to_owned().into());
        }
        let text = |name: &str| given.text(name).to_owned();
        let registry = Self {
            token: text("discovery-token"),
            endpoints,
            dial_timeout: duration(given, "discovery-dial-timeout")?,
            request_timeout: duration(given, "discovery-request-timeout")?,
            keepalive_time: duration(given, "discovery-keepalive-time")?,
            keepalive_timeout: duration(given, "discovery-keepalive-timeout")?,
            uses_tls: !flag(given, "discovery-insecure-transport")?,
            skips_verification: flag(given, "discovery-insecure-skip-tls-verify")?,
            cert_file: text("discovery-cert"),
            key_file: text("discovery-key"),
            trusted_ca_file: text("discovery-cacert"),
            user: text("discovery-user"),
            password: text("discovery-password"),
        };
        if !registry.user.is_empty() && registry.password.is_empty() && !registry.user.contains(':') {
            return Err(invalid(
                given,
                "discovery-user",
                "no password: write USER:PASSWORD, or set --discovery-password",
            ));
        }
        Ok(registry)
    }
}
