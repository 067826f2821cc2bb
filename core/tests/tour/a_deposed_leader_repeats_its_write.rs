//! A partitioned leader accepts a write that it cannot commit. Another leader is elected. When the old one
//! learns of it, it forwards the write to the new leader.

use crate::tour::cluster::three_members;

#[test]
fn a_deposed_leader_repeats_its_write() {
    let mut cluster = three_members();
    cluster.show_only(&[1, 2]);
    cluster.isolate(1);
    cluster.put(1, "lamp", "on");
    cluster.settle();
    cluster.elect(2);
    cluster.heal();
    cluster.beat(2);
    assert_eq!(cluster.view(1).revision().0, 2, "the write must be applied once");
    insta::assert_snapshot!(cluster.trace());
}
