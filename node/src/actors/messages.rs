//! The actix messages of the actors. They are rare, so each is followed by a flush of its own. Frequent inputs
//! come in batches, see [`super::queues`].

use crate::storage::state::Defragmented;
use actix::Message;
use quorate_core::member::{ChunkRead, WalDone};

/// The deadline of an actor has come. Each actor sends it to itself.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Wake;

/// The process is about to end, so the log half must reject further requests.
///
/// This message may overtake queued requests. They are rejected before they have any effect, so their clients
/// can repeat them at another member.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Stop;

/// The result of a read from the WAL that the log half has asked for.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct LogRead(pub WalDone);

/// A chunk of a snapshot that the state half has asked for.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct SnapshotRead(pub ChunkRead);

/// A client waits for a defragmentation.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Defragment(pub Defragmented);

/// A client waits until the files of the WAL are replaced. If the sender is dropped instead, the member stops.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Purge(pub tokio::sync::oneshot::Sender<()>);

/// A parked watch hub has work.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Resume;
