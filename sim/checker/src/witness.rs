//! A witness: the order of a history according to the cluster's log.
//!
//! The checker does not trust it. A correct witness saves the search for an order. If it does not fit the
//! history, one of the two is wrong.

use crate::history::OpId;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Witness {
    /// All relevant committed entries in the order of the log.
    pub entries: Vec<Entry>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The index in the log. Indexes ascend.
    pub index: u64,
    pub step: Step,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Step {
    /// An operation of a client, with any outcome.
    Operation(OpId),
    /// The `NOSPACE` alarm was raised or disarmed. While it is raised, writes that need space have no effect.
    NoSpace(bool),
    /// The lease with this id expired.
    Expired(i64),
    /// An operator has raised the revision by this amount, after the recovery from a lost quorum. All earlier
    /// revisions are compacted.
    Bumped(i64),
}
