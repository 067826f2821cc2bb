//! A client of a cluster. If a member does not answer, the next one is asked.

pub mod output;
pub mod requests;
mod unversioned;
pub mod watch;

pub use unversioned::leases;

use crate::client::{output::report, requests::only};
use crate::{
    config::discovery::Registry,
    net::{
        page, srv,
        tls::{Connector, KeyPair, TlsSettings, server_verifier},
    },
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use hyper::{StatusCode, Uri};
use quorate_web::proto::etcdserverpb::{
    AuthenticateRequest, RangeRequest, RangeResponse, StatusRequest, StatusResponse, TxnRequest, TxnResponse,
    auth_client::AuthClient, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use std::{
    cell::Cell,
    error::Error,
    fs,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{self, ClientTlsConfig, Endpoint, Identity},
};

/// A member that does not answer within this time is considered lost.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Pause before the next member is asked.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval of HTTP/2 pings. etcd disconnects clients that ping more often than every 5 s.
const KEEPALIVE: Duration = Duration::from_secs(6);
const DAY_S: u64 = 86_400;
/// The errors for a token that is missing, unknown or expired.
const TOKEN_ERRORS: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];
const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";

/// Group of the connection options in `--help`.
const HEADING: &str = "Connection";

#[derive(Args, Clone, Debug)]
pub struct Connection {
    /// Client URLs of the members, comma separated
    #[arg(global = true, help_heading = HEADING)]
    #[arg(
        long,
        value_name = "URLS",
        env = "ETCDCTL_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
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
    #[arg(
        long,
        value_name = "DOMAIN",
        env = "ETCDCTL_DISCOVERY_SRV",
        default_value = "",
        hide_default_value = true
    )]
    discovery_srv: String,
    /// Name of the cluster, if the domain of --discovery-srv has several
    #[arg(global = true, help_heading = HEADING)]
    #[arg(
        long,
        value_name = "NAME",
        env = "ETCDCTL_DISCOVERY_SRV_NAME",
        default_value = "",
        hide_default_value = true
    )]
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
    #[arg(skip)]
    profile: Profile,
}

/// Everything about a connection that no option of the client commands sets.
#[derive(Clone, Copy, Debug)]
struct Profile {
    /// The prefix of flag names in error messages.
    flags: &'static str,
    connect_limit: Duration,
    answer_limit: Duration,
    keepalive_interval: Duration,
    keepalive_timeout: Duration,
    /// Endpoints without a scheme are `https`.
    uses_tls: bool,
    /// Whether lost connections are logged, as in a member, or printed, as in a command.
    logs: bool,
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            flags: "--",
            connect_limit: ANSWER_LIMIT,
            answer_limit: ANSWER_LIMIT,
            keepalive_interval: KEEPALIVE,
            keepalive_timeout: ANSWER_LIMIT,
            uses_tls: false,
            logs: false,
        }
    }
}

impl Connection {
    /// The same options for another cluster.
    pub fn to(&self, endpoints: &[String]) -> Self {
        Self { endpoints: endpoints.to_vec(), ..self.clone() }
    }

    /// The connection of a starting member to the cluster in which new members register. It waits as long as
    /// the registry is unreachable.
    pub fn to_registry(registry: &Registry) -> Self {
        let registry = registry.clone();
        Self {
            endpoints: registry.endpoints,
            cacert: registry.trusted_ca_file,
            cert: registry.cert_file,
            key: registry.key_file,
            user: registry.user,
            password: registry.password,
            patience: u64::MAX,
            discovery_srv: String::new(),
            discovery_srv_name: String::new(),
            insecure_discovery: true,
            insecure_skip_tls_verify: registry.skips_verification,
            profile: Profile {
                flags: "--discovery-",
                connect_limit: registry.dial_timeout,
                answer_limit: registry.request_timeout,
                // etcd disconnects clients that ping more often.
                keepalive_interval: registry.keepalive_time.max(KEEPALIVE),
                keepalive_timeout: registry.keepalive_timeout,
                uses_tls: !registry.insecure_transport,
                logs: true,
            },
        }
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

    fn url(&self, address: &str) -> String {
        // As in etcdctl, certificates select https if the address has no scheme.
        let has_certificates = !self.cert.is_empty() || !self.cacert.is_empty();
        let scheme = if has_certificates || self.profile.uses_tls { "https" } else { "http" };
        if address.contains("://") { address.to_owned() } else { format!("{scheme}://{address}") }
    }

    /// As [`page::get`], on a new connection to a member.
    async fn page(&self, address: &str, path: &str) -> Result<(StatusCode, String)> {
        let url: Uri = self.url(address).parse()?;
        let (host, is_secure) = (url.host().unwrap_or_default(), url.scheme_str() == Some("https"));
        let name = host.trim_matches(['[', ']']);
        let stream =
            TcpStream::connect((name, url.port_u16().unwrap_or(if is_secure { 443 } else { 80 }))).await?;
        if !is_secure {
            return Ok(page::get(stream, host, path, String::new()).await?);
        }
        let file = |path: &String| (!path.is_empty()).then(|| path.into());
        let settings = TlsSettings {
            own: file(&self.cert)
                .zip(file(&self.key))
                .map(|(cert_file, key_file)| KeyPair { cert_file, key_file }),
            trusted_ca_file: file(&self.cacert),
            accepts_any_server: self.insecure_skip_tls_verify,
            server_name: self.server_name().cloned(),
            ..TlsSettings::default()
        };
        // Callers show only the root cause, which must name the file.
        let connector = Connector::new(&settings).map_err(|error| anyhow!(crate::full_text(&error)))?;
        Ok(page::get(connector.connect(name, stream).await?, host, path, String::new()).await?)
    }

    /// DNS can be forged, so a certificate must prove the domain and not the host in the SRV record.
    fn server_name(&self) -> Option<&String> {
        Some(&self.discovery_srv).filter(|domain| !self.insecure_discovery && !domain.is_empty())
    }

    fn tls(&self) -> Result<ClientTlsConfig> {
        let read = |path: &str| fs::read(path).with_context(|| format!("cannot read {path}"));
        let mut tls = ClientTlsConfig::new();
        if let Some(name) = self.server_name() {
            tls = tls.domain_name(name);
        }
        let flags = self.profile.flags;
        match (self.cert.as_str(), self.key.as_str()) {
            ("", "") => Ok(tls),
            ("", _) | (_, "") => bail!("{flags}cert and {flags}key must be given together"),
            (cert, key) => Ok(tls.identity(Identity::from_pem(read(cert)?, read(key)?))),
        }
    }

    fn login(&self) -> Result<Option<AuthenticateRequest>> {
        let Self { user, password, .. } = self;
        let (name, password) = match (user.as_str(), password.as_str(), user.split_once(':')) {
            // As in etcdctl, a password without a user is ignored.
            ("", ..) => return Ok(None),
            (_, "", Some(pair)) => pair,
            (_, "", None) => {
                bail!("--user={user} has no password: use --user={user}:PASSWORD, or set ETCDCTL_PASSWORD");
            }
            (name, password, _) => (name, password),
        };
        Ok(Some(AuthenticateRequest { name: name.into(), password: password.into() }))
    }
}

/// The auth token, which is added to every request. All members accept it.
#[derive(Clone, Debug, Default)]
pub struct Token(Arc<Mutex<Option<AsciiMetadataValue>>>);

impl Token {
    fn set(&self, token: AsciiMetadataValue) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(token);
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }
}

/// A connection to one member.
pub type Channel = InterceptedService<transport::Channel, Token>;

/// The innermost cause of an error. The text of the outer errors is too general.
pub fn root_cause(error: &dyn Error) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

fn cause(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), root_cause)
}

/// Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client(Rc<Members>);

#[derive(Debug)]
struct Members {
    all: Vec<(String, Channel)>,
    login: Option<AuthenticateRequest>,
    token: Token,
    /// Whether the login is done: `token` is set, or authentication is disabled.
    has_token: Cell<bool>,
    /// The number of the next member to ask. It only increases.
    next: Cell<usize>,
    patience: Duration,
    connection: Connection,
    /// For etcd 3.4: the revision of users at which authentication was seen enabled.
    enabled_at: Cell<Option<quorate_core::kv::auth::AuthRevision>>,
    /// The time of the last answer from any member.
    last_answer: Cell<Instant>,
    /// The time of the last message about a lost member.
    last_warning: Cell<Option<Instant>>,
}

impl Client {
    /// Must be called within a runtime. The connection is opened by the first request.
    pub fn new(connection: &Connection) -> Result<Self> {
        let (tls, login, token) = (connection.tls()?, connection.login()?, Token::default());
        let profile = connection.profile;
        let flags = profile.flags;
        let channel = |address: &str| {
            let address = address.trim_end_matches('/');
            let url = connection.url(address);
            let is_secure = url.starts_with("https:");
            let mut endpoint = Endpoint::from_shared(url)
                .map_err(|error| anyhow!("{flags}endpoints: invalid address {address:?}: {error}"))?;
            if is_secure {
                let cacert = Some(connection.cacert.as_str()).filter(|file| !file.is_empty()).map(Into::into);
                let verifier = server_verifier(cacert, connection.insecure_skip_tls_verify)
                    .with_context(|| format!("{flags}cacert"))?;
                endpoint = endpoint
                    .tls_config_with_verifier(tls.clone(), verifier)
                    .map_err(|error| anyhow!("{flags}cert, {flags}key: {}", root_cause(&error)))?;
            }
            let endpoint = endpoint
                .connect_timeout(profile.connect_limit)
                .http2_keep_alive_interval(profile.keepalive_interval)
                .keep_alive_timeout(profile.keepalive_timeout);
            anyhow::Ok((address.to_owned(), Channel::new(endpoint.connect_lazy(), token.clone())))
        };
        let addresses =
            connection.endpoints.iter().map(|address| address.trim()).filter(|address| !address.is_empty());
        let all: Vec<_> = addresses.map(channel).collect::<Result<_, _>>()?;
        ensure!(!all.is_empty(), "{flags}endpoints is empty: give the client URL of at least one member");
        Ok(Self(Rc::new(Members {
            all,
            login,
            token,
            has_token: Cell::new(false),
            next: Cell::new(0),
            patience: Duration::from_secs(connection.patience),
            connection: connection.clone(),
            enabled_at: Cell::new(None),
            last_answer: Cell::new(Instant::now()),
            last_warning: Cell::new(None),
        })))
    }

    /// Requests an auth token, unless there is one. Returns whether it is new.
    async fn ensure_token(&self, channel: &Channel) -> Result<bool, Status> {
        let Members { login, token, has_token, .. } = &*self.0;
        let Some(login) = login.as_ref().filter(|_| !has_token.get()) else { return Ok(false) };
        let mut members = AuthClient::new(channel.clone());
        let late = |_| Err(Status::unavailable("no answer in time"));
        match timeout(ANSWER_LIMIT, members.authenticate(login.clone())).await.unwrap_or_else(late) {
            Ok(answer) => {
                let given = answer.into_inner().token.parse().map_err(|_| {
                    Status::internal("the member returned an auth token with invalid characters")
                })?;
                token.set(given);
            }
            // Without authentication, every client has all permissions.
            Err(status) if status.message() == AUTH_NOT_ENABLED => {}
            Err(status) => return Err(status),
        }
        has_token.set(true);
        Ok(true)
    }

    /// Sends a request to one member, with the auth token of the user if there is one.
    pub async fn ask_member<T>(
        &self,
        channel: &Channel,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
    ) -> Result<T, Status> {
        loop {
            let is_new = self.ensure_token(channel).await?;
            match request(channel.clone()).await {
                // Tokens expire, and a member that restarts forgets its tokens.
                Err(status)
                    if !is_new && self.0.login.is_some() && TOKEN_ERRORS.contains(&status.message()) =>
                {
                    self.0.has_token.set(false)
                }
                answer => return answer,
            }
        }
    }

    /// The status of one member; `None` if it does not tell it in time.
    pub async fn status(&self, member: &Channel, limit: Duration) -> Option<StatusResponse> {
        let ask = async |member| MaintenanceClient::new(member).status(StatusRequest {}).await;
        Some(timeout(limit, self.ask_member(member, ask)).await.ok()?.ok()?.into_inner())
    }

    /// All members with their addresses.
    pub fn members(&self) -> &[(String, Channel)] {
        &self.0.all
    }

    /// Records an answer of a member, which restarts the time limit of `--patience`.
    pub fn heard(&self) {
        self.0.last_answer.set(Instant::now());
    }

    /// Sends a request until a member answers. It may be executed more than once.
    pub async fn ask<T>(&self, request: impl AsyncFn(Channel) -> Result<T, Status>) -> Result<T, Status> {
        self.ask_within(self.0.connection.profile.answer_limit, request).await
    }

    /// As [`Self::ask`], with another time limit for each answer.
    pub async fn ask_within<T>(
        &self,
        limit: Duration,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let late = |_| Err(Status::unavailable("no answer in time"));
        self.wait(async |channel| timeout(limit, request(channel)).await.unwrap_or_else(late)).await
    }

    /// As [`Self::ask`], without a time limit for an answer. The request must call [`Self::heard`] when it
    /// receives data.
    pub async fn wait<T>(&self, request: impl AsyncFn(Channel) -> Result<T, Status>) -> Result<T, Status> {
        let Members { all, next, patience, last_answer, last_warning, .. } = &*self.0;
        let began = Instant::now();
        loop {
            let (number, asked) = (next.get(), Instant::now());
            let (address, channel) = &all[number % all.len()];
            let status = match self.ask_member(channel, &request).await {
                Ok(answer) => {
                    self.heard();
                    return Ok(answer);
                }
                Err(status) => status,
            };
            // A member that answered during the request was reachable until now.
            if last_answer.get() > asked {
                self.heard();
            }
            if !is_temporary(&status) {
                return Err(status);
            }
            if last_answer.get().max(began).elapsed() >= *patience {
                return Err(Status::unavailable(format!(
                    "no member answered for {} s (--patience); last error from {address}: {}",
                    patience.as_secs(),
                    cause(&status)
                )));
            }
            // If several requests to one member fail, only the first one selects the next member.
            if next.get() == number {
                next.set(number + 1);
                // One message until a member answers again.
                if last_warning.get().is_none_or(|warned| warned < last_answer.get()) {
                    last_warning.set(Some(Instant::now()));
                    let next_step = if all.len() == 1 {
                        "trying again"
                    } else {
                        &format!("trying {}", all[(number + 1) % all.len()].0)
                    };
                    if self.0.connection.profile.logs {
                        tracing::warn!(
                            target: "quorate", address, error = cause(&status),
                            "connection lost; {next_step}"
                        );
                    } else {
                        report(format!("{address}: {}; {next_step}", cause(&status)));
                    }
                }
            }
            sleep(PAUSE).await;
        }
    }

    pub async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Status> {
        self.ask(async |channel| Ok(reader(channel).range(request.clone()).await?.into_inner())).await
    }

    /// As [`newest_revision`], from any member.
    pub async fn revision(&self) -> Result<i64, Status> {
        self.ask(newest_revision).await
    }

    /// The transaction may be executed more than once, so its comparisons must detect an earlier execution.
    pub async fn txn(&self, request: &TxnRequest) -> Result<TxnResponse, Status> {
        self.ask(async |channel| Ok(reader(channel).txn(request.clone()).await?.into_inner())).await
    }
}

/// The newest revision, which includes all acknowledged writes, because the read needs a quorum. Afterwards,
/// this member has applied them.
pub async fn newest_revision(member: Channel) -> Result<i64, Status> {
    let read = reader(member).range(only("\0")).await?.into_inner();
    Ok(read.header.unwrap_or_default().revision)
}

pub fn reader(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(usize::MAX)
}

/// Whether another attempt may succeed, at this member or another.
pub fn is_temporary(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || matches!(status.code(), Code::Unknown | Code::Internal)
            && !status.message().starts_with("etcdserver: ")
}
