//! The witnesses of a member's log.

use super::Mark;
use crate::types::MemberId;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// For each member, the newest committed entry that it has acknowledged. Such an entry is durable and is never truncated,
/// so a log without it is an old copy.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Receipts(BTreeMap<MemberId, Mark>);

impl Receipts {
    /// The default mark if the member has none. Every log has that one.
    #[must_use]
    pub fn of(&self, member: MemberId) -> Mark {
        self.0.get(&member).copied().unwrap_or_default()
    }

    /// The newest entry that is known to be committed.
    #[must_use]
    pub fn newest(&self) -> Mark {
        self.0.values().copied().max().unwrap_or_default()
    }

    /// Ordered by member.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, Mark)> {
        self.0.iter().map(|(member, receipt)| (*member, *receipt))
    }

    /// Keeps the newer one of two receipts, because a new leader may know less than this member.
    pub fn raise(&mut self, member: MemberId, receipt: Mark) {
        if receipt > self.of(member) {
            self.0.insert(member, receipt);
        }
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(MemberId) -> bool) {
        self.0.retain(|member, _| keeps(*member));
    }
}
