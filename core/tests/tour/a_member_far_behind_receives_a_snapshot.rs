//! A member was absent for so long that the log entries it needs are gone. It receives a snapshot in chunks.
//! One record in its log marks the new beginning, and its state half switches to the new state.

use crate::tour::cluster::{ELECTION_TIMEOUT, three_members_with_short_log};

#[test]
fn a_member_far_behind_receives_a_snapshot() {
    let mut cluster = three_members_with_short_log();
    cluster.isolate(3);
    cluster.pass(1, ELECTION_TIMEOUT);
    for value in ["on", "off", "on", "off"] {
        cluster.put(1, "lamp", value);
        cluster.settle();
    }
    cluster.pass(1, ELECTION_TIMEOUT);
    cluster.show_only(&[1, 3]);
    cluster.heal();
    cluster.beat(1);
    insta::assert_snapshot!(cluster.trace());
    cluster.put(3, "lamp", "on");
    cluster.settle();
    cluster.read(3, "lamp");
    cluster.settle();
    assert!(cluster.trace().contains("reads b\"lamp\" = b\"on\" at revision 6"), "{}", cluster.trace());
}
