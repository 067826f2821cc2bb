//! The revision and the applied index that a member publishes never decrease within one incarnation (etcd
//! API, KV: revisions).

use super::{CheckResult, Checker, Facts};
use crate::recording::text::about;
use quorate_core::types::{LogId, Revision};

pub(super) fn check(facts: &mut Facts, member: usize, revision: Revision, applied: LogId) -> CheckResult {
    let before = std::mem::replace(&mut facts.members[member].published, (revision, applied));
    if revision >= before.0 && applied >= before.1 {
        return Ok(());
    }
    let text = about!(
        [member, revision, applied],
        "{member} published revision {} at {} and then revision {revision} at {applied}",
        before.0,
        before.1
    );
    Err((Checker::RevisionMonotone, text))
}
