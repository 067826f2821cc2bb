//! A linearizable read at a follower, which requests a read index from the leader and reads its own state.

use crate::tour::cluster::three_members;

#[test]
fn a_read_at_a_follower() {
    let mut cluster = three_members();
    cluster.put(1, "lamp", "on");
    cluster.settle();
    cluster.show_only(&[1, 2]);
    cluster.read(2, "lamp");
    cluster.settle();
    insta::assert_snapshot!(cluster.trace());
}
