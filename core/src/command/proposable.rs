//! The type of the reply to each type of proposal.
//!
//! The log and the queues of a member carry every proposal as a [`Command`] and every reply as a [`Reply`].
//! The table here restores the type, so that callers have no impossible case to handle.

use super::{
    Alarm, AlarmChange, Command, Compact, DeleteRange, DeleteRangeReply, LeaseGrant, LeaseRevoke, Member,
    Put, PutReply, Reply, Txn, TxnReply,
};
use crate::kv::auth::AuthChange;
use crate::types::{Revision, entry::MembershipChange};
use crate::v2::{self, Guarded, GuardedChange};
use alloc::{sync::Arc, vec::Vec};

/// A change that a client can propose.
pub trait Proposable {
    /// The content of the one variant of [`Reply`] that applying this change returns.
    type Reply;

    /// Takes the content out of the reply to this change.
    ///
    /// # Panics
    /// If the reply belongs to another type of proposal.
    fn unpack(reply: Reply) -> Self::Reply;
}

/// A row has the proposal, its variant of [`Command`] if it has one of its own, and its reply.
macro_rules! replies {
    ($($proposal:ty $(as $variant:path)? => $reply:ty { $pattern:pat => $content:expr })+) => {$(
        impl Proposable for $proposal {
            type Reply = $reply;

            fn unpack(reply: Reply) -> $reply {
                match reply {
                    $pattern => $content,
                    other => panic!("unexpected reply to {}: {other}", stringify!($proposal)),
                }
            }
        }

        $(impl From<$proposal> for Command {
            fn from(proposal: $proposal) -> Self {
                $variant(proposal)
            }
        })?
    )+};
}

replies! {
    Put as Command::Put => PutReply { Reply::Put(reply) => reply }
    DeleteRange as Command::DeleteRange => DeleteRangeReply { Reply::DeleteRange(reply) => reply }
    Txn as Command::Txn => TxnReply { Reply::Txn(reply) => reply }
    Compact as Command::Compact => Revision { Reply::Compact { revision } => revision }
    AlarmChange as Command::Alarm => (Revision, Vec<Alarm>) {
        Reply::Alarm { revision, alarms } => (revision, alarms)
    }
    LeaseGrant as Command::LeaseGrant => (Revision, LeaseGrant) {
        Reply::LeaseGranted { revision, lease, ttl_s } => (revision, LeaseGrant { lease, ttl_s })
    }
    LeaseRevoke as Command::LeaseRevoke => Revision { Reply::LeaseRevoked { revision } => revision }
    AuthChange as Command::Auth => Revision { Reply::AuthChanged { revision } => revision }
    V2Change => Result<Option<Arc<v2::Event>>, v2::Error> { Reply::V2(result) => result }
    V2AuthChange => Result<v2::Changed, v2::AuthError> { Reply::V2Auth(result) => result }
    MembershipChange => Vec<Member> { Reply::Members(members) => members }
}

/// A change of the v2 tree. While authentication is enabled, it has a caller and an access, which are checked
/// when it is applied.
#[derive(Debug)]
pub struct V2Change(pub v2::Request, pub Option<(v2::Caller, v2::Access)>);

impl From<V2Change> for Command {
    fn from(V2Change(request, guard): V2Change) -> Self {
        let Some((caller, access)) = guard else { return Self::V2(request) };
        Self::V2Guarded(Guarded { caller, change: GuardedChange::Key { request, access } })
    }
}

/// A change of v2 users or roles. Its caller is checked when it is applied.
#[derive(Debug)]
pub struct V2AuthChange(pub v2::AuthChange, pub v2::Caller);

impl From<V2AuthChange> for Command {
    fn from(V2AuthChange(change, caller): V2AuthChange) -> Self {
        Self::V2Guarded(Guarded { caller, change: GuardedChange::Auth(change) })
    }
}
