//! The evidence with which a process with data is told to stop.

use crate::types::{LogId, MemberId};
use alloc::{format, string::String};
use serde::{Deserialize, Serialize};

/// Append-only: the variant numbers are on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Dismissal {
    /// The member has acknowledged this entry.
    OldCopy(LogId),
    /// Another process of the member had the same or a later incarnation, and may have voted.
    OldIncarnation,
    /// An older process of the member still answers.
    Cloned,
    /// A survivor has continued alone, with a log that ended at this entry.
    LeftBehind(LogId),
    /// The cluster began empty, and this founder has never started in it, because it has the data of an earlier one.
    /// A member finds this evidence itself, see [`super::Roster::dismissal_by`].
    FoundedBeside(MemberId),
    /// This member belongs to a restored cluster that has replaced that of the process. A member finds this itself, too.
    BeforeRestore(MemberId),
}

impl Dismissal {
    /// The error of the process that stops, with the next step.
    #[must_use]
    pub fn explain(self, member: MemberId) -> String {
        let old_copy = |evidence: &str| {
            format!(
                "member {member} runs on an old copy of its data directory: {evidence}. Restore the newest data \
                 directory, or run `quorate status` at another member. If that one has a leader, run `quorate member \
                 remove {member}` and `quorate member add` (not with --auto-join), move the data directory (and \
                 --wal-dir) away, and start the member. Without a leader, this data may be the last copy: keep the \
                 data of all members, and compare it with `quorate recover`"
            )
        };
        match self {
            Self::OldCopy(entry) => {
                old_copy(&format!("it has acknowledged entry {}, which is missing", entry.index))
            }
            Self::OldIncarnation => old_copy("the cluster has seen a later start of this member"),
            Self::Cloned => format!(
                "another process is already connected as member {member}. Never start a copy of a data directory, \
                 and do not remove this ID, which belongs to the original: run `quorate member add` (not with --auto-join), and start the new member with an empty one"
            ),
            Self::LeftBehind(end) => format!(
                "member {member} was left behind: another member has continued alone from entry {}, and may lack \
                 later writes. To keep them, run `quorate snapshot save FILE --data-dir DIRECTORY`. Then add this \
                 member again, with an empty data directory (and an empty --wal-dir)",
                end.index
            ),
            Self::BeforeRestore(caller) => format!(
                "member {member} has data from before a restore: member {caller} of the restored cluster has a leader, \
                 and calls this address. To keep later writes of this data, run `quorate snapshot save FILE --data-dir \
                 DIRECTORY`. Then move the data directory (and --wal-dir) away, and replace this member in the \
                 restored cluster. To return to this data instead, stop the restored cluster"
            ),
            Self::FoundedBeside(founder) => format!(
                "member {member} has founded an empty cluster, but member {founder} of its --initial-cluster has the \
                 data of an earlier one. Keep that member, and check that all volumes are mounted. If the data of the \
                 others is lost, run `quorate recover` on that member, and add them again. To keep the new cluster \
                 instead, stop that member and move its data away"
            ),
        }
    }
}
