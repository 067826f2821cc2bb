//! Each run also drives single parts of a member with dense random inputs, which a cluster rarely produces.

mod background;
mod disk_space;
mod sponsor;
mod store;
mod wal;
mod watchers;

use crate::checks::invariants::{Checker, Checks};
use crate::engine::randomness::{Purpose, Rng};

/// The number of random inputs of each drill.
const STEPS: u64 = 150;

/// Divides items into groups. An item begins a new group unless it `fits` into the last one.
fn pack<T: Clone>(items: &[T], fits: impl Fn(&[T], &T) -> bool) -> Vec<Vec<T>> {
    let mut groups = Vec::<Vec<T>>::new();
    for item in items {
        let group = groups.pop_if(|last| fits(last.as_slice(), item)).unwrap_or_default();
        groups.push([group, vec![item.clone()]].concat());
    }
    groups
}

pub(crate) fn run(seed: u64, checks: &mut Checks) {
    let (rng, mut views) = (&mut Rng::new(seed, Purpose::Drill, 0), Vec::new());
    let result = wal::drill(rng)
        .and_then(|()| store::drill(rng, &mut views))
        .and_then(|()| watchers::drill_hub(rng, &views))
        .and_then(|()| watchers::drill_observer(&views))
        .and_then(|()| watchers::drill_stall())
        .and_then(|()| disk_space::drill(rng))
        .and_then(|()| sponsor::drill(rng))
        .and_then(|()| if rng.permille(100) { store::drill_large_txn(rng) } else { Ok(()) })
        .and_then(|()| views.chunks(15).try_for_each(|views| watchers::drill_sizes(rng, views)))
        .and_then(|()| store::drill_import(rng))
        .and_then(|()| views.iter().try_for_each(|view| store::drill_unread(rng, view)))
        .and_then(|()| store::drill_campaigns())
        .and_then(|()| background::drill(rng));
    if let Err(text) = result {
        checks.report(Checker::Drills, format!("in a drill, {text}"));
    }
}
