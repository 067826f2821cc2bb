//! Bits that flip in a member's memory, where no checksum covers them. The members must notice which state
//! has diverged, and that member must replace its state by that of the others.
//!
//! The damaged keys are not used by clients, because a member may return wrong data until it notices the
//! damage.

use crate::checks::invariants::{Checker, is_quorum};
use crate::clients::sessions::Sessions;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Phase};
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::schedule::{Fault, FaultClass};
use crate::member::members::{Members, index_of};
use crate::recording::text::{Text, about};
use quorate_core::command::Range;
use quorate_core::machine::MemoryRot;
use quorate_core::member::{DigestEvent, SnapshotEvent};
use quorate_core::types::{KeyRange, LogId, Revision};
use std::collections::BTreeSet;

/// The delay from the write of a key until its bit flips, and also from the flip to the next write.
const ROT_DELAY: Nanos = 300 * MILLISECOND;
/// How often the key is looked for in the member's memory.
const TRIES_MAX: u64 = 20;

/// The bit flips of a run and their consequences.
#[derive(Debug, Default)]
pub(crate) struct MemoryRotState {
    /// A bit has flipped.
    pub(crate) any: bool,
    /// The last entries of the snapshots that were sent from a damaged state.
    damaged_snapshots: BTreeSet<LogId>,
    /// Members that may have such a snapshot now.
    receivers: BTreeSet<usize>,
    /// Members that have ever sent or received one. A quorum of them can outvote a correct member.
    involved: BTreeSet<usize>,
    /// When a member last reported that its state has diverged.
    pub(crate) last_divergence: Option<Nanos>,
}

impl MemoryRotState {
    /// Writes the key in which a bit will flip.
    pub fn begin(world: &mut World, sessions: &mut Sessions, item: usize) {
        Self::put_for_rot(world, sessions, item);
        world.after(ROT_DELAY, Event::Rot { item, tries: 0 });
    }

    pub fn on_rot(&mut self, world: &mut World, sessions: &mut Sessions, item: usize, tries: u64) {
        let Fault::MemoryRot { member, of_value } = world.schedule.faults[item].fault else {
            unreachable!("only for that")
        };
        if world.phase != Phase::Chaos || tries == TRIES_MAX {
            return;
        }
        let rot = if of_value { MemoryRot::Value } else { MemoryRot::Index };
        let host = &mut world.members[member];
        if !host.process.as_mut().is_some_and(|process| process.state.rot(&key(item), rot)) {
            return world.after(ROT_DELAY, Event::Rot { item, tries: tries + 1 });
        }
        host.diverged = true;
        world.log(|| about!([member], "{rot:?} rots in the memory of {member}"));
        self.any = true;
        if !of_value {
            // Writes the key again: its next version inherits the error from the damaged index entry.
            Self::put_for_rot(world, sessions, item);
        }
    }

    fn put_for_rot(world: &mut World, sessions: &mut Sessions, item: usize) {
        let mut rng = Rng::new(world.schedule.seed, Purpose::Store, 1 << 32 ^ item as u64);
        if let Some(member) = world.members.pick_alive(&mut rng) {
            sessions.put_as_world(world, member, key(item));
        }
    }

    pub fn on_digest_event(&mut self, world: &mut World, member: usize, event: &DigestEvent) {
        world.log(|| about!([member], "{member}: {event}"));
        self.last_divergence = Some(world.now);
        match event {
            DigestEvent::Unreadable(reason) => {
                world.members[member].unreadable = true;
                if world.fault_counters.note_failed_read(reason).is_none()
                    && !self.is_rotten_index(&world.members, member, reason)
                {
                    let text = format!("cannot read its state without a fault: {reason}");
                    world.checks.blame(Checker::Digests, member, text);
                }
            }
            // The cluster waits for an operator, so the run ends here.
            DigestEvent::Undecided(_) if self.any => world.done = true,
            DigestEvent::Undecided(of) => {
                let text = format!("finds no quorum for a state without a fault: {of}");
                world.checks.blame(Checker::Digests, member, text);
            }
            _ if self.receivers.contains(&member) || self.can_outvote(world) => {}
            DigestEvent::Diverged(_) if world.members[member].diverged => {
                world.fault_counters.mattered(FaultClass::MemoryRot)
            }
            DigestEvent::Diverged(_) if world.members[member].unreadable => {}
            DigestEvent::Diverged(of) => {
                world.checks.blame(Checker::Digests, member, format!("has diverged without a fault: {of}"));
            }
        }
    }

    /// Whether a read has failed because a bit has flipped in the index, which then differs from the row.
    pub fn is_rotten_index(&self, members: &Members, member: usize, reason: &str) -> bool {
        !self.is_comparable(members, member) && reason.contains("differs from the index")
    }

    /// Follows a damaged state to other members. Its sender cannot know of the damage before a comparison.
    pub fn on_snapshot(&mut self, members: &Members, member: usize, event: &SnapshotEvent) {
        match event {
            SnapshotEvent::Sending { last, .. } if !self.is_comparable(members, member) => {
                self.damaged_snapshots.insert(*last);
                self.involved.insert(member);
            }
            // A restart can complete the installation without another event.
            SnapshotEvent::Receiving { last, .. } if self.damaged_snapshots.contains(last) => {
                self.receivers.insert(member);
                self.involved.insert(member);
            }
            SnapshotEvent::Installed { last, .. } if !self.damaged_snapshots.contains(last) => {
                self.receivers.remove(&member);
            }
            _ => {}
        }
    }

    pub fn has_spread(&self) -> bool {
        !self.damaged_snapshots.is_empty()
    }

    fn can_outvote(&self, world: &World) -> bool {
        // The entries before this one list only some of the founders.
        let founded = world.schedule.members as u64;
        world.checks.configurations().any(|(index, (_, members))| {
            index.0 >= founded && is_quorum(members, |id| self.involved.contains(&index_of(id)))
        })
    }

    /// Whether this member's state must equal that of others.
    pub fn is_comparable(&self, members: &Members, member: usize) -> bool {
        !self.receivers.contains(&member) && !members[member].diverged
    }

    /// After a bit has flipped, a member whose state still differs from that of others.
    pub fn diverged_member(&self, members: &Members) -> Option<Text> {
        if !self.any && self.last_divergence.is_none() {
            return None;
        }
        let mut first = None;
        for member in members.alive() {
            let view = &members.process(member).view;
            let Ok(hash) = view.hash_kv(Revision(0)) else {
                return Some(about!([member], "{member} has no valid state"));
            };
            let all =
                Range { range: KeyRange { key: vec![0].into(), end: vec![0].into() }, ..Range::default() };
            let seen = (view.digest(), hash.hash, view.range(&all));
            if *first.get_or_insert_with(|| seen.clone()) != seen {
                return Some(about!(
                    [member],
                    "the state of {member} has diverged, and the member has not noticed"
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
