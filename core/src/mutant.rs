//! Deliberate bugs of kinds that real systems had. They show whether the simulator finds bugs.
//!
//! Without the `mutants` feature [`planted`] is `false` at compile time and no mutant is part of the binary.

#[cfg(feature = "mutants")]
use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};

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
    /// A longer log counts as newer, even if its last term is older (Raft §5.4.1).
    CompareIndexBeforeTerm,
    /// A member votes for a second candidate in the same term.
    VoteTwice,
    /// A new vote counts as durable with the sync of the previous one.
    SecondVoteWithFirstSync,
    /// Half of an even number of voters count as a majority.
    HalfIsMajority,
    /// Followers wait for a whole election timeout, although the connection of their leader has closed.
    IgnoreClosedLeader,
    /// A leader steps down when the connection of any follower closes.
    StepDownOnClosedPeer,
    /// A member that has lost its leader still rejects pre-votes, as if this leader were live.
    RememberLostLeader,
    /// A learner campaigns like a voter.
    LearnerCampaigns,
    /// A leader tells the target of a transfer to campaign before the target has the whole log.
    TransferToLaggingMember,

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
    /// A new leader changes the members before it has committed an entry of its own term.
    ChangeBeforeOwnTermCommit,
    /// A configuration stays in force although its entry was truncated.
    KeepTruncatedConfiguration,
    /// A learner is promoted however far it is behind.
    PromoteLaggingLearner,
    /// Answers and campaigns of a member that the receiver does not know count as invalid.
    UnknownSenderIsInvalid,
    /// A leader does not tell a follower that it has rejected its membership change.
    DropRejectedChange,
    /// The strict check of a membership change counts voters that no longer answer.
    CountSilentVoters,
    /// A leader sends a snapshot to a member that it has removed.
    SnapshotToRemovedMember,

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
    /// A follower accepts entries after any entry with the right index, regardless of its term.
    SkipPreviousTerm,
    /// Heartbeats have the commit index of the leader, even for a follower that lacks these entries.
    HeartbeatCommitsUnmatched,
    /// A leader counts acknowledgements from its earlier terms.
    AcceptOldAcks,
    /// A leader sends entries only after its own sync, so that a write costs two syncs.
    AppendAfterOwnSync,
    /// A follower acknowledges entries only when an empty append asks, so a write costs two round trips.
    AckOnlyWhenAsked,
    /// A leader sends a snapshot instead of reading entries from its WAL.
    SnapshotInsteadOfLog,
    /// The value that a quorum has reached is taken from the middle of the voters' values without sorting.
    UnsortedQuorum,
    /// The only voter of a cluster commits an entry before it is durable.
    SoleVoterSkipsSync,
    /// A follower applies entries as soon as it has appended them.
    ApplyBeforeCommit,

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
    /// A member refuses to start after a write that a power failure has torn.
    TornTailAsDamage,
    /// The name of a new segment is not synced.
    CreateWithoutDirectorySync,
    /// The log is released through the newest sync of the state store instead of the one before.
    ReleaseLogAtNewestSync,
    /// A received state replaces the old one before the log durably continues from it.
    SwitchBeforeInstallDurable,
    /// A damaged segment is reported, but stays until the log is released as usual.
    KeepDamagedSegment,
    /// The segments from before a snapshot stay until later entries are released, even if they are damaged.
    KeepVoidSegments,
    /// The repair of a damaged segment ends when a diverged state is replaced.
    ForgetRepairAtReplacement,
    /// The checksum of the body of a WAL record is not checked.
    SkipBodyChecksum,
    /// A write to the WAL counts as durable although it, or its sync, has failed.
    FailedWriteAsDurable,
    /// A second snapshot replaces the first while that is being installed.
    ReplaceSnapshotInInstall,
    /// A member keeps its old configuration when it installs a snapshot.
    InstallKeepsOldMembers,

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
    /// A range in a txn fails as compacted only once this member's background work has reached its revision.
    TxnRangeByLocalCompaction,
    /// A range at the compact revision fails as compacted.
    CompactRevisionUnreadable,
    /// A physical compaction is answered before its versions are removed.
    FinishCompactionEarly,
    /// A physical compaction is answered although the versions that its last revision replaced remain.
    FinishInsideRevision,
    /// The count of a range includes only the keys within its limit.
    CountWithinLimit,
    /// A range reports more keys although its limit equals their number.
    MoreAtExactLimit,
    /// A sorted range with a limit sorts only the first keys.
    LimitBeforeSort,
    /// The minimum revision of a filter is left out.
    MinimumFilterExcludes,
    /// A put with `ignore_value` stores an empty value.
    IgnoreValueClearsValue,
    /// A stored value counts as equal to any of its prefixes.
    CompareValueByPrefix,
    /// A delete that finds no key makes a new revision.
    EmptyDeleteRaisesRevision,
    /// A key that is created again continues the version and the create revision of the deleted one.
    KeepVersionAfterDelete,
    /// The history lacks deletions at the compact revision, where a watch may still start.
    LoseDeleteAtCompaction,

    // Checkpoints, cleaning and compression.
    /// Garbage is deleted before the compaction or checkpoint that made it is synced.
    CleanBeforeSync,
    /// Cleaning deletes rows that were written after it got the index.
    CleanNewerRows,
    /// Cleaning deletes tombstones that watchers can still ask for.
    CleanTombstones,
    /// A checkpoint of the index counts as complete from its first row on.
    UseIncompleteCheckpoint,
    /// Changes are not recorded in the index log while a checkpoint is written.
    SkipChangesDuringCheckpoint,
    /// A checkpoint has only the newest versions of a key that is written often.
    CheckpointWithoutOlderRuns,
    /// A start does not repeat the last compaction on the index of an older checkpoint.
    SkipCompactionAtStart,
    /// A count at an older revision skips a leaf in which a key was deleted since.
    DeleteLeavesCountUnmarked,
    /// A key-value loses its lease when its value is decompressed.
    DecompressWithoutLease,

    // Ranges that are read in chunks.
    /// Later chunks of a range show the newest state instead of the first chunk's.
    ChunksAtNewestRevision,
    /// The last key of a chunk is in the next chunk, too.
    RepeatKeyAfterChunk,
    /// Chunks are read from the newest state, although a compaction has passed their revision.
    ChunksAfterCompaction,
    /// The chunks of a range in a txn show the later changes of this txn.
    ChunksAfterWholeTxn,

    // Watches.
    /// Synced watchers do not get the events that a snapshot brings.
    WatchSkipsSnapshot,
    /// A watch from a future revision also gets the events before it.
    FutureWatchStartsNow,
    /// Progress is reported for a watcher that is not synced.
    ProgressWhileUnsynced,
    /// A slow watcher whose next events were compacted continues after them without an error.
    WatchSkipsCompacted,
    /// Progress is reported for a stream as soon as one of its watches is synced.
    ProgressOfAnyWatch,
    /// A slow watcher continues one revision too early.
    RepeatEventsAfterDrain,
    /// A watch from the compact revision is cancelled as compacted.
    CancelAtCompactRevision,
    /// After a snapshot, synced watchers get the events of their last revision again.
    WatchRewindsAtSnapshot,
    /// A watch from a future revision gets progress reports for earlier revisions.
    ProgressBeforeWatchStart,
    /// A slow watcher continues one revision too late.
    SkipEventsAfterDrain,
    /// A full response ends in the middle of a revision, without being marked as a fragment.
    SplitRevision,
    /// A watch that falls behind a compaction is cancelled twice.
    CancelCompactedTwice,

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
    /// The list of members for a new voter lacks the outgoing voters, although only they may know of it.
    PlaceOmitsOutgoingVoters,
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
    /// A leader appends a copy of a forwarded request that has left its window of known requests.
    AcceptOldForward,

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
    /// A deleted key stays attached to its lease.
    DeleteKeepsLeaseKey,
    /// After a zone is split, leases still list the old zone for the keys of the new one.
    SplitZoneKeepsNumbers,
    /// A keepalive leaves the checkpoint in the log, so the next leader ends the lease too early.
    KeepAliveKeepsCheckpoint,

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
    /// An abandoned call removes the queue key of an earlier call, with which the client owns the lock.
    AbandonedCallReleasesLock,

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
    /// A token stays valid after its user has changed the password, or was deleted and added again.
    AcceptTokenOfOldPassword,
    /// A token from before the last change of users and roles gives access to keys.
    AcceptOldToken,
    /// Every user may revoke a lease, even without the permission to write its keys.
    RevokeWithoutPermission,

    // Recovery from a lost quorum.
    /// The survivor keeps the id of the lost cluster.
    KeepClusterId,
    /// A member that was left behind is not told so, and runs forever.
    ForgetLeftBehind,
    /// The survivor counts as removed, because the end of its log contains its own removal.
    RemovedSurvivor,
    /// A survivor continues without peer URLs if its log has none, so no member can join it.
    ContinueWithoutAddress,
    /// The survivor does not raise the revision, so clients see revisions twice with different content.
    ReuseRevisions,
    /// The revision is raised, but earlier revisions can still be read.
    BumpKeepsHistory,
}

/// 0 for none, else the number of the planted mutant plus one.
#[cfg(feature = "mutants")]
static PLANTED: AtomicU8 = AtomicU8::new(0);

/// Whether the code has reached the place of the planted mutant.
#[cfg(feature = "mutants")]
static MET: AtomicBool = AtomicBool::new(false);

/// Plants one mutant in this process, or none. Call it before any actor runs.
#[cfg(feature = "mutants")]
pub fn plant(mutant: Option<Mutant>) {
    PLANTED.store(mutant.map_or(0, |mutant| mutant as u8 + 1), Ordering::SeqCst);
    MET.store(false, Ordering::SeqCst);
}

/// Whether the code has asked for the planted mutant since it was planted. A mutant that was never met shows
/// a gap in the faults or the workload; one that was met and survived may also show a gap in the checks.
#[cfg(feature = "mutants")]
#[must_use]
pub fn was_met() -> bool {
    MET.load(Ordering::SeqCst)
}

/// Whether this mutant is planted.
#[inline]
#[must_use]
pub fn planted(mutant: Mutant) -> bool {
    #[cfg(feature = "mutants")]
    {
        let is_planted = PLANTED.load(Ordering::Relaxed) == mutant as u8 + 1;
        if is_planted && !MET.load(Ordering::Relaxed) {
            MET.store(true, Ordering::Relaxed);
        }
        is_planted
    }
    #[cfg(not(feature = "mutants"))]
    {
        let _ = mutant;
        false
    }
}
