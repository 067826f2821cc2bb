//! A learner receives all entries, but never campaigns, and its copy does not count for a quorum.

use crate::scenarios::world::{ELECTION_TIMEOUT, Options, World};
use quorate_core::consensus::{Configuration, Role};
use quorate_core::types::MemberId;

#[test]
fn learners_do_not_vote_or_count_for_the_quorum() {
    let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect();
    let configuration =
        Configuration { voters: ids(&[1, 2]), learners: ids(&[3]), ..Configuration::default() };
    let mut world = World::with(3, Options { configuration: Some(configuration), ..Options::default() });
    world.elect(1);
    world.isolate(2);
    world.clear();
    let request = world.propose(1);
    world.settle();
    assert_eq!(world.occurrences(request), 0, "a learner's copy must not count");
    world.crash(1);
    world.pass(2 * ELECTION_TIMEOUT);
    world.wake(3);
    world.settle();
    assert_eq!((world.role(3), world.term(3)), (Role::Follower, 2));
    assert!(world.consensus(3).status().is_learner);
    insta::assert_snapshot!(world.trace(), @r"
    165ms n1 propose [1:1:1]
            n1 → n2 Append@2 after=2/2 [2/3:n1#1] commit=2 round=0
            n1 → n3 Append@2 after=2/2 [2/3:n1#1] commit=2 round=0
            write 4
    166ms n1 → n3 Append@2 after=2/2 [2/3:n1#1] commit=2 round=0
            write 3
    168ms n1 durable 4
    169ms n3 durable 3
            n3 → n1 Appended@2 matched=3 round=0
    170ms n3 → n1 Appended@2 matched=3 round=0
    170ms n1 crashes
    370ms n3 wake
            became follower@2
    ");
}
