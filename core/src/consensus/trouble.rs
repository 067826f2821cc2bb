//! A leader that cannot do its work gives up the lead, but only if other members can do it. Trouble that all
//! members share, such as slow disks or a command that takes seconds to apply, causes no election. Neither does
//! trouble of the only member that reaches a quorum: its successor would lose, and it would lead again.

use super::{
    Consensus, ConsensusEffect, RaftMessage, Room, Trouble,
    leader::Leader,
    priority::DEFAULT_PRIORITY,
    proposal::PENDING_TIMEOUTS_MAX,
    quorum,
    shared::{Milestone, Shared},
};
use crate::types::MemberId;
use alloc::vec::Vec;
use core::time::Duration;

/// A shorter stall is ordinary on a busy machine, with any election timeout.
const STALL_MIN: Duration = Duration::from_secs(2);
/// Heartbeats for which a leader with a low disk waits. Equal disks fill together, and the reports of the
/// followers show that.
const LOW_DISK_HEARTBEATS: u32 = 3;
/// How often failed transfers double the wait for the next one. Proposals wait during each transfer.
const DOUBLINGS_MAX: u32 = 4;
/// Election timeouts for which a member remembers that it could not commit. Only a leader can notice that.
const REMEMBER_TIMEOUTS: u32 = 60;
/// Election timeouts from which on a write is stalled, however slow its disk has been. A follower must report that
/// before its leader blames the network, see [`Trouble::CommitStalls`].
const SLOW_WRITE_TIMEOUTS: u32 = PENDING_TIMEOUTS_MAX - 1;
/// On one disk, a write can take this many times as long as another: it may wait for a running sync, and begin a
/// segment.
const WRITE_SPREAD: u32 = 4;

impl Shared {
    /// How long a committed entry has been waiting to be applied.
    pub(super) fn apply_lag(&self) -> Duration {
        let Milestone { index, at } = self.health.apply_goal;
        if self.applied < index { self.now.since(at) } else { Duration::ZERO }
    }

    pub(super) fn advance_apply_goal(&mut self) {
        if self.applied >= self.health.apply_goal.index {
            self.health.apply_goal = Milestone { index: self.delivered, at: self.now };
        }
    }

    /// The longest write that counts as slow, and not as stalled.
    pub(super) fn slow_write_max(&self) -> Duration {
        self.settings.election_timeout * SLOW_WRITE_TIMEOUTS
    }

    /// Whether a write takes far longer than this disk has needed before. A disk that is always slow is no reason
    /// to leave the lead with an ill member.
    pub(super) fn is_disk_stalled(&self) -> bool {
        let limit = (self.durability.latency() * WRITE_SPREAD).clamp(self.lag_max(), self.slow_write_max());
        self.durability.oldest_write().is_some_and(|begun| self.now.since(begun) > limit)
    }

    /// The reason why this member should not lead, in any role.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        if self.now < self.health.cannot_commit_until {
            Some(Trouble::CommitStalls)
        } else if self.health.room <= Room::Low {
            Some(Trouble::LowDisk)
        } else {
            (self.apply_lag() >= self.patience(Trouble::ApplyStalls)).then_some(Trouble::ApplyStalls)
        }
    }

    fn patience(&self, trouble: Trouble) -> Duration {
        match trouble {
            Trouble::LowDisk => self.settings.heartbeat_interval * LOW_DISK_HEARTBEATS,
            Trouble::ApplyStalls => self.settings.election_timeout.max(STALL_MIN),
            // A large entry on a slow link gets all the time for which its client may wait.
            Trouble::CommitStalls => (self.settings.election_timeout * PENDING_TIMEOUTS_MAX).max(STALL_MIN),
        }
    }
}

impl Leader {
    /// Runs once per heartbeat interval. Returns false if this member must stop leading.
    pub(super) fn check_trouble(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) -> bool {
        let now = shared.now;
        let stored = self.matched_by(shared.configuration(), shared);
        if stored != self.stored.index || stored == shared.log.last().index {
            self.stored = Milestone { index: stored, at: now };
        }
        if shared.health.room > Room::Low && shared.apply_lag() < shared.lag_max() {
            self.doublings = 0;
        }
        // On slow disks, commits stall for a moment with each write. That must not restart the wait for other trouble.
        self.commit_stall = self.cannot_commit(shared).then(|| self.commit_stall.unwrap_or(now));
        if self.commit_stall.is_some_and(|since| now.since(since) >= shared.patience(Trouble::CommitStalls)) {
            // A transfer would wait for the same entries.
            shared.health.cannot_commit_until = now + shared.settings.election_timeout * REMEMBER_TIMEOUTS;
            out.push(ConsensusEffect::GivingUp(Trouble::CommitStalls));
            return false;
        }
        let found = self.successor(shared).and_then(|successor| self.own_trouble(successor, shared));
        self.trouble.take_if(|(known, _)| Some(*known) != found);
        let Some(found) = found else { return true };
        let (trouble, since) = *self.trouble.get_or_insert((found, now));
        let helps =
            |id| self.own_trouble(id, shared) == Some(trouble) && self.reaches_quorum(id, shared, |_| true);
        if self.transfer.is_none()
            && now.since(since) >= shared.patience(trouble) * (1 << self.doublings)
            && let Some(successor) = self.successor_among(shared, helps)
        {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            self.trouble = Some((trouble, now + shared.settings.election_timeout));
            out.push(ConsensusEffect::GivingUp(trouble));
            self.transfer_to(successor, shared);
        }
        true
    }

    /// Asks for reports while this member may soon need a successor. A report names the members that have answered
    /// since the one before, so this begins some heartbeats before the decision.
    pub(super) fn ask_for_reports(&self, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let is_writing_slowly =
            shared.durability.oldest_write().is_some_and(|begun| !shared.is_recent(begun));
        let seeks_successor = self.transfer.is_none() && (self.trouble.is_some() || is_writing_slowly);
        if shared.settings.priority < DEFAULT_PRIORITY || seeks_successor {
            self.peers.keys().for_each(|peer| shared.send(*peer, RaftMessage::Ping, out));
        }
    }

    /// Whether a follower reaches a quorum of the members that `counts` accepts, by its own report.
    fn reaches_quorum(&self, follower: MemberId, shared: &Shared, counts: impl Fn(MemberId) -> bool) -> bool {
        let reaches = |id| {
            [follower, shared.member()].contains(&id)
                || self.standings.get(&follower).is_some_and(|of| of.fitness.reaches.contains(&id))
        };
        quorum::reached(shared.configuration(), |id| counts(id) && reaches(id))
    }

    fn is_able(&self, member: MemberId, shared: &Shared) -> bool {
        self.hears(member, shared) && self.standings.get(&member).is_none_or(|of| of.fitness.is_able)
    }

    /// Whether no quorum stores the new entries, although one could.
    fn cannot_commit(&self, shared: &Shared) -> bool {
        !shared.is_recent(self.stored.at)
            && quorum::reached(shared.configuration(), |id| self.is_able(id, shared))
    }

    /// The trouble that this leader has, and that its successor would not have.
    fn own_trouble(&self, successor: MemberId, shared: &Shared) -> Option<Trouble> {
        if !self.hears(successor, shared) {
            return None;
        }
        // Even a busy successor is better than a failed write.
        if shared.health.room <= Room::Low && self.room_of(successor, shared) > Room::Low {
            return Some(Trouble::LowDisk);
        }
        (self.is_able(successor, shared) && shared.apply_lag() >= shared.lag_max())
            .then_some(Trouble::ApplyStalls)
    }

    /// The successor if a write of this member is stalled, and the others have proved that they can do without it: a
    /// quorum of them has quickly stored entries that left well after the stall began. An earlier entry would prove
    /// nothing, because their disks may have stalled a moment later. After a stall of all disks, old writes are left
    /// although this disk works again, so only its present write is compared.
    pub(super) fn faster_successor(&self, shared: &Shared) -> Option<MemberId> {
        let begun = shared.durability.oldest_write()?;
        let stall = shared.now.since(begun);
        let busy = shared.durability.busy_since().map_or(stall, |since| shared.now.since(since));
        let is_faster = |id| {
            self.peers.get(&id).is_some_and(|peer| {
                peer.matched > shared.durability.durable()
                    && peer.stored.0 >= begun + shared.lag_max()
                    && peer.delay(shared.now) * (2 * WRITE_SPREAD) < busy
            })
        };
        let helps = |id| self.reaches_quorum(id, shared, is_faster);
        (stall > shared.settings.election_timeout).then(|| self.successor_among(shared, helps))?
    }

    /// Whether a member gets no entries, because its disk is full and the others are a quorum.
    pub(super) fn spares(&self, member: MemberId, shared: &Shared) -> bool {
        let is_full = |id| self.room_of(id, shared) == Room::Full;
        let stores = |id| id == shared.member() || self.hears(id, shared) && !is_full(id);
        is_full(member) && quorum::reached(shared.configuration(), stores)
    }

    /// A member without a report has enough room.
    pub(super) fn room_of(&self, member: MemberId, shared: &Shared) -> Room {
        if member == shared.member() {
            return shared.health.room;
        }
        self.standings.get(&member).map_or(Room::Enough, |standing| standing.fitness.room)
    }
}

impl Consensus {
    /// Sets the room on the disks of this member.
    pub fn set_room(&mut self, room: Room) {
        self.shared.health.room = room;
    }

    /// If this member leads and no quorum has room for more data: the voter with the least room.
    ///
    /// A silent voter cannot replace one with a low disk. It does count for the default quota, because a voter
    /// at its quota can still store the writes during the restart of another.
    #[must_use]
    pub fn voter_without_room(&self) -> Option<MemberId> {
        let leader = self.leader()?;
        let shared = &self.shared;
        if leader.standings.is_empty() && shared.health.room == Room::Enough {
            return None;
        }
        let members = shared.configuration();
        let room = |id| leader.room_of(id, shared);
        let answers = |id| {
            let peer = leader.peers.get(&id);
            peer.is_none_or(|peer| shared.now.since(peer.heard) <= shared.settings.election_timeout)
        };
        let fullest = members.voters.union(&members.outgoing).copied().min_by_key(|id| room(*id))?;
        let can_store = quorum::reached(members, |id| answers(id) && room(id) > Room::Low);
        let is_short =
            quorum::reached(members, room) < Room::Enough || (!can_store && room(fullest) <= Room::Low);
        is_short.then_some(fullest)
    }
}
