//! Tells an operator on which side of a fork the newer data is.

use super::Outline;
use crate::types::{MemberId, Revision};
use alloc::{format, string::String, vec::Vec};
use core::fmt::{self, Display, Formatter};
use serde::{Deserialize, Serialize};

/// A fork, as one member sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Fork {
    /// This leader lacks entries that the member has committed.
    #[display(
        "the leader {_0} lacks committed entries, so a majority runs on old disks, and this member has the newer data. \
         Keep the data of all members, and run `quorate status`"
    )]
    OutdatedLeader(MemberId),
    /// This peer has a receipt that the member's log contradicts.
    #[display(
        "lineage mismatch or old disk: this member lacks entries that it has acknowledged to member {_0}, and has \
         other data in their place. Keep the data of all members, and run `quorate status`"
    )]
    WentBack(MemberId),
}

/// The place of data that a cluster lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Holder {
    /// A member of this cluster, or of the one that it has replaced by mistake.
    Member(MemberId),
    /// The place of `--backup-to`.
    Backup,
}

/// The reason for [`crate::command::AlarmKind::Superseded`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// Has the newer data.
    pub holder: Holder,
    /// The last revision that both sides share, that of the holder, and that of the cluster at the alarm. `None` if
    /// the holder has not shown its history.
    pub revisions: Option<[Revision; 3]>,
}

impl Loss {
    /// `theirs` is the history of the holder.
    #[must_use]
    pub fn between(ours: &Outline, holder: Holder, theirs: Option<&Outline>) -> Self {
        let revisions =
            |theirs: &Outline| Some([ours.shared_revision(theirs)?, theirs.end.revision, ours.end.revision]);
        Self { holder, revisions: theirs.and_then(revisions) }
    }

    /// A sentence without its full stop. `name` describes a member.
    pub fn describe<T: Display>(self, name: impl Fn(MemberId) -> T) -> String {
        let mut parts = Vec::from([match self.holder {
            Holder::Member(member) => format!("member {} has the newer data", name(member)),
            Holder::Backup => "the backup has the newer data".into(),
        }]);
        if let Some([shared, theirs, ours]) = self.revisions {
            let (lost, added) = (After(shared, theirs), After(shared, ours));
            parts.push(format!("it has {lost} that the cluster lacks, and lacks {added} of the cluster"));
        }
        parts.join(": ")
    }
}

/// The revisions after the first one, through the second.
struct After(Revision, Revision);

impl Display for After {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Self(shared, last) if last <= shared => write!(f, "no revision"),
            Self(shared, last) if last == shared.next() => write!(f, "revision {last}"),
            Self(shared, last) => write!(f, "revisions {} to {last}", shared.next()),
        }
    }
}
