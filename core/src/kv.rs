//! The v3 key space, with leases, users, quotas and locks. Begin with [`mvcc`].

pub mod auth;
pub mod browse;
pub mod lease;
pub mod lock_queue;
pub mod mvcc;
pub mod quota;
