//! The fate of a damaged member, and the table of all cases.

use super::{Case, Kind, Moment};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outcome {
    /// This kind of damage cannot change such a file.
    Unchanged,
    /// The member has served correctly, and has logged no repair.
    Harmless,
    /// The member has logged a repair, and has served correctly.
    Repaired,
    /// The running member has exited with an error, and has served correctly after a restart.
    Restarted,
    /// The member has served correctly, but `quorate check` still finds damage. The member was replaced.
    Latent,
    /// The member has exited with an error that names the next step. The member was replaced.
    Refused,
    /// The other members have rejected the member with an error. The member was replaced.
    Rejected,
    Failed,
}

impl Outcome {
    pub const fn needs_replacement(self) -> bool {
        matches!(self, Self::Latent | Self::Refused | Self::Rejected)
    }
}

/// A Markdown table with a row for each class of files and each moment, and a column for each kind of damage.
pub fn table(outcomes: &BTreeMap<Case, Vec<Outcome>>) -> String {
    let mut text = format!("| file | when | {} |\n", Kind::ALL.map(|kind| format!("{kind:?}")).join(" | "));
    text += &format!("|{}\n", "---|".repeat(Kind::ALL.len() + 2));
    let rows: BTreeSet<(_, Moment)> = outcomes.keys().map(|case| (case.class, case.moment)).collect();
    for (class, moment) in rows {
        let cell = |kind| {
            let found: BTreeSet<_> =
                outcomes.get(&Case { class, kind, moment }).into_iter().flatten().collect();
            found.into_iter().map(|outcome| format!("{outcome:?}")).collect::<Vec<_>>().join(", ")
        };
        text += &format!("| {class:?} | {moment:?} | {} |\n", Kind::ALL.map(cell).join(" | "));
    }
    text
}
