//! Compares the order of the log with real time, in one pass over the records.
//!
//! Operations in the log have a fixed place. Every other operation gets the earliest possible place: one
//! where its response was true, and not before any operation that had returned when it was called. The
//! earliest place leaves the most room for later operations, so if this placement fails, every other one
//! fails, too.

use crate::history::{ClientId, OpId, Outcome, Refused, Request, Response};
use crate::log_order::{LogOrder, LogPlace};
use crate::operation::{History, Operation, Place};
use crate::violation::{Checked, Property, Violation};
use std::collections::HashMap;
use std::fmt;

/// Checks the placement. Returns the number of steps.
pub(crate) fn check(history: &History<'_>, log: &LogOrder<'_>) -> Checked<u64> {
    let mut placement = Placement {
        history,
        log,
        bound: Bound::default(),
        at_call: vec![Bound::default(); history.operations.len()],
        sessions: HashMap::new(),
        session_at_call: HashMap::new(),
        steps: 0,
    };
    placement.check_watches()?;
    placement.run()?;
    Ok(placement.steps)
}

/// The earliest place for further operations, and the operation that requires it.
#[derive(Clone, Copy, Default)]
struct Bound {
    place: LogPlace,
    by: Option<usize>,
}

impl Bound {
    fn raise(&mut self, place: LogPlace, by: usize) {
        if place > self.place {
            *self = Self { place, by: Some(by) };
        }
    }
}

struct Placement<'a> {
    history: &'a History<'a>,
    log: &'a LogOrder<'a>,
    /// The bound that follows from all operations that have returned so far.
    bound: Bound,
    at_call: Vec<Bound>,
    /// For each connected client, when it connected and the newest state that it has seen since.
    sessions: HashMap<ClientId, (Place, Bound)>,
    session_at_call: HashMap<usize, (Place, Bound)>,
    steps: u64,
}

impl Placement<'_> {
    /// No watch may deliver a revision before all operations that led to it were called.
    fn check_watches(&mut self) -> Checked {
        for watch in &self.history.watches {
            let name = format!("watch {}", watch.id);
            for (moment, revision) in watch.sightings() {
                self.steps += 1;
                if revision > self.log.last() {
                    return Err(self.log.beyond_end(watch.id, revision, &format!("{name} delivered")));
                }
                if revision > 0 {
                    self.check_called(self.log.first_place(revision), moment, watch.id, &name)?;
                }
            }
        }
        Ok(())
    }

    fn run(&mut self) -> Checked {
        let mut attached = self.history.attached.iter().peekable();
        for moment in 0..self.history.moments.len() {
            self.steps += 1;
            if let Some((_, client)) = attached.next_if(|(at, _)| *at == moment) {
                self.sessions.insert(*client, (moment, Bound::default()));
            }
            let Some(index) = self.history.moments[moment] else { continue };
            if self.history.operations[index].called == moment {
                self.on_call(index)?;
            } else {
                self.on_return(index)?;
            }
        }
        Ok(())
    }

    fn on_call(&mut self, index: usize) -> Checked {
        let operation = &self.history.operations[index];
        self.at_call[index] = self.bound;
        if let Some(session) = self.sessions.get(&operation.client) {
            self.session_at_call.insert(index, *session);
        }
        match self.log.places[index] {
            Some(place) if place <= self.bound.place => Err(self.too_early(operation, place, self.bound)),
            _ => Ok(()),
        }
    }

    fn on_return(&mut self, index: usize) -> Checked {
        let operation = &self.history.operations[index];
        let session = self.session_at_call.remove(&index);
        let may_be_stale = operation.request.is_serializable();
        let earliest = match session {
            Some((_, shown)) if may_be_stale => shown,
            None if may_be_stale => Bound::default(),
            _ => self.at_call[index],
        };
        let place = match (self.log.places[index], operation.outcome) {
            (Some(place), _) => place,
            (None, Outcome::Ok { response, .. }) => self.place_read(operation, response, earliest)?,
            (None, Outcome::Refused(refused)) => match self.place_error(operation, refused, earliest)? {
                Some(place) => place,
                None => return Ok(()),
            },
            (None, Outcome::Unknown) => unreachable!("an unknown outcome has no return"),
        };
        if !may_be_stale {
            self.bound.raise(place, index);
        }
        if operation.response().is_some() || may_be_stale {
            self.show(operation.client, session, place, index);
        }
        Ok(())
    }

    /// Records that the member has shown its client the state at `place`.
    fn show(&mut self, client: ClientId, session: Option<(Place, Bound)>, place: LogPlace, index: usize) {
        let Some((since, _)) = session else { return };
        if let Some((_, shown)) = self.sessions.get_mut(&client).filter(|(attached, _)| *attached == since) {
            shown.raise(place, index);
        }
    }

    /// The earliest place for a read. Its values have already been compared.
    fn place_read(
        &self,
        operation: &Operation<'_>,
        response: &Response,
        earliest: Bound,
    ) -> Checked<LogPlace> {
        let revision = response.revision();
        let (first, last) = (self.log.first_place(revision), self.log.last_place(revision));
        let compacted = |ids: Vec<OpId>, place: LogPlace, text: String| {
            self.log.violation(Property::Compaction, ids, Some(revision), place, text)
        };
        let uncompacted = self.log.last_uncompacted(operation.request, response);
        let Some(uncompacted) = uncompacted.filter(|&uncompacted| first <= uncompacted) else {
            let text = format!(
                "{operation} succeeded, although its data was compacted before revision {revision} was made"
            );
            return Err(compacted(vec![operation.id], first, text));
        };
        self.check_called(first, operation.returned, operation.id, operation)?;
        let place = first.max(earliest.place);
        if place > last {
            return Err(self.too_early(operation, last, earliest));
        }
        if place > uncompacted {
            let (ids, by) = self.history.name(operation, earliest.by);
            let text = format!(
                "{operation} succeeded, although its data had been compacted before the call: {by} had \
                 returned"
            );
            return Err(compacted(ids, place, text));
        }
        Ok(place)
    }

    /// The earliest place at which the error was true; `None` if the error does not depend on the state.
    fn place_error(
        &mut self,
        operation: &Operation<'_>,
        refused: &Refused,
        earliest: Bound,
    ) -> Checked<Option<LogPlace>> {
        let found = match (refused, operation.request) {
            (Refused::Other(_), _) => return Ok(None),
            (Refused::FutureRevision, Request::Range(range)) => {
                Some(earliest.place).filter(|&place| self.log.revision_at(place) < range.revision)
            }
            (Refused::Compacted, Request::Range(range)) if range.revision > 0 => {
                self.log.compacted_at(range.revision).map(|place| place.max(earliest.place))
            }
            _ => self.find_error(operation, refused, earliest.place),
        };
        if found.is_some_and(|place| self.log.called_through(place) < operation.returned) {
            return Ok(found);
        }
        let (ids, by) = self.history.name(operation, earliest.by);
        let text = format!("the error of {operation} was never true during the call, which began after {by}");
        let revision = self.log.revision_at(earliest.place);
        Err(self.log.violation(Property::Error, ids, Some(revision), earliest.place, text))
    }

    /// Tries all places that the operation can have reached.
    fn find_error(
        &mut self,
        operation: &Operation<'_>,
        refused: &Refused,
        from: LogPlace,
    ) -> Option<LogPlace> {
        let model = &self.log.model;
        for place in from..=self.log.end() {
            if self.log.called_through(place) >= operation.returned {
                return None;
            }
            self.steps += 1;
            let evaluation =
                model.evaluate(operation.request, self.log.revision_at(place), self.log.floor_at(place));
            if evaluation.as_ref() == Err(refused) {
                return Some(place);
            }
        }
        None
    }

    /// A client has seen the state at `place` at the time `moment`. Checks that all operations in the log
    /// through `place` were called before that time.
    fn check_called(&self, place: LogPlace, moment: Place, id: OpId, subject: &dyn fmt::Display) -> Checked {
        if self.log.called_through(place) < moment {
            return Ok(());
        }
        let early = self.history.moments[self.log.called_through(place)]
            .map(|index| &self.history.operations[index])
            .expect("it was called");
        let revision = self.log.revision_at(place);
        let text = format!(
            "{subject} returned revision {revision}, which comes after {early}, but that operation was \
             called only later"
        );
        Err(self.log.violation(Property::Causality, [id, early.id], Some(revision), place, text))
    }

    /// Builds the violation for an operation that is ordered too early: its place is not after that of an
    /// operation which had already returned when this one was called.
    fn too_early(&self, operation: &Operation<'_>, place: LogPlace, bound: Bound) -> Violation {
        let (ids, by) = self.history.name(operation, bound.by);
        let (revision, over) = (self.log.revision_at(place), self.log.revision_at(bound.place));
        let (property, when) = if operation.request.is_serializable() {
            (Property::Session, "the same client had already seen on the same member")
        } else {
            (Property::RealTime, "before the call another operation had already returned")
        };
        let text =
            format!("{operation} took effect at revision {revision}, but {when} revision {over}: {by}");
        self.log.violation(property, ids, Some(revision), place, text)
    }
}
