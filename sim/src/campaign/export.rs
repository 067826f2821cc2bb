//! Writes the histories of a run to one file, for `sim/verify.py` and other verifiers.

use crate::run::simulation::Outcomes;
use anstream::eprintln;
use quorate_checker::history::Store;
use std::path::Path;

/// # Errors
/// The file cannot be written.
pub fn export(outcomes: &Outcomes, file: &Path) -> Result<(), String> {
    if outcomes.recorded.history.is_empty() {
        eprintln!("warning: {} is empty, because an assertion has ended the run", file.display());
        return super::write(file, "");
    }
    let mut text = Vec::new();
    for recorded in std::iter::once(&outcomes.recorded).chain(&outcomes.recorded_after) {
        quorate_checker::export(&recorded.history, Store::Exclusive, &recorded.witness.entries, &mut text)
            .expect("a vector grows");
    }
    super::write(file, &String::from_utf8_lossy(&text))
}
