//! The bounds of an exploration: how the cluster starts, and how often each event may happen.

use std::str::FromStr;

/// Scopes with a name.
pub const NAMED: [(&str, &str); 5] = [
    ("small", "elected,n2=1,writes=1,crashes=1,slow-syncs=1"),
    ("elections", "n1=1,n2=1,crashes=1,slow-syncs=1"),
    ("two-changes", "elected,n2=1,changes=2"),
    ("promotion", "elected,learner,n2=1,changes=1,crashes=1,slow-syncs=1"),
    ("old-disks", "elected,witnessed,n2=1,n3=1,rollbacks=1"),
];

/// Something that may happen only a limited number of times on each path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cost {
    /// The election timeout of this member expires. Members are counted from 0.
    Timeout(usize),
    Heartbeat,
    Write,
    Change,
    Crash,
    /// A step ends while a write is not durable.
    SlowSync,
    /// A step ends without a flush, so that its input shares a flush with the next one.
    Batch,
    /// A member restarts on the disk that it had before all writes.
    Rollback,
}

impl Cost {
    /// In the order of [`Self::position`].
    const NAMES: [&str; 10] = [
        "n1",
        "n2",
        "n3",
        "heartbeats",
        "writes",
        "changes",
        "crashes",
        "slow-syncs",
        "batches",
        "rollbacks",
    ];

    const fn position(self) -> usize {
        match self {
            Self::Timeout(member) => member,
            Self::Heartbeat => 3,
            Self::Write => 4,
            Self::Change => 5,
            Self::Crash => 6,
            Self::SlowSync => 7,
            Self::Batch => 8,
            Self::Rollback => 9,
        }
    }
}

/// How often each [`Cost`] may still be paid.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Budget([u8; Cost::NAMES.len()]);

impl Budget {
    /// The rest of the budget; `None` if it does not cover the cost.
    pub fn pay(mut self, cost: Option<Cost>) -> Option<Self> {
        if let Some(cost) = cost {
            let left = &mut self.0[cost.position()];
            *left = left.checked_sub(1)?;
        }
        Some(self)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Scope {
    /// At the start, n1 leads term 2, all members have applied its first entry, and no message is under way.
    pub elected: bool,
    /// After that election, n1 and n2 have committed a write, and n3 has only the receipts for it.
    pub witnessed: bool,
    /// At the start, n3 is a learner.
    pub learner: bool,
    pub pre_vote: bool,
    pub budget: Budget,
}

impl Scope {
    pub fn has_rollbacks(self) -> bool {
        self.budget.pay(Some(Cost::Rollback)).is_some()
    }
}

impl FromStr for Scope {
    type Err = String;

    /// Parses a name from [`NAMED`], or bounds such as `elected,n2=1,writes=2`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut scope = Self::default();
        for part in bounds_of(text).split(',') {
            match part {
                "elected" => scope.elected = true,
                "witnessed" => scope.witnessed = true,
                "learner" => scope.learner = true,
                "pre-vote" => scope.pre_vote = true,
                _ => {
                    let (position, count) = parse_bound(part).ok_or_else(|| invalid(part))?;
                    scope.budget.0[position] = count;
                }
            }
        }
        Ok(scope)
    }
}

/// The bounds of a named scope. Any other text is returned as it is.
pub fn bounds_of(text: &str) -> &str {
    NAMED.iter().find(|(name, _)| *name == text).map_or(text, |(_, bounds)| bounds)
}

fn parse_bound(text: &str) -> Option<(usize, u8)> {
    let (name, count) = text.split_once('=')?;
    Some((Cost::NAMES.iter().position(|known| *known == name)?, count.parse().ok()?))
}

fn invalid(part: &str) -> String {
    format!(
        "\"{part}\" is not a valid part of a scope: use one of the scopes {}, or a list such as \
         elected,n2=1,writes=2 with the flags elected, witnessed, learner and pre-vote, and counts up to 255 for {}",
        NAMED.map(|(name, _)| name).join(", "),
        Cost::NAMES.join(", ")
    )
}
