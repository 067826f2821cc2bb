//! The trace of a run. A 128-bit hash over all events is always computed. The events themselves are recorded
//! only if the caller asks for them.

use crate::engine::clock::Nanos;
use crate::engine::hash::Hash128;
use crate::engine::text::Text;
use crate::recording::Recording;
use std::sync::{Arc, Mutex, PoisonError};

/// The recorded trace of a run.
#[derive(Debug, Default)]
pub struct TraceLog {
    /// The first world, and the one after a lost quorum.
    pub worlds: Vec<Recording>,
    /// Every step of every client, in the form of a schedule.
    pub steps: Vec<serde_json::Value>,
}

/// Shared with the caller, so that the trace survives a panic in the run.
pub type SharedTraceLog = Arc<Mutex<TraceLog>>;

#[derive(Debug, Default)]
pub struct Trace {
    pub hash: Hash128,
    log: Option<SharedTraceLog>,
    /// Clients of a second world are never replayed.
    pub ignores_steps: bool,
}

impl Trace {
    pub fn new(log: Option<SharedTraceLog>) -> Self {
        if let Some(log) = &log {
            log.lock().unwrap_or_else(PoisonError::into_inner).worlds.push(Recording::default());
        }
        Self { hash: Hash128::default(), log, ignores_steps: false }
    }

    /// Adds a line if the trace is recorded.
    #[inline]
    pub fn log<T: Into<Text>>(&self, at: Nanos, line: impl FnOnce() -> T) {
        self.record(|recording| recording.add_line(at, line().into()));
    }

    /// Calls `record` if the trace is recorded.
    #[inline]
    pub fn record(&self, record: impl FnOnce(&mut Recording)) {
        if let Some(log) = &self.log {
            let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
            record(log.worlds.last_mut().expect("each trace adds its world"));
        }
    }

    /// Adds a client's step if the trace is recorded.
    #[inline]
    pub fn record_step<T: serde::Serialize>(&self, step: impl FnOnce() -> T) {
        if let Some(log) = self.log.as_ref().filter(|_| !self.ignores_steps) {
            log.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .steps
                .push(serde_json::to_value(step()).expect("plain data"));
        }
    }
}
