//! Finds the busiest of any number of labels in bounded memory: Space-Saving (Metwally, Agrawal and El Abbadi,
//! 2005), divided into small sets so that an update compares only a few entries.
//!
//! Counts are never too high. A label stays if it has more than an eighth of the weight of its set.

use std::ops::AddAssign;

/// Half of the sets count requests that write, so that reads never displace a writer.
const SETS: usize = 32;
/// Labels in one sketch.
pub(crate) const LABELS_MAX: usize = 8 * SETS;
/// A request weighs as much as this many bytes.
const REQUEST_WEIGHT: u64 = 1 << 10;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub requests: u64,
    pub written_bytes: u64,
    pub read_bytes: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
    }
}

#[derive(Debug)]
pub(super) struct Sketch<L>([Vec<Entry<L>>; SETS]);

#[derive(Debug)]
struct Entry<L> {
    digest: u64,
    /// Includes the weight of the entries that this one has displaced.
    weight: u64,
    last_request: u64,
    counts: Counts,
    label: L,
}

impl<L> Default for Sketch<L> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Vec::new()))
    }
}

impl<L: Copy> Sketch<L> {
    /// `digest` identifies the label. All parts with the same number `request` count as one request.
    pub fn add(&mut self, label: &L, digest: u64, request: u64, writes: bool, counts: Counts) {
        let set = &mut self.0[digest as usize % (SETS / 2) * 2 + usize::from(writes)];
        let found = set.iter().position(|entry| entry.digest == digest);
        let at = found.unwrap_or_else(|| {
            let lightest = (0..set.len()).min_by_key(|at| set[*at].weight);
            let displaced = lightest.filter(|_| set.len() == LABELS_MAX / SETS);
            let weight = displaced.map_or(0, |at| set.swap_remove(at).weight);
            set.push(Entry { digest, weight, last_request: 0, counts: Counts::default(), label: *label });
            set.len() - 1
        });
        let entry = &mut set[at];
        let requests = if entry.last_request == request { 0 } else { counts.requests };
        entry.last_request = request;
        entry.counts += Counts { requests, ..counts };
        entry.weight += requests * REQUEST_WEIGHT + counts.written_bytes + counts.read_bytes;
    }

    /// A label may occur twice.
    pub fn entries(&self) -> impl Iterator<Item = (L, Counts)> {
        self.0.iter().flatten().map(|entry| (entry.label, entry.counts))
    }

    /// Keeps the memory, so that a steady load allocates nothing.
    pub fn clear(&mut self) {
        self.0.iter_mut().for_each(Vec::clear);
    }
}
