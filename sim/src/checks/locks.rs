//! Checks locks and elections.
//!
//! Four rules are checked. A response that grants a lock or names a leader must match the state at the
//! response's revision. A write with a fencing token never follows a write with a newer one. An owner keeps
//! its queue key until it releases the lock or its lease ends, even if it abandons another call for the same
//! lock. After all faults are healed, the first client in the queue is notified.

use crate::checks::check::{Check, ClusterView};
use crate::clients::event::ClientEvent;
use crate::clients::locks::{Claim, NAME};
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::member::members::Members;
use crate::recording::words;
use bytes::Bytes;
use quorate_core::command;
use quorate_core::kv::lock_queue::{self, below, leader_query, prefix};
use quorate_core::kv::mvcc::EncodedKeyValue;
use quorate_core::types::Revision;
use std::collections::BTreeMap;

/// After all faults are healed, the first client in the queue must be notified within this time, plus the
/// time that the state machine may stall.
const NOTIFICATION_DELAY_MAX: Nanos = 3 * SECOND;

/// The waiting clients, and the first one in the queue.
#[derive(Debug, Default)]
pub(crate) struct LockChecks {
    /// The member at which each queue key waits.
    waiting: BTreeMap<Bytes, usize>,
    first: Option<(Bytes, Nanos)>,
    seen: Revision,
}

impl Check for LockChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let Event::Published { .. } = event else { return };
        if cluster.members.damage.has_spread() && cluster.is_replacing_state() {
            // The time until now does not count as a delay of the notification.
            self.first = None;
        } else if !cluster.members[member].diverged {
            self.on_published(cluster, member);
        }
    }

    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        if let ClientEvent::Lock(claim) = event {
            self.on_claim(cluster, claim.clone());
        }
    }

    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        let (key, &member) = self.waiting.iter().find(|(_, member)| cluster.members.is_member(**member))?;
        Some(
            about!(
                [member],
                "the client with queue key {} still waits for its lock at {member}",
                words::quoted(key)
            )
            .with(key.to_vec()),
        )
    }

    fn on_end(&mut self, cluster: &ClusterView) {
        cluster.members.alive().for_each(|member| check_leases(cluster, member));
    }
}

impl LockChecks {
    fn on_claim(&mut self, cluster: &ClusterView, claim: Claim) {
        let text = match claim {
            Claim::Waits { member, key } => {
                self.waiting.insert(key, member);
                return;
            }
            Claim::Ends { key } => return self.waiting.retain(|other, _| *other != key),
            Claim::Owns { created, revision } => {
                let Some(first) = cluster.members.first_at(revision) else { return };
                let first = match first.map(|first| first.create_revision()) {
                    Some(first) if first == created => return,
                    Some(first) => format!("the client that queued at {first}"),
                    None => "nobody".into(),
                };
                about!(
                    [created, revision],
                    "the client that queued at {created} got the lock at revision {revision}, but \
                     {first} is first in the queue"
                )
            }
            Claim::Wrote { created, before } if before > created.0 => about!(
                [created],
                "the lock owner that queued at {created} wrote after the one that queued at {before}"
            )
            .with(Revision(before)),
            Claim::Wrote { .. } => return,
            Claim::Robbed { created } => about!(
                [created],
                "the lock owner that queued at {created} lost its key to a call that it abandoned"
            ),
            Claim::Lost { member, key, created } => {
                let queue = command::Range { range: below(&prefix(NAME)), ..command::Range::default() };
                let queue = cluster.members[member].peek(&queue).map(|reply| reply.kvs).unwrap_or_default();
                let has_stayed = |kv: &&EncodedKeyValue| {
                    created.contains(&kv.create_revision()) && key.as_ref().is_none_or(|key| *key == kv.key())
                };
                let Some(created) = queue.iter().find(has_stayed).map(EncodedKeyValue::create_revision)
                else {
                    return;
                };
                about!(
                    [member, created],
                    "{member} tells a client that the queue key of revision {created} is gone, but it still exists"
                )
            }
            Claim::Expired { member, lease }
                if cluster.members.process(member).view.lease(lease).is_some() =>
            {
                about!(
                    [member, lease],
                    "{member} rejects a lock call because lease {lease} has ended, but it still exists"
                )
            }
            Claim::Expired { .. } => return,
            Claim::Leads { leader, after } => {
                let (modified, state) = (leader.kv.mod_revision(), leader.revision);
                // The observer may have seen the leader's key as it was written, or as it is at this
                // revision.
                let firsts = [modified, state].map(|revision| cluster.members.first_at(revision));
                let [Some(then), Some(input)] = firsts else { return };
                let is_true = [then, input].into_iter().flatten().any(|first| first == leader.kv);
                if is_true && (leader.kv.create_revision(), modified) > after {
                    return;
                }
                let (kv, (created, seen)) = (words::key_value(&leader.kv), after);
                about!([state], "an observer gets {kv} as the leader at revision {state}, but this key was not first in the queue, \
                     or is not newer than the previous leader (created {created}, modified {seen})")
                    .with(modified).with(leader.kv.key().to_vec())
            }
        };
        cluster.verdict.report(Checker::Locks, text);
    }

    /// A member has published a new state. After all faults are healed, the first client in its queue must be
    /// notified.
    fn on_published(&mut self, cluster: &ClusterView, member: usize) {
        let process = cluster.members.process(member);
        if process.view.revision() <= self.seen {
            return;
        }
        self.seen = process.view.revision();
        let reply = process.view.read_txn(&leader_query(NAME)).ok();
        let first = reply.and_then(|reply| lock_queue::leader(&reply)).map(|leader| leader.kv.key());
        let is_same = self.first.as_ref().map(|(key, _)| key) == first.as_ref();
        if !is_same {
            self.first = first.map(|key| (key, cluster.now));
        }
        let (Some((key, since)), Some(healed)) = (&self.first, cluster.alive_since) else { return };
        let Some(&waits_at) = self.waiting.get(key).filter(|at| cluster.members.is_member(**at)) else {
            return;
        };
        let delay = cluster.now.saturating_sub((*since).max(healed));
        if delay > NOTIFICATION_DELAY_MAX + cluster.parameters.lateness() {
            let text = about!(
                [waits_at],
                "{} is first in the queue since {}, but its client, which waits at {waits_at}, was not notified", words::quoted(key), words::seconds(*since)
            )
            .with(key.to_vec());
            cluster.verdict.report(Checker::Locks, text);
        }
    }
}

impl Members {
    /// The first key in the queue at a revision. `None`: no running member can read that revision any more.
    fn first_at(&self, revision: Revision) -> Option<Option<EncodedKeyValue>> {
        let range = command::Range { range: below(&prefix(NAME)), revision, ..command::Range::default() };
        let mut views = self.iter().filter_map(|host| Some(&host.process.as_ref()?.view));
        let queue = views.find_map(|view| view.range(&range).ok())?;
        Some(queue.kvs.into_iter().min_by_key(EncodedKeyValue::create_revision))
    }
}

/// At the end of a run, a queue key without a lease would block the lock for ever.
fn check_leases(cluster: &ClusterView, member: usize) {
    let queue = command::Range { range: below(&prefix(NAME)), ..command::Range::default() };
    for kv in cluster.members[member].peek(&queue).into_iter().flat_map(|reply| reply.kvs) {
        if cluster.members.process(member).view.lease(kv.lease()).is_none() {
            let text = about!(
                [member],
                "{member} keeps the queue key {}, but its lease {} has ended",
                words::quoted(kv.key()),
                kv.lease()
            )
            .with(kv.key().to_vec());
            cluster.verdict.report(Checker::Cleanup, text);
        }
    }
}
