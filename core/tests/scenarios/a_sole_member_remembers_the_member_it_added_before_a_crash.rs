//! The only member of a cluster crashes after its disk has the entry that adds a second member, but before it
//! replies. It cannot lead without that member, so its member list must show which member to start.

use crate::scenarios::world::{World, add};
use quorate_core::consensus::Role;
use quorate_core::types::MemberId;

#[test]
fn a_sole_member_remembers_the_member_it_added_before_a_crash() {
    let mut world = World::new(1);
    world.elect(1);
    world.sync_state(1);
    world.clear();
    let added = world.change(1, add(2, false));
    world.land_writes(1);
    world.crash(1);
    assert_eq!(world.occurrences(added), 0, "the client got no reply");
    world.restart(1);
    world.settle();
    assert_eq!(world.configuration().members(), [1, 2].map(MemberId));
    world.join(2);
    world.elect(1);
    assert_eq!(world.role(1), Role::Leader);
    insta::assert_snapshot!(world.trace(), @r"
    109ms n1 add n2 [1:1:1]
            n1 → n2 Append@2 after=2/2 [2/3:configuration:n1#1] commit=2 round=0
            write 4
    109ms n1 crashes
    109ms n1 restarts
            write 1
    112ms n1 durable 1
            committed [2/3:configuration:n1#1]
            write 1
    256ms n1 wake
            n1 → n2 PreVote@3 end=2/3
            became pre-candidate@2
    256ms n2 durable 1
    257ms n1 → n2 PreVote@3 end=2/3
            n2 → n1 PreVoteReply@3 granted=true
    258ms n2 → n1 PreVoteReply@3 granted=true
            became candidate@3
            write 2
    261ms n1 durable 2
            n1 → n2 RequestVote@3 end=2/3
    262ms n1 → n2 RequestVote@3 end=2/3
            became follower@3
            write 2
    265ms n2 durable 2
            n2 → n1 Vote@3 granted=true
    266ms n2 → n1 Vote@3 granted=true
            became leader@3
            n1 → n2 Append@3 after=2/3 [3/4] commit=3 round=0
            write 3
    267ms n1 → n2 Append@3 after=2/3 [3/4] commit=3 round=0
            n2 → n1 AppendRejected@3 after=2/3 hint=0/0
            became follower(n1)@3
    268ms n2 → n1 AppendRejected@3 after=2/3 hint=0/0
            read log in segment 1
    269ms n1 durable 3
    269ms n1 log read from segment 1, 680 bytes
            n1 → n2 Append@3 after=0/0 [1/1:configuration 2/2 2/3:configuration:n1#1] commit=3 round=0
    270ms n1 → n2 Append@3 after=0/0 [1/1:configuration 2/2 2/3:configuration:n1#1] commit=3 round=0
            write 3
            committed [1/1:configuration 2/2 2/3:configuration:n1#1]
    273ms n2 durable 3
            n2 → n1 Appended@3 matched=3 round=0
    274ms n2 → n1 Appended@3 matched=3 round=0
            n1 → n2 Append@3 after=2/3 [3/4] commit=3 round=0
    275ms n1 → n2 Append@3 after=2/3 [3/4] commit=3 round=0
            write 4
    278ms n2 durable 4
            n2 → n1 Appended@3 matched=4 round=0
    279ms n2 → n1 Appended@3 matched=4 round=0
            n1 → n2 Append@3 after=3/4 [] commit=4 round=0
            committed [3/4]
    280ms n1 → n2 Append@3 after=3/4 [] commit=4 round=0
            committed [3/4]
    ");
}
