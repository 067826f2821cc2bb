//! Checks that `tests/contract.md` is complete and that every test it names exists.

use super::{Row, rows};
use crate::harness::programs::workspace;
use regex::Regex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

const SECTIONS: [&str; 8] = [
    "## RPCs",
    "## Fields",
    "## Error texts",
    "## JSON paths",
    "## HTTP endpoints",
    "## Metrics",
    "## Metrics of etcd that are not served",
    "## Behaviours",
];
const BEHAVIOURS: usize = 130;

fn read(file: impl AsRef<Path>) -> String {
    let path = workspace().join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn listed(section: &str) -> BTreeSet<&'static str> {
    rows(section).map(|row| row.what).collect()
}

/// The first capture group of every match.
fn found<'a>(pattern: &str, text: &'a str) -> BTreeSet<&'a str> {
    let pattern = Regex::new(pattern).expect("a valid pattern");
    pattern.captures_iter(text).map(|found| found.get(1).expect("a group").as_str()).collect()
}

#[track_caller]
fn assert_none<T: std::fmt::Debug>(what: &str, wrong: impl IntoIterator<Item = T>) {
    let wrong: Vec<_> = wrong.into_iter().collect();
    assert!(wrong.is_empty(), "{what}: {wrong:#?}");
}

/// Source code without its test module.
fn source(file: impl AsRef<Path>) -> String {
    let text = read(file);
    text.split("#[cfg(test)]\nmod tests {").next().expect("a first part").to_owned()
}

#[test]
fn every_row_names_existing_tests() {
    let proof = Regex::new(r"^`([a-z0-9_/]+\.rs) ([a-z0-9_]+)`$").expect("a valid pattern");
    let mut files = BTreeMap::new();
    let mut wrong = Vec::new();
    for Row { what, proof: proofs } in SECTIONS.into_iter().flat_map(rows) {
        for test in proofs.split(", ") {
            let exists = proof.captures(test).is_some_and(|test| {
                let text = files.entry(test[1].to_owned()).or_insert_with(|| read(&test[1]));
                text.contains(&format!("fn {}(", &test[2]))
            });
            if !exists {
                wrong.push((what, test));
            }
        }
    }
    assert_none("no such test", wrong);
}

#[test]
fn every_rpc_and_every_field_is_listed() {
    let (rpcs, fields) = (listed("## RPCs"), listed("## Fields"));
    let fields: BTreeSet<_> = fields.iter().filter_map(|row| row.split_once(": ")).collect();
    let is_listed = |message: &str, field: &str| {
        fields.iter().any(|(of, names)| *of == message && names.split(", ").any(|name| name == field))
    };
    let opening = Regex::new(r"^(service|message) (\w+) \{$").expect("a valid pattern");
    let rpc = Regex::new(r"^  rpc (\w+)\(").expect("a valid pattern");
    let field = Regex::new(r"^ +(?:repeated )?[\w.<>, ]+ (\w+) = \d+;$").expect("a valid pattern");
    let mut missing = Vec::new();
    for file in ["health", "mvcc", "rpc", "v3election", "v3lock"] {
        let (mut of, mut in_enum) = (String::new(), false);
        for line in read(format!("web/proto/{file}.proto")).lines() {
            in_enum = line.trim_start().starts_with("enum ") || in_enum && line.trim() != "}";
            if let Some(opened) = opening.captures(line) {
                of = opened[2].to_owned();
            } else if let Some(rpc) = rpc.captures(line) {
                let rpc = format!("{of}/{}", &rpc[1]);
                missing.extend((!rpcs.contains(&rpc[..])).then_some(rpc));
            } else if let Some(field) = field
                .captures(line)
                .filter(|field| !in_enum && !of.starts_with("Auth") && &field[1] != "header")
            {
                missing.extend((!is_listed(&of, &field[1])).then(|| format!("{of}.{}", &field[1])));
            }
        }
    }
    assert_none("not in the table", missing);
    assert!(rpcs.len() > 50 && fields.len() > 70, "the table is read");
}

#[test]
fn every_error_text_is_listed() {
    let source = source("web/src/api_error.rs");
    let table = source.split("pub fn reply(").nth(1).expect("the table of texts");
    let blank = Regex::new(r"\{[^}]*\}").expect("a valid pattern");
    // Long literals continue on the next line.
    let table = Regex::new(r"\\\n\s*").expect("a valid pattern").replace_all(table, "");
    let texts = found(r#""((?:[^"\\]|\\.)*)""#, &table);
    let texts = texts
        .into_iter()
        .filter(|text| !text.is_empty())
        .map(|text| blank.replace_all(text, "…").replace("\\\"", "\""));
    let listed = listed("## Error texts");
    assert_none("not in the table", texts.filter(|text| !listed.contains(&text[..])));
    assert!(listed.len() > 50, "the table is read");
}

#[test]
fn every_path_is_listed() {
    let (gateway, operators) = (source("web/src/http/gateway.rs"), source("web/src/ops.rs"));
    let json = listed("## JSON paths");
    let paths = found(r#""(/[a-z/-]+)""#, &gateway)
        .into_iter()
        .filter(|path| !path.starts_with("/v3"))
        .map(|path| format!("/v3{path}"));
    assert_none("not in the table", paths.filter(|path| !json.contains(&path[..])));
    assert!(json.len() > 50, "the table is read");
    let endpoints = listed("## HTTP endpoints");
    assert_none(
        "not in the table",
        found(r#""(/[a-z/]+)""#, &operators).into_iter().filter(|path| !endpoints.contains(path)),
    );
    assert!(endpoints.len() > 10, "the table is read");
}

fn sources(folder: PathBuf) -> Vec<PathBuf> {
    let entries = fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .flat_map(|path| if path.is_dir() { sources(path) } else { vec![path] })
        .filter(|path| path.extension() == Some("rs".as_ref()))
        .collect()
}

/// The suite compares the table with the served metrics; this test finds most differences without a server.
#[test]
fn every_metric_is_listed() {
    let listed = listed("## Metrics");
    let mut names = BTreeSet::new();
    for file in ["web/src", "node/src"].into_iter().flat_map(|folder| sources(workspace().join(folder))) {
        let source = source(file);
        names.extend(
            found(r#""((?:etcd|quorate|process|os)_[a-z0-9_]+)""#, &source).into_iter().map(str::to_owned),
        );
    }
    // The metrics library appends type and unit to names.
    let is_listed = |name: &String| {
        ["", "_total", "_bytes", "_bytes_total"]
            .iter()
            .any(|end| listed.contains(&format!("{name}{end}")[..]))
    };
    assert!(names.len() > 40, "the sources are read");
    assert_none("not in the table", names.iter().filter(|name| !is_listed(name)));
}

#[test]
fn behaviours_are_numbered_without_a_gap() {
    let numbers: Vec<_> = rows("## Behaviours").map(|row| row.what.parse()).collect();
    assert_eq!(numbers, (1..=BEHAVIOURS).map(Ok).collect::<Vec<_>>());
}
