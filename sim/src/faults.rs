//! Faults: the schedule that lists them, the nemesis that draws the schedule from a seed, and the code that
//! injects the faults.

pub mod auto_join;
pub mod clocks;
pub mod control;
pub mod directories;
pub(crate) mod illness;
pub mod inject;
pub mod leaders;
pub mod left_behind;
pub mod lost_quorum;
pub mod lost_states;
pub mod memory_rot;
pub mod nemesis;
pub mod old_copy;
pub mod operator;
pub mod scenarios;
pub mod schedule;
pub mod snapshots;
pub mod stutters;
