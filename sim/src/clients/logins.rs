//! The passwords and tokens of clients. Clients get their tokens from the RPC `Authenticate`.

use crate::clients::rpc::decode;
use crate::engine::clock::SECOND;
use crate::engine::randomness::{Purpose, Rng};
use bytes::Bytes;
use quorate_core::kv::auth::ROOT;
use quorate_web::proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use quorate_web::{JsonTokens, ServerContext};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The lowest cost that bcrypt has.
pub const BCRYPT_COST: u32 = 4;
pub const ROOT_PASSWORD: &str = "secret";
pub const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
pub const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
pub const NO_USER: &str = "etcdserver: user name is empty";
pub const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
pub const OLD_TOKEN: &str = "etcdserver: revision of auth store is old";

/// The kind of tokens in a run.
#[derive(Clone, Copy, Debug)]
pub struct TokenSettings {
    /// JSON web tokens instead of simple tokens.
    pub are_json: bool,
    pub lifetime: Duration,
}

impl TokenSettings {
    pub fn of(seed: u64) -> Self {
        let mut rng = Rng::new(seed, Purpose::Auth, 2);
        let lifetime = Duration::from_nanos(*rng.pick(&[2, 3, 5, 20]) * SECOND);
        Self { are_json: rng.permille(500), lifetime }
    }

    pub fn configure(self, server: &ServerContext) {
        if self.are_json {
            let tokens = JsonTokens::new("HS256".parse().expect("a method"), self.lifetime, b"key", &[]);
            server.use_json_tokens(tokens.expect("any secret is valid"));
        }
    }
}

/// The tokens that all clients share.
#[derive(Debug, Default)]
pub struct Tokens {
    /// The oldest token of each user is the first.
    pub issued: BTreeMap<&'static str, Vec<String>>,
    /// A member has rejected the newest token of root.
    pub root_must_log_in: bool,
}

/// How a client authenticates a call.
#[derive(Clone, Debug)]
pub enum Identity {
    /// The client sends this token, or none.
    Fixed(Option<String>),
    /// The client logs in with the password, if it has one. Then it sends the newest token of the user.
    User { name: &'static str, password: Option<&'static str> },
    /// As in etcd's client, root logs in again if a member rejects its token, and repeats the request.
    Root,
}

#[derive(Clone, Debug)]
pub struct Credentials {
    pub identity: Identity,
    pub tokens: Rc<RefCell<Tokens>>,
    /// The client waits for a login as long as the member does, and ends the call if the login fails.
    pub is_patient: bool,
}

impl Credentials {
    /// The login that must precede the request.
    pub fn login(&self, is_repeated: bool) -> Option<AuthenticateRequest> {
        let (name, password) = match self.identity {
            Identity::User { name, password } => (name, password?),
            Identity::Root if is_repeated || self.tokens.borrow().root_must_log_in => (ROOT, ROOT_PASSWORD),
            Identity::Root | Identity::Fixed(_) => return None,
        };
        Some(AuthenticateRequest { name: name.into(), password: password.into() })
    }

    /// `response` is `None` if authentication is disabled.
    pub fn on_login(&self, response: Option<Bytes>) {
        let mut tokens = self.tokens.borrow_mut();
        let Some(name) = self.name() else { return };
        tokens.root_must_log_in &= name != ROOT;
        let token = response.map(|response| decode::<AuthenticateResponse>(response).token);
        tokens.issued.entry(name).or_default().extend(token);
    }

    /// Returns whether a new login may help against the error.
    pub fn on_error(&self, text: &str) -> bool {
        let may_help = matches!(self.identity, Identity::Root)
            && [NO_USER, INVALID_TOKEN, OLD_TOKEN].iter().any(|error| text.ends_with(error));
        self.tokens.borrow_mut().root_must_log_in |= may_help;
        may_help
    }

    pub fn token(&self) -> Option<String> {
        match &self.identity {
            Identity::Fixed(token) => token.clone(),
            _ => self.tokens.borrow().issued.get(self.name()?)?.last().cloned(),
        }
    }

    const fn name(&self) -> Option<&'static str> {
        match self.identity {
            Identity::Fixed(_) => None,
            Identity::User { name, .. } => Some(name),
            Identity::Root => Some(ROOT),
        }
    }
}
