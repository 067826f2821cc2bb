//! Writes the history of a run with its witness, for `sim/verify.py` and other verifiers.
//!
//! `docs/testing/reports.md` describes the format.

use crate::checks::history::Recorded;
use crate::engine::world::Outcomes;
use anstream::eprintln;
use quorate_checker::Step;
use serde_json::{Value, json};
use std::path::Path;

const FORMAT: u32 = 1;

/// # Errors
/// The file cannot be written.
pub fn export(outcomes: &Outcomes, file: &Path) -> Result<(), String> {
    if outcomes.recorded.history.is_empty() {
        eprintln!("warning: {} is empty, because an assertion has ended the run", file.display());
        return super::write(file, "");
    }
    let histories = std::iter::once(&outcomes.recorded).chain(&outcomes.recorded_after);
    super::write(file, &histories.flat_map(lines).map(|line| format!("{line}\n")).collect::<String>())
}

fn lines(recorded: &Recorded) -> impl Iterator<Item = Value> {
    let (records, entries) = (&recorded.history, &recorded.witness.entries);
    let header = json!({"History": {"format": FORMAT, "records": records.len(), "entries": entries.len()}});
    let entries = entries.iter().map(|entry| {
        let step = match entry.step {
            Step::Operation(op) => json!({"Operation": op}),
            Step::NoSpace(is_raised) => json!({"NoSpace": is_raised}),
            Step::Expired(lease) => json!({"Expired": lease}),
            Step::Bumped(revisions) => json!({"Bumped": revisions}),
        };
        json!({"Entry": {"index": entry.index, "step": step}})
    });
    std::iter::once(header).chain(records.iter().map(|record| json!(record))).chain(entries)
}
