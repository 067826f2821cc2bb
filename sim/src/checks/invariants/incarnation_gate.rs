//! A member sends nothing before its incarnation number is durable. Otherwise, after a crash, it could use
//! the same number and therefore the same request ids again.

use super::{CheckResult, Checker};
use quorate_core::consensus::Envelope;
use quorate_core::types::WriteNumber;

pub(super) fn check(member: usize, reported: WriteNumber, envelope: &Envelope) -> CheckResult {
    if reported > WriteNumber(0) {
        return Ok(());
    }
    Err((
        Checker::IncarnationGate,
        format!("member {member} sends {envelope} before its incarnation is durable"),
    ))
}
