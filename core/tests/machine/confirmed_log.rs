//! A member confirms through which entry its log is durable.

use crate::member::{Member, put};
use quorate_core::cluster::admission::OwnLog;
use quorate_core::command::{Command, ConfirmedLog, RequestError};
use quorate_core::types::{LogId, LogIndex, MemberId, Monotonic};
use std::time::Duration;

const OWN: MemberId = MemberId(1);
const START: Monotonic = Monotonic(Duration::from_secs(100));
const LATER: Monotonic = Monotonic(Duration::from_secs(100 + 10 * 60));

/// The entry that is to be confirmed now, if any. Applies the confirmation.
fn confirm(own_log: &mut OwnLog, member: &mut Member, durable: LogIndex, now: Monotonic) -> Option<LogId> {
    let command = own_log.confirm(&member.machine.view(), durable, now)?;
    member.apply(&command).unwrap();
    let Command::ConfirmLog(ConfirmedLog { member: OWN, last }) = command else { panic!("{command:?}") };
    assert_eq!(own_log.proven(), last);
    Some(last)
}

#[test]
fn log_is_confirmed_after_a_start_and_then_at_intervals() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("k", "1"))).unwrap();
    let begun = member.machine.applied();
    let mut own_log = OwnLog::new(OWN, begun, START);
    assert_eq!(own_log.proven(), begun);
    assert_eq!(confirm(&mut own_log, &mut member, begun.index, LATER), None, "there is no new entry");
    member.apply(&Command::Put(put("k", "2"))).unwrap();
    let last = member.machine.applied();
    assert_eq!(confirm(&mut own_log, &mut member, begun.index, START), None, "the entry is not durable");
    assert_eq!(confirm(&mut own_log, &mut member, last.index, START), Some(last));
    assert_eq!(member.machine.view().confirmed_logs()[&OWN], last);
    let all = LogIndex(u64::MAX);
    assert_eq!(confirm(&mut own_log, &mut member, all, LATER), None, "the cluster is quiet");
    for value in ["3", "4", "5", "6"] {
        member.apply(&Command::Put(put("k", value))).unwrap();
    }
    assert_eq!(confirm(&mut own_log, &mut member, all, START), None, "it is too early");
    assert!(confirm(&mut own_log, &mut member, all, LATER).is_some());
}

#[test]
fn confirmed_entry_never_goes_back() {
    let mut member = Member::new(10);
    let entry = |index| LogId { index: LogIndex(index), ..LogId::default() };
    let confirm = |member, last| Command::ConfirmLog(ConfirmedLog { member, last });
    member.apply(&confirm(OWN, entry(9))).unwrap();
    member.apply(&confirm(OWN, entry(8))).unwrap();
    assert_eq!(member.machine.view().confirmed_logs()[&OWN], entry(9));
    assert_eq!(member.apply(&confirm(MemberId(7), entry(9))), Err(RequestError::MemberNotFound));
}
