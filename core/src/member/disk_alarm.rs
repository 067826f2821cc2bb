//! When a leader raises and clears the alarm [`crate::command::AlarmKind::DiskFull`].

use crate::types::{MemberId, Monotonic};
use core::time::Duration;

/// How long a quorum must have room before the alarm is cleared. A new leader gets the reports of its followers
/// within this time.
const ROOM_TIME: Duration = Duration::from_secs(1);
/// Interval after which a change of the alarm is proposed again.
const RETRY: Duration = Duration::from_millis(200);

/// The state of the alarm in one term of a leader.
#[derive(Debug, Default)]
pub(super) struct DiskAlarm {
    room_since: Option<Monotonic>,
    /// The change that is not applied yet, and when it was last proposed.
    proposed: Option<(bool, Monotonic)>,
}

/// A change of the alarm that must be proposed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DueChange {
    pub member: MemberId,
    pub active: bool,
    pub is_retry: bool,
}

impl DiskAlarm {
    /// `raised`: the member in the applied alarm. `short`: see [`crate::consensus::Consensus::voter_without_room`].
    pub fn take_due(
        &mut self,
        now: Monotonic,
        raised: Option<MemberId>,
        short: Option<MemberId>,
    ) -> Option<DueChange> {
        self.proposed.take_if(|(active, _)| *active == raised.is_some());
        self.room_since = short.is_none().then(|| self.room_since.unwrap_or(now));
        let has_room = self.room_since.is_some_and(|since| now.since(since) >= ROOM_TIME);
        let active = raised.is_none();
        let member = if active { short } else { raised.filter(|_| has_room) }?;
        if self.proposed.is_some_and(|(_, at)| now.since(at) < RETRY) {
            return None;
        }
        Some(DueChange { member, active, is_retry: self.proposed.replace((active, now)).is_some() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberId = MemberId(2);

    fn at(milliseconds: u64) -> Monotonic {
        Monotonic(Duration::from_millis(milliseconds))
    }

    #[test]
    fn a_change_of_the_alarm_is_repeated_until_it_is_applied() {
        let mut alarm = DiskAlarm::default();
        let due = [(0, None), (100, None), (200, None), (400, Some(MEMBER)), (400, None)]
            .map(|(time, raised)| alarm.take_due(at(time), raised, Some(MEMBER)));
        let raise = |is_retry| Some(DueChange { member: MEMBER, active: true, is_retry });
        assert_eq!(due, [raise(false), None, raise(true), None, raise(false)]);
    }

    #[test]
    fn the_alarm_is_cleared_after_a_second_with_room() {
        let mut alarm = DiskAlarm::default();
        let mut due =
            |time, is_short: bool| alarm.take_due(at(time), Some(MEMBER), is_short.then_some(MEMBER));
        for (time, is_short) in [(0, true), (6_000, false), (6_500, true), (7_000, false), (7_999, false)] {
            assert_eq!(due(time, is_short), None, "at {time} ms");
        }
        assert_eq!(due(8_000, false), Some(DueChange { member: MEMBER, active: false, is_retry: false }));
    }
}
