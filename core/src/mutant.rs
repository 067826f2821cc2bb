//! Deliberate bugs of kinds that real systems had. They show whether the simulator finds bugs.
//!
//! Without the `mutants` feature [`planted`] is `false` at compile time and no mutant is part of the binary.

/// Declares [`Mutant`] and the list of all mutants in one place.
macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// One deliberate bug, named after what it does. At most one is planted in a process.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Mutant {
            /// Every mutant, in the order of `sim/mutants.txt`.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

mutants! {
    // Elections.
    /// A vote is sent before it is durable.
    VoteBeforeDurable,
    /// Members campaign without a pre-vote, and get votes although a leader is live, even after their
    /// removal.
    DeposeLiveLeader,
    /// No check-quorum: a leader that hears from no quorum does not step down.
    LeadWithoutQuorum,
    /// A leader steps down unless every member answers.
    StepDownUnlessAllAnswer,

    // Membership.
    /// A membership change waits neither for the previous one to be applied nor for a commit in the leader's
    /// own term.
    OverlapMemberChanges,
    /// A joint configuration needs one majority of all its voters instead of one of each half.
    JointMajorityOfUnion,
    /// The state store keeps only the incoming half of a joint configuration.
    ForgetOutgoingVoters,
    /// The promotion of a learner to a voter is not stored.
    ForgetPromotion,

    // Replication.
    /// Entries of an older term are committed by counting replicas (Raft §5.4.2, figure 8).
    CommitOlderTerm,
    /// Every append truncates the log, even if the entries match.
    TruncateMatchingEntries,
    /// The leader counts its own copy of an entry before that copy is durable.
    CountOwnBeforeDurable,
    /// A follower acknowledges an entry before it is durable.
    AckBeforeDurable,
    /// The term of a released entry counts as 0, and 0 matches, so neither side notices that the entry is
    /// gone.
    UnknownTermMatches,
    /// A leader whose whole log is committed sends no snapshot: a member that returns to an idle cluster
    /// never catches up.
    NoSnapshotWhenIdle,
    /// A follower with too many unapplied bytes ignores appends, even if no committed entry is left to apply.
    IgnoreAppendsWhenFull,

    // Reads.
    /// A leader serves reads before it has committed an entry of its own term.
    ReadBeforeOwnTermCommit,
    /// A leader serves reads without asking a quorum.
    ReadWithoutQuorum,

    // Storage.
    /// After a restart the unsynced tail of the WAL is synced but not written again, although a failed sync
    /// may have lost it.
    KeepUnsyncedTail,
    /// Damage below the synced mark of the WAL is truncated like a torn tail.
    TruncateSyncedDamage,
    /// Log entries are released once they are applied, although the state is not synced yet.
    ReleaseLogBeforeSync,
    /// A received snapshot replaces the state before it is synced.
    OpenSnapshotBeforeSync,
    /// The applied index is written in another batch than the rows that it covers.
    WriteAppliedIndexApart,
    /// A state store with missing rows is opened anyway.
    OpenWithMissingRows,

    // Key-value store.
    /// After a restart the store's revision is that of the newest live key, even if keys were deleted after
    /// it.
    RevisionOfNewestLiveKey,
    /// Compaction also removes changes at the compact revision itself, where a watch may still start.
    CompactOneTooFar,
    /// A transaction compares with the state at the start of the batch instead of the current one.
    CompareStaleState,
    /// The sizes in the index do not shrink when a value does; only limits on requests use them.
    SizesNeverShrink,
    /// A leaf of the index keeps the common prefix of its keys, although a new key does not have it.
    KeepCommonPrefix,
    /// A failed read during apply is returned to the client as an error, and the member continues to apply.
    ContinueAfterReadError,
    /// The keys of an expired lease are deleted in an order that depends on the memory of the process.
    UnstableDeleteOrder,
    /// Auto-compaction removes history up to the newest revision that it has seen, however recent.
    IgnoreRetention,
    /// Auto-compaction measures the age of history by the wall clock.
    RetentionByWallClock,

    // Ranges that are read in chunks.
    /// Later chunks of a range show the newest state instead of the first chunk's.
    ChunksAtNewestRevision,
    /// The first key after a chunk is skipped.
    SkipKeyAfterChunk,
    /// The size of a range is measured at the newest revision instead of the requested one.
    MeasureNewestRevision,

    // Watches.
    /// Synced watchers do not get the events that a snapshot brings.
    WatchSkipsSnapshot,
    /// A watch from a future revision also gets the events before it.
    FutureWatchStartsNow,
    /// Progress is reported for a watcher that is not synced.
    ProgressWhileUnsynced,
    /// A slow watcher whose next events were compacted continues after them without an error.
    WatchSkipsCompacted,
    /// `Retire` is emitted before the sync that it depends on.
    RetireBeforeSync,

    // Hosting of a member.
    /// A member handles messages and campaigns before its incarnation is durable.
    RunBeforeIncarnationDurable,
    /// A message is sent before the write that it depends on is durable.
    SendBeforeDurable,
    /// Committed entries reach the state half before the message that the durable index has fallen.
    DeliverBeforeDurableIndex,
    /// A member whose disk was replaced is accepted under its old id.
    AcceptWipedMember,
    /// A member that runs on an old copy of its data is accepted.
    AcceptOldCopy,
    /// A new member gets the list of members only if a quorum confirms it, even if no quorum is possible
    /// without the new member.
    PlaceNeedsQuorum,
    /// A member announces only the address in its log, not the one to which it has moved.
    AdvertiseOldAddress,

    // Requests and their outcomes.
    /// A read joins a quorum round that began before the read arrived.
    JoinOpenReadRound,
    /// A read reuses the id of an earlier, abandoned attempt.
    ReuseReadId,
    /// A read is answered before its index is applied.
    ReadBeforeApplied,
    /// An unknown outcome is returned as a failure.
    UnknownAsFailed,
    /// A proposal that was forwarded to a leader is forwarded again to the next one.
    ForwardToNextLeader,
    /// A write that is already in the log when it times out is reported as not done.
    TimeoutAsNotDone,
    /// Only the leader checks the quota.
    QuotaOnlyOnLeader,

    // The v2 tree.
    /// The history of the v2 tree is lost at a restart.
    ForgetV2History,
    /// The expiry times of v2 nodes are lost at a restart.
    ForgetV2Expiry,
    /// A new leader starts the cluster's time at its own wall clock, even if that is behind.
    ClusterTimeGoesBack,
    /// Creating a v2 node in order replaces a node that a client has created under the same name.
    ReplaceOnCreateInOrder,
    /// A v2 waiter is notified when only a time to live was refreshed.
    NotifyOnRefresh,
    /// A v2 wait from an index misses the event at that index.
    SkipFirstV2Event,
    /// The expiry of a v2 node does not advance the v2 index.
    ExpiryKeepsV2Index,
    /// The cluster's time follows forward jumps of the leader's wall clock.
    ClusterTimeByWallClock,
    /// V2 nodes that are created in order get their names from the leader's wall clock, so another leader
    /// breaks the order.
    V2OrderByWallClock,
    /// Compare-and-swap treats a hidden v2 directory as a file.
    SwapHiddenDirectory,

    // Leases.
    /// A former leader keeps expiring leases by its own clock, and applying does not check its term.
    FormerLeaderEndsLeases,
    /// A keepalive is answered by the lease clock alone, although a command for that lease is in the log.
    KeepAliveIgnoresLog,
    /// A leader answers keepalives without asking a quorum.
    KeepAliveWithoutQuorum,
    /// A restarted member accepts the reply to a lease call of its previous incarnation.
    AcceptOldLeaseReply,
    /// A new leader gives every lease its full time to live and ignores checkpoints.
    IgnoreLeaseCheckpoints,
    /// Leases are timed by the wall clock.
    LeasesByWallClock,
    /// The keys of a lease are forgotten at a restart.
    ForgetLeaseKeys,

    // Locks and elections of clients.
    /// A waiter overlooks a lock queue key created directly before its own, so both own the lock.
    OverlookPredecessor,
    /// A waiter does not check whether its own queue key still exists.
    IgnoreLostQueueKey,
    /// A waiter watches from the current revision, not from the state that it has read, and misses deletions
    /// in between.
    WatchQueueFromNow,
    /// A repeated lock request returns the revision of the retry as its fencing token, not that of its queue
    /// key.
    FencingTokenOfRetry,
    /// An observer of an election treats every new candidate as the leader.
    ObserveCandidates,

    // Comparison of the members' states.
    /// A member that agrees with the quorum counts as diverged, not the member that differs.
    MajorityDiverged,
    /// A snapshot that replaces a diverged state voids the log, too.
    VoidLogOnReplacement,
    /// A member that has lost its state asks only a leader for another, although there may never be one.
    OnlyLeaderSendsState,
    /// The digest over all keys leaves out their values.
    DigestWithoutValues,
    /// A member with a diverged state is woken again and again to read it back.
    RereadDivergedState,
    /// At a start, a state store that cannot be read counts as damaged.
    UnreadableAsDamaged,

    // Users and roles.
    /// Permissions are checked only by the member that gets the request, not again when it is applied.
    NoPermissionCheckInApply,
    /// Only the first branch of a transaction is checked.
    CheckFirstBranchOnly,
    /// A watch continues although its user has lost the read permission.
    WatchAfterRevoke,
    /// Users keep the permissions of a deleted role.
    KeepDeletedRole,
    /// A range is allowed if its first and last keys are, even if keys between them are not.
    CheckRangeEndsOnly,
    /// Users and roles are forgotten at a restart.
    ForgetUsers,
    /// A deleted user keeps its access.
    KeepDeletedUser,
    /// A put returns the previous value to a user without read permission.
    PreviousValueWithoutRead,
    /// A deleted user is back after a restart, with all its roles.
    RestoreDeletedUser,

    // Recovery from a lost quorum.
    /// The survivor keeps the id of the lost cluster.
    KeepClusterId,
    /// A member that was left behind is not told so, and runs forever.
    ForgetLeftBehind,
    /// The survivor counts as removed, because the end of its log contains its own removal.
    RemovedSurvivor,
    /// The survivor does not raise the revision, so clients see revisions twice with different content.
    ReuseRevisions,
    /// The revision is raised, but earlier revisions can still be read.
    BumpKeepsHistory,
}

/// 0 for none, else the number of the planted mutant plus one.
#[cfg(feature = "mutants")]
static PLANTED: core::sync::atomic::AtomicU8 = core::sync::atomic::AtomicU8::new(0);

/// Plants one mutant in this process, or none. Call it before any actor runs.
#[cfg(feature = "mutants")]
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.store(mutant.map_or(0, |mutant| mutant as u8 + 1), core::sync::atomic::Ordering::SeqCst);
}

/// Whether this mutant is planted.
#[inline]
#[must_use]
pub fn planted(mutant: Mutant) -> bool {
    #[cfg(feature = "mutants")]
    return PLANTED.load(core::sync::atomic::Ordering::Relaxed) == mutant as u8 + 1;
    #[cfg(not(feature = "mutants"))]
    {
        let _ = mutant;
        false
    }
}
