//! A follower crashes during a write to its log. After the restart it truncates the torn record, sends
//! nothing before its new incarnation is durable, and receives the missing entries from the leader.

use crate::tour::cluster::three_members;

#[test]
fn a_restart_with_a_torn_tail() {
    let mut cluster = three_members();
    cluster.stall_disk(3);
    cluster.put(1, "lamp", "on");
    cluster.settle();
    cluster.show_only(&[1, 3]);
    cluster.crash_torn(3);
    cluster.start(3);
    cluster.settle();
    cluster.beat(1);
    insta::assert_snapshot!(cluster.trace());
}
