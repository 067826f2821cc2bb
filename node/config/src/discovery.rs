//! `--discovery-srv` and `--discovery-endpoints`: sources from which a member without data learns the members
//! of its cluster, in place of `--initial-cluster`.

use super::{
    flags::SECRET,
    given::Given,
    notation::{List, ValueError, duration},
};
use anyhow::{Result, bail, ensure};
use clap::Args;
use std::time::Duration;

/// The source of the first members. It is not consulted once the member has data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Discovery {
    /// SRV records of a domain.
    Domain {
        /// Without a final dot, the search domains of `/etc/resolv.conf` apply, too.
        domain: String,
        /// The name of the cluster, if the domain has several; otherwise empty.
        cluster: String,
    },
    /// Keys in another cluster.
    Registry(Registry),
}

#[derive(Args)]
pub(super) struct DiscoveryFlags {
    /// Domain with one SRV record for each member, instead of --initial-cluster. Records of
    /// _etcd-server-ssl._tcp mean https:// URLs, those of _etcd-server._tcp http:// URLs
    #[arg(long)]
    pub discovery_srv: Option<String>,
    /// Name of the cluster, if the domain of --discovery-srv has several: its records are those of
    /// _etcd-server-NAME._tcp
    #[arg(long)]
    pub discovery_srv_name: Option<String>,
    #[command(flatten)]
    registry: Registry,
}

/// Another cluster of Quorate or etcd. The members of a new cluster register in its keys.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[allow(rustdoc::broken_intra_doc_links, reason = "the comments are the text of --help")]
pub struct Registry {
    /// Client URLs of another cluster, in which the members find each other, instead of --initial-cluster;
    /// comma separated
    #[arg(id = "discovery-endpoints", long, default_value = "", value_parser = endpoints)]
    pub endpoints: List,
    /// Name of the new cluster in the cluster of --discovery-endpoints, equal on all members. Use a new one
    /// for each cluster
    #[arg(id = "discovery-token", long, default_value = "", value_name = SECRET)]
    pub token: String,
    /// Time to connect to an endpoint of --discovery-endpoints
    #[arg(id = "discovery-dial-timeout", long, default_value = "2s", value_parser = duration)]
    pub dial_timeout: Duration,
    /// Time for a response from --discovery-endpoints
    #[arg(id = "discovery-request-timeout", long, default_value = "5s", value_parser = duration)]
    pub request_timeout: Duration,
    /// Interval between keepalive pings to --discovery-endpoints. Less than 6s means 6s
    #[arg(id = "discovery-keepalive-time", long, default_value = "2s", value_parser = duration)]
    pub keepalive_time: Duration,
    /// Time after which a connection to --discovery-endpoints without an answer to a ping is closed
    #[arg(id = "discovery-keepalive-timeout", long, default_value = "6s", value_parser = duration)]
    pub keepalive_timeout: Duration,
    /// Connect without TLS to endpoints of --discovery-endpoints that have no scheme
    #[arg(id = "discovery-insecure-transport", long, default_value = "true")]
    pub insecure_transport: bool,
    /// Accept every certificate of --discovery-endpoints. Only for tests
    #[arg(id = "discovery-insecure-skip-tls-verify", long)]
    pub skips_verification: bool,
    /// CA certificates that verify --discovery-endpoints, in PEM [default: those of the system]
    #[arg(id = "discovery-cacert", long, default_value = "")]
    pub trusted_ca_file: String,
    /// Client certificate for --discovery-endpoints, in PEM
    #[arg(id = "discovery-cert", long, default_value = "")]
    pub cert_file: String,
    /// Private key of --discovery-cert, in PEM
    #[arg(id = "discovery-key", long, default_value = "")]
    pub key_file: String,
    /// User of --discovery-endpoints, optionally with the password, as NAME:PASSWORD
    #[arg(id = "discovery-user", long, default_value = "", value_name = SECRET)]
    pub user: String,
    /// Password of --discovery-user
    #[arg(id = "discovery-password", long, default_value = "", value_name = SECRET)]
    pub password: String,
}

impl DiscoveryFlags {
    pub fn settings(self, initial_cluster: &str, given: &Given) -> Result<Option<Discovery>> {
        let Registry { endpoints, token, user, password, .. } = &self.registry;
        let sources = [!initial_cluster.is_empty(), self.discovery_srv.is_some(), !endpoints.is_empty()];
        ensure!(
            sources.into_iter().filter(|is_set| *is_set).count() <= 1,
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\""
        );
        ensure!(
            token.is_empty() == endpoints.is_empty(),
            "both --discovery-token and --discovery-endpoints must be set"
        );
        if let Some(domain) = self.discovery_srv {
            let cluster = self.discovery_srv_name.unwrap_or_default();
            return Ok(Some(Discovery::Domain { domain, cluster }));
        }
        let reject = |name, reason: &str| given.reject(name, &ValueError::Invalid(reason.into()));
        if self.discovery_srv_name.is_some() {
            bail!(reject("discovery-srv-name", "set --discovery-srv to the domain, too"));
        }
        if !user.is_empty() && password.is_empty() && !user.contains(':') {
            bail!(reject("discovery-user", "no password: write USER:PASSWORD, or set --discovery-password"));
        }
        Ok((!endpoints.is_empty()).then_some(Discovery::Registry(self.registry)))
    }
}

fn endpoints(text: &str) -> Result<List, ValueError> {
    let endpoint = |part: &str| match part.trim() {
        "" => Err(ValueError::Verbatim("--discovery-endpoints must not contain empty endpoints".into())),
        endpoint => Ok(endpoint.to_owned()),
    };
    if text.is_empty() { Ok(List::new()) } else { text.split(',').map(endpoint).collect() }
}
