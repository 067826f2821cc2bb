//! The engine: the tasks and nodes of madsim, events, seeded randomness, and the phases of a run.

pub mod clock;
pub mod event;
pub mod jobs;
pub mod listed;
pub mod network;
pub mod nodes;
pub mod parameters;
pub mod phases;
pub mod randomness;
pub mod run;
pub mod simulation;
pub mod tasks;
pub mod trace;
pub mod wire;
pub mod world;
