//! Writes a history with its witness, for `sim/verify.py` and other verifiers.
//!
//! `docs/testing/reports.md` describes the format.

use crate::history::Record;
use crate::witness::Entry;
use serde_json::json;
use std::io::{self, Write};

const FORMAT: u32 = 1;

/// Writes one history.
pub fn export(records: &[Record], entries: &[Entry], to: &mut dyn Write) -> io::Result<()> {
    let header = json!({"History": {"format": FORMAT, "records": records.len(), "entries": entries.len()}});
    writeln!(to, "{header}")?;
    records.iter().try_for_each(|record| writeln!(to, "{}", serde_json::to_string(record)?))?;
    entries.iter().try_for_each(|entry| writeln!(to, "{}", json!({"Entry": entry})))?;
    to.flush()
}
