//! Asks the members in turn, and logs in where that is needed.

use super::{
    ANSWER_LIMIT, AUTH_NOT_ENABLED, Channel, IS_LEARNER, TOKEN_ERRORS, cause, channel::Token, is_temporary,
    within,
};
use crate::{
    Error, Warning,
    proto::etcdserverpb::{AuthenticateRequest, auth_client::AuthClient},
};
use http::HeaderValue;
use std::{
    fmt,
    future::ready,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Pause before the next member is asked, once all have failed.
const PAUSE: Duration = Duration::from_millis(100);

/// A user and its password.
#[derive(Clone)]
pub struct Login {
    /// The name of the user.
    pub name: String,
    /// It is never printed.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The settings that do not depend on the kind of connection.
#[derive(Clone)]
pub struct Settings {
    /// `None`: the client is anonymous, or its certificate names the user.
    pub login: Option<Login>,
    /// Time to keep trying while no member answers.
    pub patience: Duration,
    /// The name by which errors refer to `patience`, such as that of a flag.
    pub patience_name: &'static str,
    /// Time after which the next member is asked.
    pub answer_limit: Duration,
    /// Receives the warnings. It must not block.
    pub warn: Arc<dyn Fn(&Warning) + Send + Sync>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            login: None,
            patience: Duration::from_secs(30),
            patience_name: "the patience of this client",
            answer_limit: ANSWER_LIMIT,
            warn: Arc::new(|_| {}),
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("login", &self.login).finish_non_exhaustive()
    }
}

/// The members of one cluster, of which one receives the requests until it fails.
#[derive(Debug)]
pub struct Members {
    all: Vec<(String, Channel)>,
    settings: Settings,
    token: Token,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Whether the login is done: there is a token, or authentication is disabled.
    has_token: bool,
    /// The number of the next member to ask. It only increases.
    next: usize,
    failures: u64,
    last_answer: Instant,
    last_warning: Option<Instant>,
}

impl Members {
    /// Takes the address and the channel of each member, and fails if there is none.
    pub fn new(mut all: Vec<(String, Channel)>, settings: Settings) -> Result<Self, Error> {
        if all.is_empty() {
            return Err(Error::Invalid(
                "there is no endpoint: give the client URL of at least one member".into(),
            ));
        }
        let token = Token::default();
        all.iter_mut().for_each(|(_, channel)| channel.token = token.clone());
        let state =
            State { has_token: false, next: 0, failures: 0, last_answer: Instant::now(), last_warning: None };
        Ok(Self { all, settings, token, state: Mutex::new(state) })
    }

    /// All members with their addresses.
    pub fn all(&self) -> &[(String, Channel)] {
        &self.all
    }

    /// A member with its address. After the last member, the numbers continue with the first.
    pub fn member(&self, number: usize) -> &(String, Channel) {
        &self.all[number % self.all.len()]
    }

    /// The number of the member that receives the next request.
    pub fn current(&self) -> usize {
        self.state().next
    }

    /// The argument of [`Self::new`].
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Uses an auth token from elsewhere instead of a login.
    pub fn use_token(&self, token: HeaderValue) {
        self.token.set(token);
        self.state().has_token = true;
    }

    /// Sends a request until a member answers or rejects it, or the patience ends. It may be executed more than once.
    pub async fn ask<T, F>(&self, limit: Duration, request: impl Fn(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let began = Instant::now();
        let request = |channel| within(limit, request(channel));
        self.repeat(|_| ready(Ok(())), request, |status, number| self.be_patient(&status, number, began))
            .await
    }

    /// Sends a request to the members in turn, each time after `probe` has succeeded there. `allow_retry` gets each
    /// temporary error with the number of its member, and ends the attempts by failing.
    pub async fn repeat<T, P, F>(
        &self,
        probe: impl Fn(Channel) -> P,
        request: impl Fn(Channel) -> F,
        mut allow_retry: impl FnMut(Status, usize) -> Result<(), Status>,
    ) -> Result<T, Status>
    where
        P: Future<Output = Result<(), Status>>,
        F: Future<Output = Result<T, Status>>,
    {
        let mut failures = 0;
        loop {
            let number = self.current();
            let (_, channel) = self.member(number);
            let answer = match probe(channel.clone()).await {
                Ok(()) => self.ask_member(channel, &request).await,
                Err(status) => Err(status),
            };
            match answer {
                Err(status)
                    if is_temporary(&status) || status.message() == IS_LEARNER && self.all.len() > 1 =>
                {
                    let allowed = allow_retry(status, number);
                    let mut state = self.state();
                    // If several requests to one member fail, only the first one selects the next member.
                    (state.next, state.failures) = (state.next.max(number + 1), state.failures + 1);
                    allowed?;
                }
                answer => return answer.inspect(|_| self.state().last_answer = Instant::now()),
            }
            failures += 1;
            if failures >= self.all.len() {
                sleep(PAUSE).await;
            }
        }
    }

    /// Sends a request to one member, after a login if one is needed.
    pub async fn ask_member<T, F>(
        &self,
        channel: &Channel,
        request: impl Fn(Channel) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        loop {
            let is_new = Box::pin(self.ensure_token(channel)).await?;
            match request(channel.clone()).await {
                // Tokens expire, and a member that restarts forgets its tokens.
                Err(status)
                    if !is_new
                        && self.settings.login.is_some()
                        && TOKEN_ERRORS.contains(&status.message()) =>
                {
                    self.state().has_token = false
                }
                answer => return answer,
            }
        }
    }

    /// Requests an auth token, unless there is one. Returns whether it is new.
    async fn ensure_token(&self, channel: &Channel) -> Result<bool, Status> {
        let Some(Login { name, password }) = self.settings.login.clone().filter(|_| !self.state().has_token)
        else {
            return Ok(false);
        };
        // etcd 3.4 rejects even a login that carries an expired token.
        let mut anonymous = channel.clone();
        anonymous.token = Token::default();
        let mut auth = AuthClient::new(anonymous);
        match within(ANSWER_LIMIT, auth.authenticate(AuthenticateRequest { name, password })).await {
            Ok(answer) => self.token.set(answer.into_inner().token.parse().map_err(|_| {
                Status::internal("the member returned an auth token with invalid characters")
            })?),
            // Without authentication, every client has all permissions.
            Err(status) if status.message() == AUTH_NOT_ENABLED => {}
            Err(status) => return Err(status),
        }
        self.state().has_token = true;
        Ok(true)
    }

    /// Reports that the member `number` has failed, or returns the final error. `began` is the time of the first
    /// attempt.
    pub(crate) fn be_patient(&self, status: &Status, number: usize, began: Instant) -> Result<(), Status> {
        let Settings { patience, patience_name, warn, .. } = &self.settings;
        let (address, error) = (self.member(number).0.clone(), cause(status));
        if began.elapsed() >= *patience {
            return Err(Status::unavailable(format!(
                "no member answered for {} s ({patience_name}); {}",
                patience.as_secs(),
                super::last_error(&address, status)
            )));
        }
        let mut state = self.state();
        if state.next == number && state.last_warning.is_none_or(|warned| warned < state.last_answer) {
            state.last_warning = Some(Instant::now());
            drop(state);
            let other = if self.all.len() == 1 { "again" } else { &self.member(number + 1).0 };
            warn(&Warning::MemberLost { address, error, next_step: format!("trying {other}") });
        }
        Ok(())
    }

    /// The number of all attempts without an answer. Each of them may still be on its way.
    pub(crate) fn failures(&self) -> u64 {
        self.state().failures
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
