//! Histories in files.

use super::generate::{Settings, history_and_witness};
use super::seeds::seeds;
use crate::{Saved, export, history::Store, import};

#[test]
fn a_history_equals_its_imported_export() {
    let ((records, witness), mut text) = (history_and_witness(seeds(1).start, Settings::usual()), Vec::new());
    export(&records, Store::Shared, &witness.entries, &mut text).expect("memory");
    assert_eq!(import(&mut text.as_slice()), Ok(vec![Saved { records, store: Store::Shared, witness }]));
}

#[test]
fn a_history_needs_no_count_and_may_grow_beyond_one() {
    let call = r#"{"Invoke":{"op":1,"client":1,"at":5,"request":{"Put":{"key":"k"}}}}"#;
    let end = r#"{"Return":{"op":1,"at":6,"outcome":"Unknown"}}"#;
    let text =
        [r#"{"History":{"format":1}}"#, call, end, r#"{"History":{"format":1,"records":1}}"#, call, end];
    let histories = import(&mut text.join("\n").as_bytes()).expect("two histories");
    assert_eq!(Vec::from_iter(histories.iter().map(|saved| saved.records.len())), [2, 2]);
}

#[test]
fn a_malformed_file_gets_the_line_and_the_reason() {
    let start = r#"{"History":{"format":1,"records":2}}

{"Invoke":{"op":1,"client":1,"at":5,"request":{"Put":{"key":"k"}}}}
"#;
    for (rest, expected) in [
        ("", "line 3: the file ends"),
        ("{", "line 4: EOF"),
        (r#"{"Return":{"op":1,"at":6}}"#, "line 4: missing field `outcome` at column"),
        (r#"{"Return":{"op":2,"at":6,"outcome":"Unknown"}}"#, "line 4: operation 2 returned but was never"),
        (r#"{"Return":{"op":1,"at":4,"outcome":"Unknown"}}"#, "line 4: a record with the time 4 ns"),
    ] {
        let error = import(&mut format!("{start}{rest}").as_bytes()).expect_err(expected).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}
