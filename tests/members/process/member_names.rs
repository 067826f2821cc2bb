//! Log lines name members.

use super::Member;

#[test]
fn log_lines_name_a_member_also_after_it_is_renamed() {
    let folder = tempfile::tempdir().unwrap();
    let member = Member::start(folder.path(), &[]);
    assert!(member.log.contains(r#""member-name":"default""#), "{}", member.log);
    drop(member);
    // --initial-cluster lacks the new name, so the log can learn it only from the state.
    let member = Member::start(folder.path(), &["--name=renamed"]);
    assert!(member.log.contains(r#""member-name":"renamed""#), "{}", member.log);
}
