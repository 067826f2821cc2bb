//! The setting of a run: what members, clients and checks may know before it begins.

pub mod mix;
pub mod outline;
pub mod parameters;
pub mod phase;
