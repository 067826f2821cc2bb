//! The revision and the applied index that a member publishes never decrease within one incarnation (etcd
//! API, KV: revisions).

use super::{CheckResult, Facts};
use crate::checks::ensure::ensure;
use quorate_core::types::{LogId, Revision};

pub(super) fn check(facts: &mut Facts, member: usize, revision: Revision, applied: LogId) -> CheckResult {
    let (earlier, at) = std::mem::replace(&mut facts.members[member].published, (revision, applied));
    ensure!(
        revision >= earlier && applied >= at,
        [member, revision, applied],
        "{member} published revision {earlier} at {at} and then revision {revision} at {applied}"
    );
    Ok(())
}
