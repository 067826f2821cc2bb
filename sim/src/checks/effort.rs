//! Needless work: turns without progress, elections in a healed cluster, and snapshots instead of entries.

use crate::checks::invariants::Checker;
use crate::checks::view::ClusterView;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::event::Phase;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::world::World;
use crate::member::host::Half;
use crate::member::members::index_of;
use quorate_core::types::{LogId, LogIndex, MemberId, Monotonic, Term};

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

impl EffortChecks {
    pub fn on_start(&mut self, member: usize) {
        self.turns[member] = [Turns::default(); 2];
    }

    pub fn on_turn(&mut self, cluster: &mut ClusterView, member: usize, half: Half, now: Monotonic) {
        let deadline = cluster.members.process(member).deadline(half);
        let turns = &mut self.turns[member][half as usize];
        if !turns.count(cluster.now, now, deadline) {
            let text = format!("the {half:?} half of member {member} is in an endless loop: {turns:?}");
            cluster.checks.report(Checker::Effort, text);
        }
    }

    /// Once every member of the healed cluster serves, an established leader must stay until it is killed,
    /// or until the operator begins the maintenance.
    pub fn check_step_down(cluster: &mut ClusterView, promoted: (Term, Nanos), member: usize, term: Term) {
        let is_established = promoted.1 + cluster.parameters.election <= cluster.now;
        let running =
            cluster.members.voters().into_iter().filter(|voter| cluster.members[*voter].process.is_some());
        let has_quorum = running.count() * 2 > cluster.members.voters().len();
        if cluster.phase >= Phase::Accepted && is_established && has_quorum {
            let text = format!("leader {member} steps down in term {term}, although it reaches a quorum");
            cluster.checks.report(Checker::Effort, text);
        }
    }

    /// The target of a leadership transfer may campaign only once it has the committed entries durably.
    /// Otherwise it deposes the leader and loses the election.
    pub fn check_successor(cluster: &mut ClusterView, member: usize, to: MemberId) {
        let process = cluster.members.process(member);
        let has = process.acknowledged.get(&to).map_or(LogIndex(0), |newest| newest.index);
        let status = process.log.status();
        if status.leader == Some(status.member) && has < status.committed {
            let successor = index_of(to);
            let text = format!(
                "leader {member} has committed entry {}, but tells member {successor} to campaign, which \
                 has only acknowledged entry {has}",
                status.committed
            );
            cluster.checks.report(Checker::Effort, text);
        }
    }

    /// A member that syncs its state store too rarely, so that its log can grow without limit.
    pub fn overdue_sync(world: &World) -> Option<String> {
        world.members.alive().find_map(|member| {
            let process = world.members.process(member);
            let entries = process.view.applied().index.0.saturating_sub(process.sync_begun_at.0);
            (entries > world.parameters.member.sync.entries).then(|| {
                format!("member {member} has applied {entries} entries since it last synced its state")
            })
        })
    }

    /// A member gets a snapshot only if it may need an entry before `first`, the oldest one that its leader
    /// can send. A removed member needs none.
    pub fn check_snapshot_need(cluster: &mut ClusterView, member: usize, to: MemberId, first: LogIndex) {
        let process = cluster.members.process(member);
        let LogId { term, index: has } = process.acknowledged.get(&to).copied().unwrap_or_default();
        let receiver = index_of(to);
        if !process.log.consensus().configuration().contains(to) {
            let text = format!("leader {member} sends a snapshot to member {receiver}, which it has removed");
            cluster.checks.report(Checker::Effort, text);
        } else if term == process.log.status().term && has.next() >= first {
            let text = format!(
                "leader {member} sends a snapshot to member {receiver}, which has acknowledged entry \
                 {has}, although it can send entries from {first} on"
            );
            cluster.checks.report(Checker::Effort, text);
        }
    }
}
