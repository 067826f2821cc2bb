//! The turn that all searches of the console share.

use quorate_core::types::LogIndex;
use tokio::time::Instant;

/// One slice runs at a time, after a pause in proportion to the processor time of the previous slice.
#[derive(Debug, Default)]
pub(crate) struct SearchTurn {
    /// The applied index at the end of the last slice.
    pub applied: LogIndex,
    pub paused_until: Option<Instant>,
}
