//! The recipes. Their keys are described in docs/reference/recipe-keys.md.

pub mod barrier;
pub mod election;
mod line;
pub mod lock;
pub mod presence;
pub mod queue;
pub mod service;
pub mod topic;

use crate::{Client, Error, Keys, Result, Revision};
use std::time::Duration;

/// Pause of a background task after an error.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);

/// Waits until the key that was created at a revision is gone, also while no member answers.
async fn gone(client: &Client, key: &str, created: Revision) -> Result<()> {
    let mut watch = client.watch(Keys::one(key), created);
    loop {
        let waited = match client.list(Keys::one(key)).await {
            Ok((kvs, _)) if kvs.iter().all(|kv| kv.created != created) => return Ok(()),
            Ok((_, revision)) => watch.deletion(key.as_bytes(), revision).await,
            Err(error) => Err(error),
        };
        match waited {
            Err(Error::Unavailable(_)) => tokio::time::sleep(PAUSE).await,
            waited => waited?,
        }
    }
}
