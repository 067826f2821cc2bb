//! Members witness each other's logs, because a disk that went back in time looks like an ordinary crash.
//!
//! The leader sends the [`Receipts`] of all members with its heartbeats, and each member adds them to its WAL. So even a
//! member that lags knows the acknowledgements of the others, and the newest commit.
//!
//! - No member supports a log that lacks a commit that it knows of. By Raft's own rules, such a log could not win.
//! - A member gets its own receipt with heartbeats, and around each campaign. If its log lacks that entry, it is an old
//!   copy. If it has committed other entries since, it has forked, and takes no entry and no vote of the sender.

use super::{
    Consensus, ConsensusEffect, Envelope, Message, Payload, RaftMessage, Room, leader::Leader, shared::Shared,
};
use crate::history::{Chain, Mark, Receipts, Relation, compare};
use crate::kv::mvcc::hash::RunningHash;
use crate::types::{LogId, LogIndex, MemberId, Monotonic};
use crate::wal::Record;
use alloc::{collections::BTreeMap, vec::Vec};

/// A peer of another history is ignored for this many election timeouts after its last proof. Each of its heartbeats and
/// campaigns is one.
const ESTRANGED_TIMEOUTS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Witness {
    pub(super) receipts: Receipts,
    /// The earliest time for the next record of the receipts.
    record_at: Monotonic,
    /// Until when each peer of another history is ignored.
    estranged: BTreeMap<MemberId, Monotonic>,
}

impl Shared {
    /// Continues with the receipts in the WAL.
    pub(super) fn recover_receipts(&mut self) {
        self.witness.receipts = self.durability.planner().receipts().clone();
        self.commit_by_receipts();
    }

    /// Takes the receipts in a heartbeat.
    pub(super) fn on_receipts(
        &mut self,
        leader: MemberId,
        receipts: &Receipts,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if *receipts == Receipts::default() {
            return;
        }
        let has_forgotten = |member| receipts.of(member) < self.witness.receipts.of(member);
        // A new leader may know a little less than this member. But one that has resumed with old memory never campaigns,
        // so only this message can tell it.
        if has_forgotten(leader) || has_forgotten(self.member()) {
            self.send_receipt(leader, out);
        }
        // The receipts of a fork would dismiss the other members once they have their newest disks again.
        if has_forgotten(self.member()) {
            return;
        }
        receipts.iter().for_each(|(member, receipt)| self.witness.receipts.raise(member, receipt));
        self.witness.receipts.retain(|member| !self.history.removed.contains(&member));
        self.commit_by_receipts();
    }

    /// The WAL gets the commit index only together with later entries. The last write of a client must count as
    /// committed, too, or a majority on old disks could overwrite it.
    fn commit_by_receipts(&mut self) {
        let held = self.witness.receipts.iter().filter(|(_, receipt)| self.has_entry(*receipt));
        let committed = held.map(|(_, receipt)| receipt.index).max();
        self.commit_through(committed.unwrap_or_default());
    }

    /// Adds changed receipts to the next write, at most once in a heartbeat interval.
    pub(super) fn record_receipts(&mut self) {
        // A member that stays behind releases no log, so the receipts of the others would fill the rest of its disk.
        let must_save = self.health.room <= Room::Low && !self.has_entry(self.witness.receipts.newest());
        if self.now >= self.witness.record_at
            && !must_save
            && self.witness.receipts != *self.durability.planner().receipts()
        {
            self.witness.record_at = self.now + self.settings.heartbeat_interval;
            self.durability.record(&Record::Receipts(self.witness.receipts.clone()));
        }
    }

    /// At each heartbeat. An idle disk gets one write with the receipts and the position of its last sync.
    pub(super) fn write_if_idle(&mut self) {
        let interval = self.settings.heartbeat_interval;
        if self.durability.is_quiet(self.now, interval) {
            self.record_receipts();
        }
        self.durability.idle(self.now, interval);
    }

    /// Whether a log with this end can have all entries that this member knows to be committed.
    pub(super) fn has_known_commits(&self, end: LogId) -> bool {
        compare(&end, &self.witness.receipts.newest()).covers()
    }

    /// Before each request of a campaign. Without a leader, nothing else would tell an old copy before it votes.
    pub(super) fn send_receipts(&self, out: &mut Vec<ConsensusEffect>) {
        let members = self.configuration().members().into_iter();
        members.filter(|member| *member != self.member()).for_each(|member| self.send_receipt(member, out));
    }

    pub(super) fn send_receipt(&self, to: MemberId, out: &mut Vec<ConsensusEffect>) {
        let receipt = self.witness.receipts.of(to);
        if receipt != Mark::default() {
            self.send(to, Message::Receipt(receipt), out);
        }
    }

    /// Appends the entry with which a history can be told from any other from here on.
    pub(super) fn append_begin(&mut self) {
        let mut number = RunningHash::default();
        number.bytes(&self.settings.seed);
        self.append_own(Payload::Begin(number.value() as u64));
    }

    /// The committed entry that a member with this much of the log has acknowledged. The default if it is released.
    pub(super) fn receipt_at(&self, matched: LogIndex) -> Mark {
        self.mark_of(self.commit.min(matched)).unwrap_or_default()
    }

    /// Whether this log, which lacks its receipt, has data that the history of the receipt cannot have.
    fn has_forked(&self, receipt: Mark) -> bool {
        let planner = self.durability.planner();
        let committed = self.mark_of(self.commit).unwrap_or_default();
        // A restore repeats the ids of members that have long since run in this cluster.
        let is_from_files = planner.lineage().is_none()
            && planner.first() > LogIndex(1)
            && committed.chain == Chain::default();
        is_from_files || compare(&committed, &receipt) != Relation::Behind
    }
}

impl Leader {
    /// Raises the receipts to the acknowledgements of this term, and returns them for the heartbeats.
    pub(super) fn issue_receipts(&self, shared: &mut Shared) -> Receipts {
        let others = self.peers.iter().map(|(member, progress)| (*member, progress.matched));
        for (member, matched) in others.chain([(shared.member(), shared.durability.durable())]) {
            let receipt = shared.receipt_at(matched);
            shared.witness.receipts.raise(member, receipt);
        }
        shared.witness.receipts.retain(|member| !shared.history.removed.contains(&member));
        shared.witness.receipts.clone()
    }

    /// A majority that resumes with old memory keeps its leader, so no election marks the fork. But the member with the
    /// newest data falls silent. With this beginning, it sees the fork even if it needs a snapshot when it returns.
    pub(super) fn begin_after_silence(&mut self, shared: &mut Shared) {
        // An entry during a transfer would make its target lose the election.
        if self.transfer.is_some() || shared.is_full() {
            return;
        }
        let mut is_due = false;
        for progress in self.peers.values_mut() {
            if shared.now.since(progress.heard) > shared.settings.election_timeout {
                is_due |= core::mem::take(&mut progress.has_answered);
            }
        }
        if is_due {
            shared.append_begin();
        }
    }
}

impl Consensus {
    /// The receipts of all members, as far as this one knows them. For observers.
    #[must_use]
    pub fn receipts(&self) -> &Receipts {
        &self.shared.witness.receipts
    }

    /// Checks this member's log against its receipts in a message, and returns whether to handle the message. The
    /// sender may be unknown, because an old copy does not know the members that were added later.
    pub(super) fn check_history(&mut self, envelope: &Envelope, out: &mut Vec<ConsensusEffect>) -> bool {
        let (shared, peer) = (&mut self.shared, envelope.from);
        let own = match &envelope.message {
            Message::Receipt(receipt) => [Some(*receipt), None],
            Message::Raft(RaftMessage::Heartbeat { commit, receipts, .. }) => {
                // That of a read round has no receipts, and may be the first message after old memory has resumed.
                if shared.leader != Some(peer) && *receipts == Receipts::default() {
                    shared.send_receipt(peer, out);
                }
                [Some(*commit), Some(receipts.of(shared.member()))]
            }
            // The end of a log cannot show that it has forked. The receipt leaves before the vote.
            Message::Raft(RaftMessage::PreVote { .. } | RaftMessage::RequestVote { .. }) => {
                shared.send_receipt(peer, out);
                [None; 2]
            }
            // A leader that has resumed with old memory would commit by the answer, so the receipt leaves first.
            Message::Raft(RaftMessage::Append { commit, .. })
                if *commit < shared.witness.receipts.of(peer).index =>
            {
                shared.send_receipt(peer, out);
                [None; 2]
            }
            _ => [None; 2],
        };
        let is_missing = |receipt: &Mark| !compare(shared.durability.planner(), receipt).covers();
        let Some(receipt) = own.into_iter().flatten().find(is_missing) else {
            shared.witness.estranged.retain(|_, until| shared.now < *until);
            // A follower of this member must be able to find the fork, and to report the revisions that it has.
            let follows = shared.leader == Some(shared.member()) && envelope.term == shared.term;
            return follows || !shared.witness.estranged.contains_key(&peer);
        };
        if !shared.has_forked(receipt) {
            out.push(ConsensusEffect::LostEntries(receipt.id()));
            return false;
        }
        shared
            .witness
            .estranged
            .insert(peer, shared.now + shared.settings.election_timeout * ESTRANGED_TIMEOUTS);
        // The alarm is for this side. It must not reach the leader of the other one.
        if shared.leader == Some(peer) {
            shared.forget_leader(out);
        }
        out.push(ConsensusEffect::WentBack { peer });
        false
    }
}
