//! A member that cannot write any more exits with an error that names the file. `RLIMIT_FSIZE` simulates a
//! full file system.

use super::{add_flags, quorate};
use std::process::Command;

#[test]
fn a_member_that_cannot_write_exits_and_names_the_file() {
    let folder = tempfile::tempdir().unwrap();
    // The unit is 512 or 1,024 bytes. In both cases the limit is below the size of the first log segment.
    let mut command = Command::new("sh");
    add_flags(command.args(["-c", r#"ulimit -f 512 && exec "$0" "$@""#]).arg(quorate()), folder.path());
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{}: {text}", output.status);
    assert!(text.contains("File too large") && text.contains(folder.path().to_str().unwrap()), "{text}");
}
