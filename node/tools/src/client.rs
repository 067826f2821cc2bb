//! The client of the commands: their connection flags, and the requests that a member never sends.

pub mod call;
pub mod console;
pub mod requests;
mod unversioned;
pub mod watch;

pub use quorate_node::client::{ANSWER_LIMIT, Channel, is_temporary, reader, root_cause};
pub use unversioned::leases;

use crate::{
    failure::{BAD_ARGUMENTS, Failure},
    output::report,
    password,
};
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use quorate_config::{flags::parse_duration, parse_boolean};
use quorate_core::kv::auth::AuthRevision;
use quorate_node::{
    client::{self, KEEPALIVE, Settings},
    net::srv,
};
use quorate_web::proto::etcdserverpb::{
    RangeRequest, RangeResponse, StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use requests::only;
use std::{cell::Cell, ops::Deref, rc::Rc, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Status};

/// Time limit for the next message of a response that may be long. The member may have to read much data for it.
pub const READ_LIMIT: Duration = Duration::from_secs(600);
const DAY_S: u64 = 86_400;

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Client URLs of the members, comma separated
    #[arg(long, value_name = "URLS", env = "ETCDCTL_ENDPOINTS")]
    #[arg(value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// CA certificates that verify the members at https:// endpoints, in PEM (default: those of this system)
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT", default_value = "", hide_default_value = true)]
    cacert: String,
    /// Client certificate, in PEM
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT", default_value = "", hide_default_value = true)]
    pub cert: String,
    /// Private key of --cert, in PEM
    #[arg(id = "tls_key", long = "key", value_name = "FILE", env = "ETCDCTL_KEY")]
    #[arg(default_value = "", hide_default_value = true)]
    key: String,
    /// User name. Without a password, the command asks for it
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "ETCDCTL_USER", hide_env_values = true)]
    #[arg(default_value = "", hide_default_value = true)]
    user: String,
    /// Password of --user
    #[arg(long, env = "ETCDCTL_PASSWORD", allow_hyphen_values = true, hide_env_values = true)]
    #[arg(default_value = "", hide_default_value = true)]
    password: String,
    /// Seconds to keep trying while no member answers
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=DAY_S))]
    patience: u64,
    /// Domain with SRV records of the client URLs, instead of --endpoints
    #[arg(short, long, value_name = "DOMAIN", env = "ETCDCTL_DISCOVERY_SRV")]
    #[arg(default_value = "", hide_default_value = true)]
    discovery_srv: String,
    /// Name of the cluster, if the domain of --discovery-srv has several
    #[arg(long, value_name = "NAME", env = "ETCDCTL_DISCOVERY_SRV_NAME")]
    #[arg(default_value = "", hide_default_value = true)]
    discovery_srv_name: String,
    /// Accept http:// endpoints and any host from --discovery-srv. With `false`, members need certificates
    /// for the domain
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_INSECURE_DISCOVERY", default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = boolean)]
    insecure_discovery: bool,
    /// Accept every certificate of a member. Only for tests
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY", default_value_t = false)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = boolean)]
    insecure_skip_tls_verify: bool,
    /// With `false`, endpoints without a scheme use TLS even without --cacert and --cert
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_INSECURE_TRANSPORT", default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = boolean)]
    insecure_transport: bool,
    /// JSON web token, instead of --user
    #[arg(long, value_name = "TOKEN", env = "ETCDCTL_AUTH_JWT_TOKEN", hide_env_values = true)]
    auth_jwt_token: Option<String>,
    /// Time limit for a request (default: 5s; 30s for txn, lease, user and role; none for a snapshot)
    #[arg(long, value_name = "DURATION", env = "ETCDCTL_COMMAND_TIMEOUT", value_parser = duration)]
    pub command_timeout: Option<Duration>,
    /// Time limit for connecting to one member, such as 2s
    #[arg(long, value_name = "DURATION", env = "ETCDCTL_DIAL_TIMEOUT", value_parser = duration)]
    dial_timeout: Option<Duration>,
    /// Interval of pings on a connection (default and minimum: 6s)
    #[arg(long, value_name = "DURATION", env = "ETCDCTL_KEEPALIVE_TIME", value_parser = duration)]
    keepalive_time: Option<Duration>,
    /// Time limit for the response to a ping (default: 5s)
    #[arg(long, value_name = "DURATION", env = "ETCDCTL_KEEPALIVE_TIMEOUT", value_parser = duration)]
    keepalive_timeout: Option<Duration>,
    /// Do not send larger requests
    #[arg(long, value_name = "BYTES", env = "ETCDCTL_MAX_REQUEST_BYTES")]
    max_request_bytes: Option<usize>,
    /// Reject larger responses
    #[arg(long, value_name = "BYTES", env = "ETCDCTL_MAX_RECV_BYTES")]
    max_recv_bytes: Option<usize>,
    /// Print the endpoints to standard error
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_DEBUG", default_value_t = false)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = boolean)]
    debug: bool,
}

pub fn boolean(text: &str) -> Result<bool, &'static str> {
    parse_boolean(text).ok_or("expected true or false")
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration with a unit, such as 500ms, 5s or 1m30s")
}

impl Connection {
    /// Whether `--user` is given without a password.
    pub fn lacks_password(&self) -> bool {
        let has_secret =
            self.user.contains(':') || !self.password.is_empty() || self.auth_jwt_token.is_some();
        !self.user.is_empty() && !has_secret
    }

    /// Asks for the password of `--user` if none is given.
    pub fn ask_password(&mut self) -> Result<()> {
        if self.lacks_password() {
            self.password = password::ask("Password: ")?;
        }
        Ok(())
    }

    /// A client for the given or the discovered endpoints.
    pub async fn client(&mut self) -> Result<Client> {
        Box::pin(self.discover()).await?;
        Client::new(self)
    }

    /// As [`Self::client`], with etcdctl's exit code for invalid options.
    pub async fn open(mut self) -> Result<Client> {
        Box::pin(self.discover()).await?;
        Ok(Client::new(&self).map_err(|error| Failure::new(BAD_ARGUMENTS, format!("{error:#}")))?)
    }

    /// The same options for another cluster.
    pub fn to(&self, endpoints: &[String]) -> Self {
        Self { endpoints: endpoints.to_vec(), ..self.clone() }
    }

    /// Replaces the endpoints by those of `--discovery-srv`, if it is set.
    ///
    /// # Errors
    /// The domain has no usable record.
    async fn discover(&mut self) -> Result<()> {
        if self.discovery_srv.is_empty() {
            return Ok(());
        }
        let domain = &self.discovery_srv;
        let mut found = srv::look_up(&srv::CLIENTS, domain, &self.discovery_srv_name).await;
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
        let limit = |given: Option<Duration>| given.filter(|limit| !limit.is_zero()).unwrap_or(ANSWER_LIMIT);
        Settings {
            endpoints: self.endpoints,
            cacert: self.cacert,
            cert: self.cert,
            key: self.key,
            uses_tls: !self.insecure_transport || self.insecure_skip_tls_verify,
            skips_verification: self.insecure_skip_tls_verify,
            // DNS can be forged, so a certificate must prove the domain and not the host in the SRV record.
            server_name: Some(self.discovery_srv)
                .filter(|domain| !self.insecure_discovery && !domain.is_empty()),
            user: if self.auth_jwt_token.is_some() { String::new() } else { self.user },
            password: self.password,
            patience: Duration::from_secs(self.patience),
            connect_limit: limit(self.dial_timeout),
            answer_limit: ANSWER_LIMIT,
            keepalive_interval: self.keepalive_time.unwrap_or_default().max(KEEPALIVE),
            keepalive_timeout: limit(self.keepalive_timeout),
            flags: "--",
            warn: |warning| report(warning),
        }
    }
}

/// A [`client::Client`] with more requests. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    cluster: client::Client,
    connection: Rc<Connection>,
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
        if let Some(token) = &connection.auth_jwt_token {
            cluster.use_token(token.parse().ok().context("--auth-jwt-token has invalid characters")?);
        }
        if connection.debug {
            report(format_args!("ETCDCTL_ENDPOINTS={}", connection.endpoints.join(",")));
        }
        Ok(Self { cluster, connection: Rc::new(connection.clone()), enabled_at: Cell::new(None) })
    }

    /// A client with the same options for a single endpoint.
    pub fn only(&self, address: &str) -> Result<Self> {
        Self::new(&self.connection.to(&[address.to_owned()]))
    }

    /// The status of one member; `None` if it does not tell it in time.
    pub async fn status(&self, member: &Channel, limit: Duration) -> Option<StatusResponse> {
        timeout(limit, self.ask_member(member, member_status)).await.ok()?.ok()
    }
}

/// The newest revision, which includes all acknowledged writes, because the read needs a quorum. Afterwards,
/// this member has applied them.
pub async fn newest_revision(member: Channel) -> Result<i64, Status> {
    Ok(read_despite_alarm(member, only("\0")).await?.header.unwrap_or_default().revision)
}

/// A linearizable read for tools that must also examine a cluster that has gone back in time. A member of such a
/// cluster refuses only after it has caught up with its leader, so its own state is as new as the cluster has any.
pub async fn read_despite_alarm(member: Channel, request: RangeRequest) -> Result<RangeResponse, Status> {
    let read = match reader(member.clone()).range(request.clone()).await {
        Err(status) if status.code() == Code::DataLoss => {
            reader(member).range(RangeRequest { serializable: true, ..request }).await
        }
        read => read,
    };
    Ok(read?.into_inner())
}

/// The member responds from its own state, even without a leader.
pub async fn member_status(member: Channel) -> Result<StatusResponse, Status> {
    Ok(MaintenanceClient::new(member).status(StatusRequest {}).await?.into_inner())
}
