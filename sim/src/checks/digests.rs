//! Members that have applied the same entries must have the same state.

use crate::checks::check::{Check, ClusterView};
use crate::checks::counters::Counters;
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::recording::words;
use quorate_core::command::Range;
use quorate_core::types::{KeyRange, LogIndex, Revision};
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

impl Check for DigestChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        if !matches!(event, Event::Published { .. }) || !cluster.members.is_comparable(member) {
            return;
        }
        let view = &cluster.members.process(member).view;
        let applied = view.applied().index;
        let counters = Counters::of(view);
        self.changed_at = cluster.now;
        let (other, known) = *self.known.entry(applied).or_insert((member, counters));
        if known != counters {
            let text = about!(
                [other, member, applied],
                "{other} and {member} have applied the same entries through {applied}, but their \
                 states differ: {}",
                known.difference(&counters)
            );
            cluster.verdict.report(Checker::Digests, text);
        }
    }

    /// After a bit has flipped, a member whose state still differs from that of others.
    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        let members = &cluster.members;
        if !members.damage.any && members.damage.last_divergence.is_none() {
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

    /// Compares the states of all members, up to the first violation of the run.
    fn on_end(&mut self, cluster: &ClusterView) {
        let mut first: Option<(usize, u128, u32)> = None;
        for member in cluster.members.alive() {
            if cluster.verdict.has_found() {
                return;
            }
            let process = cluster.members.process(member);
            if cluster.members.is_comparable(member) {
                process.state.check();
            }
            let (cached, limit) = (process.view.cached_bytes(), cluster.parameters.machine.cached_bytes);
            if cached > limit as u64
                && self.changed_at + SETTLED + cluster.parameters.write_delay <= cluster.now
            {
                let text = format!("is idle, but caches {cached} bytes with a limit of {limit}");
                cluster.verdict.blame(Checker::Cleanup, member, text);
            }
            let (digest, hash) = match process.view.hash_kv(Revision(0)) {
                Ok(hash) => (process.view.digest(), hash.hash),
                Err(error) => {
                    let text = format!("cannot hash its state: {}", words::variant(error));
                    return cluster.verdict.blame(Checker::Digests, member, text);
                }
            };
            let (other, other_digest, other_hash) = *first.get_or_insert((member, digest, hash));
            if (other_digest, other_hash) != (digest, hash) {
                let text = about!(
                    [other, member],
                    "{other} and {member} end in different states: digests {other_digest:032x} \
                     and {digest:032x}, hashes {other_hash:08x} and {hash:08x}"
                );
                cluster.verdict.report(Checker::Digests, text);
            }
        }
    }
}
