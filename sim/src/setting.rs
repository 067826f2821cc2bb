//! The setting of a run. Members, clients and checks may know it before the run begins.

pub mod machines;
pub mod mix;
pub mod outline;
pub mod parameters;
pub mod phase;
