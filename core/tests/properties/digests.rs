//! One of three voters exchanges digests with peers whose messages the test writes.

use crate::properties::parts::{MEMBER, entry, key, put, voter_among};
use proptest::prelude::*;
use quorate_core::consensus::{DigestMessage, DigestOf};
use quorate_core::machine::MemoryRot;
use quorate_core::member::{MemberSettings, StateEffect, StateHalf, StateInput, ToLogHalf, ToStateHalf};
use quorate_core::types::{MemberId, Now};
use quorate_testkit::MemoryStore;
use std::time::Duration;

const SECOND: MemberId = MemberId(2);
const THIRD: MemberId = MemberId(3);
/// More than a dispute may last before it raises the alarm.
const REPEATS: usize = 40;

proptest! {
    /// Rows in memory are not compared with the index, so only the other members can reveal the damage.
    #[test]
    fn a_damaged_index_changes_the_digest_of_rows_in_memory(keys in 1..20_u8, damaged: u8) {
        let (mut right, mut wrong) = (Voter::with_keys(keys), Voter::with_keys(keys));
        prop_assert_eq!(right.scrub(), wrong.scrub());
        prop_assert!(wrong.state.rot(&key(damaged % keys), MemoryRot::Index));
        prop_assert_ne!(right.scrub(), wrong.scrub());
    }

    /// A member keeps only the newest digests of each peer, so those of an absent peer outlast the others.
    #[test]
    fn the_old_digest_of_a_repaired_member_raises_no_alarm(later_scrubs in 0..40_u8) {
        let (mut voter, mut third) = (Voter::with_keys(1), Voter::with_keys(1));
        let (of, digest) = voter.scrub();
        voter.hear(THIRD, third.scrub());
        voter.hear(SECOND, (of, !digest));
        // The second member gets a right state, and goes down before its next scrub.
        let of_log = voter.rest();
        voter.hear(SECOND, of_log);
        for number in 0..later_scrubs {
            third.put(number);
            voter.hear(THIRD, third.scrub());
        }
        prop_assert!(!voter.asks_for_the_alarm());
    }
}

#[test]
fn a_digest_that_no_quorum_refutes_raises_the_alarm() {
    let mut voter = Voter::with_keys(1);
    let (of, digest) = voter.scrub();
    voter.hear(SECOND, (of, !digest));
    assert!(voter.asks_for_the_alarm());
}

/// A diverged state is not scrubbed, so the time of its next scrub stays in the past.
#[test]
fn a_diverged_member_sleeps_although_a_scrub_is_due() {
    let mut voter = Voter::with_keys(1);
    let (of, digest) = voter.scrub();
    voter.hear(SECOND, (of, !digest));
    voter.hear(THIRD, (of, !digest));
    assert!(voter.sent.iter().any(|sent| matches!(sent, ToLogHalf::AskForState { .. })));
    voter.wake_after(2 * MemberSettings::default().agreement.scrub);
    assert!(voter.state.deadline() > voter.now.monotonic);
}

struct Voter {
    state: StateHalf<MemoryStore>,
    now: Now,
    sent: Vec<ToLogHalf>,
}

impl Voter {
    fn with_keys(keys: u8) -> Self {
        let (_, state) = voter_among(&[MEMBER, SECOND, THIRD]);
        let mut voter = Self { state, now: Now::default(), sent: Vec::new() };
        (0..keys).for_each(|number| voter.put(number));
        voter
    }

    fn put(&mut self, number: u8) {
        let entries = [entry(self.state.applied().next(), &put(number, ""))].into();
        self.turn(StateInput::Log(ToStateHalf::Apply { entries, replies: Vec::new() }));
    }

    fn hear(&mut self, from: MemberId, (of, digest): (DigestOf, u128)) {
        self.turn(StateInput::Log(ToStateHalf::Digest { from, message: DigestMessage::Is { of, digest } }));
    }

    /// The digest of the newest keys.
    fn scrub(&mut self) -> (DigestOf, u128) {
        self.sent.clear();
        let message = DigestMessage::Take { revision: self.state.view().revision() };
        self.turn(StateInput::Log(ToStateHalf::Digest { from: THIRD, message }));
        // A scrub that finds a difference reads the rows a second time.
        for _ in 0..2 {
            self.wake_after(MemberSettings::default().agreement.scrub_pause);
        }
        self.first_digest()
    }

    /// The digest of the log, which a member sends once it has applied nothing between two repetitions.
    fn rest(&mut self) -> (DigestOf, u128) {
        self.wake_after(MemberSettings::default().agreement.repeat);
        self.sent.clear();
        self.wake_after(MemberSettings::default().agreement.repeat);
        self.first_digest()
    }

    fn first_digest(&self) -> (DigestOf, u128) {
        let digest = |sent: &ToLogHalf| match *sent {
            ToLogHalf::Digest(DigestMessage::Is { of, digest }) => Some((of, digest)),
            _ => None,
        };
        self.sent.iter().find_map(digest).expect("a digest was sent")
    }

    fn asks_for_the_alarm(&mut self) -> bool {
        for _ in 0..REPEATS {
            self.wake_after(MemberSettings::default().agreement.repeat);
        }
        self.sent.contains(&ToLogHalf::Undecided)
    }

    fn wake_after(&mut self, pause: Duration) {
        self.now.monotonic = self.now.monotonic + pause;
        self.turn(StateInput::Wake);
    }

    fn turn(&mut self, input: StateInput<MemoryStore>) {
        let mut effects = Vec::new();
        self.state.step(self.now, input, &mut effects);
        self.state.flush(self.now, &mut effects);
        for effect in effects {
            if let StateEffect::Log(message) = effect {
                self.sent.push(message);
            }
        }
    }
}
