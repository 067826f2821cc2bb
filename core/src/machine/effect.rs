//! Inputs and effects of the machine.

use crate::command::{Reply, RequestError};
use crate::kv::lease::LeaseChange;
use crate::kv::mvcc::Cleaning;
use crate::machine::View;
use crate::storage::{StateReader, WriteBatch};
use crate::types::entry::{Entry, MemberHistory};
use crate::types::{BatchNumber, LogId, RequestId};
use alloc::{string::String, sync::Arc, vec::Vec};
use core::fmt;

/// Inputs of [`super::Machine::step`].
#[derive(Clone, Debug)]
pub enum MachineInput<R: StateReader> {
    /// Committed entries, without a gap.
    Apply(Arc<[Entry]>),
    /// The batch is in the state store, but not synced yet. The reader sees it.
    Persisted(BatchNumber, R),
    /// The state store is synced up to this batch.
    Synced(BatchNumber),
    /// Garbage was deleted. Earlier readers keep it on disk, so this reader replaces them.
    Cleaned(R),
    /// Do one slice of background work, if there is any.
    BackgroundWork,
}

/// A flush emits effects in this order: `Publish`, every `Reply` since the last flush, `Persist`, `Leases`,
/// `Members`. So a client that got a reply and then reads from this member sees its own write. The
/// other effects are emitted as they arise.
#[derive(Clone, Debug)]
pub enum MachineEffect<R: StateReader> {
    /// The state after all steps so far, at most once per flush. Watchers read their events from it.
    Publish(Arc<View<R>>),
    /// The outcome of an applied request of this member.
    Reply(RequestId, Result<Reply, RequestError>),
    /// Write a batch to the state store atomically, without a sync.
    Persist {
        /// The host reports its progress with this number.
        number: BatchNumber,
        /// The rows since the previous batch.
        batch: WriteBatch,
        /// The host must first wait until this member's WAL is durable through this entry.
        applied: LogId,
    },
    /// Changes to leases by the entries applied so far, in order.
    Leases(Vec<LeaseChange>),
    /// A member was removed or has published its name.
    Members(MemberHistory),
    /// Sync the state store, then pass `Synced` with the newest batch that the sync covered.
    SyncState,
    /// Delete garbage, if that is worth the work. Pass `Cleaned` whenever some is deleted.
    Clean(Cleaning),
    /// The machine cannot continue. Log the reason and stop.
    Fatal(String),
}

impl<R: StateReader> fmt::Display for MachineInput<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Apply(entries) => match (entries.first(), entries.last()) {
                (Some(first), Some(last)) if first.id != last.id => {
                    write!(f, "apply {}..{}", first.id, last.id)
                }
                (Some(only), _) => write!(f, "apply {}", only.id),
                (None, _) => write!(f, "apply nothing"),
            },
            Self::Persisted(number, _) => write!(f, "persisted batch {number}"),
            Self::Synced(number) => write!(f, "synced batch {number}"),
            Self::Cleaned(_) => write!(f, "cleaned"),
            Self::BackgroundWork => write!(f, "background work"),
        }
    }
}

impl<R: StateReader> fmt::Display for MachineEffect<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Publish(view) => write!(f, "publish revision {} at {}", view.revision(), view.applied()),
            Self::Reply(request, Ok(reply)) => write!(f, "reply {request} {reply}"),
            Self::Reply(request, Err(error)) => write!(f, "refuse {request} {error:?}"),
            Self::Persist { number, batch, applied } => {
                write!(f, "persist batch {number} of {} rows to {applied}", batch.rows.len())
            }
            Self::Leases(changes) => write!(f, "{} changes of leases", changes.len()),
            Self::Members(history) => write!(f, "{history}"),
            Self::SyncState => write!(f, "sync state"),
            Self::Clean(_) => write!(f, "clean"),
            Self::Fatal(reason) => write!(f, "fatal {reason}"),
        }
    }
}
