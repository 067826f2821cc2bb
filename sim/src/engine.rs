//! The engine: virtual time, the queue of events, seeded randomness, and the phases of a run.

pub mod clock;
pub mod event;
pub mod listed;
pub mod network;
pub mod parameters;
pub mod phases;
pub mod randomness;
pub mod run;
pub mod simulation;
pub mod trace;
pub mod world;
