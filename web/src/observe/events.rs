//! Events that the host writes to the process log, and the level of that log.

use crate::observe::metrics::slow_request::SlowRequest;
use std::{fmt, net::SocketAddr, sync::OnceLock};

/// Bytes of a user name in the log; longer names are cut.
const NAME_BYTES_MAX: usize = 256;

pub(crate) const WRONG_LOGIN: &str = "wrong user name or password";
pub(crate) const WRONG_TOKEN: &str = "unknown or expired token";

/// An event that an operator may want to see. Clients can cause any number of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerEvent<'a> {
    /// A client could not authenticate.
    FailedLogin(FailedLogin<'a>),
    /// A request took longer than the limit for logging.
    SlowRequest(SlowRequest),
}

/// A request with a wrong password or an invalid token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FailedLogin<'a> {
    /// `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    /// The user name in the request, if it had one.
    pub user: Option<&'a str>,
    /// A text for the log. It never contains the password or the token.
    pub why: &'static str,
}

/// Access of the client API to the log level of its host.
#[derive(Clone, Copy, Debug)]
pub struct LogControl {
    /// Returns the name of the current level, for `GET /config/local/log`.
    pub level: fn() -> &'static str,
    /// Changes the level, or returns the reason why it cannot be changed.
    pub set_level: fn(&str) -> Result<(), String>,
    /// Returns how long an output of the log has been blocked.
    pub blocked_for: fn() -> std::time::Duration,
}

type Listener = Box<dyn Fn(ServerEvent<'_>) + Send + Sync>;

/// Passes events to the host's listener; without one they are dropped.
#[derive(Default)]
pub(crate) struct Events(OnceLock<Listener>);

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

impl Events {
    /// Only the first listener is kept.
    pub fn listen(&self, listener: Listener) {
        let _ = self.0.set(listener);
    }

    pub fn send(&self, event: ServerEvent<'_>) {
        if let Some(listener) = self.0.get() {
            listener(event);
        }
    }

    pub fn failed_login(&self, address: Option<SocketAddr>, user: Option<&str>, why: &'static str) {
        let user = user.map(|user| &user[..user.floor_char_boundary(NAME_BYTES_MAX)]);
        self.send(ServerEvent::FailedLogin(FailedLogin { address, user, why }));
    }
}
