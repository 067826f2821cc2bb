//! Runs libFuzzer on one reader. `tests/fuzz/run` builds and runs this program.
#![no_main]

use std::sync::LazyLock;

/// Selects the reader by name.
const VARIABLE: &str = "FUZZ_READER";

static READER: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var(VARIABLE).unwrap_or_default();
    let found = fuzz::READERS.iter().find(|(reader, _)| *reader == name);
    found.unwrap_or_else(|| panic!("{VARIABLE} is `{name}`, which is no reader")).1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| READER(data));
