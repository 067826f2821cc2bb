//! The engine: the tasks and nodes of madsim, seeded randomness, the network, and the results of a run.

pub mod checker;
pub mod clock;
pub mod counters;
pub mod hash;
pub mod jobs;
pub mod listed;
pub mod network;
pub mod nodes;
pub mod randomness;
pub mod situations;
pub mod subject;
pub mod tasks;
pub mod text;
pub mod verdict;
pub mod wire;
