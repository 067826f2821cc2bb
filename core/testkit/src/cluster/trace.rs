//! The steps of a cluster as text: a line for each input, and below it a line for each effect.

use alloc::{format, string::String, vec::Vec};
use core::{fmt::Display, ops::Range};
use quorate_core::types::Now;

#[derive(Debug, Default)]
pub(super) struct Trace {
    text: String,
    /// The trace only has steps of these members.
    shown: Vec<u64>,
}

impl Trace {
    pub(super) fn of(ids: &[u64]) -> Self {
        Self { text: String::new(), shown: ids.to_vec() }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn note(&mut self, text: &str) {
        self.text += &format!("-- {text}\n");
    }

    /// Returns the position of the line.
    pub(super) fn input(&mut self, now: Now, id: u64, actor: &str, input: &dyn Display) -> Range<usize> {
        let start = self.text.len();
        if self.shown.contains(&id) {
            self.text += &format!("{:>4}ms n{id} {actor:<5} {input}\n", now.monotonic.0.as_millis());
        }
        start..self.text.len()
    }

    pub(super) fn effect(&mut self, id: u64, effect: &dyn Display) {
        if self.shown.contains(&id) {
            self.text += &format!("                {effect}\n");
        }
    }

    /// An input from the member itself was already shown as an effect. It stays only if it has effects.
    pub(super) fn remove_if_last(&mut self, line: Range<usize>) {
        if self.text.len() == line.end {
            self.text.truncate(line.start);
        }
    }
}
