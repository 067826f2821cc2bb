//! Keeps `Debug` text out of the reports and traces of the simulator.

use crate::{assert_none, files};

const ALLOWED: [&str; 3] = [
    // Spells the names of variants.
    "sim/src/recording/words.rs",
    // The text is the input of a hash.
    "sim/src/explore/host.rs",
    // The `Debug` text of a gRPC code is its name in a response.
    "sim/src/checks/auth/responses.rs",
];

#[test]
fn reports_of_the_simulator_have_no_debug_text() {
    let mut wrong = Vec::new();
    for file in files(".rs") {
        let is_simulator =
            ["sim/src/", "sim/checker/src/"].iter().any(|folder| file.path.starts_with(folder));
        if !is_simulator || file.path.contains("/tests") || ALLOWED.contains(&file.path.as_str()) {
            continue;
        }
        let code = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines =
            (1..).zip(code.lines()).filter(|(_, line)| line.contains("?}") && !line.contains("unreachable!"));
        wrong.extend(lines.map(|(number, _)| format!("{}:{number}", file.path)));
    }
    assert_none(wrong, "write these values in words, with `Display` or with sim/src/recording/words.rs");
}
