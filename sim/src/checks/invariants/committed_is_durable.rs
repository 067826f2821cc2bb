//! A committed entry is durable on a quorum (Raft §5.3; thesis §10.2.1: a leader may write to its own disk in
//! parallel, but counts itself only when that write is durable). The quorum is that of the last configuration
//! before the entry, or of a later one that is already in the log.

use super::membership::is_quorum;
use super::mirror::Mirror;
use super::{CheckResult, Facts};
use crate::engine::text::about;
use crate::recording::words;
use quorate_core::consensus::Configuration;
use quorate_core::types::{LogIndex, MemberId};

/// `in_force`: the configuration of the member that first saw the entry as committed.
pub(super) fn check(facts: &Facts, in_force: &Configuration) -> CheckResult {
    let newest = facts.committed.len() as u64;
    let Some(committed) = facts.committed.last() else { return Ok(()) };
    let holds = |id: MemberId| {
        let member = usize::try_from(id.0 - 1).ok().and_then(|member| facts.members.get(member));
        let has = |log: &Mirror| log.durable_end().0 >= newest && log.at(newest) == Some(*committed);
        // The member may have acknowledged the entry before its disk was replaced.
        member.is_some_and(has) || facts.wiped.iter().any(|(wiped, log)| *wiped == id && has(log))
    };
    let before = facts.configurations_below(newest).next();
    if is_quorum(in_force, holds) || before.is_some_and(|(_, (_, before))| is_quorum(before, holds)) {
        return Ok(());
    }
    let holders = words::names((0..facts.members.len()).filter(|at| holds(MemberId(*at as u64 + 1))));
    let voters = words::configuration(in_force);
    let newest = LogIndex(newest);
    Err(about!([newest], "entry {newest} is committed, but durable only on {holders} of the {voters}"))
}
