//! The property behind each check, in plain words.

use crate::checks::invariants::Checker;

/// The title of a violation, and the rule that it breaks.
pub(super) const fn of(checker: Checker) -> (&'static str, &'static str) {
    match checker {
        Checker::ElectionSafety => ("Two members lead in the same term", "A term has at most one leader."),
        Checker::LogMatching => (
            "Two logs differ although they have the same entry",
            "Logs that have an entry with the same index and term are equal up to this entry.",
        ),
        Checker::LeaderCompleteness => {
            ("A new leader lacks a committed entry", "A committed entry is in the log of every later leader.")
        }
        Checker::StateMachineSafety => (
            "The committed log contradicts itself",
            "All members commit the same entry at an index, and each request is committed at most once.",
        ),
        Checker::CommittedIsDurable => (
            "A committed entry is not on the disks of a quorum",
            "An entry is committed only after a majority of the voters has synced it. In a joint \
             configuration, this holds for both sets of voters.",
        ),
        Checker::AppliedAtMostCommitted => (
            "A member has applied an entry that is not committed",
            "A member applies only committed entries.",
        ),
        Checker::VoteOnce => (
            "A member has forgotten its vote or its term",
            "A member votes at most once in a term, and keeps its vote and its term across a crash.",
        ),
        Checker::DurableLogSurvives => (
            "Synced entries did not survive a restart",
            "Entries that a member has counted as synced are in its log after any crash.",
        ),
        Checker::RevisionMonotone => {
            ("The revision went back", "Revisions only grow, and no revision is used for different data.")
        }
        Checker::ReadSeesCommitted => (
            "A linearizable read returned stale data",
            "A linearizable read sees every entry that was committed before the read arrived.",
        ),
        Checker::Health => (
            "A member failed, and no fault explains it",
            "A member stops, discards data or rejects a peer only if a fault has given it a reason.",
        ),
        Checker::Assertion => (
            "An assertion in the code has failed",
            "No sequence of faults and requests makes a member panic.",
        ),
        Checker::Linearizability => (
            "A response contradicts the committed log",
            "Each operation takes effect at most once, between its call and its return. A rejected operation \
             has no effect.",
        ),
        Checker::Watch => (
            "A watch delivered wrong events, or missed some",
            "A watch delivers every requested change from its start on, once and in order, or is cancelled.",
        ),
        Checker::Digests => (
            "The states of members differ",
            "Members that have applied the same entries have the same state, and only a member that differs \
             from a quorum counts as diverged.",
        ),
        Checker::Liveness => (
            "The cluster does not make progress",
            "While a quorum is connected, the cluster keeps a leader and serves requests, and members catch \
             up.",
        ),
        Checker::Quota => (
            "A member accepted a write beyond its quota",
            "Every member rejects a write for which its state store has no room.",
        ),
        Checker::StateBehindLog => (
            "The stored state and the log of a member do not fit together",
            "After any crash, the log has the last entry of the stored state, and all entries after it.",
        ),
        Checker::IncarnationGate => (
            "A member sent a message before its start was on disk",
            "A member sends nothing before its new incarnation is synced, so that it never reuses a request \
             id.",
        ),
        Checker::V2 => (
            "The v2 API contradicts the committed log",
            "Every v2 response and event follows from the log, and the cluster time advances steadily.",
        ),
        Checker::Leases => (
            "A lease expired too early or too late",
            "A lease lasts for its time to live after its last acknowledged renewal, and expires soon after. \
             A response about a lease was true at some moment of its call.",
        ),
        Checker::Membership => (
            "The members of the cluster are not those in the log",
            "Each member lists and accepts exactly the members of the committed log, with their own data.",
        ),
        Checker::Retention => (
            "History was removed too early or too late",
            "Auto-compaction keeps all history within the retention, and eventually removes older history. A \
             physical compaction is answered only after its rows are deleted.",
        ),
        Checker::Locks => (
            "A lock or an election has the wrong owner",
            "The owner is the client with the oldest key in the queue. It is notified, and its fencing token \
             is the revision at which this key was created.",
        ),
        Checker::Chunks => (
            "The chunks of a range do not add up",
            "The chunks of a range are together the range at one revision, with the size that was announced.",
        ),
        Checker::Auth => (
            "A permission was not enforced correctly",
            "Each command, response and watch event obeys the users and roles at its place in the log.",
        ),
        Checker::Promotion => (
            "A learner was promoted too early",
            "A learner becomes a voter only after it has caught up with the log.",
        ),
        Checker::Repair => (
            "A member cannot start after it has found damage",
            "A member that finds damage while it runs repairs it, so that it can start again.",
        ),
        Checker::Effort => {
            ("A member did needless work", "Each election, snapshot and turn of a member has a reason.")
        }
        Checker::Latency => (
            "The cluster was slower than necessary",
            "A write costs one round trip and one sync, and a killed leader is replaced within a bound.",
        ),
        Checker::Maintenance => (
            "An operator got a wrong response from a healthy cluster",
            "A healthy cluster makes each valid change of its members or leader, and rejects each unsafe \
             one.",
        ),
        Checker::Elections => (
            "A member broke a rule of elections",
            "Each new term, vote, victory and resignation follows from the messages that a member has \
             received.",
        ),
        Checker::Replication => (
            "A member broke a rule of replication",
            "A member responds to its peers, and commits and sends only as their messages and its limits \
             allow.",
        ),
        Checker::Requests => (
            "A request got its response too early, too late, or without a reason",
            "A response follows the publication of its state and meets its deadline. Each error is true.",
        ),
        Checker::Cleanup => (
            "An idle member has not cleaned up",
            "Queues and counters return to zero, caches keep their limits, and each queue key has a client.",
        ),
    }
}
