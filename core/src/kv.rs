//! The v3 key space, and what is built on its keys. Begin with [`mvcc`].

pub mod auth;
pub mod browse;
pub mod lease;
pub mod lock_queue;
pub mod mvcc;
