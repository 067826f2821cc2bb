//! Bounds for ranges of changes.

use crate::types::{Revision, RevisionId};

/// The first change of a revision.
pub(crate) const fn first_of(main: Revision) -> RevisionId {
    RevisionId { main, sub: 0 }
}

/// The last possible change of a revision.
pub(crate) const fn last_of(main: Revision) -> RevisionId {
    RevisionId { main, sub: u32::MAX }
}

/// The next possible change after `id`.
pub(crate) const fn after(id: RevisionId) -> RevisionId {
    match id.sub.checked_add(1) {
        Some(sub) => RevisionId { main: id.main, sub },
        None => RevisionId { main: id.main.next(), sub: 0 },
    }
}
