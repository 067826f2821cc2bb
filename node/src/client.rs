//! Opens connections as etcdctl does, and sends any RPC with the failover of [`quorate_client`]. A member uses this
//! only for discovery, and the commands in `node/tools` extend it.

pub mod dialer;
pub mod requests;

pub use quorate_client::transport::{
    ANSWER_LIMIT, AUTH_NOT_ENABLED, Channel, IS_LEARNER, KEEPALIVE, TOKEN_ERRORS, cause, is_temporary,
    root_cause,
};

use anyhow::{Result, bail, ensure};
use dialer::Dialer;
use hyper::header::HeaderValue;
use hyper_util::rt::TokioIo;
use quorate_client::{
    Warning,
    transport::{self, Login, Members},
};
use quorate_config::discovery::Registry;
use quorate_web::proto::etcdserverpb::{
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, kv_client::KvClient,
};
use std::{sync::Arc, time::Duration};
use tonic::{Status, transport::Endpoint};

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
    /// Reports a lost member, and the troubles of recipes.
    pub warn: fn(&Warning),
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
            warn: |warning| {
                if let Warning::MemberLost { address, error, next_step } = warning {
                    tracing::warn!(target: "quorate", address, error, "connection lost; {next_step}");
                }
            },
        }
    }

    fn login(&self) -> Result<Option<Login>> {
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
        Ok(Some(Login { name: name.into(), password: password.into() }))
    }
}

/// Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    members: Arc<Members>,
    settings: Arc<Settings>,
}

impl Client {
    /// Must be called within a runtime. The connection is opened by the first request.
    ///
    /// # Errors
    /// A setting is invalid, or a certificate cannot be read. The text names the flag or the file.
    pub fn new(settings: Settings) -> Result<Self> {
        let login = settings.login()?;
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
            anyhow::Ok((address.to_owned(), Channel::from(endpoint.connect_with_connector_lazy(connect))))
        };
        let addresses =
            settings.endpoints.iter().map(|address| address.trim()).filter(|address| !address.is_empty());
        let all: Vec<_> = addresses.map(channel).collect::<Result<_, _>>()?;
        ensure!(!all.is_empty(), "{flags}endpoints is empty: give the client URL of at least one member");
        let failover = transport::Settings {
            login,
            patience: settings.patience,
            patience_name: "--patience",
            answer_limit: settings.answer_limit,
            warn: Arc::new(settings.warn),
        };
        Ok(Self { members: Arc::new(Members::new(all, failover)?), settings: Arc::new(settings) })
    }

    /// A client for watches, sessions and recipes, with the same connections.
    pub fn library(&self) -> quorate_client::Client {
        Arc::clone(&self.members).into()
    }

    /// Uses an auth token from elsewhere instead of a login.
    pub fn use_token(&self, token: HeaderValue) {
        self.members.use_token(token);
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
        self.members.ask_member(channel, |channel: Channel| Box::pin(request(channel))).await
    }

    /// All members with their addresses.
    pub fn members(&self) -> &[(String, Channel)] {
        self.members.all()
    }

    /// As [`Self::members`], beginning with the member that receives the next request.
    pub fn members_in_turn(&self) -> impl Iterator<Item = &(String, Channel)> {
        let first = self.members.current();
        (first..first + self.members().len()).map(|number| self.member(number))
    }

    /// The name and the password of the user, if there is one.
    pub fn credentials(&self) -> Option<&Login> {
        self.members.settings().login.as_ref()
    }

    /// The argument of [`Self::new`].
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sends a request until a member answers. It may be executed more than once.
    ///
    /// # Errors
    /// A member rejects the request, or none answers within [`Settings::patience`].
    pub async fn ask<T>(&self, request: impl AsyncFn(Channel) -> Result<T, Status>) -> Result<T, Status> {
        self.ask_within(self.settings.answer_limit, request).await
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
        self.members.ask(limit, |channel: Channel| Box::pin(request(channel))).await
    }

    /// As [`Members::repeat`].
    ///
    /// # Errors
    /// A member rejects the request, or `allow_retry` fails.
    pub async fn repeat<T, Probing: Future<Output = Result<(), Status>>>(
        &self,
        probe: impl Fn(Channel) -> Probing,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
        allow_retry: impl FnMut(Status, usize) -> Result<(), Status>,
    ) -> Result<T, Status> {
        self.members.repeat(probe, |channel: Channel| Box::pin(request(channel)), allow_retry).await
    }

    /// A member with its address. After the last member, the numbers continue with the first.
    pub fn member(&self, number: usize) -> &(String, Channel) {
        self.members.member(number)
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
