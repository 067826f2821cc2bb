//! A linearizable read returns a state with every entry that was committed when the read arrived (Raft §6.4,
//! ReadIndex).

use super::CheckResult;
use crate::checks::ensure::ensure;
use quorate_checker::history::OpId;
use quorate_core::types::LogIndex;

pub(super) fn check(member: usize, op: OpId, committed: LogIndex, applied: LogIndex) -> CheckResult {
    ensure!(
        committed <= applied,
        [member, op, committed],
        "{member} answers read {op} from entry {applied}, but entry {committed} was committed before the read"
    );
    Ok(())
}
