//! A member reports trouble only if a fault explains it.

use crate::checks::check::{Check, ClusterView};
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use crate::engine::checker::Checker;
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::member::members::index_of;
use crate::setting::phase::Phase;
use quorate_core::member::{DigestEvent, LogEffect, MemberEvent, SnapshotEvent, StateEffect};

pub(crate) struct HealthChecks;

impl Check for HealthChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match event {
            // A peer that was started for a truncated membership change is not a member.
            Event::LogEffect(LogEffect::Event(MemberEvent::InvalidMessage { peer, reason }))
                if cluster.members.is_member(index_of(*peer)) =>
            {
                let text = format!("rejects a message of n{peer}, which is correct: {reason}");
                cluster.verdict.blame(Checker::Health, member, text);
            }
            Event::StateEffect(StateEffect::Digest(event)) => {
                cluster.verdict.judge(Checker::Digests, member, explain_digest(cluster, member, event))
            }
            Event::StateEffect(StateEffect::Snapshot(event)) => on_snapshot(cluster, member, event),
            _ => {}
        }
    }

    /// The log must have the release of each member, or the operator could never finalize an upgrade.
    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        cluster.members.current().into_iter().find_map(|member| {
            let process = cluster.members[member].process.as_ref()?;
            let (view, id) = (&process.view, process.log.status().member);
            let level = view.supported_level();
            (view.feature_levels().of(id) != level).then(|| {
                about!([member], "{member} supports feature level {level}, but has not announced it")
            })
        })
    }
}

fn explain_digest(cluster: &ClusterView, member: usize, event: &DigestEvent) -> Result<(), String> {
    let members = &cluster.members;
    match event {
        DigestEvent::Unreadable(reason) => {
            let is_explained = cluster.fault_counters.note_failed_read(reason).is_some()
                || members.is_rotten_index(member, reason);
            ensure!(is_explained, "cannot read its state without a fault: {reason}");
        }
        DigestEvent::Undecided(of) => {
            ensure!(members.damage.any, "finds no quorum for a state without a fault: {of}")
        }
        DigestEvent::Diverged(of) => {
            cluster.fault_counters.mattered_if(FaultClass::MemoryRot, members[member].diverged);
            let is_explained =
                !members.is_comparable(member) || members[member].unreadable || can_outvote(cluster);
            ensure!(is_explained, "has diverged without a fault: {of}");
        }
    }
    Ok(())
}

/// Whether the members that ever had a damaged state were a quorum at some time.
fn can_outvote(cluster: &ClusterView) -> bool {
    // The entries before this one list only some of the founders.
    let founded = cluster.outline.members as u64;
    let is_involved = |id| cluster.members.damage.involved.contains(&index_of(id));
    cluster
        .logs
        .configurations()
        .any(|(index, (_, members))| index.0 >= founded && is_quorum(members, is_involved))
}

fn on_snapshot(cluster: &ClusterView, member: usize, event: &SnapshotEvent) {
    let counters = &cluster.fault_counters;
    match event {
        SnapshotEvent::Sending { .. } => counters.fired(FaultClass::Snapshot),
        SnapshotEvent::Installed { .. } => {
            counters.mattered(FaultClass::Snapshot);
            counters.mattered_if(FaultClass::LateReturn, cluster.phase == Phase::Converging);
            counters.mattered_if(
                FaultClass::SlowReturn,
                cluster.network.slow.is_some_and(|slow| slow.to == member),
            );
        }
        SnapshotEvent::ReceivedBad { .. } => counters.mattered(FaultClass::SnapshotFlip),
        SnapshotEvent::NotStored { reason } if !cluster.members.is_rotten_index(member, reason) => {
            cluster.verdict.blame(Checker::Health, member, format!("cannot store a snapshot: {reason}"));
        }
        _ => {}
    }
}
