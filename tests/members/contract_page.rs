//! Generates `tests/contract.md` from the parts of the API and from the names of their tests.

mod errors;

use crate::contract::{listed, section};
use harness::pages;
use harness::{files, prelude::*};
use std::{collections::BTreeMap, fmt::Write as _, fs, process::Command};

const RPCS: &str = include_str!(concat!(env!("OUT_DIR"), "/rpcs.txt"));
const FIELDS: &str = include_str!(concat!(env!("OUT_DIR"), "/fields.txt"));
const MARKER: &str = "<!-- Everything below is generated. -->\n";

/// The cells that describe a part of the API, and the names of its tests.
type Row = (String, Vec<String>);

/// The tests of the workspace.
struct Tests {
    /// The list that this test program prints.
    own: String,
    /// Paths and texts of the Rust files of other test programs, which may not be built.
    others: Vec<(String, String)>,
}

impl Tests {
    fn read() -> Result<Self> {
        let (root, mut others) = (programs::workspace(), Vec::new());
        for package in ["core", "node", "sim", "tests", "web"] {
            for file in files::list(&root.join(package))? {
                let path = file.strip_prefix(&root)?.display().to_string();
                let is_own = path.starts_with("tests/contract/") || path.starts_with("tests/members/");
                if path.ends_with(".rs") && !is_own {
                    others.push((path, fs::read_to_string(file)?));
                }
            }
        }
        Ok(Self { own: programs::output(Command::new(std::env::current_exe()?).arg("--list"))?, others })
    }

    /// The places of a test, with its name, as the page shows them.
    fn find(&self, test: &str) -> Vec<String> {
        let (file, name) = test.split_once(' ').unwrap_or(("", test));
        let (end, function) = (format!("::{test}"), format!("fn {name}("));
        let own = self.own.lines().filter_map(|line| line.strip_suffix(": test"));
        let own: Vec<_> = own.filter(|path| path.ends_with(&end)).map(|path| format!("`{path}`")).collect();
        let others =
            self.others.iter().filter(|(path, text)| path.ends_with(file) && text.contains(&function));
        if own.is_empty() { others.map(|(path, _)| format!("`{path} {name}`")).collect() } else { own }
    }
}

/// A row for each served part, with its tests from a section of `parts.yaml`.
fn rows(name: &str, served: impl IntoIterator<Item = impl Into<String>>) -> Result<Vec<Row>> {
    let mut tests_of = BTreeMap::<_, Vec<_>>::new();
    for (test, parts) in section::<BTreeMap<String, Vec<String>>>(name)? {
        parts.into_iter().for_each(|part| tests_of.entry(part).or_default().push(test.clone()));
    }
    let row = |part: String| (part.clone(), tests_of.remove(&part).unwrap_or_default());
    let rows = served.into_iter().map(Into::into).map(row).collect();
    ensure!(tests_of.is_empty(), "parts.yaml lists {name} that do not exist: {tests_of:?}");
    Ok(rows)
}

/// Neighbouring fields of a message share a row if they have the same tests.
fn field_rows() -> Result<Vec<Row>> {
    let is_shown = |field: &&str| {
        !field.ends_with(".header")
            && (!field.starts_with("Auth") || field.starts_with("AuthenticateRequest."))
    };
    let mut joined: Vec<Row> = Vec::new();
    for (field, tests) in rows("fields", FIELDS.lines().filter(is_shown))? {
        let (message, name) = field.split_once('.').context("a field without a message")?;
        match joined.last_mut() {
            Some((row, same)) if row.starts_with(&format!("{message}:")) && *same == tests => {
                write!(row, ", {name}")?
            }
            _ => joined.push((format!("{message}: {name}"), tests)),
        }
    }
    Ok(joined)
}

fn tables() -> Result<String> {
    let errors = errors::all().into_iter().map(|(error, tests)| {
        (
            format!("{} | {:?}", error.reply().text, error.reply().code),
            tests.into_iter().map(Into::into).collect(),
        )
    });
    let omitted =
        section::<BTreeMap<String, Vec<String>>>("omitted metrics")?.into_iter().map(|(subject, names)| {
            (
                format!("`{}` | {subject}", names.join("`, `")),
                vec!["metrics_have_the_names_that_dashboards_use".into()],
            )
        });
    let behaviours = (1..).zip(section::<Vec<(String, String, Vec<String>)>>("behaviours")?);
    let behaviours = behaviours
        .map(|(number, (text, of_etcd, tests))| (format!("{number} | {text} | `{of_etcd}`"), tests));
    let (tests, mut text, mut wrong) = (Tests::read()?, String::new(), Vec::new());
    for (heading, columns, rows) in [
        ("RPCs", "RPC", rows("rpcs", RPCS.lines())?),
        ("Fields", "message: fields", field_rows()?),
        ("Error texts", "text | code", errors.collect()),
        ("Reasons for closing a connection", "text", rows("goaway", listed("goaway")?)?),
        ("JSON paths", "path", rows("paths", listed("paths")?)?),
        ("HTTP endpoints", "path", rows("endpoints", listed("endpoints")?)?),
        ("Metrics", "name", rows("metrics", listed("metrics")?)?),
        ("Metrics of etcd that are not served", "names | subject", omitted.collect()),
        ("Behaviours", "number | behaviour | etcd's own test", behaviours.collect()),
    ] {
        let rule = "|---".repeat(columns.split('|').count() + 1);
        writeln!(text, "\n## {heading}\n\n| {columns} | test |\n{rule}|")?;
        for (part, names) in rows {
            let found: Vec<_> = names.iter().map(|name| tests.find(name)).collect();
            if found.is_empty() || found.iter().any(|places| places.len() != 1) {
                wrong.push(format!("{part}: the tests {names:?} are at {found:?}"));
            }
            writeln!(text, "| {part} | {} |", found.concat().join(", "))?;
        }
    }
    let advice = "each part needs a test in parts.yaml or errors.rs, and each name must mean one test";
    ensure!(wrong.is_empty(), "{advice}:\n{}", wrong.join("\n"));
    Ok(text)
}

#[test]
fn the_page_names_a_test_for_every_part_of_the_api() -> Result<()> {
    let path = programs::workspace().join("tests/contract.md");
    let page = fs::read_to_string(&path)?;
    let (written_by_hand, _) = page.split_once(MARKER).context("the marker above the tables is missing")?;
    let expected = format!("{written_by_hand}{MARKER}{}", tables()?);
    pages::assert_current(path, &expected);
    Ok(())
}
