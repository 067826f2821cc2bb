//! Histories in a file, with one JSON object on each line. `docs/reference/histories.md` describes the format.
//!
//! | request | its fields | fields of the response |
//! |---|---|---|
//! | `Range` | `keys`, `revision`, `limit`, `serializable`, `keys_only`, `count_only`, `sort` and filters | `revision`, `kvs`, `more`, `count` |
//! | `Put` | `key`, `value`, `lease`, `prev_kv`, `ignore_value`, `ignore_lease` | `revision`, `prev_kv` |
//! | `DeleteRange` | `keys`, `prev_kv` | `revision`, `deleted`, `prev_kvs` |
//! | `Txn` | `compare`, `success`, `failure` | `revision`, `succeeded`, `responses` |
//! | `Watch` | `keys`, `start_revision`, `prev_kv`, `no_put`, `no_delete` | `revision` |
//! | `Compact` | `revision` | `revision` |
//! | `LeaseGrant`, `LeaseRevoke` | `lease`; `ttl_s` for a grant | `revision`; `ttl_s` for a grant |
//! | `LeaseKeepAlive`, `LeaseTimeToLive` | `lease` | `LeaseTime` with `seconds`: `[GRANTED, LEFT]` or `null` |
//! | `Lock` | `name`, `lease` | `revision` |
//! | `Register` | `name`, `access`: `Read`, `Write` or `Swap` | `Read` with the value, or `Written` with `true` or `false` |
//!
//! The first five requests may omit fields.

use crate::history::{Record, Store};
use crate::operation::History;
use crate::witness::{Entry, Step, Witness};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::fmt;
use std::io::{self, BufRead, Write};

const FORMAT: u32 = 1;
/// The model needs memory for each revision that a recovery skips.
const BUMP_MAX: i64 = 10_000_000;

/// The first line of a history. The counts are optional, and show if a file is cut off. Further lines may follow.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
enum Header {
    History {
        format: u32,
        #[serde(default)]
        records: usize,
        #[serde(default)]
        entries: usize,
        #[serde(default)]
        store: Store,
    },
}

#[derive(Serialize, Deserialize)]
enum LogLine {
    Entry(Entry),
}

/// A history from a file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Saved {
    pub records: Vec<Record>,
    pub store: Store,
    /// Has no entries if the order of the log is unknown.
    pub witness: Witness,
}

/// The first line of a file that is malformed or cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BadLine {
    /// From 1.
    pub line: usize,
    pub reason: String,
}

impl fmt::Display for BadLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.reason)
    }
}

impl std::error::Error for BadLine {}

/// Writes one history.
pub fn export(records: &[Record], store: Store, entries: &[Entry], to: &mut dyn Write) -> io::Result<()> {
    write_line(
        &Header::History { format: FORMAT, records: records.len(), entries: entries.len(), store },
        to,
    )?;
    records.iter().try_for_each(|record| write_line(record, to))?;
    entries.iter().try_for_each(|entry| write_line(&LogLine::Entry(*entry), to))?;
    to.flush()
}

fn write_line(line: &impl Serialize, to: &mut dyn Write) -> io::Result<()> {
    writeln!(to, "{}", serde_json::to_string(line)?)
}

/// Reads all histories of a file. Empty lines are ignored.
pub fn import(from: &mut dyn BufRead) -> Result<Vec<Saved>, BadLine> {
    let (mut reader, mut all) = (Reader { lines: from.lines(), line: 0, text: None }, Vec::new());
    reader.advance()?;
    while reader.text.is_some() {
        let Header::History { format, records, entries, store } = reader.parse()?;
        if format != FORMAT {
            return Err(reader.bad(format!("the format is {format}, but this program reads only {FORMAT}")));
        }
        let (mut saved, mut lines) = (Saved { store, ..Saved::default() }, Vec::new());
        while reader.advance()? && !reader.is("History") {
            if reader.is("Entry") {
                let LogLine::Entry(entry) = reader.parse()?;
                if matches!(entry.step, Step::Bumped(revisions) if !(0..=BUMP_MAX).contains(&revisions)) {
                    return Err(reader.bad(format!("`Bumped` must be between 0 and {BUMP_MAX}")));
                }
                saved.witness.entries.push(entry);
            } else {
                // The parser leaves spare room in each vector, and a copy has none.
                saved.records.extend_from_slice(&[reader.parse()?]);
                lines.push(reader.line);
            }
        }
        if saved.records.len() < records || saved.witness.entries.len() < entries {
            let part = if reader.text.is_some() { "history" } else { "file" };
            return Err(reader.bad(format!("the {part} ends, but its `History` line announces more lines")));
        }
        History::gather(&saved.records)
            .map_err(|bad| BadLine { line: lines[bad.place], reason: bad.reason })?;
        all.push(saved);
    }
    Ok(all)
}

struct Reader<'a> {
    lines: io::Lines<&'a mut dyn BufRead>,
    line: usize,
    /// The current line; `None` at the end.
    text: Option<String>,
}

impl Reader<'_> {
    /// Returns whether there is another line with content.
    fn advance(&mut self) -> Result<bool, BadLine> {
        self.text = None;
        while let Some(text) = self.lines.next() {
            self.line += 1;
            let text = text.map_err(|error| self.bad(error.to_string()))?;
            if !text.trim().is_empty() {
                self.text = Some(text);
                break;
            }
        }
        Ok(self.text.is_some())
    }

    /// The first text in quotes names the kind of a line.
    fn is(&self, kind: &str) -> bool {
        self.text.as_ref().and_then(|text| text.split('"').nth(1)) == Some(kind)
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, BadLine> {
        // The parser sees each line alone.
        serde_json::from_str(self.text.as_deref().unwrap_or_default())
            .map_err(|error| self.bad(error.to_string().replace("line 1 column", "column")))
    }

    fn bad(&self, reason: String) -> BadLine {
        BadLine { line: self.line, reason }
    }
}
