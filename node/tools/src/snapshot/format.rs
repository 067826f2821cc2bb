//! Prints named values in the output formats of `etcdutl`.

use clap::ValueEnum;
use serde_json::Value;
use std::fmt::Write as _;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Format {
    /// One line with comma-separated values
    Simple,
    /// A line for each value
    Fields,
    Json,
    Table,
}

/// A value with its name in each format.
#[derive(Debug)]
pub struct Cell {
    /// In JSON.
    key: &'static str,
    /// In fields.
    label: &'static str,
    /// In tables.
    title: &'static str,
    value: Value,
    /// The value for people.
    text: String,
}

impl Cell {
    pub fn new(key: &'static str, label: &'static str, title: &'static str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let text = plain(&value);
        Self { key, label, title, value, text }
    }

    /// Sets another text for tables and for the simple format.
    #[must_use]
    pub fn shown_as(self, text: String) -> Self {
        Self { text, ..self }
    }
}

/// Strings without quotation marks.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub fn show(cells: &[Cell], format: Format) -> String {
    let join = |part: &dyn Fn(&Cell) -> String, between| {
        cells.iter().map(part).collect::<Vec<String>>().join(between)
    };
    match format {
        Format::Simple => join(&|cell| cell.text.clone(), ", ") + "\n",
        Format::Fields => join(&|Cell { label, value, .. }| format!("\"{label}\" : {}\n", plain(value)), ""),
        // The order of keys is that of etcdutl.
        Format::Json => {
            format!("{{{}}}\n", join(&|Cell { key, value, .. }| format!("\"{key}\":{value}"), ","))
        }
        Format::Table => table(cells),
    }
}

/// One row below its titles, in a frame.
fn table(cells: &[Cell]) -> String {
    let width = |cell: &Cell| cell.title.len().max(cell.text.len());
    let rule = |left, middle, right| {
        let parts: Vec<String> = cells.iter().map(|cell| "─".repeat(width(cell) + 2)).collect();
        format!("{left}{}{right}\n", parts.join(middle))
    };
    let mut titles = String::from("│");
    let mut values = String::from("│");
    for cell in cells {
        let _ = write!(titles, " {:^width$} │", cell.title, width = width(cell));
        let _ = write!(values, " {:>width$} │", cell.text, width = width(cell));
    }
    [rule("┌", "┬", "┐"), titles + "\n", rule("├", "┼", "┤"), values + "\n", rule("└", "┴", "┘")].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_equal_those_of_etcdutl() {
        let cells = [
            Cell::new("hash", "Hash", "HASH", 255).shown_as("ff".into()),
            Cell::new("version", "Version", "VERSION", "3.7.0"),
        ];
        let shown = [Format::Simple, Format::Fields, Format::Json].map(|format| show(&cells, format));
        assert_eq!(
            shown,
            [
                "ff, 3.7.0\n",
                "\"Hash\" : 255\n\"Version\" : 3.7.0\n",
                "{\"hash\":255,\"version\":\"3.7.0\"}\n"
            ]
        );
    }
}
