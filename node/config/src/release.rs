//! The commit from which this program was built. Only `main` knows it at compile time, so that a new commit does not
//! rebuild the libraries.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    let _ = COMMIT.set(commit);
}

/// The hash of the commit, or "unknown" for a build without git.
#[must_use]
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}
