//! A linearizable read returns a state with every entry that was committed when the read arrived (Raft §6.4,
//! ReadIndex).

use super::{CheckResult, Checker};
use crate::recording::text::about;
use quorate_checker::history::OpId;
use quorate_core::types::LogIndex;

pub(super) fn check(member: usize, op: OpId, committed: LogIndex, applied: LogIndex) -> CheckResult {
    if committed <= applied {
        return Ok(());
    }
    let text = about!(
        [member, op, committed],
        "{member} answers read {op} from entry {applied}, but {committed} was committed when it arrived"
    );
    Err((Checker::ReadSeesCommitted, text))
}
