//! Decides which knobs are small, see `quorate_core::knob!`. The product is built without this package.
//!
//! Each run of the simulator has a thread of its own, so the choice belongs to the thread.

use std::cell::Cell;

thread_local!(static SMALL: Cell<u64> = const { Cell::new(0) });

thread_local!(static DISK_DIVISOR: Cell<u64> = const { Cell::new(1) });

/// Divides the reserves of disks for the calling thread, so that a few writes can fill a disk.
pub fn shrink_disks(divisor: u64) {
    DISK_DIVISOR.set(divisor);
}

/// The size that stands for `bytes` after [`shrink_disks`].
#[must_use]
pub fn on_small_disk(bytes: u64) -> u64 {
    bytes / DISK_DIVISOR.get()
}

/// Each bit makes some knobs small for the calling thread. Without this call, no knob is small.
pub fn make_small(bits: u64) {
    SMALL.set(bits);
}

/// Whether the knobs with this bit are small.
#[must_use]
pub fn is_small(bit: u64) -> bool {
    SMALL.get() & bit != 0
}

/// The bit of a knob. It depends only on the name, so a new knob does not change the others.
#[must_use]
pub const fn bit(name: &str) -> u64 {
    let mut hash: u64 = 0;
    let mut rest = name.as_bytes();
    while let [byte, later @ ..] = rest {
        hash = (hash ^ *byte as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        rest = later;
    }
    1 << (hash >> 58)
}
