//! Runs the state machines of `quorate-core` as actix actors: the log half and the state half of the member
//! on a thread each, and a watch hub on each worker. [`MemberHandle`] is the interface for the client APIs.

mod compactions;
mod handle;
mod log;
mod messages;
mod own_view;
mod parked_hub;
mod queues;
mod replies;
mod shared;
mod snapshots;
mod state;
mod timer;
pub(crate) mod watch;

pub(crate) use compactions::CompactionMetrics;
pub(crate) use handle::MemberHandle;
pub(crate) use log::{LogActor, LogParts, WalReporter};
pub(crate) use messages::Stop;
#[cfg(test)]
pub(crate) use queues::INBOX_INPUTS;
pub(crate) use queues::{Inbound, LogQueue, PeerInbox};
pub(crate) use shared::{Member, Shared};
pub use snapshots::SnapshotMetrics;
pub(crate) use state::{StateActor, StateParts};
pub(crate) use watch::HubActor;
