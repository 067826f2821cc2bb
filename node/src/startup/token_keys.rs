//! The keys for JSON web tokens (`--auth-token=jwt`). Changed files are loaded while the member runs.

use crate::net::tls::files;
use quorate_config::{TokenSettings, text_file};
use quorate_web::{JsonTokens, ServerContext};
use std::{path::PathBuf, time::Duration};
use tokio::time::sleep;

/// Interval at which the files are read again.
const READ_INTERVAL: Duration = Duration::from_secs(1);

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

fn read(settings: &TokenSettings) -> KeyFiles {
    let read = |path: &Option<PathBuf>| match path {
        Some(path) => match files::read(path) {
            // Another process may be writing the file.
            Ok(bytes) if bytes.is_empty() => Err(TokenKeyError::Empty(path.clone())),
            Ok(secret) if settings.uses_secret() => Ok(secret),
            Ok(pem) => Ok(text_file::to_utf8(&pem)),
            Err(error) => Err(TokenKeyError::Unreadable(path.clone(), error.to_string())),
        },
        None => Ok(Vec::new()),
    };
    Ok([read(&settings.private)?, read(&settings.public)?])
}

fn tokens(settings: &TokenSettings, files: &KeyFiles) -> Result<JsonTokens, TokenKeyError> {
    let [private, public] = files.as_ref().map_err(Clone::clone)?;
    JsonTokens::new(settings.method, settings.ttl, private, public).map_err(TokenKeyError::Invalid)
}

/// # Errors
/// The reason why the current keys cannot be used.
pub fn check(settings: &TokenSettings) -> Result<(), TokenKeyError> {
    tokens(settings, &read(settings)).map(drop)
}

/// Makes `server_context` use the current keys, and after that the changed keys, until the returned
/// future is dropped. Keys that cannot be used are logged, and the previous keys stay in use.
///
/// # Errors
/// The reason why the current keys cannot be used.
pub fn follow(
    settings: TokenSettings,
    server_context: ServerContext,
) -> Result<impl Future<Output = ()>, TokenKeyError> {
    let mut previous = read(&settings);
    server_context.use_json_tokens(tokens(&settings, &previous)?);
    Ok(async move {
        loop {
            sleep(READ_INTERVAL).await;
            let now = read(&settings);
            if now == previous {
                continue;
            }
            match tokens(&settings, &now) {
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
