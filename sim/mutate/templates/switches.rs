//! The switches of mutants and generated mutations. Only the mutated copy of the core has this module.

extern crate std;

use crate::{kv::auth::AuthRevision, types::*};
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub const MUTATIONS_MAX: usize = 16_384;

/// Mutations that are planted, or watched and not yet met. All others cost only one load.
static ARMED: [AtomicBool; MUTATIONS_MAX] = [const { AtomicBool::new(true) }; MUTATIONS_MAX];
static PLANTED: [AtomicBool; MUTATIONS_MAX] = [const { AtomicBool::new(false) }; MUTATIONS_MAX];
static MET: [AtomicBool; MUTATIONS_MAX] = [const { AtomicBool::new(false) }; MUTATIONS_MAX];

/// Records whether the mutation is met, without changing any behaviour.
pub fn watch(id: usize) {
    ARMED[id].store(true, Relaxed);
}

pub fn plant(id: usize) {
    watch(id);
    PLANTED[id].store(true, Relaxed);
}

pub fn reset(id: usize) {
    [&ARMED, &PLANTED, &MET].into_iter().for_each(|flags| flags[id].store(false, Relaxed));
}

pub fn was_met(id: usize) -> bool {
    MET[id].load(Relaxed)
}

/// Whether to take the mutated path. Called only where this path differs from the original one.
#[inline(always)]
pub fn hit(id: usize) -> bool {
    ARMED[id].load(Relaxed) && meet(id)
}

#[cold]
#[inline(never)]
fn meet(id: usize) -> bool {
    // A test program has no entry point of ours. So each switch begins armed, and reads `PLANT` when it is met.
    let has_id = |planted: &str| planted.split(' ').any(|word| word.parse() == Ok(id));
    if !was_met(id) && std::env::var("PLANT").is_ok_and(|planted| has_id(&planted)) {
        plant(id);
    }
    let is_planted = PLANTED[id].load(Relaxed);
    MET[id].store(true, Relaxed);
    ARMED[id].store(is_planted, Relaxed);
    is_planted
}

#[inline(always)]
pub fn forced(id: usize, to: bool, value: bool) -> bool {
    if value != to && hit(id) { to } else { value }
}

/// `<` and `<=` differ only for equal operands, and so do `>` and `>=`.
#[inline(always)]
pub fn boundary<T: PartialEq>(
    id: usize,
    compare: impl Fn(&T, &T) -> bool,
    left: &T,
    right: &T,
) -> bool {
    compare(left, right) != (ARMED[id].load(Relaxed) && left == right && meet(id))
}

#[inline(always)]
pub fn extreme<T: Ord>(id: usize, is_max: bool, left: T, right: T) -> T {
    let is_swapped = ARMED[id].load(Relaxed) && left != right && meet(id);
    if is_max != is_swapped { left.max(right) } else { left.min(right) }
}

#[inline(always)]
pub fn uncounted<T: Counter>(id: usize, next: T) -> T {
    if hit(id) { next.before() } else { next }
}

pub trait Counter {
    fn before(self) -> Self;
}

macro_rules! counters {
    ($($name:ident),+) => {
        $(impl Counter for $name {
            fn before(self) -> Self {
                Self(self.0 - 1)
            }
        })+
    };
}

counters!(Term, LogIndex, Revision, AuthRevision, WatchId, Incarnation);
counters!(WriteNumber, BatchNumber, StateNumber, SegmentId);
