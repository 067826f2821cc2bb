//! The first violation of a run.

use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::{Text, about};
use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;

/// Exit codes of the program.
pub const CLEAN: u8 = 0;
pub const VIOLATION: u8 = 1;
/// No violation was found, but a shard is missing or a scope is too large.
pub const UNDECIDED: u8 = 3;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub checker: Checker,
    pub at: Nanos,
    pub text: Text,
}

/// Keeps the first violation. Clones share it, and a reader of the world can report one.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    ignored: Option<Checker>,
    found: Rc<RefCell<Option<(Checker, Text)>>>,
}

impl Verdict {
    /// `ignored`: a check that cannot fail.
    pub fn new(ignored: Option<Checker>) -> Self {
        Self { ignored, found: Rc::default() }
    }

    pub fn report(&self, checker: Checker, text: impl Into<Text>) {
        if self.ignored != Some(checker) {
            self.found.borrow_mut().get_or_insert_with(|| (checker, text.into()));
        }
    }

    /// Reports the rest of a sentence that begins with the member.
    pub fn blame(&self, checker: Checker, member: usize, text: impl Display) {
        self.report(checker, about!([member], "{member} {text}"));
    }

    /// Blames the member if the result is an error.
    pub fn judge(&self, checker: Checker, member: usize, result: Result<(), String>) {
        result.unwrap_or_else(|text| self.blame(checker, member, text));
    }

    pub fn has_found(&self) -> bool {
        self.found.borrow().is_some()
    }

    /// Takes the first violation, if any.
    pub fn found(&self) -> Option<(Checker, Text)> {
        self.found.take()
    }
}
