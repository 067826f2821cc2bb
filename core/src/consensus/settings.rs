//! The settings and limits of the consensus actor.

use crate::types::{Incarnation, MemberId};
use core::time::Duration;

/// Settings that do not change within an incarnation.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The member that runs this actor.
    pub member: MemberId,
    /// The number of this start, which makes request ids unique.
    pub incarnation: Incarnation,
    /// Time between two heartbeats of a leader. Must be well below `election_timeout`.
    pub heartbeat_interval: Duration,
    /// T: the election timeout is random in [T, 1.5 T).
    pub election_timeout: Duration,
    /// Ask for pre-votes before a campaign (Raft thesis §9.6).
    pub pre_vote: bool,
    /// Shorten the first election timeout after a start if `pre_vote` is on; with pre-votes, an early
    /// campaign cannot depose a leader (etcd's `--initial-election-tick-advance`).
    pub advance_first_election: bool,
    /// A leader yields to a healthy voter with a higher value. The default is 1; 0 also delays campaigns.
    pub priority: u8,
    /// Reject membership changes that would cost the quorum (etcd's `--strict-reconfig-check`).
    pub strict_reconfig: bool,
    /// Maximum number of learners (etcd's `--max-learners`).
    pub learners_max: usize,
    /// Seed of this actor's randomness.
    pub seed: [u8; 32],
    /// Bounds of queues, of messages and of the log.
    pub limits: Limits,
}

/// Limits of the consensus actor. The simulator sets tiny ones to reach rare paths.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Entries per append message.
    pub append_entries: usize,
    /// Bytes per append message. A larger entry is sent alone.
    pub append_bytes: usize,
    /// Unacknowledged append messages per follower.
    pub inflight_appends: usize,
    /// Unacknowledged bytes per follower.
    pub inflight_bytes: usize,
    /// Size of the applied entries kept in memory. Older ones are read from the WAL.
    pub tail_bytes: usize,
    /// Appended entries that are not applied. At this limit the leader rejects proposals.
    pub unapplied_entries: u64,
    /// Uncommitted proposals of this member.
    pub pending_proposals: usize,
    /// Reads that wait for a round.
    pub pending_reads: usize,
    /// Remembered request ids per member and incarnation, which prevent appending a request twice.
    pub forward_window: usize,
    /// Size of appended entries that are not applied. Above it, a leader rejects proposals. A follower drops
    /// new entries when its committed but unapplied entries alone exceed this limit. So the unapplied entries
    /// in memory take at most about twice this size.
    pub unapplied_bytes: usize,
    /// Entries kept in the WAL even if no member needs them and the state store is synced beyond them
    /// (`--snapshot-catchup-entries`).
    pub retained_entries: u64,
    /// Size of the segments kept only for `retained_entries`; above it the oldest are removed. A start reads
    /// the whole WAL, and 5,000 large entries have gigabytes.
    pub retained_bytes: u64,
    /// Size of the segments kept only for other members; above it the oldest are removed. If the state store
    /// is larger than this, the size of the state store is the limit instead. The limit must grow, because
    /// the log after a snapshot must be kept while a member receives that snapshot. It need not grow further,
    /// because sending a snapshot is cheaper than sending a log that is larger than the snapshot.
    pub kept_bytes: u64,
    /// Upper limit of `kept_bytes`, however large the state store is.
    pub kept_bytes_max: u64,
    /// Time after which the log is no longer kept for a silent member. It gets a snapshot when it returns.
    pub absent_after: Duration,
    /// Interval between checks of the whole log for disk corruption.
    pub check_log_every: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            append_entries: 4_096,
            append_bytes: 1 << 20,
            inflight_appends: 256,
            inflight_bytes: 8 << 20,
            tail_bytes: 64 << 20,
            unapplied_entries: 5_000,
            pending_proposals: 16_384,
            pending_reads: 65_536,
            forward_window: 65_536,
            unapplied_bytes: 256 << 20,
            retained_entries: 5_000,
            retained_bytes: 32 << 20,
            kept_bytes: 256 << 20,
            kept_bytes_max: 4 << 30,
            absent_after: Duration::from_secs(10),
            check_log_every: Duration::from_secs(3_600),
        }
    }
}
