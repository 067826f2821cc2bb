//! A leader transfers leadership if a write takes longer than an election timeout, while the others store later entries.

use crate::scenarios::world::{ELECTION_TIMEOUT, World};
use quorate_core::consensus::Role;

#[test]
fn a_leader_with_a_stalled_disk_transfers_leadership() {
    let mut world = World::new(3);
    world.elect(1);
    world.stall_disk(1);
    world.propose(1);
    world.settle();
    world.run(ELECTION_TIMEOUT / 2);
    world.propose(1);
    world.settle();
    for _ in 0..7 {
        if world.role(1) == Role::Leader {
            world.clear();
            world.wake(1);
            world.settle();
        }
    }
    assert_eq!(world.role(1), Role::Follower);
    insta::assert_snapshot!(world.trace(), @r"
    271ms n1 wake
            n1 → n2 Heartbeat@2 commit=6 round=0
            n1 → n3 Heartbeat@2 commit=6 round=0
            n1 → n2 TimeoutNow@2
    272ms n1 → n2 Heartbeat@2 commit=6 round=0
            n2 → n1 HeartbeatReply@2 round=0
    272ms n1 → n3 Heartbeat@2 commit=6 round=0
            n3 → n1 HeartbeatReply@2 round=0
    272ms n1 → n2 TimeoutNow@2
            n2 → n1 Receipt@3 2/4
            n2 → n3 Receipt@3 2/6
            became candidate@3
            write 8
    273ms n2 → n1 HeartbeatReply@2 round=0
    273ms n3 → n1 HeartbeatReply@2 round=0
    273ms n2 → n1 Receipt@3 2/4
    273ms n2 → n3 Receipt@3 2/6
    275ms n2 durable 8
            n2 → n1 Receipt@3 2/4
            n2 → n1 RequestVote@3 end=2/6 transfer
            n2 → n3 Receipt@3 2/6
            n2 → n3 RequestVote@3 end=2/6 transfer
    276ms n2 → n1 Receipt@3 2/4
    276ms n2 → n1 RequestVote@3 end=2/6 transfer
            n1 → n2 Receipt@2 2/6
            became follower@3
            write 6
    276ms n2 → n3 Receipt@3 2/6
    276ms n2 → n3 RequestVote@3 end=2/6 transfer
            n3 → n2 Receipt@2 2/6
            became follower@3
            write 8
    277ms n1 → n2 Receipt@2 2/6
    277ms n3 → n2 Receipt@2 2/6
    279ms n3 durable 8
            n3 → n2 Vote@3 granted=true
    280ms n3 → n2 Vote@3 granted=true
            became leader@3
            n2 → n1 Append@3 after=2/6 [3/7] commit=6 round=0
            n2 → n3 Append@3 after=2/6 [3/7] commit=6 round=0
            write 9
    281ms n2 → n1 Append@3 after=2/6 [3/7] commit=6 round=0
            became follower(n2)@3
            write 7
    281ms n2 → n3 Append@3 after=2/6 [3/7] commit=6 round=0
            became follower(n2)@3
            write 9
    283ms n2 durable 9
    284ms n3 durable 9
            n3 → n2 Appended@3 matched=7 round=0
    285ms n3 → n2 Appended@3 matched=7 round=0
            n2 → n3 Append@3 after=3/7 [] commit=7 round=0
            committed [3/7]
    286ms n2 → n3 Append@3 after=3/7 [] commit=7 round=0
            committed [3/7]
    ");
}
