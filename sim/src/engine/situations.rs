//! Rare situations in which the simulator once raised a false alarm. A run records that it has reached one,
//! so that a test fails if a schedule in `sim/schedules/situations` misses the situation that it is named
//! for.

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
pub enum Situation {
    /// A message of a dead process arrives at a member with a wiped disk.
    LateMessageAtWipedMember,
    /// All members that a removed member knows have left or moved.
    RemovedMemberKnowsNobody,
    /// A member that was left behind has no state, so it sends no message by itself.
    LeftBehindWithoutState,
    /// The survivor of a lost quorum has lost entries that it had not synced.
    SurvivorLostEntries,
    /// The disk of a survivor is full when the quorum is lost.
    SurvivorWithFullDisk,
    /// The quorum is lost before the first write of a member is durable.
    LossBeforeFirstWrite,
    /// A measured write is slow, so the measurement repeats it.
    SlowMeasuredWrite,
    /// The only member that is to keep its state has already lost it in a power failure.
    SparedMemberHasNoState,
    /// A new address is committed so late that its member may be down after all faults are healed.
    MoveAfterHealing,
}
