//! The preferred leader. Priorities change only the time of campaigns and start ordinary leadership
//! transfers. They never decide a vote, so they can neither break safety nor prevent an election.
//!
//! A follower reports its priority after heartbeats, or 0 while it should not lead. A leader *yields* to a
//! voter of a higher priority that has been healthy for a while. Each attempt doubles the next wait, because a
//! member may look healthy and fail whenever it leads. If all members have the default priority, none sends a
//! report.

use super::{
    Consensus, ConsensusEffect, RaftMessage,
    leader::{Leader, Standing},
    shared::Shared,
};
use crate::types::{MemberId, Monotonic};
use alloc::vec::Vec;
use core::{cmp::Reverse, time::Duration};

/// The priority of a member that reports none.
const DEFAULT_PRIORITY: u8 = 1;
/// Election timeouts for which a member must be healthy before the first attempt.
const HEALTHY_TIMEOUTS: u32 = 5;
/// How often further attempts double `HEALTHY_TIMEOUTS`.
const DOUBLINGS_MAX: u32 = 6;
/// Election timeouts without an attempt after which the wait is short again.
const FORGET_TIMEOUTS: u32 = 3_600;
/// How long a member reports 0 after a sign of trouble. Lasting trouble repeats its sign within this time.
const DECLINE_TIME: Duration = Duration::from_secs(5);

impl Shared {
    /// The addition to each election timer. With priority 0, the timers of all other members end earlier.
    pub(super) fn campaign_delay(&self) -> Duration {
        if self.settings.priority == 0 { self.settings.election_timeout } else { Duration::ZERO }
    }

    /// Reports a priority other than the default, after a heartbeat.
    pub(super) fn announce_priority(&mut self, leader: MemberId, out: &mut Vec<ConsensusEffect>) {
        if self.settings.priority != DEFAULT_PRIORITY {
            self.report_priority(leader, out);
        }
    }

    fn report_priority(&mut self, leader: MemberId, out: &mut Vec<ConsensusEffect>) {
        // Every read round has a heartbeat, too.
        if self.now < self.preference.report_at {
            return;
        }
        self.preference.report_at = self.now + self.settings.heartbeat_interval / 2;
        let is_fit = self.may_lead()
            && self.now >= self.preference.declines_until
            && !self.is_full()
            && !self.durability.is_stalled(self.now, self.lag_max());
        self.send(leader, RaftMessage::Priority(if is_fit { self.settings.priority } else { 0 }), out);
    }

    /// The delay of a healthy member. It leaves time for the election before a transfer times out.
    fn lag_max(&self) -> Duration {
        self.settings.election_timeout / 2
    }

    fn is_recent(&self, time: Monotonic) -> bool {
        self.now.since(time) < self.lag_max()
    }
}

impl Leader {
    /// Starts a transfer to the best voter once it has been healthy for long enough. Runs once per heartbeat
    /// interval.
    pub(super) fn yield_if_due(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) {
        let (now, own, timeout) = (shared.now, shared.settings.priority, shared.settings.election_timeout);
        if own < DEFAULT_PRIORITY {
            self.peers.keys().for_each(|peer| shared.send(*peer, RaftMessage::Priority(own), out));
        }
        self.judge_health(shared);
        let better = self.standings.iter().filter(|(_, standing)| standing.priority > own);
        let best = better.filter_map(|(id, of)| Some((Reverse(of.priority), of.healthy_since?, *id))).min();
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
        self.standings.retain(|id, _| shared.configuration().voters.contains(id));
        for (id, standing) in &mut self.standings {
            if self.peers.get(id).is_some_and(|peer| peer.matched >= standing.goal.0) {
                standing.goal = (shared.log.last().index, shared.now);
            }
            let is_healthy = self.transfer.is_none()
                && shared.is_recent(standing.reported)
                && shared.is_recent(standing.goal.1);
            standing.healthy_since = is_healthy.then_some(standing.healthy_since.unwrap_or(shared.now));
        }
    }

    /// The priority of a possible successor. `None` if it is silent or behind, or if no voter reports one.
    pub(super) fn rank(&self, member: MemberId, shared: &Shared) -> Option<u8> {
        let peer = self.peers.get(&member).filter(|_| !self.standings.is_empty())?;
        let (priority, keeps_up) = self
            .standings
            .get(&member)
            .map_or((DEFAULT_PRIORITY, peer.next > shared.commit && !peer.is_probing()), |standing| {
                (standing.priority, shared.is_recent(standing.goal.1))
            });
        (keeps_up && shared.is_recent(peer.heard)).then_some(priority)
    }
}

impl Consensus {
    /// Keeps leaders from yielding to this member for some seconds. The member can still win an election.
    pub fn decline_leadership(&mut self) {
        self.shared.preference.declines_until = self.shared.now + DECLINE_TIME;
    }

    pub(super) fn on_priority(&mut self, from: MemberId, priority: u8, out: &mut Vec<ConsensusEffect>) {
        if let Some((leader, shared)) = self.leading() {
            let goal = (shared.log.last().index, shared.now);
            let first = Standing { priority, reported: shared.now, goal, healthy_since: None };
            let standing = leader.standings.entry(from).or_insert(first);
            if standing.priority != priority || !shared.is_recent(standing.reported) {
                standing.healthy_since = None;
            }
            (standing.priority, standing.reported) = (priority, shared.now);
        } else if self.shared.leader == Some(from) {
            self.shared.report_priority(from, out);
        }
    }
}
