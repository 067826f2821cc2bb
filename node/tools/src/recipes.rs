//! The commands that coordinate programs: locks, elections, queues, services, messages and barriers.

pub mod barrier;
mod child_process;
pub mod elect;
pub mod lock;
pub mod lock_queue;
pub mod message;
pub mod queue;
pub mod service;
mod session;
