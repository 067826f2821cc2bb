//! The name of each check, and the property behind it in plain words.

use crate::engine::listed::listed;
use std::str::FromStr;

macro_rules! checkers {
    ($($name:ident: $title:literal, $rule:literal;)*) => {
        listed! {
            /// The checks that can find a violation. Each can be ignored, to see whether another one finds it.
            #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
            pub enum Checker { $($name,)* }
        }

        impl Checker {
            /// The title of a violation, and the rule that it breaks.
            pub const fn property(self) -> (&'static str, &'static str) {
                match self { $(Self::$name => ($title, $rule),)* }
            }
        }
    };
}

checkers! {
    ElectionSafety: "Two members lead in the same term",
        "A term has at most one leader.";
    LogMatching: "Two logs differ although they have the same entry",
        "Logs that have an entry with the same index and term are equal up to this entry.";
    LeaderCompleteness: "A new leader lacks a committed entry",
        "A committed entry is in the log of every later leader.";
    StateMachineSafety: "The committed log contradicts itself",
        "All members commit the same entry at an index, and each request is committed at most once.";
    CommittedIsDurable: "A committed entry is not on the disks of a quorum",
        "An entry is committed only after a majority of the voters has synced it. In a joint configuration, \
         this holds for both sets of voters.";
    AppliedAtMostCommitted: "A member has applied an entry that is not committed",
        "A member applies only committed entries.";
    VoteOnce: "A member has forgotten its vote or its term",
        "A member votes at most once in a term, and keeps its vote and its term across a crash.";
    DurableLogSurvives: "Synced entries did not survive a restart",
        "Entries that a member has counted as synced are in its log after any crash.";
    PowerCut: "A power cut at this moment would break a promise",
        "A start from the durable bytes alone has every synced entry, the term, the vote, and a state that fits the log.";
    Errors: "A client got an error that is not true, or missed one",
        "Each error has etcd's code, and its reason was true during the call. An invalid request is rejected, and a \
         stream that requires a leader ends without one.";
    Responses: "A response does not fit its request or its member",
        "A response names the member that has sent it, and shows the leases and keys of that member's state.";
    RevisionMonotone: "The revision went back",
        "Revisions only grow, and no revision is used for different data.";
    ReadSeesCommitted: "A linearizable read returned stale data",
        "A linearizable read sees every entry that was committed before the read arrived.";
    Health: "A member failed, and no fault explains it",
        "A member stops, discards data or rejects a peer only if a fault has given it a reason.";
    Assertion: "An assertion in the code has failed",
        "No sequence of faults and requests makes a member panic.";
    Linearizability: "A response contradicts the committed log",
        "Each operation takes effect at most once, between its call and its return. A rejected operation \
         has no effect.";
    Watch: "A watch delivered wrong events, or missed some",
        "A watch delivers every requested change from its start on, once and in order, or is cancelled.";
    Digests: "The states of members differ",
        "Members that have applied the same entries have the same state, and only a member that differs \
         from a quorum counts as diverged.";
    Liveness: "The cluster does not make progress",
        "While a quorum is connected, the cluster keeps a leader and serves requests, and members catch up.";
    Quota: "A member accepted a write beyond its quota",
        "Every member rejects a write for which its state store has no room.";
    PrefixQuota: "The quota of a prefix was applied wrongly",
        "Every member rejects exactly the writes that would exceed the quota of a prefix, and shows its true use.";
    Capacity: "A member needed more memory or disk space than its machine has",
        "A member rejects puts, declines a snapshot or stays behind before its machine is full.";
    Advice: "A shortage did not end, although the operator has followed the advice",
        "After a delete or a revoke, a compaction and a disarm, every member catches up and accepts puts.";
    StateBehindLog: "The stored state and the log of a member do not fit together",
        "After any crash, the log has the last entry of the stored state, and all entries after it.";
    IncarnationGate: "A member sent a message before its start was on disk",
        "A member sends nothing before its new incarnation is synced, so that it never reuses a request id.";
    V2: "The v2 API contradicts the committed log",
        "Every v2 response and event follows from the log, and the cluster time advances steadily.";
    Leases: "A lease expired too early or too late",
        "A lease lasts for its time to live after its last acknowledged renewal, and expires soon after. A \
         response about a lease was true at some moment of its call.";
    Membership: "The members of the cluster are not those in the log",
        "Each member lists and accepts exactly the members of the committed log, with their own data.";
    Retention: "History was removed too early or too late",
        "Auto-compaction keeps all history within the retention, and eventually removes older history. A \
         physical compaction is answered only after its rows are deleted.";
    Locks: "A lock or an election has the wrong owner",
        "The owner is the client with the oldest key in the queue. It is notified, and its fencing token is \
         the revision at which this key was created.";

    Auth: "A permission was not enforced correctly",
        "Each command, response and watch event obeys the users and roles at its place in the log.";
    Promotion: "A learner was promoted too early",
        "A learner becomes a voter only after it has caught up with the log.";
    Repair: "A member cannot start after it has found damage",
        "A member that finds damage while it runs repairs it, so that it can start again.";
    Effort: "A member did needless work",
        "No member is in an endless loop, and a healed cluster keeps its leader.";
    Latency: "The cluster was slower than necessary",
        "A write costs one round trip and one sync, and a killed leader is replaced within a bound.";
    Maintenance: "An operator got a wrong response from a healthy cluster",
        "A healthy cluster makes each valid change of its members or leader, and rejects each unsafe one.";
    Elections: "A member broke a rule of elections",
        "Each new term, vote, victory and resignation follows from the messages that a member has received.";
    Replication: "A member broke a rule of replication",
        "A member responds to its peers, and commits and sends only as their messages and its limits allow.";
    Requests: "A request got its response too early, too late, or without a reason",
        "A response follows the publication of its state and meets its deadline. Each error is true.";
    Lineage: "A member serves the data of another cluster",
        "Clusters stay apart, even with equal flags and recycled addresses.";
    LastCopy: "An automatic step has given up an acknowledged write",
        "No join, repair, restore or pruning drops a write that the continuing cluster lacks.";
    WentBack: "A cluster went back in time, and continues in silence",
        "A cluster accepts no writes once another cluster or its backup proves that newer data exists.";
    Cleanup: "An idle member has not cleaned up",
        "Queues and counters return to zero, caches keep their limits, and each queue key has a client.";
}

impl FromStr for Checker {
    type Err = String;
    fn from_str(name: &str) -> Result<Self, String> {
        let is_named = |checker: &Self| checker.to_string().eq_ignore_ascii_case(name);
        Self::ALL.iter().copied().find(is_named).ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(ToString::to_string).collect();
            format!("no check is named {name}; there are {}", names.join(", "))
        })
    }
}
