//! The preferred leader. Priorities change only the time of campaigns and start ordinary leadership
//! transfers. They never decide a vote, so they can neither break safety nor prevent an election.
//!
//! A follower reports its [`Fitness`] after heartbeats, unless it is healthy and has the default priority. A leader
//! *yields* to a voter of a higher priority that has been healthy for a while, and that reaches all voters that the
//! leader reaches. Each attempt doubles the next wait, because a member may look healthy and fail whenever it leads.

use super::{
    Consensus, ConsensusEffect, Fitness, RaftMessage, Room,
    leader::{Leader, Standing},
    shared::{Milestone, Shared},
};
use crate::types::{MemberId, Monotonic, entry::Configuration};
use alloc::vec::Vec;
use core::{cmp::Reverse, time::Duration};

/// The priority of a member that reports none.
pub(super) const DEFAULT_PRIORITY: u8 = 1;
/// Election timeouts for which a member must be healthy before the first attempt.
const HEALTHY_TIMEOUTS: u32 = 5;
/// How often further attempts double `HEALTHY_TIMEOUTS`.
const DOUBLINGS_MAX: u32 = 6;
/// Election timeouts without an attempt after which the wait is short again.
const FORGET_TIMEOUTS: u32 = 3_600;
/// How long a member declines the lead after a sign of trouble. Lasting trouble repeats its sign within this time.
const DECLINE_TIME: Duration = Duration::from_secs(5);

impl Shared {
    /// The addition to each election timer. The timers of healthy members end first, then those of members with
    /// priority 0, then those of members in trouble.
    pub(super) fn campaign_delay(&self) -> Duration {
        let timeouts = if self.trouble().is_some() { 2 } else { u32::from(self.settings.priority == 0) };
        self.settings.election_timeout * timeouts
    }

    fn is_able(&self) -> bool {
        self.may_lead()
            && self.now >= self.preference.declines_until.max(self.health.cannot_commit_until)
            && self.health.room != Room::Full
            && self.apply_lag() < self.lag_max()
            && !self.is_full()
            && !self.is_disk_stalled()
    }

    /// Runs after each heartbeat.
    pub(super) fn report_if_unusual(&mut self, leader: MemberId, out: &mut Vec<ConsensusEffect>) {
        let is_unable_voter = self.configuration().is_voter(self.member()) && !self.is_able();
        if self.settings.priority != DEFAULT_PRIORITY || self.health.room != Room::Enough || is_unable_voter {
            self.report_fitness(leader, out);
        }
    }

    fn report_fitness(&mut self, leader: MemberId, out: &mut Vec<ConsensusEffect>) {
        // Every read round has a heartbeat, too.
        if self.now < self.preference.report_at {
            return;
        }
        let now = self.now;
        let lag_max = self.lag_max();
        let priority = self.settings.priority;
        let is_able = self.is_able();
        self.preference.report_at = now + self.settings.heartbeat_interval / 2;
        self.preference.pongs.retain(|_, at| now.since(*at) < lag_max);
        let reaches = self.preference.pongs.keys().copied().collect();
        self.send(
            leader,
            RaftMessage::Fitness(Fitness { priority, is_able, room: self.health.room, reaches }),
            out,
        );
        // A busy member or one of priority 0 may still be the best successor of a leader in trouble.
        let Configuration { voters, outgoing, .. } = self.configuration();
        let followers = voters.union(outgoing).filter(|id| ![leader, self.member()].contains(id));
        followers.for_each(|id| self.send(*id, RaftMessage::Ping, out));
    }

    pub(super) fn on_ping(&mut self, from: MemberId, out: &mut Vec<ConsensusEffect>) {
        if self.leader == Some(from) {
            self.report_fitness(from, out);
        } else {
            self.send(from, RaftMessage::Pong, out);
        }
    }

    pub(super) fn on_pong(&mut self, from: MemberId) {
        self.preference.pongs.insert(from, self.now);
    }

    /// The delay of a healthy member. It leaves time for the election before a transfer times out.
    pub(super) fn lag_max(&self) -> Duration {
        self.settings.election_timeout / 2
    }

    pub(super) fn is_recent(&self, time: Monotonic) -> bool {
        self.now.since(time) < self.lag_max()
    }
}

impl Leader {
    /// Starts a transfer to the best voter once it has been healthy for long enough. Runs once per heartbeat
    /// interval.
    pub(super) fn yield_if_due(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) {
        let now = shared.now;
        let own = shared.settings.priority;
        let timeout = shared.settings.election_timeout;
        self.judge_health(shared);
        let better = self.standings.iter().filter(|(_, standing)| standing.fitness.priority > own);
        let best =
            better.filter_map(|(id, of)| Some((Reverse(of.fitness.priority), of.healthy_since?, *id))).min();
        let Some((_, since, to)) = best else { return };
        let preference = &mut shared.preference;
        if now.since(preference.yielded_at) >= timeout * FORGET_TIMEOUTS {
            preference.doublings = 0;
        }
        if now.since(since) >= timeout * (HEALTHY_TIMEOUTS << preference.doublings) {
            preference.yielded_at = now;
            preference.doublings = DOUBLINGS_MAX.min(preference.doublings + 1);
            out.push(ConsensusEffect::Yielding { to });
            self.transfer_to(to, shared);
        }
    }

    /// A healthy voter reports without a gap and keeps up with the log. Any transfer restarts all waits.
    fn judge_health(&mut self, shared: &Shared) {
        self.standings.retain(|_, of| shared.now.since(of.reported) < shared.settings.election_timeout);
        if self.standings.is_empty() {
            return;
        }
        let voters = &shared.configuration().voters;
        let reached: Vec<MemberId> = voters.iter().copied().filter(|id| self.hears(*id, shared)).collect();
        for (id, standing) in &mut self.standings {
            if self.peers.get(id).is_some_and(|peer| peer.matched >= standing.goal.index) {
                standing.goal = Milestone { index: shared.log.last().index, at: shared.now };
            }
            let is_healthy = self.transfer.is_none()
                && voters.contains(id)
                && standing.fitness.should_lead()
                && reached.iter().all(|other| other == id || standing.fitness.reaches.contains(other))
                && shared.is_recent(standing.reported)
                && shared.is_recent(standing.goal.at);
            standing.healthy_since = is_healthy.then_some(standing.healthy_since.unwrap_or(shared.now));
        }
    }

    /// Whether another member has recently answered.
    pub(super) fn hears(&self, member: MemberId, shared: &Shared) -> bool {
        self.peers.get(&member).is_some_and(|peer| shared.is_recent(peer.heard))
    }

    /// Orders possible successors: by their ability, their room, and their priority. `None` if the member is silent
    /// or behind, or if no member reports.
    pub(super) fn rank(&self, member: MemberId, shared: &Shared) -> Option<(bool, bool, u8)> {
        let peer = self.peers.get(&member).filter(|_| !self.standings.is_empty())?;
        let (rank, keeps_up) = match self.standings.get(&member) {
            None => ((true, true, DEFAULT_PRIORITY), peer.next > shared.commit && !peer.is_probing()),
            Some(Standing { fitness, goal, .. }) => {
                ((fitness.is_able, fitness.should_lead(), fitness.priority), shared.is_recent(goal.at))
            }
        };
        (keeps_up && self.hears(member, shared)).then_some(rank)
    }
}

impl Consensus {
    /// Keeps leaders from yielding to this member for some seconds. The member can still win an election.
    pub fn decline_leadership(&mut self) {
        self.shared.preference.declines_until = self.shared.now + DECLINE_TIME;
    }

    pub(super) fn on_fitness(&mut self, from: MemberId, fitness: Fitness) {
        let Some((leader, shared)) = self.leading() else { return };
        let earlier = leader.standings.get(&from);
        let goal = earlier.map_or(Milestone { index: shared.log.last().index, at: shared.now }, |of| of.goal);
        let healthy_since = earlier
            .filter(|of| of.fitness.priority == fitness.priority && shared.is_recent(of.reported))
            .and_then(|of| of.healthy_since.filter(|_| fitness.should_lead()));
        leader.standings.insert(from, Standing { fitness, reported: shared.now, goal, healthy_since });
    }
}
