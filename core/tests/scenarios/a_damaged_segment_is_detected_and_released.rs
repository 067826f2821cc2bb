//! A running member verifies its log in the background. Once the state is synced beyond a damaged segment,
//! that segment and all before it are released.

use crate::scenarios::world::{Options, World};
use quorate_core::consensus::{ConsensusEffect, Limits};
use std::time::Duration;

const CHECK_LOG_EVERY: Duration = Duration::from_millis(300);

#[test]
fn a_damaged_segment_is_detected_and_released() {
    let limits = Limits { retained_entries: 1_000, check_log_every: CHECK_LOG_EVERY, ..Limits::default() };
    let mut world = World::with(3, Options { limits, segment_bytes: 8 << 10, ..Options::default() });
    world.elect(1);
    let found = |world: &World| -> Vec<(u64, u64)> {
        let damaged = world.effects.iter().filter_map(|(id, effect)| match effect {
            ConsensusEffect::LogDamaged { through, .. } => Some((*id, through.0)),
            _ => None,
        });
        damaged.collect()
    };
    // One damaged preamble and one damaged entry.
    for (member, at) in [(2, 100), (1, 5 << 10)] {
        for _ in 0..20 {
            world.propose(1);
            world.settle();
        }
        world.run(3 * CHECK_LOG_EVERY);
        assert_eq!(found(&world), [], "no damage yet");
        let begins = world.consensus(member).status().first.0;
        world.rot_log(member, at);
        world.run(3 * CHECK_LOG_EVERY);
        let [(id, through)] = found(&world)[..] else { panic!("{:?}", found(&world)) };
        assert!(id == member && through > begins, "n{id} through {through}");
        assert_eq!(
            world.consensus(member).status().first.0,
            begins,
            "entries must be kept until the state store has them"
        );
        for _ in 0..2 {
            world.propose(1);
            world.settle();
            world.sync_state(member);
        }
        world.settle();
        assert!(world.consensus(member).status().first.0 > begins);
        world.crash(member);
        world.restart(member);
        world.elect(1);
        assert_eq!(world.committed(member), world.committed(1));
        world.clear();
    }
}
