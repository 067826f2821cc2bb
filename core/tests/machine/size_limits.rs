//! Tests the bounds on rows that many small requests make larger.

use crate::machine::member::Member;
use quorate_core::command::{Alarm, AlarmChange, AlarmKind, Command};
use quorate_core::types::MemberId;

#[test]
fn alarms_of_unknown_members_are_limited_and_can_be_cleared() {
    let change = |id, active| {
        Command::Alarm(AlarmChange {
            alarm: Alarm { member: MemberId(id), kind: AlarmKind::NoSpace },
            active,
        })
    };
    let mut member = Member::new(10);
    let mut accepts =
        |command| member.machine.view().check_sizes(&command).is_ok() && member.apply(&command).is_ok();
    assert_eq!((100..2_000).filter(|id| accepts(change(*id, true))).count(), 1_025);
    assert!(accepts(change(100, false)) && accepts(change(2_000, true)));
}
