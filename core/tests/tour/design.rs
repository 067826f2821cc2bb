//! Checks that the pages in docs/design quote the current traces.

use crate::pages;
use std::{collections::BTreeMap, fs, path::Path};

/// Marks the code block of a page that quotes a trace, followed by the name of the trace.
const MARKER: &str = "<!-- trace: ";

/// The page with the current traces.
fn with_traces(page: &str, traces: &BTreeMap<String, String>, quoted: &mut Vec<String>) -> String {
    let mut parts = page.split(MARKER);
    let mut text = parts.next().expect("a first part").to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->\n").expect("the end of the comment");
        let trace =
            traces.get(name).unwrap_or_else(|| panic!("no trace {name} in core/tests/tour/snapshots"));
        let rest = rest
            .strip_prefix("```text\n")
            .and_then(|rest| rest.split_once("\n```\n"))
            .map_or(rest, |(_, rest)| rest);
        text += &format!("{MARKER}{name} -->\n```text\n{trace}\n```\n{rest}");
        quoted.push(name.to_owned());
    }
    text
}

#[test]
fn design_pages_quote_current_traces() {
    let core = std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo");
    let core = Path::new(&core);
    let mut traces = BTreeMap::new();
    for file in fs::read_dir(core.join("tests/tour/snapshots")).expect("the snapshots") {
        let path = file.expect("a snapshot").path();
        let text = fs::read_to_string(&path).expect("text");
        let trace = text.splitn(3, "---\n").nth(2).expect("a header and the trace").trim_end().to_owned();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        traces.insert(name.rsplit("__").next().expect("the test's name").to_owned(), trace);
    }
    let mut quoted = Vec::new();
    for file in fs::read_dir(core.join("../docs/design")).expect("the pages") {
        let path = file.expect("a page").path();
        let page = fs::read_to_string(&path).expect("text");
        pages::assert_current(&path, &with_traces(&page, &traces, &mut quoted));
    }
    assert!(!quoted.is_empty(), "the pages of docs/design are read");
}
