//! Messages about digests of the members' states, which reveal a diverged member.

use crate::types::{LogIndex, Revision};
use serde::{Deserialize, Serialize};

/// Sent to every other member, and repeated, so a lost message does no harm.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DigestMessage {
    /// The digest of the sender's state.
    Is {
        /// The part of the state that was hashed.
        of: DigestOf,
        /// Comparable only with digests of the same subject.
        digest: u128,
    },
    /// A request to take the digest of the keys at this revision, as the sender does.
    Take {
        /// The last revision that the digest covers.
        revision: Revision,
    },
}

/// The subject of a digest. If two members' digests of one subject differ, at least one state is wrong.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum DigestOf {
    /// Everything applied through that entry, and the rows written: the divergence chain.
    Log(LogIndex),
    /// The keys as they are read back.
    Keys {
        /// The digest covers every change after `compacted` through this revision.
        revision: Revision,
        /// The digest covers the keys that are readable at this compact revision.
        compacted: Revision,
    },
}

impl DigestOf {
    /// Whether this is the divergence chain, which costs no read of the keys.
    #[must_use]
    pub const fn is_of_log(&self) -> bool {
        matches!(self, Self::Log(_))
    }
}

impl DigestMessage {
    /// The last entry that the message refers to.
    pub(super) const fn highest_index(&self) -> LogIndex {
        match self {
            Self::Is { of: DigestOf::Log(index), .. } => *index,
            Self::Is { of: DigestOf::Keys { .. }, .. } | Self::Take { .. } => LogIndex(0),
        }
    }
}
