//! Tokens that authenticate a user after a login: simple tokens of this cluster, or JSON web tokens.

mod es512;
pub(crate) mod json;
mod keys;
pub(crate) mod simple;

pub use json::JsonTokens;

use crate::{api_error::ApiError, server_context::ServerContext, service::Call};
use quorate_core::{
    kv::auth::{Auth, Caller, User, UserId},
    types::{MemberId, WallMs},
};
use simple::SimpleTokens;
use std::{
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

/// Size of the key that signs simple tokens.
pub const TOKEN_KEY_BYTES: usize = 32;
/// The beginning of a token for diagnosis.
pub(crate) const DIAGNOSIS_PREFIX: &str = "diagnosis.";

/// Issues and checks tokens for the whole process.
#[derive(Debug)]
pub(crate) struct Tokens {
    simple: SimpleTokens,
    /// These have another key, so [`Self::caller`] never accepts them.
    diagnosis: SimpleTokens,
    /// If set, these replace the simple tokens.
    json: RwLock<Option<Arc<JsonTokens>>>,
}

impl Tokens {
    /// `ttl`: a simple token expires when it was not used for this long.
    pub fn new(ttl: Duration) -> Self {
        Self {
            simple: SimpleTokens::new(ttl),
            diagnosis: SimpleTokens::with_own_key(ttl),
            json: RwLock::default(),
        }
    }

    /// From now on, issues and accepts only JSON web tokens with these keys.
    pub fn replace(&self, json: JsonTokens) {
        *self.json.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(json));
    }

    fn json(&self) -> Option<Arc<JsonTokens>> {
        self.json.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Issues a token for a user of the given state. `issuer` is this member, and `time` reads its clock.
    pub async fn issue(
        &self,
        server: &ServerContext,
        auth: &Auth,
        (name, user): (&str, &User),
        (issuer, time): (MemberId, impl FnOnce() -> WallMs + Send + 'static),
        call: &Call,
    ) -> Result<String, ApiError> {
        let Some(json) = self.json() else {
            return Ok(self.simple.issue(auth, user, issuer, time()));
        };
        let name = name.to_owned();
        let revision = auth.revision();
        // A signature can take some milliseconds of processor time. In the queue of passwords, it would wait for
        // the wrong guesses of others.
        call.in_turns(server, u64::MAX, Box::pin(async move { json.issue(&name, revision, issuer, time()) }))
            .await?
    }

    /// Issues a token that only [`Self::diagnosis_user`] of this process accepts.
    pub fn issue_for_diagnosis(&self, auth: &Auth, user: &User, issuer: (MemberId, WallMs)) -> String {
        format!("{DIAGNOSIS_PREFIX}{}", self.diagnosis.issue(auth, user, issuer.0, issuer.1))
    }

    /// `token` is the part after [`DIAGNOSIS_PREFIX`].
    pub fn diagnosis_user(
        &self,
        auth: &Auth,
        token: &[u8],
        time_of: impl FnOnce(MemberId) -> WallMs,
    ) -> Option<UserId> {
        self.diagnosis.user(auth, token, time_of)
    }

    /// Returns the caller that a token authenticates. `time_of` returns the current time of a member's clock.
    pub fn caller(&self, auth: &Auth, token: &[u8], time_of: impl FnOnce(MemberId) -> WallMs) -> Caller {
        match self.json() {
            Some(json) => json
                .read(token, time_of)
                .map_or(Caller::InvalidToken, |(name, revision)| auth.caller(&name, revision)),
            None => self.simple.user(auth, token, time_of).map_or(Caller::InvalidToken, Caller::User),
        }
    }
}
