//! Needless work: turns without progress, and a log that grows without limit.

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::network::MEMBERS_MAX;
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::member::host::Half;
use crate::recording::words;
use quorate_core::types::Monotonic;

/// The maximum number of turns of one half per second.
const TURNS_MAX: u64 = 5_000;
/// The maximum number of turns in a row after which a half still has the same deadline in the past.
const OVERDUE_TURNS_MAX: u64 = 100;

/// Counts the turns of one half.
#[derive(Clone, Copy, Debug, Default)]
struct Turns {
    second: u64,
    in_second: u64,
    deadline: Monotonic,
    overdue: u64,
}

impl Turns {
    /// Records the end of a turn. Returns false if the half is in an endless loop.
    fn count(&mut self, at: Nanos, now: Monotonic, deadline: Monotonic) -> bool {
        self.in_second = if self.second == at / SECOND { self.in_second + 1 } else { 1 };
        self.overdue = if deadline == self.deadline && deadline <= now { self.overdue + 1 } else { 0 };
        (self.second, self.deadline) = (at / SECOND, deadline);
        self.in_second <= TURNS_MAX && self.overdue <= OVERDUE_TURNS_MAX
    }
}

#[derive(Debug, Default)]
pub(crate) struct EffortChecks {
    /// The turns of both halves of each member's process.
    turns: [[Turns; 2]; MEMBERS_MAX],
}

impl Check for EffortChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match *event {
            Event::Started { .. } => self.turns[member] = [Turns::default(); 2],
            Event::Turn { half, now } => self.on_turn(cluster, member, half, now),
            _ => {}
        }
    }

    /// A member that syncs its state store too rarely, so that its log can grow without limit.
    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        cluster.members.alive().find_map(|member| {
            let process = cluster.members.process(member);
            let entries = process.view.applied().index.0.saturating_sub(process.sync_begun_at.0);
            (entries > cluster.parameters.member.sync.entries).then(|| {
                about!([member], "{member} has applied {entries} entries since it last synced its state")
            })
        })
    }
}

impl EffortChecks {
    fn on_turn(&mut self, cluster: &ClusterView, member: usize, half: Half, now: Monotonic) {
        let deadline = cluster.members.process(member).deadline(half);
        let turns = &mut self.turns[member][half as usize];
        if !turns.count(cluster.now, now, deadline) {
            let text = about!(
                [member],
                "the {} half of {member} is in an endless loop: {} turns in this second, and {} in a row with the \
                 same missed deadline",
                words::variant(half),
                turns.in_second,
                turns.overdue
            );
            cluster.verdict.report(Checker::Effort, text);
        }
    }
}
