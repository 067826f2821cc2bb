//! Logs of 0.1.0-rc.1 have confirmations, and members may replay them under different releases.

use crate::machine::member::Member;
use quorate_core::command::{Command, ConfirmedLog, RequestError};
use quorate_core::types::{LogId, LogIndex, MemberId};

#[test]
fn the_newest_confirmation_of_each_member_stays_a_part_of_the_digest() {
    let confirm = |member, index| {
        let last = LogId { index: LogIndex(index), ..LogId::default() };
        Command::ConfirmLog(ConfirmedLog { member: MemberId(member), last })
    };
    let digest = |second| {
        let mut member = Member::new(10);
        member.apply(&confirm(1, 9)).unwrap();
        member.apply(&confirm(1, second)).unwrap();
        assert_eq!(member.apply(&confirm(7, 9)), Err(RequestError::MemberNotFound));
        member.machine.view().digest()
    };
    assert_eq!(digest(8), digest(9));
    assert_ne!(digest(9), digest(10));
}
