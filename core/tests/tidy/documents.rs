//! Checks documents: their links must work, and the files, errors and tests that they name must exist.

use crate::{Text, assert_none, document, files, product, root};
use quorate_core::command::limit::Limit;
use std::{collections::BTreeSet, fs};

/// Folders of the repository that documents name files in.
const FOLDERS: [&str; 8] = [".cargo/", ".ci/", "core/", "docs/", "node/", "sim/", "tests/", "web/"];

/// On the page of limits, these are no flags of a member: the mark of all flags, and one of a client command.
const OTHER_FLAGS: [&str; 2] = ["--", "--state"];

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

fn defines(path: &str, function: &str) -> bool {
    ['(', '<'].iter().any(|next| document(path).contains(&format!("fn {function}{next}")))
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
    assert_none(wrong, "correct these links");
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
    assert_none(wrong, "these files have moved: correct the documents");
}

/// A row of the table has a file, then functions in it.
#[test]
fn write_path_names_functions_that_exist() {
    let page = document("docs/design/write-path.md");
    let mut wrong = Vec::new();
    for row in prose(&page).filter(|line| line.starts_with("| ")) {
        let mut named = row.split('`').skip(1).step_by(2);
        let Some(path) = named.next().filter(|path| path.ends_with(".rs")) else { continue };
        let missing = named.filter(|function| !defines(path, function));
        wrong.extend(missing.map(|function| format!("{path}: {function}")));
    }
    assert_none(wrong, "docs/design/write-path.md names functions that no longer exist");
}

#[test]
fn documents_that_code_names_exist() {
    let mut wrong = Vec::new();
    for Text { path, text } in files(".rs") {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.-_".contains(letter));
        let named = words.filter(|word| word.starts_with("docs/") && word.ends_with(".md"));
        wrong.extend(named.filter(|word| !root().join(word).exists()).map(|word| format!("{path}: {word}")));
    }
    assert_none(wrong, "these documents have moved: correct the comments");
}

/// Operators search the page for the text of an error or of a log line. A comment at the end of a row names its tests.
#[test]
fn limits_name_constants_errors_flags_and_tests_that_exist() {
    let (page, flags) = (document("docs/reference/limits.md"), document("docs/reference/flags.md"));
    let code: String = files(".rs").into_iter().map(|file| file.text).collect();
    let product: String = product().map(|file| file.text).collect();
    let words: BTreeSet<&str> =
        code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').collect();
    let constants =
        spans(&page).filter(|name| name.chars().all(|letter| letter.is_uppercase() || letter == '_'));
    let mut wrong: Vec<&str> = constants.filter(|name| !words.contains(name)).collect();
    wrong.extend(spans(&page).filter(|span| {
        span.starts_with("--") && !OTHER_FLAGS.contains(span) && !flags.contains(&format!("| `{span}` |"))
    }));
    let tables = page.split("\n\n").filter(|table| table.starts_with("| what | limit |"));
    for row in tables.flat_map(|table| table.lines().skip(2)) {
        let (text, tests) = row.strip_suffix(" --> |").and_then(|row| row.split_once("<!-- ")).expect(row);
        wrong.extend(tests.split(' ').filter(|name| *name != "untested" && !words.contains(name)));
        let (_, effect) = text.rsplit_once(" | ").expect(row);
        wrong.extend(spans(effect).filter(|span| span.contains(' ') && !product.contains(span)));
    }
    assert_none(wrong, "docs/reference/limits.md names things that no longer exist");
}

/// The tables of real bugs name a mutant as `NAME`, and a test as `FILE FUNCTION`.
#[test]
fn mutants_page_names_existing_mutants_and_tests() {
    let page = document("docs/testing/mutants.md");
    let (_, tables) = page.split_once("\n## Real bugs\n").expect("the section about real bugs");
    let is_missing = |name: &&str| match name.split_once(".rs ") {
        Some((file, test)) => !defines(&format!("{file}.rs"), test),
        None => {
            name.starts_with(char::is_uppercase) && !root().join(format!("sim/mutants/{name}.yaml")).exists()
        }
    };
    assert_none(
        spans(tables).filter(is_missing),
        "docs/testing/mutants.md names mutants or tests that no longer exist",
    );
}

/// Operators look up the label of `quorate_requests_refused_total` on this page.
#[test]
fn limits_that_count_rejections_are_documented() {
    let page = document("docs/reference/limits.md");
    let documented: BTreeSet<&str> = spans(&page).collect();
    let missing = Limit::ALL.iter().map(|limit| limit.name()).filter(|name| !documented.contains(name));
    assert_none(missing, "add these limits to docs/reference/limits.md");
}

/// The page is generated from a running member, which hides a metric with labels until its first event.
#[test]
fn metrics_page_omits_no_metric_without_events() {
    let page = document("docs/reference/metrics.md");
    let code: String = product().map(|file| file.text).collect();
    let names = code.split('"').filter(|text| text.starts_with("etcd_") || text.starts_with("quorate_"));
    let names = names.filter(|text| text.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_'));
    let suffixes = ["", "_total", "_bytes", "_bytes_total"];
    let missing =
        names.filter(|name| !suffixes.iter().any(|end| page.contains(&format!("| `{name}{end}` |"))));
    assert_none(missing, "cause an event of these metrics in tests/members/process/metrics_page.rs");
}
