//! Bits that flip in a member's memory, where no checksum covers them. The members must notice which state
//! has diverged, and that member must replace its state by that of the others.
//!
//! The damaged keys are not used by clients, because a member may return wrong data until it notices the
//! damage.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::Inject;
use crate::faults::scene::{Action, Scene};
use crate::setting::phase::Phase;
use quorate_core::machine;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::rc::Rc;

/// The delay from the write of a key until its bit flips, and also from the flip to the next write.
const ROT_DELAY: Nanos = 300 * MILLISECOND;
/// How often the key is looked for in the member's memory.
const TRIES_MAX: u64 = 20;

/// A bit flips in memory: of a value, or of the index entry of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemoryRot {
    pub member: usize,
    pub of_value: bool,
}

impl Inject for MemoryRot {
    const CLASS: FaultClass = FaultClass::MemoryRot;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "a bit will flip in the memory of {member}")
    }

    fn begin(&self, scene: &mut Scene) {
        put(scene);
        self.flip_later(scene, TRIES_MAX);
    }

    fn condemns(&self) -> Option<usize> {
        Some(self.member)
    }
}

impl MemoryRot {
    /// Flips the bit once the member has the key in its memory.
    fn flip_later(self, scene: &mut Scene, tries: u64) {
        let Self { member, of_value } = self;
        scene.after(ROT_DELAY, move |scene| {
            if scene.phase != Phase::Chaos || tries == 0 {
                return;
            }
            let rot = if of_value { machine::MemoryRot::Value } else { machine::MemoryRot::Index };
            let flipped = Rc::new(Cell::new(false));
            scene.act(Action::Rot { member, key: key(scene.item), rot, flipped: Rc::clone(&flipped) });
            scene.then(move |scene| match flipped.get() {
                false => self.flip_later(scene, tries - 1),
                // The next version of the key inherits the error from the damaged index entry.
                true if !of_value => put(scene),
                true => {}
            });
        });
    }
}

/// Writes the key in which a bit flips.
fn put(scene: &mut Scene) {
    if let Some(member) = scene.world.members.pick_alive(scene.rng) {
        scene.act(Action::Put { member, key: key(scene.item) });
    }
}

/// A key that sorts before every key of a client.
fn key(item: usize) -> Vec<u8> {
    format!("a{item}").into_bytes()
}
