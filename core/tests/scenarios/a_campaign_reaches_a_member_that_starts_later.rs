//! After the quorum was lost, the first member to return receives the pending campaign within a heartbeat
//! interval, not only after the next election timeout.

use crate::scenarios::world::{HEARTBEAT, World};
use quorate_core::consensus::Role;

#[test]
fn a_campaign_reaches_a_member_that_starts_later() {
    let mut world = World::new(3);
    world.elect(1);
    for id in [1, 3] {
        world.crash(id);
    }
    world.wake(2);
    world.restart(3);
    // Time for the next pre-vote request, two writes and four messages.
    world.run(2 * HEARTBEAT);
    assert_eq!(world.role(2), Role::Leader, "{}", world.trace());
}
