//! Checks that the folders of the simulator import each other only in one direction.

use crate::{assert_none, document, files};

/// These folders are neighbours in the list, and only the run connects them.
const APART: (&str, &str) = ("checks", "faults");

#[test]
fn no_folder_of_the_simulator_imports_one_above_it() {
    let main = document("sim/src/main.rs");
    let rooms: Vec<&str> =
        main.lines().filter_map(|line| line.strip_prefix("//! - `")?.split('`').next()).collect();
    let mut wrong = Vec::new();
    for file in files(".rs") {
        let Some(room) = file.path.strip_prefix("sim/src/").and_then(|path| path.split(['/', '.']).next())
        else {
            continue;
        };
        if ["main", "tests"].contains(&room) {
            continue;
        }
        let place = rooms.iter().position(|listed| *listed == room);
        let above = &rooms[..place.unwrap_or_else(|| panic!("add `{room}` to the list in sim/src/main.rs"))];
        let forbidden = above.iter().chain((room == APART.0).then_some(&APART.1));
        // The last two forms would hide an import from this test.
        let paths =
            forbidden.map(|name| format!("crate::{name}")).chain(["crate::{".into(), "super::super".into()]);
        let code: String = file.text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        wrong.extend(paths.filter(|path| code.contains(path)).map(|path| format!("{}: {path}", file.path)));
    }
    assert_none(wrong, "emit an event or return an action instead, or move what both folders need down");
}

#[test]
fn contributing_quotes_a_real_fault_and_a_real_check() {
    for path in ["sim/src/faults/reset.rs", "sim/src/checks/headers.rs"] {
        let text = document(path);
        let code = &text[text.find("#[derive").expect("a type follows the imports")..];
        assert!(
            document("CONTRIBUTING.md").contains(code),
            "copy {path} to CONTRIBUTING.md, without its imports"
        );
    }
}
