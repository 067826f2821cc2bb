//! Replays the witness through the sequential model, and compares every entry with the recorded responses.

use crate::history::{OpId, Outcome, Refused, Request, Response};
use crate::model::{FIRST_REVISION, Model, NEVER_COMPACTED};
use crate::operation::{History, Operation, Place, short};
use crate::violation::{Checked, Property, Violation};
use crate::witness::{Entry, Step, Witness};
use std::collections::HashMap;

/// A place in the witness: 0 is before the first entry, `n` is after entry number `n`.
pub(crate) type LogPlace = usize;
/// The report of a violation shows this many entries before and after the offending entry.
const SHOWN_AROUND: usize = 2;

#[derive(Debug)]
pub(crate) struct LogOrder<'a> {
    history: &'a History<'a>,
    entries: &'a [Entry],
    pub(crate) model: Model,
    /// The entry of each operation.
    pub(crate) places: Vec<Option<LogPlace>>,
    /// The revision at each place. It never decreases.
    revisions: Vec<i64>,
    /// The places of compactions, and the revisions that they compacted to. Both ascend.
    floors: Vec<(LogPlace, i64)>,
    /// The latest call of all entries through each place.
    called: Vec<Place>,
    no_space: bool,
    pub(crate) steps: u64,
}

impl<'a> LogOrder<'a> {
    /// Replays the whole witness, and checks every read at the revision of its response.
    pub(crate) fn replay(history: &'a History<'a>, witness: &'a Witness) -> Checked<Self> {
        let mut log = Self {
            history,
            entries: &witness.entries,
            model: Model::default(),
            places: vec![None; history.operations.len()],
            revisions: vec![FIRST_REVISION],
            floors: Vec::new(),
            called: vec![0],
            no_space: false,
            steps: 0,
        };
        let readers = log.readers();
        let mut readers = readers.as_slice();
        log.check_readers(&mut readers)?;
        let numbers: HashMap<OpId, usize> =
            history.operations.iter().enumerate().map(|(index, operation)| (operation.id, index)).collect();
        let mut last = 0;
        for (place, entry) in (1..).zip(&witness.entries) {
            if entry.index <= last {
                let text = format!("entry {} follows entry {last}", entry.index);
                return Err(log.violation(Property::Witness, [], None, place, text));
            }
            last = entry.index;
            log.take(place, entry, &numbers)?;
            log.check_readers(&mut readers)?;
        }
        if let Some(&(revision, index)) = readers.first() {
            let read = &history.operations[index];
            return Err(log.beyond_end(read.id, revision, &format!("{read} returned")));
        }
        log.check_acknowledged()?;
        Ok(log)
    }

    /// An order that a search has found and replayed. Each place is a revision of the model. `authors` has for
    /// each revision the earliest call that can have made it, and its operation if that was acknowledged.
    pub(crate) fn of_revisions(
        history: &'a History<'a>,
        model: Model,
        authors: &[(Place, Option<usize>)],
    ) -> Self {
        let (mut places, mut called) = (vec![None; history.operations.len()], vec![0]);
        for (before, &(call, operation)) in authors.iter().enumerate() {
            called.push(call.max(called[before]));
            if let Some(operation) = operation {
                places[operation] = Some(before + 1);
            }
        }
        let revisions = (model.first()..=model.revision()).collect();
        Self {
            history,
            entries: &[],
            model,
            places,
            revisions,
            floors: Vec::new(),
            called,
            no_space: false,
            steps: 0,
        }
    }

    /// The newest revision.
    pub(crate) fn last(&self) -> i64 {
        self.model.revision()
    }

    pub(crate) fn end(&self) -> LogPlace {
        self.revisions.len() - 1
    }

    /// The first place with `revision`, which must exist.
    pub(crate) fn first_place(&self, revision: i64) -> LogPlace {
        self.revisions.partition_point(|at| *at < revision)
    }

    /// The last place with `revision`.
    pub(crate) fn last_place(&self, revision: i64) -> LogPlace {
        self.first_place(revision + 1) - 1
    }

    pub(crate) fn revision_at(&self, place: LogPlace) -> i64 {
        self.revisions[place]
    }

    /// The compact revision at a place.
    pub(crate) fn floor_at(&self, place: LogPlace) -> i64 {
        let before = self.floors.partition_point(|(at, _)| *at <= place);
        before.checked_sub(1).map_or(NEVER_COMPACTED, |last| self.floors[last].1)
    }

    /// The first place at which `revision` can no longer be read.
    pub(crate) fn compacted_at(&self, revision: i64) -> Option<LogPlace> {
        self.floors.get(self.floors.partition_point(|(_, floor)| *floor <= revision)).map(|(place, _)| *place)
    }

    /// The latest call of all entries through `place`.
    pub(crate) fn called_through(&self, place: LogPlace) -> Place {
        self.called[place]
    }

    /// The entries around a place, as text.
    pub(crate) fn around(&self, place: LogPlace) -> String {
        if self.entries.is_empty() {
            return String::new();
        }
        let from = place.saturating_sub(SHOWN_AROUND + 1);
        let until = (place + SHOWN_AROUND).min(self.entries.len());
        let mut text = String::from("\n  the log around this entry:");
        for (number, entry) in self.entries.iter().enumerate().take(until).skip(from) {
            let mark = if number + 1 == place { '>' } else { ' ' };
            let what = match entry.step {
                Step::Operation(op) => {
                    let operation = self.history.operations.iter().find(|operation| operation.id == op);
                    operation.map_or_else(|| format!("operation {op}"), ToString::to_string)
                }
                Step::Expired(lease) => format!("lease {lease:x} expires"),
                Step::NoSpace(raised) => format!("NOSPACE {}", if raised { "raised" } else { "disarmed" }),
                Step::Bumped(revisions) => format!("the revision rises by {revisions}"),
            };
            text.push_str(&format!("\n  {mark} entry {}: {what}", entry.index));
        }
        text
    }

    pub(crate) fn violation(
        &self,
        property: Property,
        operations: impl Into<Vec<OpId>>,
        revision: Option<i64>,
        place: LogPlace,
        text: impl Into<String>,
    ) -> Violation {
        Violation::new(property, operations, revision, text.into() + &self.around(place))
    }

    fn wrong_response(
        &self,
        operation: &Operation<'_>,
        place: LogPlace,
        expected: &Response,
        got: &Response,
    ) -> Violation {
        let text = format!("{operation} should have returned {}", short(expected));
        let violation = self.violation(Property::Response, [operation.id], Some(got.revision()), place, text);
        Violation { keys: expected.differing_keys(got), ..violation }
    }

    /// A client has seen a revision that the log never reaches. `who_saw`: a subject and a verb.
    pub(crate) fn beyond_end(&self, op: OpId, revision: i64, who_saw: &str) -> Violation {
        let text = format!("{who_saw} revision {revision}, but the log ends at revision {}", self.last());
        self.violation(Property::Provenance, [op], Some(revision), self.end(), text)
    }

    /// Successful operations that are not in the log, by the revision of their response.
    fn readers(&self) -> Vec<(i64, usize)> {
        let operations = self.history.operations.iter().enumerate();
        let mut readers: Vec<_> = operations
            .filter(|(_, operation)| !operation.request.is_logged())
            .filter_map(|(index, operation)| Some((operation.response()?.revision(), index)))
            .collect();
        readers.sort_unstable();
        readers
    }

    /// Checks the reads at the newest revision.
    fn check_readers(&mut self, readers: &mut &[(i64, usize)]) -> Checked {
        while let Some((&(_, index), rest)) =
            readers.split_first().filter(|((revision, _), _)| *revision <= self.last())
        {
            *readers = rest;
            let operation = &self.history.operations[index];
            let response = operation.response().expect("readers have responses");
            self.steps += 1;
            let place = self.revisions.len() - 1;
            let wrong = |text| {
                self.violation(Property::Response, [operation.id], Some(response.revision()), place, text)
            };
            if response.revision() < FIRST_REVISION {
                return Err(wrong(format!("{operation} returned an impossible revision")));
            }
            // The newest state of the model must give the same response.
            match self.model.evaluate(operation.request, self.last(), NEVER_COMPACTED) {
                Ok(expected) if same(&expected.response, response, false) => {}
                Ok(expected) => {
                    return Err(self.wrong_response(operation, place, &expected.response, response));
                }
                Err(refused) => {
                    return Err(wrong(format!("{operation} should have failed: {}", short(&refused))));
                }
            }
        }
        Ok(())
    }

    fn take(&mut self, place: LogPlace, entry: &Entry, numbers: &HashMap<OpId, usize>) -> Checked {
        let mut called = self.called[place - 1];
        match entry.step {
            Step::NoSpace(raised) => self.no_space = raised,
            // An expiry has the effect of a revocation: none if the lease does not exist.
            Step::Expired(lease) => drop(self.model.apply(&Request::LeaseRevoke { lease })),
            Step::Bumped(revisions) => self.floors.push((place, self.model.bump(revisions))),
            Step::Operation(op) => {
                let Some(&index) = numbers.get(&op) else {
                    let text =
                        format!("entry {} belongs to operation {op}, which was never called", entry.index);
                    return Err(self.violation(Property::Witness, [op], None, place, text));
                };
                called = called.max(self.history.operations[index].called);
                self.execute(place, entry.index, index)?;
            }
        }
        self.called.push(called);
        self.revisions.push(self.last());
        Ok(())
    }

    fn execute(&mut self, place: LogPlace, log_index: u64, index: usize) -> Checked {
        let operation = &self.history.operations[index];
        if !operation.request.is_logged() {
            let text = format!("entry {log_index} belongs to {operation}, which only reads");
            return Err(self.violation(Property::Witness, [operation.id], None, place, text));
        }
        if let Some(before) = self.places[index].replace(place) {
            let text = format!(
                "{operation} is in the log twice, as entries {} and {log_index}",
                self.entries[before - 1].index
            );
            return Err(self.violation(Property::Provenance, [operation.id], Some(self.last()), place, text));
        }
        let is_forbidden = self.no_space && puts(operation.request);
        if let Outcome::Refused(Refused::Other(_)) = operation.outcome
            && !is_forbidden
        {
            let text = format!("{operation} was rejected without an effect, but is entry {log_index}");
            return Err(self.violation(Property::Provenance, [operation.id], Some(self.last()), place, text));
        }
        self.steps += 1;
        let (before, floor) = (self.last(), self.model.compacted());
        let result = if is_forbidden {
            Err(Refused::Other("NOSPACE".into()))
        } else {
            self.model.apply(operation.request)
        };
        let wrong = |property, revision, text: String| -> Checked {
            Err(self.violation(property, [operation.id], Some(revision), place, text))
        };
        match (&result, operation.outcome) {
            (_, Outcome::Unknown) | (Err(Refused::Other(_)), Outcome::Refused(Refused::Other(_))) => {}
            (Ok(expected), Outcome::Ok { response, .. }) => {
                if !same(expected, response, false) {
                    return Err(self.wrong_response(operation, place, expected, response));
                }
            }
            (Err(refused), Outcome::Refused(reported)) if refused == reported => {}
            (Err(Refused::Compacted), Outcome::Ok { response, .. }) => {
                let text = format!("{operation} succeeded, although everything below {floor} was compacted");
                return wrong(Property::Compaction, response.revision(), text);
            }
            (Err(refused), _) => {
                let text = format!("{operation} should have failed: {}", short(refused));
                return wrong(Property::Response, before, text);
            }
            (Ok(expected), Outcome::Refused(_)) => {
                let text = format!("{operation} should have returned {}", short(expected));
                return wrong(Property::Error, before, text);
            }
        }
        if self.model.compacted() > floor {
            self.floors.push((place, self.model.compacted()));
        }
        Ok(())
    }

    fn check_acknowledged(&self) -> Checked {
        for (operation, place) in self.history.operations.iter().zip(&self.places) {
            if place.is_none() && operation.request.is_logged() && operation.response().is_some() {
                let revision = operation.response().map(Response::revision);
                let near = revision.filter(|&near| (FIRST_REVISION..=self.last()).contains(&near));
                let near = near.map_or(self.end(), |near| self.first_place(near));
                let text = format!("{operation} was acknowledged, but is not in the log");
                return Err(self.violation(Property::Acknowledged, [operation.id], revision, near, text));
            }
        }
        Ok(())
    }

    /// The last place at which everything that a response needs can still be read. `None`: it was never
    /// readable.
    pub(crate) fn last_uncompacted(&self, request: &Request, response: &Response) -> Option<LogPlace> {
        let compacted = oldest_read(request, response).and_then(|oldest| self.compacted_at(oldest));
        compacted.map_or(Some(self.end()), |compacted| compacted.checked_sub(1))
    }
}

/// Whether the request needs space in any branch.
fn puts(request: &Request) -> bool {
    request.parts().iter().any(|part| matches!(part, Request::Put(_) | Request::LeaseGrant { .. }))
}

/// The oldest past revision that a successful operation read, if any.
pub(crate) fn oldest_read(request: &Request, response: &Response) -> Option<i64> {
    let revision =
        |(part, _): (&Request, _)| if let Request::Range(range) = part { range.revision } else { 0 };
    request.executed(response).into_iter().map(revision).filter(|revision| *revision > 0).min()
}

/// Compares two responses, except for the revision of a nested txn.
pub(crate) fn same(expected: &Response, got: &Response, nested: bool) -> bool {
    match (expected, got) {
        (
            Response::Txn { revision: expected_revision, succeeded: expected_success, responses: expected },
            Response::Txn { revision, succeeded, responses },
        ) => {
            (nested || expected_revision == revision)
                && expected_success == succeeded
                && expected.len() == responses.len()
                && expected.iter().zip(responses).all(|(expected, got)| same(expected, got, true))
        }
        _ => expected == got,
    }
}
