//! The alarms that the log half raises. Each is a proposal of this member.

use super::LogHalf;
use crate::command::{Alarm, AlarmChange, AlarmKind, Command};
use crate::member::io::{LogEffect, MemberEvent};
use crate::types::{MemberId, Now, RequestId};
use alloc::vec::Vec;

impl LogHalf {
    /// Raises NOSPACE, unless it is raised already. If the request fails, the next rejected write tries
    /// again.
    pub(super) fn raise_no_space(&mut self, now: Now, quota_bytes: u64, out: &mut Vec<LogEffect>) {
        if !self.alarms.own_quota && self.raising.is_none() {
            out.push(LogEffect::Event(MemberEvent::QuotaExceeded {
                stored_bytes: self.disk.size.stored_bytes,
                quota_bytes,
            }));
            let request = self.next_request();
            // Set before proposing, because an immediate rejection must be able to clear it.
            self.raising = Some(request);
            self.raise(now, request, Alarm { member: self.member, kind: AlarmKind::NoSpace }, out);
        }
    }

    /// Raises CORRUPT. No single member is at fault, so the alarm names none, as in etcd. No key
    /// changes until an operator has acted.
    pub(super) fn raise_corrupt(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let request = self.next_request();
        self.raise(now, request, Alarm { member: MemberId(0), kind: AlarmKind::Corrupt }, out);
    }

    fn raise(&mut self, now: Now, request: RequestId, alarm: Alarm, out: &mut Vec<LogEffect>) {
        self.propose_own(now, request, &Command::Alarm(AlarmChange { alarm, active: true }), out);
    }
}
