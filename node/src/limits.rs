//! Limits of this process that its parts share: memory and file descriptors.

pub(crate) mod byte_budget;
pub(crate) mod descriptors;
