//! A put at the leader, from the request to the reply.

use crate::tour::cluster::three_members;

#[test]
fn a_put_from_request_to_reply() {
    let mut cluster = three_members();
    cluster.show_only(&[1, 2]);
    cluster.put(1, "lamp", "on");
    cluster.settle();
    insta::assert_snapshot!(cluster.trace());
}
