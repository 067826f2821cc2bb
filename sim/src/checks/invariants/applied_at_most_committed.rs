//! The applied index is at most the commit index (Raft Figure 2, rules for all servers: an entry is applied
//! if `commitIndex > lastApplied`).

use super::CheckResult;
use crate::engine::text::about;
use quorate_core::consensus::RaftStatus;

pub(super) fn check(member: usize, status: &RaftStatus) -> CheckResult {
    if status.applied <= status.committed {
        return Ok(());
    }
    let RaftStatus { applied, committed, .. } = *status;
    Err(about!(
        [member, applied],
        "{member} has applied entry {applied}, but has committed only entry {committed}"
    ))
}
