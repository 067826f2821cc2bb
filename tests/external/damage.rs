//! Damages one stored file on each member of a minority, forces these members to lead, and checks the history
//! of the clients, also with `sim/verify.py`. Each case has a cluster of its own.
//! `docs/testing/real-members.md` describes the variables that select cases.
//!
//! 1. Other members are killed, so that the next writes reach only the victims and one *holder*.
//! 2. The files are damaged, while the victims run or are stopped.
//! 3. The holder is killed, and the other members restart. So a victim must lead, serve all keys, and send its log.
//! 4. The holder returns. A victim that cannot serve, or that fails `quorate check`, is replaced.
//! 5. The history must be linearizable, and all members must have all keys and pass `quorate check`.

mod ballast;
mod class;
mod kind;
mod outcome;
mod trial;

use class::Class;
use futures::StreamExt as _;
use harness::{history::VIOLATION, prelude::*};
use kind::Kind;
use outcome::Outcome;
use std::{collections::BTreeMap, fmt};
use trial::Trial;

/// Number of cases of the whole table that run at the same time.
const CASES_AT_ONCE: usize = 2;
/// Number of rollbacks of a directory, of which one must lose writes. On a busy machine, the member with
/// these writes may return before the damaged one leads. That member may also notice the loss and stop, so
/// that the case fails before its history is checked.
const ROLLBACKS_MAX: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Case {
    class: Class,
    kind: Kind,
    moment: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Moment {
    AtRest,
    Running,
}

impl Case {
    /// Selects a random stream, so that a case draws the same numbers with and without the other cases.
    fn number(self) -> u64 {
        (self.class as u64) << 16 | (self.kind as u64) << 8 | self.moment as u64
    }
}

/// The value of `QUORATE_DAMAGE` that selects the case.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?},{:?},{:?}", self.class, self.kind, self.moment)
    }
}

async fn survives(class: Class, kind: Kind, moment: Moment) -> Result<()> {
    let outcomes = Trial::run(Case { class, kind, moment }, false).await?;
    assert!(!outcomes.contains(&Outcome::Unchanged), "no file was damaged");
    Ok(())
}

#[tokio::test]
async fn a_table_of_another_member_loses_no_write() -> Result<()> {
    survives(Class::KeptTable, Kind::Foreign, Moment::AtRest).await
}

#[tokio::test]
async fn a_wal_segment_of_another_member_loses_no_write() -> Result<()> {
    survives(Class::NewestSegment, Kind::Foreign, Moment::AtRest).await
}

#[tokio::test]
async fn a_flipped_bit_in_the_wal_of_a_running_member_loses_no_write() -> Result<()> {
    survives(Class::NewestSegment, Kind::Flip, Moment::Running).await
}

/// The long form runs all cases, and the short form one. Both print a table of the outcomes.
#[tokio::test]
async fn the_selected_kinds_of_damage_lose_no_write() -> Result<()> {
    let selection = std::env::var("QUORATE_DAMAGE").unwrap_or_else(|_| sized("Key,Flip,AtRest", "").into());
    let mut cases = Vec::new();
    for class in Class::ALL {
        for kind in Kind::ALL {
            cases.extend([Moment::AtRest, Moment::Running].map(|moment| Case { class, kind, moment }));
        }
    }
    for word in selection.split_terminator(',') {
        cases.retain(|case| case.to_string().split(',').any(|part| part == word));
    }
    assert!(!cases.is_empty(), "QUORATE_DAMAGE={selection} selects no case");
    let run = async |case| {
        let outcomes = Trial::run(case, false).await.inspect_err(|error| println!("{error:#}"));
        (case, outcomes.unwrap_or_else(|_| vec![Outcome::Failed]))
    };
    let outcomes: BTreeMap<_, _> =
        futures::stream::iter(cases).map(run).buffer_unordered(CASES_AT_ONCE).collect().await;
    print!("{}", outcome::table(&outcomes));
    assert!(!outcomes.values().flatten().any(|outcome| *outcome == Outcome::Failed));
    assert!(outcomes.values().flatten().any(|outcome| *outcome != Outcome::Unchanged), "no file was damaged");
    Ok(())
}

/// A quorum without a witness cannot detect that all files of a member were rolled back. So this shows that a case can fail.
#[tokio::test]
async fn the_check_finds_the_writes_that_a_rolled_back_directory_loses() {
    let case = Case { class: Class::NewestSegment, kind: Kind::RollBack, moment: Moment::AtRest };
    for _ in 0..ROLLBACKS_MAX {
        match Trial::run(case, true).await.map_err(|error| format!("{error:#}")) {
            Err(error) if error.contains(VIOLATION) => return,
            ended => println!("the history was not found wrong: {ended:?}"),
        }
    }
    panic!("no lost write was found");
}
