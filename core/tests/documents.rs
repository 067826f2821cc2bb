//! Checks documents: their links must work, and the files, limits, metrics and tests that they name must
//! exist.

use quorate_core::{limit::Limit, mutant::Mutant};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// Folders of the repository that documents name files in.
const FOLDERS: [&str; 8] = [".cargo/", ".ci/", "core/", "docs/", "node/", "sim/", "tests/", "web/"];

/// A README is read to its end only if it is short.
const README_LINES_MAX: usize = 120;

/// Prefixes of the names under which a member exports metrics.
const METRICS: [&str; 5] = ["etcd_", "quorate_", "grpc_server_", "process_", "os_fd_"];

fn root() -> PathBuf {
    // Read at run time: a target directory may be shared by several checkouts.
    let core = std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo");
    Path::new(&core).parent().expect("core is in the workspace").to_path_buf()
}

#[derive(Debug)]
struct Text {
    /// From the root of the repository.
    path: String,
    text: String,
}

/// All files of the repository with this ending.
fn files(ending: &str) -> Vec<Text> {
    let (root, mut files) = (root(), Vec::new());
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the repository") {
            let path = entry.expect("an entry of the folder").path();
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            if path.is_dir() {
                let is_ours =
                    !name.starts_with('.') && !["target", "node_modules", "venv"].contains(&name.as_str());
                folders.extend(is_ours.then_some(path));
            } else if name.ends_with(ending) {
                let text = fs::read_to_string(&path).expect("UTF-8 text");
                files.push(Text {
                    path: path.strip_prefix(&root).expect("below the root").to_string_lossy().into_owned(),
                    text,
                });
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

fn document(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// Everything between backticks.
fn spans(text: &str) -> impl Iterator<Item = &str> {
    prose(text).flat_map(|line| line.split('`').skip(1).step_by(2))
}

/// Targets of `[text](target)`.
fn links(text: &str) -> impl Iterator<Item = &str> {
    prose(text).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next())
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    kept.chars()
        .filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter))
        .map(|letter| if letter == ' ' { '-' } else { letter })
        .collect()
}

fn assert_none(wrong: &[String], next_step: &str) {
    assert!(wrong.is_empty(), "{next_step}:\n{}", wrong.join("\n"));
}

#[test]
fn links_between_documents_lead_somewhere() {
    let mut wrong = Vec::new();
    for Text { path, text } in files(".md") {
        for link in links(&text).filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = root().join(&path).parent().expect("a folder").join(file);
            let target = if file.is_empty() { root().join(&path) } else { target };
            let Ok(found) = (if target.is_dir() { Ok(Vec::new()) } else { fs::read(&target) }) else {
                wrong.push(format!("{path}: {link}"));
                continue;
            };
            let found = String::from_utf8_lossy(&found);
            let mut headings = prose(&found)
                .filter(|line| line.starts_with('#'))
                .map(|line| anchor(line.trim_start_matches('#')));
            if !heading.is_empty() && !headings.any(|known| known == heading) {
                wrong.push(format!("{path}: {link}: no such heading"));
            }
        }
    }
    assert_none(&wrong, "correct these links");
}

#[test]
fn files_that_documents_name_exist() {
    let mut wrong = Vec::new();
    for Text { path, text } in files(".md") {
        let named = spans(&text).filter_map(|span| span.split(' ').next());
        let named = named.filter(|name| FOLDERS.iter().any(|folder| name.starts_with(folder)));
        let missing = named.filter(|name| !root().join(name).exists());
        wrong.extend(missing.map(|name| format!("{path}: {name}")));
    }
    assert_none(&wrong, "these files have moved: correct the documents");
}

/// A row of the table has a file, then functions in it.
#[test]
fn write_path_names_functions_that_exist() {
    let page = document("docs/design/write-path.md");
    let mut wrong = Vec::new();
    for row in prose(&page).filter(|line| line.starts_with("| ")) {
        let mut named = row.split('`').skip(1).step_by(2);
        let Some(path) = named.next().filter(|path| path.ends_with(".rs")) else { continue };
        let code = document(path);
        let missing = named.filter(|function| {
            !code.contains(&format!("fn {function}(")) && !code.contains(&format!("fn {function}<"))
        });
        wrong.extend(missing.map(|function| format!("{path}: {function}")));
    }
    assert_none(&wrong, "docs/design/write-path.md names functions that no longer exist");
}

#[test]
fn documents_that_code_names_exist() {
    let mut wrong = Vec::new();
    for Text { path, text } in files(".rs") {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.-_".contains(letter));
        let named = words.filter(|word| word.starts_with("docs/") && word.ends_with(".md"));
        wrong.extend(named.filter(|word| !root().join(word).exists()).map(|word| format!("{path}: {word}")));
    }
    assert_none(&wrong, "these documents have moved: correct the comments");
}

#[test]
fn design_maps_every_document() {
    let map = document("DESIGN.md");
    let mapped: BTreeSet<&str> = links(&map).collect();
    let unmapped = files(".md").into_iter().map(|file| file.path).filter(|path| path.starts_with("docs/"));
    let unmapped: Vec<String> = unmapped.filter(|path| !mapped.contains(path.as_str())).collect();
    assert_none(&unmapped, "add these documents to the map in DESIGN.md");
}

#[test]
fn readme_stays_short() {
    let lines = document("README.md").lines().count();
    assert!(
        lines <= README_LINES_MAX,
        "README.md has {lines} lines of at most {README_LINES_MAX}: move details to docs/guides"
    );
}

/// Checks the constants, fields and tests that the page names. Tests of suites are in quotation marks.
#[test]
fn limits_name_code_and_tests_that_exist() {
    let page = document("docs/reference/limits.md");
    let code: String = files(".rs")
        .into_iter()
        .filter(|file| file.path != "core/tests/documents.rs")
        .map(|file| file.text)
        .collect();
    let is_name = |text: &&str| {
        text.contains(['_', ':'])
            && text.chars().all(|letter| letter.is_alphanumeric() || "_:".contains(letter))
    };
    let names = spans(&page).filter(is_name).filter_map(|name| name.rsplit("::").next());
    let claims = prose(&page)
        .filter(|line| line.starts_with("| "))
        .flat_map(|line| line.split('"').skip(1).step_by(2));
    let missing = names.chain(claims).filter(|name| !is_metric(name) && !code.contains(name));
    assert_none(
        &missing.map(str::to_owned).collect::<Vec<_>>(),
        "docs/reference/limits.md names what no longer exists",
    );
}

/// The tables of real bugs name a mutant as `NAME` (SEEDS), and a test as `FILE FUNCTION`.
#[test]
fn mutants_page_names_existing_mutants_and_tests() {
    let (path, known) = ("docs/testing/mutants.md", document("sim/mutants.txt"));
    let (page, mut wrong) = (document(path), Vec::new());
    let mut parts: Vec<String> = page.split('`').map(str::to_owned).collect();
    for at in 1..parts.len() {
        let name = parts[at - 1].clone();
        if let Some((file, test)) = name.split_once(".rs ").filter(|(file, _)| !file.contains(' ')) {
            let exists = document(&format!("{file}.rs")).contains(&format!("fn {test}("));
            wrong.extend((!exists).then_some(name));
        } else if name.starts_with(char::is_uppercase)
            && let Some((_, rest)) = parts[at].strip_prefix(" (").and_then(|rest| rest.split_once(')'))
        {
            let exists = Mutant::ALL.iter().any(|mutant| format!("{mutant:?}") == name);
            let row = known.lines().find_map(|row| row.strip_prefix(&format!("{name} ")));
            match row.and_then(|row| row.split_whitespace().next()).filter(|_| exists) {
                Some(seeds) => parts[at] = format!(" ({seeds}){rest}"),
                None => wrong.push(name),
            }
        }
    }
    assert_none(&wrong, "docs/testing/mutants.md names mutants or tests that no longer exist");
    let current = parts.join("`");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(root().join(path), current).expect("the page can be written");
    }
    assert!(page == current, "{path} has other seeds than sim/mutants.txt: run this test with UPDATE_DOCS=1");
}

/// An alert links to the section with its name.
#[test]
fn every_alert_has_a_section_in_the_guide() {
    let (rules, guide) = (document("packaging/examples/alerts.yaml"), document("docs/guides/alerts.md"));
    let sections: BTreeSet<String> =
        prose(&guide).filter_map(|line| line.strip_prefix("### ")).map(anchor).collect();
    let rules: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(rules.len() > 15, "the rules are read");
    let has_section = |rule: &&&str| {
        rule.split_once("runbook_url: DOCS/guides/alerts.md#")
            .is_some_and(|(_, link)| link.lines().next().is_some_and(|section| sections.contains(section)))
    };
    let missing = rules.iter().filter(|rule| !has_section(rule)).filter_map(|rule| rule.lines().next());
    assert_none(
        &missing.map(str::to_owned).collect::<Vec<_>>(),
        "describe these alerts in docs/guides/alerts.md",
    );
}

/// Operators look up the label of `quorate_requests_refused_total` on these pages.
#[test]
fn limits_that_count_rejections_are_documented() {
    for path in ["docs/guides/limits.md", "docs/reference/limits.md"] {
        let page = document(path);
        let documented: BTreeSet<&str> = spans(&page).collect();
        let missing = Limit::ALL.iter().map(|limit| limit.name()).filter(|name| !documented.contains(name));
        assert_none(&missing.map(str::to_owned).collect::<Vec<_>>(), &format!("add these limits to {path}"));
    }
}

/// Checks the values that the page gives as `NAME` (VALUE), where `NAME` is a constant or a field with a
/// default.
#[test]
fn limits_have_the_values_of_the_code() {
    let page = document("docs/reference/limits.md");
    let sources = files(".rs");
    let mut wrong = Vec::new();
    for row in prose(&page) {
        for (name, rest) in row.split('`').skip(1).step_by(2).zip(row.split('`').skip(2).step_by(2)) {
            let Some((value, _)) = rest.strip_prefix(" (").and_then(|rest| rest.split_once(')')) else {
                continue;
            };
            let defined = match name.split_once("::") {
                // Shares of the memory budget have a test of their own.
                Some(_) if value.contains(" of 2 GiB") => continue,
                Some((_, field)) => defaults(&sources, field),
                None if name.contains(|letter: char| letter.is_lowercase()) => continue,
                None => constants(&sources, name),
            };
            if !defined.iter().any(|expression| is_value(expression, value)) {
                wrong.push(format!("{name} is {defined:?}, not {value}"));
            }
        }
    }
    assert_none(&wrong, "correct the values in docs/reference/limits.md");
}

/// Operators search docs/guides/limits.md for the text of an error or of a log line. Each row begins with
/// such a text. Each value on the page must also be in docs/reference/limits.md, which another test compares
/// with the code.
#[test]
fn errors_and_flags_in_the_guide_to_limits_exist() {
    let page = document("docs/guides/limits.md");
    let complete = document("docs/reference/limits.md");
    let product = ["core/src/", "web/src/", "node/src/"];
    let code = files(".rs").into_iter().filter(|file| product.iter().any(|part| file.path.starts_with(part)));
    let code: String = code.map(|file| file.text).collect();
    let mut wrong = Vec::new();
    for row in prose(&page).filter(|line| line.starts_with("| ")) {
        let mut cells = row.split(" | ");
        let (error, limit) = (cells.next().unwrap_or(row), cells.next().unwrap_or(row));
        wrong.extend(spans(error).filter(|text| !code.contains(text)).map(str::to_owned));
        wrong.extend(values(limit).into_iter().filter(|value| !complete.contains(value.as_str())));
    }
    let flags = spans(&page).filter_map(|span| span.strip_prefix("--"));
    wrong.extend(flags.filter(|flag| !code.contains(&format!("\"{flag}\""))).map(str::to_owned));
    assert_none(&wrong, "docs/guides/limits.md has texts, values or flags that no longer exist");
}

/// Finds numbers that have a unit, such as "16 KiB", and large numbers that have none.
fn values(text: &str) -> Vec<String> {
    let words: Vec<&str> =
        text.split_whitespace().map(|word| word.trim_end_matches([',', ';', '.'])).collect();
    let pairs = words.iter().zip(words.iter().skip(1).chain([&""]));
    let sized = pairs.filter(|(value, _)| number(value).is_some()).filter_map(|(value, unit)| {
        let has_unit = ["KiB", "MiB", "GiB", "s"].contains(unit);
        (has_unit || value.contains(','))
            .then(|| if has_unit { format!("{value} {unit}") } else { (*value).to_owned() })
    });
    sized.collect()
}

/// The values of all constants with this name.
fn constants<'a>(sources: &'a [Text], name: &str) -> Vec<&'a str> {
    let definition = format!("const {name}: ");
    let found = sources.iter().flat_map(|file| file.text.split(definition.as_str()).skip(1));
    found.filter_map(|rest| rest.split(';').next()?.split_once(" = ")).map(|(_, value)| value).collect()
}

/// All durations and numbers that a field with this name is set to.
fn defaults<'a>(sources: &'a [Text], field: &str) -> Vec<&'a str> {
    let definition = format!(" {field}: ");
    let found = sources.iter().flat_map(|file| file.text.split(definition.as_str()).skip(1));
    let found = found.filter_map(|rest| rest.split([',', '\n', '}']).next()).map(str::trim);
    let argument = |value: &&str| {
        value.split_once('(').map_or(*value, |(_, argument)| argument.trim_end_matches(')')).to_owned()
    };
    found.filter(|value| number(&argument(value)).is_some()).collect()
}

/// Whether a constant's expression has the value in `text`. Expressions with other constants are not checked.
fn is_value(expression: &str, text: &str) -> bool {
    let argument = |kind: &str| {
        expression.strip_prefix("Duration::from_")?.strip_prefix(kind)?.strip_suffix(')').and_then(number)
    };
    if let Some(seconds) = argument("secs(") {
        let hours = text.strip_suffix(" h").and_then(number).map(|hours| hours * 3_600);
        return hours.or_else(|| text.strip_suffix(" s").and_then(number)) == Some(seconds);
    }
    if let Some(milliseconds) = argument("millis(") {
        return text == format!("{milliseconds} ms");
    }
    let Some(value) = number(expression) else { return true };
    let units = [(" KiB", 10), (" MiB", 20), (" GiB", 30)];
    let sized = units.iter().any(|(unit, bits)| {
        text.strip_suffix(unit).and_then(number).is_some_and(|size| size << bits == value)
    });
    let power = text.strip_prefix("2^").and_then(number).is_some_and(|bits| 1 << bits == value);
    sized || power || number(text.trim_end_matches(" s")) == Some(value)
}

/// `1_000`, `1,000` or `4 << 10`.
fn number(text: &str) -> Option<u64> {
    let plain = |text: &str| text.replace(['_', ','], "").parse::<u64>().ok();
    match text.split_once(" << ") {
        Some((value, bits)) => Some(plain(value)? << plain(bits)?),
        None => plain(text),
    }
}

fn is_metric(name: &str) -> bool {
    METRICS.iter().any(|prefix| name.starts_with(prefix))
        && name.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_')
}

#[test]
fn metrics_are_documented_and_documented_metrics_exist() {
    let page = document("docs/reference/metrics.md");
    let (exported, others) = page.split_once("## Metrics that only etcd has").expect("the section exists");
    let documented: BTreeSet<&str> = spans(exported).filter(|name| is_metric(name)).collect();
    let code = files(".rs")
        .into_iter()
        .filter(|file| file.path.starts_with("web/src/") || file.path.starts_with("node/src/"));
    let code: String = code.map(|file| file.text).collect();
    // A name in the code lacks the suffixes for units and counters.
    let registered: BTreeSet<&str> = code.split('"').filter(|text| is_metric(text)).collect();
    let is_same = |documented: &str, registered: &str| {
        documented
            .strip_prefix(registered)
            .is_some_and(|suffix| ["", "_total", "_bytes", "_bytes_total"].contains(&suffix))
    };
    let missing = registered.iter().filter(|name| !documented.iter().any(|known| is_same(known, name)));
    assert_none(
        &missing.map(|name| (*name).to_owned()).collect::<Vec<_>>(),
        "add these metrics to docs/reference/metrics.md",
    );
    let unknown = documented.iter().filter(|name| !registered.iter().any(|known| is_same(name, known)));
    assert_none(
        &unknown.map(|name| (*name).to_owned()).collect::<Vec<_>>(),
        "no member exports these metrics of docs/reference/metrics.md",
    );
    let also = spans(others).filter(|name| !documented.contains(name));
    let also = also.filter(|name| registered.iter().any(|known| is_same(name, known)));
    assert_none(
        &also.map(str::to_owned).collect::<Vec<_>>(),
        "members export these metrics: document their meaning in docs/reference/metrics.md",
    );
}
