//! The trace of a run. A 128-bit hash over all events is always computed. The events themselves are recorded
//! only if the caller asks for them.

use crate::clients::script::ScriptStep;
use crate::engine::clock::Nanos;
use crate::recording::Recording;
use crate::recording::text::Text;
use std::sync::{Arc, Mutex, PoisonError};

/// A rolling 128-bit hash that distinguishes two runs. It is not cryptographic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
#[display("{_0:016x}{_1:016x}")]
pub struct Hash128(u64, u64);

impl Default for Hash128 {
    fn default() -> Self {
        Self(0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344)
    }
}

impl Hash128 {
    #[inline]
    pub fn mix(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15_u128;
        self.0 = (product >> 64) as u64 ^ self.1;
        self.1 = (product as u64).rotate_left(23).wrapping_add(word);
    }

    pub fn mix_hash(&mut self, other: Self) {
        self.mix(other.0);
        self.mix(other.1);
    }

    pub fn mix_bytes(&mut self, bytes: &[u8]) {
        self.mix(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word));
        }
    }
}

impl std::hash::Hasher for Hash128 {
    fn write(&mut self, bytes: &[u8]) {
        self.mix_bytes(bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The recorded trace of a run.
#[derive(Debug, Default)]
pub struct TraceLog {
    /// The first world, and the one after a lost quorum.
    pub worlds: Vec<Recording>,
    /// Every step of every client.
    pub steps: Vec<ScriptStep>,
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
    pub fn record_step(&self, act: impl FnOnce() -> ScriptStep) {
        if let Some(log) = self.log.as_ref().filter(|_| !self.ignores_steps) {
            log.lock().unwrap_or_else(PoisonError::into_inner).steps.push(act());
        }
    }
}
