//! Keeps generated pages equal to the code. The tests of several packages include this file.

use std::{fs, path::Path};

/// Panics unless the file has this text. With the variable `UPDATE_DOCS`, writes the text to the file instead.
#[track_caller]
pub fn assert_current(path: impl AsRef<Path>, generated: &str) {
    let path = path.as_ref();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, generated).expect("a writable page");
    }
    let page = fs::read_to_string(path).expect("a readable page");
    let missing: Vec<&str> = generated.lines().filter(|line| !page.contains(line)).collect();
    assert!(
        page == generated,
        "{} is out of date: run this test with UPDATE_DOCS=1. It lacks these lines: {missing:#?}",
        path.display()
    );
}
