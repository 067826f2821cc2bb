//! The client, its settings, and plain reads and writes.

use crate::{
    Condition, Error, KeyValue, Keys, Op, Outcome, Result, Revision, Txn, Warning,
    history::Recorder,
    proto::etcdserverpb::kv_client::KvClient,
    transport::{
        ANSWER_LIMIT, Channel, KEEPALIVE, Login, Members, Settings, cause, is_temporary, is_unsent,
        requiring_leader, root_cause, within,
    },
};
use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    Status,
    transport::{Certificate, ClientTlsConfig, Endpoint, Identity},
};

/// A client of one cluster. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) members: Arc<Members>,
    prefix: Arc<str>,
    /// The tasks that renew and revoke the leases of sessions.
    pub(crate) keepers: TaskTracker,
    pub(crate) closing: CancellationToken,
    pub(crate) recorder: Option<Recorder>,
}

impl Client {
    /// A client with the default settings, for endpoints such as `10.0.0.1:2379` or `https://etcd-1:2379`. List all
    /// members, so that the client can continue if one fails. The first request opens a connection.
    pub fn new(endpoints: impl IntoIterator<Item: Into<String>>) -> Result<Self> {
        Self::builder(endpoints).build()
    }

    /// As [`Self::new`], with TLS, a login or other settings.
    pub fn builder(endpoints: impl IntoIterator<Item: Into<String>>) -> Builder {
        Builder { endpoints: endpoints.into_iter().map(Into::into).collect(), ..Builder::default() }
    }

    /// A client with the settings in the variables of etcdctl: `ETCDCTL_ENDPOINTS` (default: `127.0.0.1:2379`),
    /// `ETCDCTL_CACERT`, `ETCDCTL_CERT`, `ETCDCTL_KEY`, `ETCDCTL_USER` and `ETCDCTL_PASSWORD`.
    pub fn from_env() -> Result<Self> {
        Builder::from_env()?.build()
    }

    /// A client whose keys all begin with `prefix`, after any prefix of this client. That includes the keys of the
    /// recipes, so a role needs only the permission for this prefix.
    #[must_use]
    pub fn with_prefix(&self, prefix: &str) -> Self {
        Self { prefix: format!("{}{prefix}", self.prefix).into(), ..self.clone() }
    }

    /// The beginning of all keys of this client.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Ends all sessions of this client and its clones, and waits up to two seconds until their leases are revoked.
    /// If a process exits without this call, its locks, claims and addresses stay until their leases expire.
    pub async fn close(&self) {
        self.closing.cancel();
        self.keepers.close();
        self.keepers.wait().await;
    }

    /// Reads a key. Like every read, this sees all writes that have ended before the call.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
        Ok(self.list(Keys::one(key)).await?.0.pop())
    }

    /// Reads keys, and returns them with the revision of the read, for [`Self::watch`].
    pub async fn list(&self, keys: Keys) -> Result<(Vec<KeyValue>, Revision)> {
        let mut outcome = self.repeat(&Txn::of([Op::get(keys)])).await?;
        let [found] = outcome.take();
        Ok((found.kvs, outcome.revision))
    }

    /// Writes a key, as [`Self::txn`] does.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Revision> {
        Ok(self.txn(Txn::of([Op::put(key, value)])).await?.revision)
    }

    /// Deletes keys, as [`Self::txn`] does. Returns their number.
    pub async fn delete(&self, keys: Keys) -> Result<i64> {
        Ok(self.txn(Txn::of([Op::delete(keys)])).await?.deleted)
    }

    /// Runs a transaction. One with writes takes effect at most once: if a member may have received it and does not
    /// answer, the result is [`Error::UnknownOutcome`].
    pub async fn txn(&self, txn: Txn) -> Result<Outcome> {
        self.send(&txn, Retry::IfUnsent).await
    }

    /// Replaces the value of a key by the result of `change`, which gets the current value. If another client changes
    /// the key in between, `change` is called again. Returns the new value.
    pub async fn update<V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(Option<&[u8]>) -> V,
    ) -> Result<V> {
        let key = key.as_ref();
        let mut current = self.get(key).await?;
        loop {
            let value = change(current.as_ref().map(|kv| &kv.value[..]));
            let unchanged = Condition::modified(key, current.map_or(0, |kv| kv.modified));
            let swap =
                Txn::when([unchanged]).then([Op::put(key, &value)]).otherwise([Op::get(Keys::one(key))]);
            let mut outcome = self.txn(swap).await?;
            if outcome.succeeded {
                return Ok(value);
            }
            [current] = outcome.take_keys();
        }
    }

    /// Runs a transaction that may be executed several times, also long after this call has returned.
    pub(crate) async fn repeat(&self, txn: &Txn) -> Result<Outcome> {
        self.send(txn, Retry::Always).await
    }

    /// The newest revision. The read needs the permission for `keys`.
    pub(crate) async fn revision(&self, keys: Keys) -> Result<Revision> {
        Ok(self.repeat(&Txn::of([Op::count(keys)])).await?.revision)
    }

    async fn send(&self, txn: &Txn, retry: Retry) -> Result<Outcome> {
        let (request, writes, began) = (txn.request(&self.prefix), txn.writes(), Instant::now());
        let is_in_doubt = AtomicBool::new(false);
        let (request, is_in_doubt) = (&request, &is_in_doubt);
        let attempt = |channel: Channel| async move {
            let mut kv = KvClient::new(channel).max_decoding_message_size(usize::MAX);
            let answer = within(self.answer_limit(), kv.txn(requiring_leader(request.clone())));
            let answer = match &self.recorder {
                Some(recorder) => Box::pin(recorder.txn(request, answer)).await,
                None => answer.await,
            };
            let is_lost = |status: &Status| is_temporary(status) && !is_unsent(status);
            is_in_doubt.fetch_or(writes && answer.as_ref().is_err_and(is_lost), Relaxed);
            answer
        };
        let allow_retry = |status, number| match retry {
            Retry::IfUnsent if is_in_doubt.load(Relaxed) => Err(status),
            _ => self.members.be_patient(&status, number, began),
        };
        let attempts = self.members.repeat(|_| ready(Ok(())), attempt, allow_retry);
        match Box::pin(attempts).await {
            Ok(response) => Ok(Outcome::new(response.into_inner(), &self.prefix)),
            Err(status) if is_in_doubt.load(Relaxed) => Err(Error::UnknownOutcome(cause(&status))),
            Err(status) => Err(status.into()),
        }
    }

    pub(crate) fn answer_limit(&self) -> Duration {
        self.members.settings().answer_limit
    }

    pub(crate) fn warn(&self, warning: &Warning) {
        (self.members.settings().warn)(warning);
    }
}

#[derive(Clone, Copy)]
enum Retry {
    Always,
    IfUnsent,
}

impl From<Arc<Members>> for Client {
    fn from(members: Arc<Members>) -> Self {
        Self {
            members,
            prefix: "".into(),
            keepers: TaskTracker::new(),
            closing: CancellationToken::new(),
            recorder: None,
        }
    }
}

/// The settings of a [`Client`]. With a certificate of either kind, endpoints without a scheme use TLS.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Builder {
    endpoints: Vec<String>,
    authorities: Option<Certificate>,
    identity: Option<Secret>,
    settings: Settings,
}

/// The debug output of tonic's type has the private key.
#[derive(Clone)]
struct Secret(Identity);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

impl Builder {
    /// The settings of [`Client::from_env`].
    pub fn from_env() -> Result<Self> {
        let variable =
            |name: &str| std::env::var(format!("ETCDCTL_{name}")).ok().filter(|text| !text.is_empty());
        let file = |name: &str| {
            let unreadable =
                |path, error| Error::Invalid(format!("cannot read {path} (ETCDCTL_{name}): {error}"));
            variable(name)
                .map(|path| std::fs::read(&path).map_err(|error| unreadable(path, error)))
                .transpose()
        };
        let endpoints = variable("ENDPOINTS").unwrap_or_else(|| "127.0.0.1:2379".into());
        let builder =
            file("CACERT")?.into_iter().fold(Client::builder(endpoints.split(',')), Self::authorities);
        let builder = match (file("CERT")?, file("KEY")?) {
            (Some(certificate), Some(key)) => builder.identity(certificate, key),
            (None, None) => builder,
            _ => return Err(Error::Invalid("set ETCDCTL_CERT and ETCDCTL_KEY together".into())),
        };
        let Some(user) = variable("USER") else { return Ok(builder) };
        match (variable("PASSWORD"), user.split_once(':')) {
            (Some(password), _) => Ok(builder.login(&user, password)),
            (None, Some((name, password))) => Ok(builder.login(name, password)),
            (None, None) => Err(Error::Invalid("ETCDCTL_USER has no password: set ETCDCTL_PASSWORD".into())),
        }
    }

    /// Verifies members with these certificates in PEM, instead of those of this system.
    pub fn authorities(self, pem: impl AsRef<[u8]>) -> Self {
        Self { authorities: Some(Certificate::from_pem(pem)), ..self }
    }

    /// Presents a client certificate. It and its private key are in PEM.
    pub fn identity(self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        Self { identity: Some(Secret(Identity::from_pem(certificate, key))), ..self }
    }

    /// Logs in as this user, and again whenever the token has expired.
    pub fn login(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.settings.login = Some(Login { name: name.into(), password: password.into() });
        self
    }

    /// The time for which a call keeps trying while no member answers. The default is 30 s.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.settings.patience = patience;
        self
    }

    /// Passes each [`Warning`] to `warn`, which must not block. By default, warnings are dropped.
    pub fn on_warning(mut self, warn: impl Fn(&Warning) + Send + Sync + 'static) -> Self {
        self.settings.warn = Arc::new(warn);
        self
    }

    /// Fails if an endpoint or a certificate is invalid, or outside of a runtime of tokio.
    pub fn build(self) -> Result<Client> {
        tokio::runtime::Handle::try_current().map_err(|error| Error::Invalid(error.to_string()))?;
        let addresses =
            self.endpoints.iter().map(|address| address.trim()).filter(|address| !address.is_empty());
        let channels = addresses.map(|address| Ok((address.to_owned(), self.channel(address)?)));
        Ok(Arc::new(Members::new(channels.collect::<Result<_>>()?, self.settings)?).into())
    }

    fn channel(&self, address: &str) -> Result<Channel> {
        let invalid = |why: &str| Error::Invalid(format!("cannot use the endpoint {address:?}: {why}"));
        let has_certificate = self.authorities.is_some() || self.identity.is_some();
        let (scheme, host) =
            address.split_once("://").unwrap_or((if has_certificate { "https" } else { "http" }, address));
        let mut endpoint = Endpoint::from_shared(format!("{scheme}://{host}"))
            .ok()
            .filter(|_| ["http", "https"].contains(&scheme))
            .ok_or_else(|| invalid("expected HOST:PORT, or a URL with http or https"))?
            .connect_timeout(ANSWER_LIMIT / 2)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(ANSWER_LIMIT);
        if scheme == "https" {
            let tls = match self.authorities.clone() {
                Some(authorities) => ClientTlsConfig::new().ca_certificate(authorities),
                None => ClientTlsConfig::new().with_native_roots(),
            };
            let tls = self.identity.iter().fold(tls, |tls, secret| tls.identity(secret.0.clone()));
            endpoint = endpoint.tls_config(tls).map_err(|error| invalid(&root_cause(&error)))?;
        }
        Ok(endpoint.connect_lazy().into())
    }
}
