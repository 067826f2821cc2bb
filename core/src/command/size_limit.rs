//! Bounds on what a request within `--max-request-bytes` may cause. They are checked before it is proposed,
//! because every member must apply an entry that is in the log, again at each start.

use super::{Command, CompareTarget, Op, RequestError, Txn};

/// A bound with the texts for its error.
#[derive(PartialEq, Eq, Debug)]
pub struct SizeLimit {
    /// The thing that is bounded, as a noun phrase.
    pub what: &'static str,
    /// The largest allowed size.
    pub bytes: u64,
    /// The client's next step, as an imperative.
    pub advice: &'static str,
}

impl SizeLimit {
    /// A name is a key in the state store and in backups, where bbolt allows no longer one.
    pub const NAME: Self =
        Self { what: "the name of a user or role", bytes: 32 << 10, advice: "use a shorter name" };
    /// A user or role is one row, which must fit into a message between members.
    pub const USERS: Self = Self { what: "users and roles", bytes: 64 << 20, advice: "delete some of them" };
    /// Counts the stored sizes, see [`crate::v2::Auth::user_bytes`].
    pub const V2_USERS: Self = Self { what: "v2 users with their roles", bytes: 8 << 20, ..Self::USERS };
    /// The list of all members must fit into the answer to a member that joins.
    pub const PEER_URLS: Self =
        Self { what: "the peer URLs of a member", bytes: 16 << 10, advice: "use fewer or shorter URLs" };
    /// A prefix is part of a key in the state store, and a label of metrics.
    pub const QUOTA_PREFIX: Self =
        Self { what: "the prefix of a quota", bytes: 1 << 10, advice: "use a shorter prefix" };
    /// All quotas are one row in a snapshot, and one response.
    pub const QUOTAS: Self = Self { what: "the quotas", bytes: 1 << 20, ..Self::USERS };
    /// A client may raise an alarm for any ID, and all alarms are one row.
    pub(crate) const ALARMS: Self =
        Self { what: "the alarms", bytes: 16 << 10, advice: "run `quorate alarm disarm`" };
    pub(crate) const KEPT_VALUES: Self = Self {
        what: "the values that a txn keeps with ignore_value",
        bytes: 64 << 20,
        advice: "split the txn",
    };
    pub(crate) const COMPARED_VALUES: Self = Self {
        what: "the values that a txn compares or sorts more than once",
        bytes: 4 << 30,
        advice: "split the txn",
    };

    /// # Errors
    /// [`RequestError::TooLarge`] if `bytes` exceeds the bound.
    pub fn check(&'static self, bytes: u64) -> Result<(), RequestError> {
        if bytes > self.bytes { Err(RequestError::TooLarge(self)) } else { Ok(()) }
    }
}

impl Command {
    /// Whether a valid command has a put with `ignore_value`, or compares values.
    #[must_use]
    pub fn reads_values(&self) -> bool {
        fn in_txn(txn: &Txn) -> bool {
            let reads = |op: &Op| {
                matches!(op, Op::Put(put) if put.ignore_value) || matches!(op, Op::Txn(txn) if in_txn(txn))
            };
            txn.compare.iter().any(|compare| matches!(compare.target, CompareTarget::Value(_)))
                || txn.success.iter().chain(&txn.failure).any(reads)
        }
        matches!(self, Self::Put(put) if put.ignore_value) || matches!(self, Self::Txn(txn) if in_txn(txn))
    }
}
