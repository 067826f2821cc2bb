//! The client of the commands: their connection flags, and the requests that a member never sends.

pub mod console;
pub mod requests;
mod unversioned;
pub mod watch;

pub use quorate_node::client::{ANSWER_LIMIT, Channel, is_temporary, reader, root_cause};
pub use unversioned::leases;

use crate::output::report;
use anyhow::{Result, ensure};
use clap::Args;
use quorate_core::kv::auth::AuthRevision;
use quorate_node::{
    client::{self, KEEPALIVE, Settings},
    net::srv,
};
use quorate_web::proto::etcdserverpb::{
    StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use requests::only;
use std::{cell::Cell, ops::Deref, time::Duration};
use tokio::time::timeout;
use tonic::Status;

const DAY_S: u64 = 86_400;

/// Group of the connection options in `--help`.
const HEADING: &str = "Connection";

#[derive(Args, Clone, Debug)]
pub struct Connection {
    /// Client URLs of the members, comma separated
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "URLS", env = "ETCDCTL_ENDPOINTS")]
    #[arg(value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// CA certificates that verify the members at https:// endpoints, in PEM (default: those of this system)
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT", default_value = "", hide_default_value = true)]
    cacert: String,
    /// Client certificate, in PEM
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT", default_value = "", hide_default_value = true)]
    pub cert: String,
    /// Private key of --cert, in PEM
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY", default_value = "", hide_default_value = true)]
    key: String,
    /// User name, optionally with the password
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "ETCDCTL_USER", hide_env_values = true)]
    #[arg(default_value = "", hide_default_value = true)]
    user: String,
    /// Password of --user
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true)]
    #[arg(default_value = "", hide_default_value = true)]
    password: String,
    /// Seconds to keep trying while no member answers
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=DAY_S))]
    patience: u64,
    /// Domain with SRV records of the client URLs, instead of --endpoints
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "DOMAIN", env = "ETCDCTL_DISCOVERY_SRV")]
    #[arg(default_value = "", hide_default_value = true)]
    discovery_srv: String,
    /// Name of the cluster, if the domain of --discovery-srv has several
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "NAME", env = "ETCDCTL_DISCOVERY_SRV_NAME")]
    #[arg(default_value = "", hide_default_value = true)]
    discovery_srv_name: String,
    /// Accept http:// endpoints and any host from --discovery-srv. With `false`, members need certificates
    /// for the domain
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_INSECURE_DISCOVERY", default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set)]
    insecure_discovery: bool,
    /// Accept every certificate of a member. Only for tests
    #[arg(global = true, help_heading = HEADING)]
    #[arg(long, env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY")]
    insecure_skip_tls_verify: bool,
}

impl Connection {
    /// The same options for another cluster.
    pub fn to(&self, endpoints: &[String]) -> Self {
        Self { endpoints: endpoints.to_vec(), ..self.clone() }
    }

    /// Replaces the endpoints by those of `--discovery-srv`, if it is set.
    ///
    /// # Errors
    /// The domain has no usable record.
    pub async fn discover(&mut self) -> Result<()> {
        if self.discovery_srv.is_empty() {
            return Ok(());
        }
        let domain = &self.discovery_srv;
        let mut found = srv::look_up(&srv::CLIENTS, domain, &self.discovery_srv_name).await?;
        if !self.insecure_discovery {
            let insecure = found.urls.extract_if(.., |url| url.starts_with("http://"));
            found.missing.extend(
                insecure.map(|url| format!("{url} is ignored because of --insecure-discovery=false")),
            );
        }
        ensure!(
            !found.urls.is_empty(),
            "no endpoint found for --discovery-srv={domain}: {}",
            found.missing.join("; ")
        );
        self.endpoints = found.urls;
        Ok(())
    }

    fn into_settings(self) -> Settings {
        Settings {
            endpoints: self.endpoints,
            cacert: self.cacert,
            cert: self.cert,
            key: self.key,
            uses_tls: false,
            skips_verification: self.insecure_skip_tls_verify,
            // DNS can be forged, so a certificate must prove the domain and not the host in the SRV record.
            server_name: Some(self.discovery_srv)
                .filter(|domain| !self.insecure_discovery && !domain.is_empty()),
            user: self.user,
            password: self.password,
            patience: Duration::from_secs(self.patience),
            connect_limit: ANSWER_LIMIT,
            answer_limit: ANSWER_LIMIT,
            keepalive_interval: KEEPALIVE,
            keepalive_timeout: ANSWER_LIMIT,
            flags: "--",
            warn: |address, error, next_step| report(format!("{address}: {error}; {next_step}")),
        }
    }
}

/// A [`client::Client`] with more requests. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    cluster: client::Client,
    /// For etcd 3.4: the revision of users at which authentication was seen enabled.
    enabled_at: Cell<Option<AuthRevision>>,
}

impl Deref for Client {
    type Target = client::Client;

    fn deref(&self) -> &Self::Target {
        &self.cluster
    }
}

impl Client {
    /// As [`client::Client::new`].
    pub fn new(connection: &Connection) -> Result<Self> {
        let cluster = client::Client::new(connection.clone().into_settings())?;
        Ok(Self { cluster, enabled_at: Cell::new(None) })
    }

    /// The status of one member; `None` if it does not tell it in time.
    pub async fn status(&self, member: &Channel, limit: Duration) -> Option<StatusResponse> {
        timeout(limit, self.ask_member(member, member_status)).await.ok()?.ok()
    }

    /// As [`newest_revision`], from any member.
    pub async fn revision(&self) -> Result<i64, Status> {
        self.ask(newest_revision).await
    }
}

/// The newest revision, which includes all acknowledged writes, because the read needs a quorum. Afterwards,
/// this member has applied them.
pub async fn newest_revision(member: Channel) -> Result<i64, Status> {
    let read = reader(member).range(only("\0")).await?.into_inner();
    Ok(read.header.unwrap_or_default().revision)
}

/// The member responds from its own state, even without a leader.
pub async fn member_status(member: Channel) -> Result<StatusResponse, Status> {
    Ok(MaintenanceClient::new(member).status(StatusRequest {}).await?.into_inner())
}
