//! A configuration of rustls that is built from files, and built again when they change.

use super::{error::TlsError, files::Files};
use crate::full_text;
use quorate_config::tls::TlsSettings;
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

/// Builds a configuration from the content of files.
type Build<C> = fn(&TlsSettings, &Files) -> Result<C, TlsError>;

/// A configuration, and the settings that name its files.
pub(super) struct Reloaded<C> {
    pub(super) settings: TlsSettings,
    build: Build<C>,
    last: Mutex<Last<C>>,
}

struct Last<C> {
    /// Built from the last valid files.
    config: Arc<C>,
    /// The last content of the files, valid or not.
    content: Result<Files, String>,
}

impl<C> fmt::Debug for Reloaded<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloaded").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl<C> Reloaded<C> {
    pub(super) fn new(settings: TlsSettings, build: Build<C>) -> Result<Self, TlsError> {
        let files = Files::read(settings.files())?;
        let config = Arc::new(build(&settings, &files)?);
        Ok(Self { settings, build, last: Mutex::new(Last { config, content: Ok(files) }) })
    }

    /// Returns the configuration for the current files. If these cannot be used, returns the previous one.
    /// The files are read for each handshake, because neither the time nor the size of a file proves that it
    /// has not changed. The cost is small compared with the handshake.
    pub(super) fn current(&self) -> Arc<C> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let files = Files::read(self.settings.files()).map_err(|error| full_text(&error));
        if files != last.content {
            let build = |files| (self.build)(&self.settings, files).map_err(|error| full_text(&error));
            match files.as_ref().map_err(Clone::clone).and_then(build) {
                Ok(config) => {
                    last.config = Arc::new(config);
                    tracing::info!(
                        target: "quorate", files = %self.names(),
                        "loaded the changed certificates; new connections use them"
                    );
                }
                Err(error) => {
                    tracing::warn!(
                        target: "quorate", error,
                        "cannot use the changed certificates; the previous certificates stay in use"
                    );
                }
            }
            last.content = files;
        }
        Arc::clone(&last.config)
    }

    fn names(&self) -> String {
        self.settings.files().map(|path| path.display().to_string()).collect::<Vec<_>>().join(",")
    }
}
