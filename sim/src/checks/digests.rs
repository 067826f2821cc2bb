//! Members that have applied the same entries must have the same state.

use crate::checks::counters::Counters;
use crate::checks::invariants::Checker;
use crate::checks::view::{ClusterView, Published};
use crate::engine::clock::{Nanos, SECOND};
use crate::faults::memory_rot::MemoryRotState;
use crate::recording::text::about;
use quorate_core::types::{LogIndex, Revision};
use std::collections::BTreeMap;

/// This long after its last change, a member has stored its rows and may evict them.
const SETTLED: Nanos = SECOND;

#[derive(Debug, Default)]
pub(crate) struct DigestChecks {
    /// For each applied index, the first member that published it, and its counters.
    known: BTreeMap<LogIndex, (usize, Counters)>,
    /// When any member last published a state.
    changed_at: Nanos,
}

impl DigestChecks {
    pub fn on_published(&mut self, cluster: &mut ClusterView, published: Published) {
        let Published { member, applied, counters, .. } = published;
        self.changed_at = cluster.now;
        let (other, known) = *self.known.entry(applied).or_insert((member, counters));
        if known != counters {
            let text = about!(
                [other, member, applied],
                "{other} and {member} have applied the same entries through {applied}, but their \
                 states differ: {known:?} and {counters:?}"
            );
            cluster.checks.report(Checker::Digests, text);
        }
    }

    /// Compares the states of all members, up to the first violation of the run.
    pub fn compare_final_states(&self, cluster: &mut ClusterView, memory_rot: &MemoryRotState) {
        let mut first: Option<(usize, u128, u32)> = None;
        for member in cluster.members.alive() {
            if cluster.checks.has_found() {
                return;
            }
            let process = cluster.members.process(member);
            if memory_rot.is_comparable(cluster.members, member) {
                process.state.check();
            }
            let (cached, limit) = (process.view.cached_bytes(), cluster.parameters.machine.cached_bytes);
            if cached > limit as u64 && self.changed_at + SETTLED <= cluster.now {
                let text = format!("is idle, but caches {cached} bytes with a limit of {limit}");
                cluster.checks.blame(Checker::Cleanup, member, text);
            }
            let (digest, hash) = match process.view.hash_kv(Revision(0)) {
                Ok(hash) => (process.view.digest(), hash.hash),
                Err(error) => {
                    let text = format!("cannot hash its state: {error:?}");
                    return cluster.checks.blame(Checker::Digests, member, text);
                }
            };
            let (other, other_digest, other_hash) = *first.get_or_insert((member, digest, hash));
            if (other_digest, other_hash) != (digest, hash) {
                let text = about!(
                    [other, member],
                    "{other} and {member} end in different states: digests {other_digest:032x} \
                     and {digest:032x}, hashes {other_hash:08x} and {hash:08x}"
                );
                cluster.checks.report(Checker::Digests, text);
            }
        }
    }
}
