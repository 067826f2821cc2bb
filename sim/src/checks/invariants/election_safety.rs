//! At most one leader can be elected in a given term (Raft §5.2, Figure 3: Election Safety).

use super::{CheckResult, Facts};
use crate::engine::text::about;
use quorate_core::types::Term;

pub(super) fn elected(facts: &mut Facts, member: usize, term: Term) -> CheckResult {
    let known = facts.leaders.insert(term, member);
    facts.elections += u64::from(known.is_none());
    let Some(other) = known.filter(|other| *other != member) else { return Ok(()) };
    Err(about!([other, member, term], "{other} and {member} were both elected in term {term}"))
}
