//! Faults, the schedule that lists them, and the nemesis that draws the schedule from a seed.
//!
//! A fault reads the world and returns [`scene::Action`]s, which the run executes. A new fault is a file with a type
//! that implements [`inject::Inject`], and a line in the list below.

pub mod auto_join;
pub mod clocks;
pub mod directories;
pub mod disks;
pub mod illness;
pub mod inject;
pub mod leaders;
pub mod left_behind;
pub mod lost_quorum;
pub mod lost_states;
pub mod memory_rot;
pub mod nemesis;
pub mod network;
pub mod old_copy;
pub mod operator;
pub mod processes;
pub mod requests;
pub mod reset;
pub mod scenarios;
pub mod scene;
pub mod schedule;
pub mod shutdown;
pub mod snapshots;
pub mod stall;
pub mod starts;
pub mod stories;

inject::faults! {
    auto_join::{AutoJoin},
    clocks::{ClockDrift, ClockOffset, ClockStep, ClockStrobe, LeaseDrift},
    directories::{Mislay},
    disks::{ApplyReadError, BitRot, DiskFull, FsyncError, HubReadError, JournalRot, LogRot, LoseSync, LowDisk, ReadError, RowRot, Shortage, SlowDisk, Wipe},
    illness::{Ill},
    leaders::{Storm, Transfer},
    lost_states::{LoseStates},
    memory_rot::{MemoryRot},
    network::{Bridge, Chain, DelayTail, Duplicate, Loss, OneWay, Reorder, Star, Symmetric},
    old_copy::{LateDismissal, OldCopy},
    operator::{Reconfigure},
    processes::{Kill, KillAll, KillTogether, Pause, SlowCpu, Stutter, Tiny},
    requests::{Compaction, Inspect},
    reset::{Reset},
    scenarios::{Scenario},
    shutdown::{Shutdown},
    snapshots::{ReceiverKill, SenderKill, SnapshotCut, SnapshotFlip},
    stall::{StallAll},
    starts::{CutStarts},
    stories::{Story},
}
