//! A durable copy on one follower and a copy in the leader's memory are not a quorum of three.

use crate::scenarios::world::World;

#[test]
fn the_leader_counts_its_own_entry_only_once_it_is_durable() {
    let mut world = World::new(3);
    world.elect(1);
    world.isolate(3);
    world.stall_disk(1);
    world.clear();
    let request = world.propose(1);
    world.settle();
    assert_eq!(world.occurrences(request), 0);
    world.note("the disk of n1 responds");
    world.resume_disk(1);
    world.settle();
    assert_eq!(world.occurrences(request), 1);
    insta::assert_snapshot!(world.trace(), @r"
      165ms n1 propose [1:1:1]
              n1 → n2 Append@2 after=2/4 [2/5:n1#1] commit=4 round=0
              n1 → n3 Append@2 after=2/4 [2/5:n1#1] commit=4 round=0
              write 4
      166ms n1 → n2 Append@2 after=2/4 [2/5:n1#1] commit=4 round=0
              write 4
      169ms n2 durable 4
              n2 → n1 Appended@2 matched=5 round=0
      170ms n2 → n1 Appended@2 matched=5 round=0
    -- the disk of n1 responds
      173ms n1 durable 4
              n1 → n2 Append@2 after=2/5 [] commit=5 round=0
              n1 → n3 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:n1#1]
      174ms n1 → n2 Append@2 after=2/5 [] commit=5 round=0
              committed [2/5:n1#1]
    ");
}
