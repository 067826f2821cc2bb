//! Generates the values in docs/reference/limits.md. The page is its own template: a name in backticks is followed by
//! its value in brackets.
//!
//! A name is a field of the settings of a member with default flags, or a constant. Constants are read from the sources,
//! so a limit can stay private, and needs no entry in a list.

#[path = "../../../../core/tests/support/pages.rs"]
mod pages;

use super::*;
use crate::startup::recover::machine_limits;
use quorate_config::memory::{MemoryBudget, PEER_INBOX, SHARES};
use quorate_core::types::{ClusterId, MemberId};
use std::{fmt::Debug, fs, path::PathBuf};

/// The packages that have limits.
const PACKAGES: [&str; 5] = ["core", "node", "node/config", "node/wire", "web"];

/// A path such as `core::command::COMMAND_BYTES` or `HubLimits::hub_bytes`, and the text of its value.
type Named = (String, String);

fn root() -> PathBuf {
    PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").expect("run by cargo")).join("..")
}

/// The fields of the settings of a member with this memory budget.
fn settings(budget_bytes: u64) -> Vec<Named> {
    let config = Config::read([format!("--memory-budget-bytes={budget_bytes}").into()], []).unwrap();
    let identity = Identity { cluster: ClusterId(1), member: MemberId(1) };
    let server = server_context(&config, Registry::default(), None, Observations::default(), 0);
    let (halves, machine) = (halves(&config), machine_limits(config.memory));
    let structs: &[&dyn Debug] = &[
        &consensus(&config, &identity, Incarnation(1), [0; 32]).limits,
        &halves.agreement,
        &halves.leases,
        &halves.limits,
        &halves.pace,
        &halves.snapshot,
        &halves.sync,
        &hub_limits(&config, 1),
        &machine,
        &machine.cleaning,
        &server.options(),
    ];
    let mut fields = vec![
        ("--max-request-bytes".into(), config.max_request_bytes.to_string()),
        ("PEER_INBOX".into(), config.memory.of(PEER_INBOX).to_string()),
    ];
    for text in structs.iter().map(|settings| format!("{settings:#?}")) {
        let (name, body) = text.split_once(" {").expect("a struct");
        let own =
            body.lines().filter_map(|line| line.strip_prefix("    ")?.strip_suffix(',')?.split_once(": "));
        fields.extend(own.map(|(field, value)| (format!("{name}::{field}"), value.into())));
    }
    fields
}

/// The constants at the top level of all modules, with their expressions.
fn constants() -> Vec<Named> {
    let mut paths =
        PACKAGES.map(|package| (root().join(package).join("src"), package.replace('/', "::"))).to_vec();
    let mut constants = Vec::new();
    while let Some((path, module)) = paths.pop() {
        if path.is_dir() {
            for inner in fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()) {
                let module = format!("{module}::{}", inner.file_stem().unwrap().display());
                paths.push((inner, module));
            }
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            let text = fs::read_to_string(path).unwrap();
            let items = text.lines().filter(|line| line.starts_with("pub") || line.starts_with("const"));
            constants.extend(items.filter_map(|line| {
                let (name, rest) = line.split_once("const ")?.1.split_once(": ")?;
                Some((format!("{module}::{name}"), rest.split_once(" = ")?.1.split_once(';')?.0.into()))
            }));
        }
    }
    constants
}

/// The only path that ends with `name`.
fn find<'a>(name: &str, all: &'a [Named]) -> &'a Named {
    let ending = format!("::{name}");
    let found: Vec<_> = all.iter().filter(|(path, _)| path.ends_with(&ending)).collect();
    let [one] = found[..] else {
        panic!("{name} matches {found:?}: correct this name on the page, or put its module before it");
    };
    one
}

/// Computes the integer `expression` in the constant `path`. Panics if it is more than simple arithmetic.
fn evaluate(expression: &str, path: &str, constants: &[Named]) -> u64 {
    let value = |part: &str| evaluate(part, path, constants);
    // The last of the weakest operators outside of brackets is applied last.
    for operators in [&[" << "][..], &[" + ", " - "], &[" * ", " / "]] {
        let places = operators.iter().flat_map(|operator| expression.match_indices(operator));
        let is_outside = |left: &str| left.matches('(').count() == left.matches(')').count();
        if let Some((at, operator)) = places.filter(|(at, _)| is_outside(&expression[..*at])).max() {
            let (left, right) = (value(&expression[..at]), value(&expression[at + operator.len()..]));
            return match operator.trim() {
                "<<" => left << right,
                "+" => left + right,
                "-" => left - right,
                "*" => left * right,
                _ => left / right,
            };
        }
    }
    if let Some(inner) = expression.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        value(inner)
    } else if let Ok(number) = expression.replace('_', "").parse() {
        number
    } else if expression == "i32::MAX as u64" {
        i32::MAX as u64
    } else {
        let sibling = format!("{}::{expression}", path.rsplit_once("::").unwrap_or_default().0);
        let named = constants.iter().find(|(other, _)| *other == sibling);
        let (path, expression) = named.unwrap_or_else(|| find(expression, constants));
        evaluate(expression, path, constants)
    }
}

/// The value of a constant, in the form that `Debug` gives to a field.
fn value_of((path, expression): &Named, constants: &[Named]) -> String {
    let call =
        expression.strip_prefix("Duration::from_").and_then(|call| call.strip_suffix(')')?.split_once('('));
    let Some((unit, count)) = call else { return evaluate(expression, path, constants).to_string() };
    let unit_ms = match unit {
        "millis" => 1,
        "secs" => 1_000,
        "mins" => 60_000,
        "hours" => 3_600_000,
        _ => panic!("{path} has the unknown unit {unit}"),
    };
    format!("{:?}", std::time::Duration::from_millis(evaluate(count, path, constants) * unit_ms))
}

/// Only a duration has its unit in `value`. The unit of a number follows from its name.
fn with_unit(path: &str, value: &str) -> String {
    let (digits, unit) = value.split_at(value.find(char::is_alphabetic).unwrap_or(value.len()));
    match (digits.parse::<u64>().expect(path), unit) {
        (seconds, "s") if seconds.is_multiple_of(3_600) => format!("{} h", seconds / 3_600),
        (bytes, "") if path.to_lowercase().contains("bytes") || path == "PEER_INBOX" => size(bytes),
        (seconds, "") if path.ends_with("_S") => format!("{} s", count(seconds)),
        (number, "") => count(number),
        _ => format!("{digits} {unit}"),
    }
}

fn size(bytes: u64) -> String {
    let mut units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")].into_iter();
    match units.find(|(unit, _)| bytes >= *unit && bytes.is_multiple_of(unit / 2)) {
        Some((unit, name)) => format!("{} {name}", bytes as f64 / unit as f64),
        None => format!("{} bytes", count(bytes)),
    }
}

fn count(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ if number > u32::MAX.into() && number.is_power_of_two() => format!("2^{}", number.ilog2()),
        _ => format!("{},{:03}", count(number / 1_000), number % 1_000),
    }
}

/// Replaces each value.
fn with_values(page: &str) -> String {
    let budget = MemoryBudget::default().bytes;
    let (constants, with_more_memory, settings) = (constants(), settings(2 * budget), settings(budget));
    let mut parts = page.split("` (");
    let mut text = parts.next().expect("a first part").to_owned();
    for part in parts {
        let name = text.rsplit('`').next().expect("a last part");
        let value = match settings.iter().find(|(path, _)| path == name) {
            Some(field) if with_more_memory.contains(field) => with_unit(name, &field.1),
            Some(field) => format!("{} of {}", with_unit(name, &field.1), size(budget)),
            None => with_unit(name, &value_of(find(name, &constants), &constants)),
        };
        text += &format!("` ({value}){}", part.split_once(')').expect("a closing bracket").1);
    }
    text
}

/// Replaces the rows of the table of the memory budget.
fn with_shares(page: &str) -> String {
    const HEAD: &str = "| share | 256ths |";
    let (before, table) = page.split_once(HEAD).expect("the table of shares");
    let budget = MemoryBudget::default();
    let mut text = format!("{before}{HEAD} of {} | for |\n|---|---|---|---|\n", size(budget.bytes));
    for (name, share) in SHARES {
        let bytes = size(budget.of(*share) as u64);
        text += &format!("| `{name}` | {} | {bytes} | {} |\n", share.parts, share.what);
    }
    text + "\n" + table.split_once("\n\n").expect("the end of the table").1
}

#[test]
fn limits_page_has_the_values_of_the_code() {
    let path = root().join("docs/reference/limits.md");
    let page = fs::read_to_string(&path).unwrap();
    let expected = with_shares(&with_values(&page));
    pages::assert_current(path, &expected);
}

#[test]
fn constants_are_computed_as_in_rust() {
    let real = constants();
    assert_eq!(value_of(find("INBOX_INPUTS", &real), &real), crate::actors::INBOX_INPUTS.to_string());
    let constants = [("a::SETS", "3"), ("b::SETS", "5"), ("b::ONLY", "SETS * 2")];
    let constants = constants.map(|(path, expression)| (path.into(), expression.into()));
    let value = |expression: &str| value_of(&("a::X".into(), expression.into()), &constants);
    assert_eq!(value("1 + 2 * 3 << 4 - 2"), "28");
    assert_eq!(value("(1_000 - 200 - 100) / 7 * (SETS + ONLY)"), "1300");
    assert_eq!(value("Duration::from_mins(SETS)"), "180s");
}
