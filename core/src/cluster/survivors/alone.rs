//! Makes the data of the chosen survivor a new cluster of one.

use crate::cluster::lineage::NewLineage;
use crate::cluster::start::{newest_members, newest_urls};
use crate::machine::Machine;
use crate::storage::StateReader;
use crate::wal::Recovered;
use alloc::{string::String, vec::Vec};

/// Why a member cannot continue alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AloneError {
    /// The member has lost its state and needs a snapshot from another member.
    #[error(
        "this member has lost its state, so it cannot continue alone: use the data of another \
         member, or restore a snapshot"
    )]
    StateLost,
    /// The member had not received the entry that adds it, and the operator has given no peer URLs.
    #[error(
        "the data of this member does not contain its peer URLs, so no new member could reach it: \
         add --initial-advertise-peer-urls"
    )]
    NoPeerUrls,
}

/// Makes a member the only one of a new cluster, with the next write to its log. Returns `false` if the
/// member is alone already and `bump_revision` is 0: then nothing changes. Without `peer_urls`, the member
/// keeps its own. See [`Recovered::leave_others`].
///
/// # Errors
/// [`AloneError`]
pub fn continue_alone<R: StateReader>(
    log: &mut Recovered,
    state: &Machine<R>,
    peer_urls: Option<Vec<String>>,
    bump_revision: i64,
    lineage: NewLineage,
) -> Result<bool, AloneError> {
    if state.is_diverged() {
        return Err(AloneError::StateLost);
    }
    let member = log.identity.member;
    let members = newest_members(log, state.configuration());
    let own_urls = newest_urls(log, state.configuration()).cloned();
    let is_alone = members.is_some_and(|members| members.members() == [member]);
    let peer_urls = peer_urls.or_else(|| own_urls.clone()).unwrap_or_default();
    if peer_urls.is_empty() {
        return Err(AloneError::NoPeerUrls);
    }
    if is_alone && bump_revision == 0 && own_urls.as_ref() == Some(&peer_urls) {
        return Ok(false);
    }
    log.leave_others(peer_urls, bump_revision, lineage);
    Ok(true)
}
