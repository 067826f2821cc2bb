//! Checks the size, the first line and the attributes of Rust files.

use crate::{Text, assert_none, document, files};

/// Longer files are split by topic.
const LINES_MAX: usize = 900;

/// Fails with the paths of the Rust files that break a rule.
fn assert_no_file(is_wrong: impl Fn(&Text) -> bool, next_step: &str) {
    assert_none(files(".rs").into_iter().filter(is_wrong).map(|file| file.path), next_step);
}

/// With these attributes, the compiler proves that `core` does no I/O.
#[test]
fn core_is_compiled_without_std_and_unsafe_code() {
    for folder in ["core/src/", "core/etcd/src/", "core/testkit/src/"] {
        assert!(document(&format!("{folder}lib.rs")).contains("\n#![no_std]\n#![forbid(unsafe_code)]\n"));
        assert_no_file(
            |file| file.path.starts_with(folder) && file.text.contains("extern crate std"),
            "move the tests that need std to core/tests",
        );
    }
}

/// The gate runs the simulator in a release build, and the profile `dev` turns debug assertions off for most packages.
#[test]
fn no_assertion_depends_on_the_profile() {
    let only_in_debug = ["debug_assert!(", "debug_assert_", "#[cfg(debug_assertions)]"];
    assert_no_file(
        |file| file.path != file!() && only_in_debug.iter().any(|text| file.text.contains(text)),
        "use `assert!`, or in core `test_assert!` or the feature test-hooks",
    );
}

/// Clippy has no lint for these attributes.
#[test]
fn no_test_is_ignored_and_no_unused_code_is_allowed() {
    let is_forbidden = |line: &str| {
        line.trim_start().starts_with('#')
            && ["[ignore", " ignore)", "allow(dead_code", "allow(unused"]
                .iter()
                .any(|text| line.contains(text))
    };
    assert_no_file(|file| file.text.lines().any(is_forbidden), "run or delete the test, or delete the code");
}

#[test]
fn files_stay_below_their_line_limit() {
    let next_step = format!("split these files by topic, because they have more than {LINES_MAX} lines");
    assert_no_file(|file| file.text.lines().count() > LINES_MAX, &next_step);
}
