//! The report of a run: the broken property, the facts that contradict it, and the events that led there.
//!
//! A check names its subjects with `about!`, which works like `format!`. Its text states what broke, and the earlier
//! fact that this contradicts, without `Debug` output: `recording::words` puts values into words, and keys into quoted
//! text with escapes. The report follows a key that the first line mentions with `words::key`.

mod causes;
mod mentions;
mod page;
mod selection;
mod terminal;
mod timeline;
mod trail;

use crate::checks::history::check_history;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::verdict::Violation;
use crate::faults::schedule::Schedule;
use crate::recording::trace::SharedTraceLog;
use crate::recording::{Note, Recording, words};
use crate::run::run;
use crate::run::simulation::Outcomes;
use crate::setting::parameters::Parameters;
use quorate_core::member::Retention;
use selection::Selection;
use std::sync::{Arc, PoisonError};

/// Longer texts of events are cut. The facts are never cut.
const LETTERS_MAX: usize = 240;

#[derive(Debug)]
pub struct Report {
    /// One sentence: the broken property, or that none was broken.
    title: String,
    /// The rule that holds in a correct cluster.
    property: String,
    /// The words of the check that failed.
    verdict: String,
    /// The size and the settings of the cluster.
    setting: String,
    /// The time of the violation, or the end of a run without one.
    pub moment: Nanos,
    checker: Option<Checker>,
    recording: Recording,
    selection: Selection,
    /// The command that repeats the run. It names a planted mutant, so it is always shown last.
    command: String,
}

impl Report {
    /// Runs the schedule again, and records it. `expected`: the outcome of the run without a recording.
    pub fn of(schedule: &Schedule, ignored: Option<Checker>, expected: &Outcomes, command: String) -> Self {
        let (outcomes, recording) = record(schedule, ignored);
        let violation = outcomes.violation.as_ref();
        let (title, property, mut verdict) = match violation {
            Some(Violation { checker, text, .. }) => {
                let (broken, rule) = checker.property();
                (broken.into(), rule.into(), cut_details(&text.words))
            }
            None => passed(&outcomes),
        };
        let checker = violation.map(|violation| violation.checker);
        let selection =
            violation.map_or_else(|| Selection::of_passed(&recording), |of| Selection::of(&recording, of));
        if let (Some(Checker::Assertion | Checker::Health), Some(turn)) = (checker, &recording.turn) {
            verdict += &format!("\n{turn}");
        }
        if (outcomes.hash, &outcomes.violation) != (expected.hash, &expected.violation) {
            let first = expected.violation.as_ref().map_or("no violation", |of| &of.text.words);
            verdict += &format!("\nThe run was not repeatable. Please report this. At first it had: {first}");
        }
        let (moment, setting) = (selection.moment, setting(schedule));
        Self { title, property, verdict, setting, moment, checker, recording, selection, command }
    }

    /// The last events of the run.
    pub fn last_notes(&self, count: usize) -> &[Note] {
        &self.recording.notes[self.recording.notes.len().saturating_sub(count)..]
    }

    fn notes<'a>(&'a self, places: impl IntoIterator<Item = &'a usize>) -> impl Iterator<Item = &'a Note> {
        places.into_iter().map(|place| &self.recording.notes[*place])
    }

    fn heading_of_verdict(&self) -> String {
        match self.checker {
            Some(checker) => format!("At {}, the check {checker} found", words::seconds(self.moment)),
            None => "The checks found".into(),
        }
    }

    fn heading_of_faults(&self) -> String {
        let accused = words::list(&self.selection.accused);
        format!("The latest faults and crashes of {}", accused.trim_matches(['[', ']']))
    }

    const fn heading_of_events(&self) -> &'static str {
        if self.checker.is_some() { "How it came about" } else { "Faults, crashes and leaders" }
    }
}

/// Runs a schedule. Returns the recording of the world that has the violation, or else of the first world.
fn record(schedule: &Schedule, ignored: Option<Checker>) -> (Outcomes, Recording) {
    let log = SharedTraceLog::default();
    let outcomes = run(schedule, ignored, Some(Arc::clone(&log)));
    let mut worlds =
        std::mem::take(&mut log.lock().unwrap_or_else(PoisonError::into_inner).worlds).into_iter();
    let mut recording = worlds.next().unwrap_or_default();
    // The history of the first world is checked only after the second world has run.
    let is_of_first = |violation: &Violation| {
        check_history(&outcomes.recorded, ignored).is_some_and(|(_, text)| text == violation.text)
    };
    if let (Some(second), Some(violation)) = (worlds.next(), &outcomes.violation)
        && !is_of_first(violation)
    {
        recording.continue_with(second);
    }
    (outcomes, recording)
}

/// Cuts the indented lines of a verdict, such as those about the log around a contradiction.
fn cut_details(verdict: &str) -> String {
    let line =
        |line: &str| words::shorten(line, if line.starts_with(' ') { LETTERS_MAX } else { usize::MAX });
    verdict.lines().map(line).collect::<Vec<_>>().join("\n")
}

/// The title, the property and the verdict of a run without a violation.
fn passed(outcomes: &Outcomes) -> (String, String, String) {
    let Outcomes { operations, elections, .. } = outcomes;
    let counts = format!("no violation in {operations} operations and {elections} elections");
    let property = "The invariants hold after every step, and every response fits the committed log.".into();
    ("No property was broken".into(), property, counts)
}

fn setting(schedule: &Schedule) -> String {
    let Parameters { heartbeat, election, member, .. } = schedule.parameters();
    let quota = member.quota_bytes.map_or_else(String::new, |bytes| format!(", quota {bytes} bytes"));
    let retention = match member.retention {
        Retention::All => "no auto-compaction".into(),
        Retention::Time(time) => format!("retention {} ms", time.as_millis()),
        Retention::Revisions { count, .. } => format!("retention {count} revisions"),
    };
    format!(
        "Seed {}: {} members, heartbeat {} ms, election timeout {} ms, {retention}{quota}",
        schedule.seed,
        schedule.members,
        heartbeat / MILLISECOND,
        election / MILLISECOND,
    )
}

#[cfg(test)]
mod tests;
