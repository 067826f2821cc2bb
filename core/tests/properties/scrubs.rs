//! A member reads its newest keys back regularly, even if another member keeps asking for an old revision.

use crate::properties::parts::{entry, put, sole_voter};
use proptest::prelude::*;
use quorate_core::command::{Command, Compact};
use quorate_core::consensus::DigestMessage;
use quorate_core::member::{MemberSettings, StateEffect, StateInput, ToLogHalf, ToStateHalf};
use quorate_core::types::{LogIndex, MemberId, Now, Revision};

const NEWEST: i64 = 10;
/// The length of a test, in intervals between two scrubs.
const INTERVALS: u32 = 3;
const REQUESTS_PER_INTERVAL: u32 = 4;

proptest! {
    #[test]
    fn a_member_far_behind_suppresses_no_scrub(requested in 1..NEWEST, compacted in 1..=NEWEST) {
        prop_assert!(asks_for_a_scrub(Revision(requested), Revision(compacted)));
    }
}

/// Otherwise, each member would cause a scrub in each interval.
#[test]
fn a_scrub_of_the_newest_keys_postpones_the_next() {
    assert!(!asks_for_a_scrub(Revision(NEWEST), Revision(1)));
}

/// Whether the member begins a scrub of its newest keys by itself, while another member requests scrubs.
fn asks_for_a_scrub(requested: Revision, compacted: Revision) -> bool {
    let (_, mut state) = sole_voter();
    let mut effects = Vec::new();
    let mut turn = |now, input| {
        state.step(now, input, &mut effects);
        state.flush(now, &mut effects);
    };
    let mut now = Now::default();
    let compact = Command::Compact(Compact { revision: compacted, physical: false });
    let commands = (1..NEWEST).map(|_| put(0, "")).chain([compact]);
    let entries = (1..).zip(commands).map(|(index, command)| entry(LogIndex(index), &command)).collect();
    turn(now, StateInput::Log(ToStateHalf::Apply { entries, replies: Vec::new() }));
    let pause = MemberSettings::default().agreement.scrub / REQUESTS_PER_INTERVAL;
    for _ in 0..INTERVALS * REQUESTS_PER_INTERVAL {
        let message = DigestMessage::Take { revision: requested };
        turn(now, StateInput::Log(ToStateHalf::Digest { from: MemberId(2), message }));
        turn(now, StateInput::Wake);
        now.monotonic = now.monotonic + pause;
        turn(now, StateInput::Wake);
    }
    let request = ToLogHalf::Digest(DigestMessage::Take { revision: Revision(NEWEST) });
    effects.iter().any(|effect| matches!(effect, StateEffect::Log(sent) if *sent == request))
}
