//! Simulated clients, and the handlers of `web` that serve them.
//!
//! Clients know no check or fault. They emit a [`event::ClientEvent`] for everything that they send and see.

pub mod accounts;
pub mod backend;
pub mod bulk;
pub mod calls;
pub mod compactions;
pub mod convert;
pub mod effect;
pub mod event;
pub mod frontend;
pub mod handlers;
pub mod hub;
pub mod leases;
pub mod lock_calls;
pub mod locks;
pub mod logins;
pub mod misuse;
pub mod operators;
pub mod quotas;
pub mod requests;
pub mod responses;
pub mod rpc;
pub mod script;
pub mod sessions;
pub mod snapshots;
pub mod timer;
pub mod v2;
pub mod v2_frontend;
pub mod v2_users;
pub mod watches;
pub mod worker;
pub mod workload;
