//! Prints named values in the output formats of `etcdutl`.

use crate::{etcdctl::page::Format, output::framed_table};
use serde_json::Value;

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
        Format::Simple | Format::Protobuf => join(&|cell| cell.text.clone(), ", ") + "\n",
        Format::Fields => join(&|Cell { label, value, .. }| format!("\"{label}\" : {}\n", plain(value)), ""),
        // The order of keys is that of etcdutl.
        Format::Json => {
            format!("{{{}}}\n", join(&|Cell { key, value, .. }| format!("\"{key}\":{value}"), ","))
        }
        Format::Table => {
            let titles: Vec<_> = cells.iter().map(|cell| cell.title).collect();
            framed_table(&titles, [cells.iter().map(|cell| cell.text.clone()).collect::<Vec<_>>()])
        }
    }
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
