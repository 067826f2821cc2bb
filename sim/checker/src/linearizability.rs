//! A complete check of linearizability by the order of revisions.
//!
//! The store itself reports an order. A response with revision `r` gives its operation the rank `2r` if the
//! operation changed something, and `2r + 1` if not. Operations of equal rank only read, so their order does
//! not matter, except for compactions. Therefore the history is linearizable exactly if every revision has
//! one writer, real time agrees with the ranks, and the sequential model gives the recorded responses when it
//! executes the operations in this order. A response with a wrong revision fails the last condition.
//!
//! Compactions change no revision, but have an order of their own: the revision that they compact to, which
//! only grows. This order, the ranks and real time are compared in pairs. That is enough: since compactions
//! are totally ordered, every longer cycle contains a cycle of two.
//!
//! Operations with unknown outcome may have made the revisions that no response has. The values and watch
//! events that clients saw at such a revision usually show which operation wrote it. If several operations
//! fit, a depth-first search tries them. When an attempt cannot continue (a *dead end*), the search undoes
//! the last choice that could have changed one of the keys on which the failure depends (its *conflict
//! keys*). This may skip a choice that would have helped indirectly, so before the checker rejects a history,
//! it repeats the search and undoes every choice in turn.

use crate::budget::Meter;
use crate::dead_end::{self, DeadEnd};
use crate::evidence::Evidence;
use crate::history::{Keys, Request, Response};
use crate::model::{Change, FIRST_REVISION, Model, NEVER_COMPACTED};
use crate::operation::{History, NEVER, OpOutcome, Operation, Place, short};
use crate::real_time;
use crate::verdict::{Failure, Undecided};
use crate::violation::{Checked, Property, Violation};
use crate::witness::Witness;

/// An error may be explained by a state that no response shows. The check tries at most this many revisions
/// after the newest one in any response.
const UNSEEN_TAIL_MAX: usize = 8;

/// The order that the check has found.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) model: Model,
    /// The operation that made each revision, from the second one on.
    pub(crate) writers: Vec<usize>,
}

type Step<T = ()> = Result<T, DeadEnd>;

/// `finish` checks everything else that depends on the order. If it fails and other orders are possible, the
/// next one is tried.
pub(crate) fn check(
    history: &History<'_>,
    witness: Option<&Witness>,
    meter: &mut Meter,
    mut finish: impl FnMut(&Order) -> Checked,
) -> Result<Order, Failure> {
    let mut ranks = Ranks::new(history)?;
    let mut first = None;
    // An error may depend on a state that no response has: one after writes with unknown outcome.
    for _ in 0..=UNSEEN_TAIL_MAX {
        let mut finish_order = |order: &Order| {
            check_causality(history, &ranks, order)?;
            check_log_order(history, order)?;
            real_time::check(history, order)?;
            finish(order)
        };
        let mut evidence = Evidence::new(history, ranks.writers.iter().map(Option::is_none).collect());
        if let Some(witness) = witness {
            evidence.narrow(witness, ranks.last)?;
        }
        let mut replay = Replay::new(history, &ranks, &evidence, Search::Jumping);
        let mut found = replay.run(meter, &mut finish_order);
        if matches!(found, Err(Failure::Broken(_))) && !replay.complete {
            replay = Replay::new(history, &ranks, &evidence, Search::Exhaustive);
            found = replay.run(meter, &mut finish_order);
        }
        match found {
            Err(Failure::Broken(violation)) if first.is_none() && violation.property == Property::Error => {
                first = Some(violation)
            }
            Err(Failure::Broken(_)) if first.is_some() => {}
            done => return done.map(|()| replay.order),
        }
        ranks.extend();
    }
    Err(Failure::Broken(first.expect("only errors repeat the loop")))
}

/// The index of a revision in arrays that begin with the second revision, which the first write makes.
pub(crate) fn slot(revision: i64) -> usize {
    usize::try_from(revision - FIRST_REVISION - 1).expect("a written revision")
}

/// The oldest past revision that a successful operation read, if any.
pub(crate) fn oldest_read(request: &Request, response: &Response) -> Option<i64> {
    match (request, response) {
        (Request::Range(range), _) => Some(range.revision).filter(|&revision| revision > 0),
        (Request::Txn(txn), Response::Txn { succeeded, responses, .. }) => {
            let branch = if *succeeded { &txn.success } else { &txn.failure };
            branch
                .iter()
                .zip(responses)
                .filter_map(|(request, response)| oldest_read(request, response))
                .min()
        }
        _ => None,
    }
}

/// The revisions that responses report.
struct Ranks {
    /// The acknowledged writer of each revision.
    writers: Vec<Option<usize>>,
    /// Acknowledged operations that changed nothing, by revision.
    readers: Vec<(i64, usize)>,
    /// When each revision, or a later one, was first seen by a client.
    seen: Vec<Place>,
    last: i64,
}

impl Ranks {
    fn new(history: &History<'_>) -> Checked<Self> {
        let mut last = FIRST_REVISION;
        let mut writers_max = 0;
        let mut sightings = Vec::new();
        for operation in &history.operations {
            writers_max += i64::from(operation.claims_change() || operation.is_unknown());
            let Some(response) = operation.response() else { continue };
            let revision = response.revision();
            let least = FIRST_REVISION + i64::from(operation.claims_change());
            if revision < least {
                let text = format!(
                    "the response to operation {} has the impossible revision {revision}: {}",
                    operation.id,
                    short(response)
                );
                return Err(Violation::new(Property::Response, [operation.id], Some(revision), text));
            }
            sightings.push((revision, operation.returned, operation.id));
        }
        for watch in &history.watches {
            sightings.extend(watch.sightings().map(|(place, revision)| (revision, place, watch.id)));
        }
        for &(revision, _, id) in &sightings {
            if revision - FIRST_REVISION > writers_max {
                let text = format!(
                    "operation {id} returned revision {revision}, but at most {writers_max} operations can \
                     have made a revision"
                );
                return Err(Violation::new(Property::Provenance, [id], Some(revision), text));
            }
            last = last.max(revision);
        }
        let mut seen = vec![NEVER; slot(last + 1)];
        for (revision, place, _) in sightings {
            if revision > FIRST_REVISION {
                let first = &mut seen[slot(revision)];
                *first = place.min(*first);
            }
        }
        for revision in (0..seen.len().saturating_sub(1)).rev() {
            seen[revision] = seen[revision].min(seen[revision + 1]);
        }
        let mut ranks = Self { writers: vec![None; seen.len()], readers: Vec::new(), seen, last };
        ranks.sort(&history.operations)?;
        Ok(ranks)
    }

    /// Adds a revision that no client has seen.
    fn extend(&mut self) {
        self.last += 1;
        self.writers.push(None);
        self.seen.push(NEVER);
    }

    fn sort(&mut self, operations: &[Operation<'_>]) -> Checked {
        for (index, operation) in operations.iter().enumerate() {
            let Some(response) = operation.response() else { continue };
            let revision = response.revision();
            if !operation.claims_change() {
                self.readers.push((revision, index));
            } else if let Some(other) = self.writers[slot(revision)].replace(index) {
                let (a, b) = (&operations[other], operation);
                let text = format!("{b} and {a} both report that they made revision {revision}");
                return Err(Violation::new(Property::UniqueRevision, [b.id, a.id], Some(revision), text));
            }
        }
        self.readers.sort_unstable();
        Ok(())
    }
}

/// Executes the operations on the model in order of ranks.
struct Replay<'a> {
    history: &'a History<'a>,
    ranks: &'a Ranks,
    evidence: &'a Evidence<'a>,
    order: Order,
    /// Operations with unknown outcome that have been chosen for a revision.
    used: Vec<bool>,
    next_reader: usize,
    /// The highest compaction of a lower rank, and its operation.
    floor: (i64, Option<usize>),
    /// The value of `floor` before each revision.
    floors: Vec<(i64, Option<usize>)>,
    choices: Vec<Choice>,
    search: Search,
    /// No choice was skipped that might have helped.
    complete: bool,
    /// The violation at the end of the longest attempt.
    worst: Option<(i64, Violation)>,
}

/// Which choices a dead end undoes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Search {
    /// The last choice that could have changed a conflict key.
    Jumping,
    /// The last choice, whichever keys it changed.
    Exhaustive,
}

/// A revision with several possible writers.
struct Choice {
    revision: i64,
    next_reader: usize,
    left: Vec<usize>,
    /// The conflict keys of the writers that were tried.
    conflict_keys: Vec<Keys>,
}

impl<'a> Replay<'a> {
    fn new(history: &'a History<'a>, ranks: &'a Ranks, evidence: &'a Evidence<'a>, search: Search) -> Self {
        Self {
            history,
            ranks,
            evidence,
            order: Order { model: Model::default(), writers: Vec::with_capacity(ranks.writers.len()) },
            used: vec![false; history.operations.len()],
            next_reader: 0,
            floor: (NEVER_COMPACTED, None),
            floors: Vec::new(),
            choices: Vec::new(),
            search,
            complete: true,
            worst: None,
        }
    }

    fn run(&mut self, meter: &mut Meter, finish: &mut dyn FnMut(&Order) -> Checked) -> Result<(), Failure> {
        self.check_readers(meter).map_err(|dead_end| dead_end.violation)?;
        loop {
            let done = self.order.model.revision() == self.ranks.last;
            if done {
                meter.spend(self.history.length as u64);
            }
            match if done { finish(&self.order).map_err(DeadEnd::anywhere) } else { self.advance(meter) } {
                Ok(()) if done => return Ok(()),
                Ok(()) => {}
                Err(dead_end) => self.backtrack(meter, dead_end)?,
            }
        }
    }

    fn advance(&mut self, meter: &mut Meter) -> Step {
        let revision = self.order.model.revision() + 1;
        let mut candidates = match self.ranks.writers[slot(revision)] {
            Some(writer) => vec![writer],
            None => {
                let seen = self.ranks.seen[slot(revision)];
                let mut found = self.evidence.candidates(
                    &self.order.model,
                    self.floor.0,
                    seen,
                    |index| self.used[index],
                    meter,
                );
                self.prefer(&mut found);
                found
            }
        };
        let Some(writer) = candidates.pop() else { return Err(self.no_writer(revision)) };
        if !candidates.is_empty() {
            self.choices.push(Choice {
                revision,
                next_reader: self.next_reader,
                left: candidates,
                conflict_keys: Vec::new(),
            });
        }
        self.write(meter, writer)
    }

    /// Sorts the most likely candidate last: most writes take effect in the order of their calls, and soon.
    fn prefer(&self, candidates: &mut [usize]) {
        let operations = &self.history.operations;
        let before = self.order.writers.last().map_or(0, |&writer| operations[writer].called);
        let later = candidates.partition_point(|&index| operations[index].called < before);
        candidates[later..].reverse();
    }

    /// Undoes the last choice with untried candidates, and tries the next one.
    fn backtrack(&mut self, meter: &mut Meter, mut dead_end: DeadEnd) -> Result<(), Failure> {
        loop {
            let DeadEnd { violation, conflict_keys } = dead_end;
            let reached = self.order.model.revision();
            if self.worst.as_ref().is_none_or(|(worst, _)| *worst < reached) {
                self.worst = Some((reached, violation));
            }
            let Some((writer, revision, next_reader)) = self.undo_choice(conflict_keys) else {
                return Err(Failure::Broken(self.worst.take().expect("just set").1));
            };
            self.undo_to(revision - 1, next_reader);
            if meter.is_exhausted() {
                let (_, nearest) = self.worst.take().expect("just set");
                return Err(Failure::Undecided(Undecided { steps: meter.steps(), nearest }));
            }
            match self.write(meter, writer) {
                Ok(()) => return Ok(()),
                Err(next) => dead_end = next,
            }
        }
    }

    /// The next candidate for the last choice that could change one of the conflict keys. Later choices are
    /// dropped.
    fn undo_choice(&mut self, mut conflict_keys: Vec<Keys>) -> Option<(usize, i64, usize)> {
        while let Some(choice) = self.choices.last_mut() {
            let matters = |&writer: &usize| {
                dead_end::could_change(self.history.operations[writer].request, &conflict_keys)
            };
            let chosen = self.order.writers.get(slot(choice.revision));
            if self.search == Search::Exhaustive || chosen.into_iter().chain(&choice.left).any(matters) {
                dead_end::add(&mut choice.conflict_keys, &conflict_keys);
                if let Some(writer) = choice.left.pop() {
                    return Some((writer, choice.revision, choice.next_reader));
                }
                conflict_keys = std::mem::take(&mut choice.conflict_keys);
            } else {
                self.complete &= choice.left.is_empty();
            }
            self.choices.pop();
        }
        None
    }

    fn undo_to(&mut self, revision: i64, next_reader: usize) {
        self.order.model.undo_to(revision);
        let kept = slot(revision + 1);
        for writer in self.order.writers.drain(kept..) {
            self.used[writer] = false;
        }
        self.floor = self.floors.get(kept).copied().unwrap_or(self.floor);
        self.floors.truncate(kept);
        self.next_reader = next_reader;
    }

    /// Makes the next revision with `writer`, and checks all responses that report this revision.
    fn write(&mut self, meter: &mut Meter, writer: usize) -> Step {
        meter.spend(1);
        let at = self.order.model.revision();
        let operation = &self.history.operations[writer];
        let changes = match operation.outcome {
            OpOutcome::Ok { response, .. } => self.check_response(operation, response)?,
            _ => match self.order.model.evaluate(operation.request, at, NEVER_COMPACTED) {
                Ok(evaluation) => evaluation.changes,
                Err(_) => unreachable!("candidates were evaluated"),
            },
        };
        self.order.model.commit(changes);
        self.order.writers.push(writer);
        self.used[writer] = true;
        self.floors.push(self.floor);
        self.check_readers(meter)
    }

    fn check_readers(&mut self, meter: &mut Meter) -> Step {
        let at = self.order.model.revision();
        let mut floor = self.floor;
        while let Some(&(_, index)) =
            self.ranks.readers.get(self.next_reader).filter(|(revision, _)| *revision == at)
        {
            self.next_reader += 1;
            meter.spend(1);
            let operation = &self.history.operations[index];
            self.check_response(
                operation,
                operation.response().expect("only successful operations have a rank"),
            )?;
            if let Request::Compact { revision } = *operation.request {
                if revision <= self.floor.0 {
                    return Err(DeadEnd::anywhere(self.compacted_before(operation, self.floor)));
                }
                if floor.0 < revision {
                    floor = (revision, Some(index));
                }
            }
        }
        self.floor = floor;
        Ok(())
    }

    /// Compares a response with that of the model. Returns the changes of the operation.
    fn check_response(&self, operation: &Operation<'_>, response: &Response) -> Step<Vec<Change>> {
        let dead_end = |violation| DeadEnd::of(violation, [operation.request]);
        let wrong = |text| {
            dead_end(Violation::new(Property::Response, [operation.id], Some(response.revision()), text))
        };
        let changes = reproduce(&self.order.model, operation, response).map_err(wrong)?;
        if oldest_read(operation.request, response).is_some_and(|oldest| oldest < self.floor.0) {
            return Err(dead_end(self.compacted_before(operation, self.floor)));
        }
        Ok(changes)
    }

    fn compacted_before(&self, operation: &Operation<'_>, (floor, by): (i64, Option<usize>)) -> Violation {
        let (ids, cause) = self.history.name(operation, by);
        let text = format!(
            "{operation} succeeded, although {cause}, of an older revision, had compacted everything below \
             {floor}"
        );
        Violation::new(Property::Compaction, ids, operation.response().map(Response::revision), text)
    }

    fn no_writer(&self, revision: i64) -> DeadEnd {
        let mut text = format!(
            "revision {revision} exists, but no operation made it: no acknowledged one, and none with \
             unknown outcome fits"
        );
        let mut ids = Vec::new();
        // Describing a violation reads the whole history. This is too slow for every dead end, so only the
        // longest attempt gets a description.
        if self.worst.as_ref().is_none_or(|(worst, _)| *worst < revision - 1) {
            let (pointed_at, seen) = self.evidence.describe(revision, &self.used);
            ids = pointed_at;
            text.push_str(&seen);
        }
        let violation = Violation::new(Property::Provenance, ids, Some(revision), text);
        match self.evidence.pointed_at(revision) {
            Some(writers) => {
                DeadEnd::of(violation, writers.iter().map(|&writer| self.history.operations[writer].request))
            }
            None => DeadEnd::anywhere(violation),
        }
    }
}

/// The changes of an operation, if the newest state of the model gives the same response.
pub(crate) fn reproduce(
    model: &Model,
    operation: &Operation<'_>,
    response: &Response,
) -> Result<Vec<Change>, String> {
    match model.evaluate(operation.request, model.revision(), NEVER_COMPACTED) {
        Ok(evaluation) if same(&evaluation.response, response, false) => Ok(evaluation.changes),
        Ok(evaluation) => Err(format!("{operation} should have returned {}", short(&evaluation.response))),
        Err(refused) => Err(format!("{operation} should have failed: {}", short(&refused))),
    }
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

/// No revision was seen before its writer was called.
fn check_causality(history: &History<'_>, ranks: &Ranks, order: &Order) -> Checked {
    for ((&writer, &seen), revision) in order.writers.iter().zip(&ranks.seen).zip(FIRST_REVISION + 1..) {
        let operation = &history.operations[writer];
        if seen <= operation.called {
            let text = format!(
                "{operation} made revision {revision}, but this revision or a later one was seen before the \
                 call (record {seen})"
            );
            return Err(Violation::new(Property::Causality, [operation.id], Some(revision), text));
        }
    }
    Ok(())
}

/// If the recorder knows log indexes, later revisions must come from later entries.
fn check_log_order(history: &History<'_>, order: &Order) -> Checked {
    let mut before: Option<(u64, &Operation<'_>)> = None;
    for (&writer, revision) in order.writers.iter().zip(FIRST_REVISION + 1..) {
        let operation = &history.operations[writer];
        let OpOutcome::Ok { log_index: Some(index), .. } = operation.outcome else { continue };
        if let Some((_, earlier)) = before.filter(|(earlier, _)| *earlier >= index) {
            let text = format!(
                "{operation} made revision {revision} from log entry {index}, but {earlier} made an older \
                 revision from the same or a later entry"
            );
            return Err(Violation::new(Property::LogOrder, [operation.id, earlier.id], Some(revision), text));
        }
        before = Some((index, operation));
    }
    Ok(())
}
