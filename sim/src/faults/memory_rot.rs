//! Bits that flip in a member's memory, where no checksum covers them. The members must notice which state
//! has diverged, and that member must replace its state by that of the others.
//!
//! The damaged keys are not used by clients, because a member may return wrong data until it notices the
//! damage.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Phase};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::schedule::{Fault, FaultClass};
use quorate_core::command::Range;
use quorate_core::machine::MemoryRot;
use quorate_core::member::DigestEvent;
use quorate_core::types::{KeyRange, Revision};

/// The delay from the write of a key until its bit flips, and also from the flip to the next write.
const ROT_DELAY: Nanos = 300 * MILLISECOND;
/// How often the key is looked for in the member's memory.
const TRIES_MAX: u64 = 20;

/// The bit flips of a run and their consequences.
#[derive(Debug, Default)]
pub(crate) struct MemoryRotState {
    /// A bit has flipped.
    pub(crate) any: bool,
    /// A diverged state was sent to another member, so that nobody can know which state is right.
    is_spread: bool,
    /// When a member last reported that its state has diverged.
    pub(crate) last_divergence: Option<Nanos>,
}

impl World {
    /// Writes the key in which a bit will flip.
    pub(crate) fn on_memory_rot(&mut self, item: usize) {
        self.put_for_rot(item);
        self.after(ROT_DELAY, Event::Rot { item, tries: 0 });
    }

    pub(crate) fn on_rot(&mut self, item: usize, tries: u64) {
        let Fault::MemoryRot { member, of_value } = self.schedule.faults[item].fault else {
            unreachable!("only for that")
        };
        if self.phase != Phase::Chaos || tries == TRIES_MAX {
            return;
        }
        let rot = if of_value { MemoryRot::Value } else { MemoryRot::Index };
        let host = &mut self.members[member];
        if !host.process.as_mut().is_some_and(|process| process.state.rot(&key(item), rot)) {
            return self.after(ROT_DELAY, Event::Rot { item, tries: tries + 1 });
        }
        self.trace.log(self.now, || format!("{rot:?} rots in the memory of member {member}"));
        host.diverged = true;
        self.memory_rot.any = true;
        if !of_value {
            // Writes the key again: its next version inherits the error from the damaged index entry.
            self.put_for_rot(item);
        }
    }

    fn put_for_rot(&mut self, item: usize) {
        let alive: Vec<usize> = self.members.alive().collect();
        if !alive.is_empty() {
            let mut rng = Rng::new(self.schedule.seed, Purpose::Store, 1 << 32 ^ item as u64);
            self.put_as_world(*rng.pick(&alive), key(item));
        }
    }

    pub(crate) fn on_digest_event(&mut self, member: usize, event: &DigestEvent) {
        self.trace.log(self.now, || format!("member {member}: {event}"));
        self.memory_rot.last_divergence = Some(self.now);
        match event {
            DigestEvent::Unreadable(reason) => {
                self.members[member].unreadable = true;
                if self.fault_counters.note_failed_read(reason).is_none()
                    && !self.is_rotten_index(member, reason)
                {
                    self.checks.report(Checker::Digests, || {
                        format!("member {member} cannot read its state without a fault: {reason}")
                    });
                }
            }
            // The members that could decide which state is right are down. The cluster waits for an operator,
            // so the run ends here.
            DigestEvent::Undecided(_) if self.memory_rot.any => self.done = true,
            _ if self.memory_rot.is_spread => {}
            DigestEvent::Diverged(_) if self.members[member].diverged => {
                self.fault_counters.mattered(FaultClass::MemoryRot)
            }
            DigestEvent::Diverged(_) if self.members[member].unreadable => {}
            DigestEvent::Diverged(of) => {
                self.checks.report(Checker::Digests, || {
                    format!("member {member} has diverged without a fault: {of}")
                });
            }
            DigestEvent::Undecided(of) => {
                self.checks.report(Checker::Digests, || {
                    format!("member {member} finds no quorum for a state, although there is one: {of}")
                });
            }
        }
    }

    /// Whether a read has failed because a bit has flipped in the index, which then differs from the row.
    pub(crate) fn is_rotten_index(&self, member: usize, reason: &str) -> bool {
        !self.is_comparable(member) && reason.contains("differs from the index")
    }

    /// A member sends its state to another.
    pub(crate) fn on_state_sent(&mut self, member: usize) {
        self.memory_rot.is_spread |= self.members[member].diverged;
    }

    /// Whether this member's state must equal that of others.
    pub(crate) fn is_comparable(&self, member: usize) -> bool {
        !self.memory_rot.is_spread && !self.members[member].diverged
    }

    /// After a bit has flipped, a member whose state still differs from that of others.
    pub(crate) fn diverged_member(&self) -> Option<String> {
        if !self.memory_rot.any && self.memory_rot.last_divergence.is_none() {
            return None;
        }
        let mut first = None;
        for member in self.members.alive() {
            let view = &self.members.process(member).view;
            let Ok(hash) = view.hash_kv(Revision(0)) else {
                return Some(format!("member {member} has no valid state"));
            };
            let all =
                Range { range: KeyRange { key: vec![0].into(), end: vec![0].into() }, ..Range::default() };
            let seen = (view.digest(), hash.hash, view.range(&all));
            if *first.get_or_insert_with(|| seen.clone()) != seen {
                return Some(format!(
                    "the state of member {member} has diverged, and the member has not noticed"
                ));
            }
        }
        None
    }
}

/// A key that sorts before every key of a client.
fn key(item: usize) -> Vec<u8> {
    format!("a{item}").into_bytes()
}
