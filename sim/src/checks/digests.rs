//! Members that have applied the same entries must have the same state.

use crate::checks::invariants::Checker;
use crate::checks::view::{ClusterView, Published};
use crate::faults::memory_rot::MemoryRotState;
use quorate_core::types::{LogIndex, Revision};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct DigestChecks {
    /// For each applied index, the first member that published it, and its digest.
    known: BTreeMap<LogIndex, (usize, u128)>,
}

impl DigestChecks {
    pub fn on_published(&mut self, cluster: &mut ClusterView, published: Published) {
        let Published { member, applied, digest, .. } = published;
        let (other, known) = *self.known.entry(applied).or_insert((member, digest));
        if known != digest {
            let text = format!(
                "members {other} and {member} have applied the same entries through {applied}, but their \
                 states differ"
            );
            cluster.checks.report(Checker::Digests, text);
        }
    }

    /// Compares the states of all members, up to the first violation of the run.
    pub fn compare_final_states(cluster: &mut ClusterView, memory_rot: &MemoryRotState) {
        let mut first: Option<(usize, u128, u32)> = None;
        for member in cluster.members.alive() {
            if cluster.checks.has_found() {
                return;
            }
            let process = cluster.members.process(member);
            if memory_rot.is_comparable(cluster.members, member) {
                process.state.check();
            }
            let (digest, hash) = match process.view.hash_kv(Revision(0)) {
                Ok(hash) => (process.view.digest(), hash.hash),
                Err(error) => {
                    let text = format!("member {member} cannot hash its state: {error:?}");
                    return cluster.checks.report(Checker::Digests, text);
                }
            };
            let (other, other_digest, other_hash) = *first.get_or_insert((member, digest, hash));
            if (other_digest, other_hash) != (digest, hash) {
                let text = format!(
                    "members {other} and {member} end in different states: digests {other_digest:032x} \
                     and {digest:032x}, hashes {other_hash:08x} and {hash:08x}"
                );
                cluster.checks.report(Checker::Digests, text);
            }
        }
    }
}
