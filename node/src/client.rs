//! A client of a cluster. If a member does not answer, the next one is asked. A member uses it only for
//! discovery, and the commands in `node/tools` extend it.

pub mod dialer;
pub mod requests;
pub mod watch;

use anyhow::{Result, bail, ensure};
use dialer::Dialer;
use hyper_util::rt::TokioIo;
use quorate_config::discovery::Registry;
use quorate_web::proto::etcdserverpb::{
    AuthenticateRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse, auth_client::AuthClient,
    kv_client::KvClient,
};
use std::{
    cell::Cell,
    error::Error,
    future::ready,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::{self, Endpoint},
};

/// A member that does not answer within this time is considered lost.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Pause before the next member is asked, once all have failed.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval of HTTP/2 pings. etcd disconnects clients that ping more often than every 5 s.
pub const KEEPALIVE: Duration = Duration::from_secs(6);
/// The errors for a token that is missing, unknown or expired.
pub const TOKEN_ERRORS: [&str; 3] = [
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];
/// The error of a login at a cluster that needs none.
pub const AUTH_NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
/// A learner returns this error before it executes anything.
pub const IS_LEARNER: &str = "etcdserver: rpc not supported for learner";

/// How a client connects and logs in. An empty text means that the setting is not used.
#[derive(Debug)]
pub struct Settings {
    /// Client URLs of the members. The scheme is optional.
    pub endpoints: Vec<String>,
    /// PEM file with the authorities that verify members, instead of those of this system.
    pub cacert: String,
    /// PEM file with the client certificate.
    pub cert: String,
    /// PEM file with the private key of `cert`.
    pub key: String,
    /// Endpoints without a scheme are `https`, even without certificates.
    pub uses_tls: bool,
    /// Accepts every certificate of a member.
    pub skips_verification: bool,
    /// The name that certificates of members must have, instead of the host of the endpoint.
    pub server_name: Option<String>,
    /// A name, or `NAME:PASSWORD` if `password` is empty.
    pub user: String,
    /// Ignored without `user`.
    pub password: String,
    /// Time to keep trying while no member answers.
    pub patience: Duration,
    /// Time limit for opening one connection.
    pub connect_limit: Duration,
    /// Time after which [`Client::ask`] tries the next member.
    pub answer_limit: Duration,
    /// Interval of HTTP/2 pings; at least [`KEEPALIVE`].
    pub keepalive_interval: Duration,
    /// A connection is closed if a ping is not acknowledged within this time.
    pub keepalive_timeout: Duration,
    /// The prefix of flag names in error messages.
    pub flags: &'static str,
    /// Reports a lost member, once until any member answers again.
    pub warn: fn(address: &str, error: &str, next_step: &str),
}

impl Settings {
    /// The connection of a starting member to the cluster in which new members register. It waits as long as
    /// the registry is unreachable.
    pub(crate) fn of_registry(registry: Registry) -> Self {
        Self {
            endpoints: registry.endpoints,
            cacert: registry.trusted_ca_file,
            cert: registry.cert_file,
            key: registry.key_file,
            uses_tls: !registry.insecure_transport,
            skips_verification: registry.skips_verification,
            server_name: None,
            user: registry.user,
            password: registry.password,
            patience: Duration::MAX,
            connect_limit: registry.dial_timeout,
            answer_limit: registry.request_timeout,
            // etcd disconnects clients that ping more often.
            keepalive_interval: registry.keepalive_time.max(KEEPALIVE),
            keepalive_timeout: registry.keepalive_timeout,
            flags: "--discovery-",
            warn: |address, error, next_step| {
                tracing::warn!(target: "quorate", address, error, "connection lost; {next_step}");
            },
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
    fn clear(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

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

/// The message of a member, or the root cause of an error of the transport.
pub fn cause(status: &Status) -> String {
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
    settings: Settings,
    /// The time of the last answer from any member.
    last_answer: Cell<Instant>,
    /// The time of the last message about a lost member.
    last_warning: Cell<Option<Instant>>,
}

impl Client {
    /// Must be called within a runtime. The connection is opened by the first request.
    ///
    /// # Errors
    /// A setting is invalid, or a certificate cannot be read. The text names the flag or the file.
    pub fn new(settings: Settings) -> Result<Self> {
        let login = settings.login()?;
        let token = Token::default();
        let flags = settings.flags;
        let channel = |address: &str| {
            let address = address.trim_end_matches('/');
            let dialer = Dialer::new(&settings, address)?;
            let origin = dialer.origin().clone();
            let connect = tower::service_fn(move |_| {
                let dialer = dialer.clone();
                async move { dialer.connect("h2").await.map(TokioIo::new) }
            });
            // With `https` in this URL, tonic would add TLS a second time.
            let endpoint = Endpoint::from_static("http://member")
                .origin(origin)
                .connect_timeout(settings.connect_limit)
                .http2_keep_alive_interval(settings.keepalive_interval)
                .keep_alive_timeout(settings.keepalive_timeout);
            anyhow::Ok((
                address.to_owned(),
                Channel::new(endpoint.connect_with_connector_lazy(connect), token.clone()),
            ))
        };
        let addresses =
            settings.endpoints.iter().map(|address| address.trim()).filter(|address| !address.is_empty());
        let all: Vec<_> = addresses.map(channel).collect::<Result<_, _>>()?;
        ensure!(!all.is_empty(), "{flags}endpoints is empty: give the client URL of at least one member");
        Ok(Self(Rc::new(Members {
            all,
            login,
            token,
            has_token: Cell::new(false),
            next: Cell::new(0),
            settings,
            last_answer: Cell::new(Instant::now()),
            last_warning: Cell::new(None),
        })))
    }

    /// Uses an auth token from elsewhere instead of a login.
    pub fn use_token(&self, token: AsciiMetadataValue) {
        self.0.token.set(token);
        self.0.has_token.set(true);
    }

    /// Requests an auth token, unless there is one. Returns whether it is new.
    async fn ensure_token(&self, channel: &Channel) -> Result<bool, Status> {
        let Members { login, token, has_token, .. } = &*self.0;
        let Some(login) = login.as_ref().filter(|_| !has_token.get()) else { return Ok(false) };
        // etcd 3.4 rejects even a login that carries an expired token.
        token.clear();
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
    ///
    /// # Errors
    /// The login or the request fails.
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

    /// All members with their addresses.
    pub fn members(&self) -> &[(String, Channel)] {
        &self.0.all
    }

    /// As [`Self::members`], beginning with the member that receives the next request.
    pub fn members_in_turn(&self) -> impl Iterator<Item = &(String, Channel)> {
        let members = self.members();
        members.iter().cycle().skip(self.0.next.get() % members.len()).take(members.len())
    }

    /// The name and the password of the user, if there is one.
    pub fn credentials(&self) -> Option<&AuthenticateRequest> {
        self.0.login.as_ref()
    }

    /// The argument of [`Self::new`].
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Records an answer of a member, which restarts the time limit of `--patience`.
    fn heard(&self) {
        self.0.last_answer.set(Instant::now());
    }

    /// Sends a request until a member answers. It may be executed more than once.
    ///
    /// # Errors
    /// A member rejects the request, or none answers within [`Settings::patience`].
    pub async fn ask<T>(&self, request: impl AsyncFn(Channel) -> Result<T, Status>) -> Result<T, Status> {
        self.ask_within(self.0.settings.answer_limit, request).await
    }

    /// As [`Self::ask`], with another time limit for each answer.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub async fn ask_within<T>(
        &self,
        limit: Duration,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let late = |_| Err(Status::unavailable("no answer in time"));
        self.wait(async |channel| timeout(limit, request(channel)).await.unwrap_or_else(late)).await
    }

    /// As [`Self::ask`], without a time limit for an answer. Each response of a watch restarts the
    /// time limit of `--patience`.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn wait<T>(
        &self,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
    ) -> impl Future<Output = Result<T, Status>> {
        let began = Instant::now();
        self.repeat(
            |_| ready(Ok(())),
            request,
            move |status, number| self.check_patience(&status, number, began),
        )
    }

    /// Sends a request to the members in turn, each time after `probe` has succeeded there. `allow_retry` gets
    /// each temporary error with the number of its member for [`Self::member`].
    ///
    /// # Errors
    /// A member rejects the request, or `allow_retry` fails.
    pub async fn repeat<T, Probing: Future<Output = Result<(), Status>>>(
        &self,
        probe: impl Fn(Channel) -> Probing,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
        mut allow_retry: impl FnMut(Status, usize) -> Result<(), Status>,
    ) -> Result<T, Status> {
        let Members { all, next, last_answer, .. } = &*self.0;
        let mut failures = 0;
        loop {
            let number = next.get();
            let asked = Instant::now();
            let (_, channel) = self.member(number);
            let answer = match probe(channel.clone()).await {
                Ok(()) => self.ask_member(channel, &request).await,
                Err(status) => Err(status),
            };
            // A member that answered during the request was reachable until now.
            if answer.is_ok() || last_answer.get() > asked {
                self.heard();
            }
            match answer {
                Err(status) if is_temporary(&status) || status.message() == IS_LEARNER && all.len() > 1 => {
                    allow_retry(status, number)?;
                }
                answer => return answer,
            }
            // If several requests to one member fail, only the first one selects the next member.
            next.set(next.get().max(number + 1));
            failures += 1;
            if failures >= all.len() {
                sleep(PAUSE).await;
            }
        }
    }

    /// A member with its address. After the last member, the numbers continue with the first.
    pub fn member(&self, number: usize) -> &(String, Channel) {
        &self.0.all[number % self.0.all.len()]
    }

    /// Reports that the member `number` has failed, or returns the final error. `began` is the time of the
    /// first attempt.
    fn check_patience(&self, status: &Status, number: usize, began: Instant) -> Result<(), Status> {
        let Members { all, next, last_answer, last_warning, .. } = &*self.0;
        let Settings { patience, warn, .. } = self.settings();
        let (address, _) = self.member(number);
        if last_answer.get().max(began).elapsed() >= *patience {
            return Err(Status::unavailable(format!(
                "no member answered for {} s (--patience); last error from {address}: {}",
                patience.as_secs(),
                cause(status)
            )));
        }
        // One message until a member answers again.
        if next.get() == number && last_warning.get().is_none_or(|warned| warned < last_answer.get()) {
            last_warning.set(Some(Instant::now()));
            let next_step = if all.len() == 1 {
                "trying again"
            } else {
                &format!("trying {}", self.member(number + 1).0)
            };
            warn(address, &cause(status), next_step);
        }
        Ok(())
    }

    /// Reads keys from any member.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Status> {
        self.ask(async |channel| Ok(reader(channel).range(request.clone()).await?.into_inner())).await
    }

    /// The transaction may be executed more than once, so its comparisons must detect an earlier execution.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub async fn txn(&self, request: &TxnRequest) -> Result<TxnResponse, Status> {
        self.ask(async |channel| Ok(reader(channel).txn(request.clone()).await?.into_inner())).await
    }
}

/// A client of the KV service that accepts responses of any size.
pub fn reader(channel: Channel) -> KvClient<Channel> {
    KvClient::new(channel).max_decoding_message_size(usize::MAX)
}

/// Whether another attempt may succeed, at this member or another.
pub fn is_temporary(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
        || matches!(status.code(), Code::Unknown | Code::Internal)
            && !status.message().starts_with("etcdserver: ")
}
