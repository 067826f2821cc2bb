//! The keys for JSON web tokens (`--auth-token=jwt`). Changed files are loaded while the member runs.

use crate::net::tls::read_file;
use quorate_web::{JsonTokens, ServerContext, SignMethod};
use std::{path::PathBuf, time::Duration};
use tokio::time::sleep;

/// Interval at which the files are read again.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// The options of `--auth-token=jwt`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    pub method: SignMethod,
    pub ttl: Duration,
    pub private: Option<PathBuf>,
    pub public: Option<PathBuf>,
}

/// The reason why the keys cannot be used. Errors are compared, so that each is logged only once.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenKeyError {
    #[error("{0} is empty (--auth-token)")]
    Empty(PathBuf),
    #[error("cannot read {0}: {1} (--auth-token)")]
    Unreadable(PathBuf, String),
    #[error("{0} (--auth-token)")]
    Invalid(String),
}

/// The content of the private and the public key file. Must not be logged.
type KeyFiles = Result<[Vec<u8>; 2], TokenKeyError>;

impl TokenSettings {
    fn read(&self) -> KeyFiles {
        let read = |path: &Option<PathBuf>| match path {
            Some(path) => match read_file(path) {
                // Another process may be writing the file.
                Ok(bytes) if bytes.is_empty() => Err(TokenKeyError::Empty(path.clone())),
                read => read.map_err(|error| TokenKeyError::Unreadable(path.clone(), error.to_string())),
            },
            None => Ok(Vec::new()),
        };
        Ok([read(&self.private)?, read(&self.public)?])
    }

    fn tokens(&self, files: &KeyFiles) -> Result<JsonTokens, TokenKeyError> {
        let [private, public] = files.as_ref().map_err(Clone::clone)?;
        JsonTokens::new(self.method, self.ttl, private, public).map_err(TokenKeyError::Invalid)
    }

    /// # Errors
    /// The reason why the current keys cannot be used.
    pub fn check(&self) -> Result<(), TokenKeyError> {
        self.tokens(&self.read()).map(drop)
    }

    /// Makes `server_context` use the current keys, and after that the changed keys, until the returned
    /// future is dropped. Keys that cannot be used are logged, and the previous keys stay in use.
    ///
    /// # Errors
    /// The reason why the current keys cannot be used.
    pub fn follow(self, server_context: ServerContext) -> Result<impl Future<Output = ()>, TokenKeyError> {
        let mut previous = self.read();
        server_context.use_json_tokens(self.tokens(&previous)?);
        Ok(async move {
            loop {
                sleep(READ_INTERVAL).await;
                let now = self.read();
                if now == previous {
                    continue;
                }
                match self.tokens(&now) {
                    Ok(tokens) => {
                        server_context.use_json_tokens(tokens);
                        tracing::info!(
                            target: "quorate",
                            "loaded the changed keys for JSON web tokens (--auth-token)"
                        );
                    }
                    Err(error) => {
                        tracing::warn!(
                            target: "quorate", %error,
                            "cannot use the changed keys for JSON web tokens (--auth-token); the previous \
                             keys stay in use"
                        );
                    }
                }
                previous = now;
            }
        })
    }
}
