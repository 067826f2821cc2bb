//! The applied index is at most the commit index (Raft Figure 2, rules for all servers: an entry is applied
//! if `commitIndex > lastApplied`).

use super::{CheckResult, Checker};
use crate::recording::text::about;
use quorate_core::consensus::RaftStatus;

pub(super) fn check(member: usize, status: &RaftStatus) -> CheckResult {
    if status.applied <= status.committed {
        return Ok(());
    }
    Err((
        Checker::AppliedAtMostCommitted,
        about!([member], "{member} applied {} but has committed only {}", status.applied, status.committed)
            .with(status.applied),
    ))
}
