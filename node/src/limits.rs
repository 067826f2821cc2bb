//! Limits of this process that its parts share: memory and file descriptors.

pub mod byte_budget;
pub mod descriptors;
pub mod memory;
