//! Draws the loss of a majority of the voters, and the faults after the recovery. The run does the rest.

use crate::engine::randomness::{Purpose, Rng};
use crate::faults::operator::{self, Change};
use crate::faults::schedule::ScheduledFault;
use crate::faults::{Compaction, DelayTail, Fault, Kill, KillAll, Loss, Pause, Reconfigure, Scenario};

/// How many of a thousand runs lose their quorum.
const LOST_QUORUM_PERMILLE: u64 = 200;
/// How many of a thousand losses happen before the first leader can be elected.
const FOUNDERS_PERMILLE: u64 = 50;
/// How many of a thousand losses follow a cut, when the logs of the members differ most.
const AFTER_CUT_PERMILLE: u64 = 600;
const LOSS_MS: (u64, u64) = (2_000, 44_000);
/// Members that the operator adds to the new cluster.
pub const NEWCOMERS: usize = 2;
/// From the loss to the end of the faults in the second world.
pub const SECOND_CHAOS_MS: u64 = 16_000;

/// Draws the time of the loss, with a random stream of its own.
pub(crate) fn draw(seed: u64, faults: &[ScheduledFault]) -> Option<u64> {
    let mut rng = Rng::new(seed, Purpose::LostQuorum, 0);
    if !rng.permille(LOST_QUORUM_PERMILLE) {
        return None;
    }
    let cuts: Vec<u64> =
        faults.iter().filter(|item| item.fault.class().is_cut()).map(|item| item.at_ms).collect();
    let own_removal = Fault::Scenario(Scenario::RivalChanges { removes_itself: true });
    Some(if rng.permille(FOUNDERS_PERMILLE) {
        rng.below(300)
    } else if let Some(item) = faults.iter().find(|item| item.fault == own_removal) {
        item.at_ms + rng.between(500, 2_500)
    } else if !cuts.is_empty() && rng.permille(AFTER_CUT_PERMILLE) {
        (*rng.pick(&cuts) + rng.between(100, 3_000)).min(LOSS_MS.1)
    } else {
        rng.between(LOSS_MS.0, LOSS_MS.1)
    })
}

/// The operator adds new members. A few faults disturb that.
pub(crate) fn second_faults(at_ms: u64, survivor: usize, rng: &mut Rng) -> Vec<ScheduledFault> {
    let mut faults = Vec::new();
    for _ in 0..NEWCOMERS {
        let grow = Fault::Reconfigure(Reconfigure(Change::Grow { learner: rng.permille(300) }));
        faults.push(ScheduledFault { at_ms: at_ms + rng.between(3_000, 7_000), fault: grow });
    }
    for _ in 0..rng.below(5) {
        let (member, ms, down_ms) = (survivor, rng.long_tail(300, 3_000), rng.long_tail(50, 2_000));
        let fault = match rng.below(8) {
            0 | 1 => Fault::Kill(Kill { member, down_ms, at_write: rng.permille(600) }),
            2 => Fault::KillAll(KillAll { down_ms }),
            3 => Fault::Pause(Pause { member, ms }),
            4 => Fault::Loss(Loss { permille: rng.between(10, 300), ms }),
            5 => Fault::DelayTail(DelayTail {
                permille: rng.between(10, 300),
                most_ms: rng.long_tail(150, 2_000),
                ms,
            }),
            6 => Fault::Compaction(Compaction { times: rng.between(1, 3) }),
            _ => operator::change(rng),
        };
        faults.push(ScheduledFault { at_ms: at_ms + rng.between(2_000, SECOND_CHAOS_MS - 4_000), fault });
    }
    faults.sort_by_key(|item| item.at_ms);
    faults
}
