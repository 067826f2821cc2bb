//! Follows the keys, the leases and the watch stream of a violation through a run.
//!
//! The walk of [`super::causes`] prefers rare events of members, so it would drop the routine write or
//! keepalive that a response contradicts. The trail has a fixed share for each sort of these events.
//!
//! | subject | facts |
//! |---|---|
//! | key or v2 node | the last entries that wrote it, before the violation and before the wrong revision. Deletes of ranges and the end of its lease count |
//! | lease | its grant, its last keepalives and calls, its last checkpoints, revocation or expiry, and the last change of the leader |
//! | watch | its creation, its last responses, the first response that reached the wrong revision, and the last event of another watch on its stream |
//!
//! Of a range, the report follows the keys that differ from the model, or else the whole range. A write with an
//! unknown outcome counts for every key that it names.

use crate::engine::checker::Checker;
use crate::engine::subject::Subject;
use crate::engine::verdict::Violation;
use crate::recording::{Kind, Note, Recording};
use quorate_checker::history::OpId;
use quorate_core::types::LeaseId;
use std::collections::BTreeSet;
use std::ops::Range;

/// The number of facts of each sort. As many older notes are listed among the events.
const WRITES_MAX: usize = 2;
const DELIVERIES_MAX: usize = 3;
const RENEWALS_MAX: usize = 2;
/// Checkpoints, revocations and expiries.
const LEASE_ENTRIES_MAX: usize = 2;

/// Places in [`Recording::notes`].
#[derive(Debug)]
pub(super) struct Trail<'a> {
    recording: &'a Recording,
    /// The notes up to the violation.
    notes: &'a [Note],
    pub(super) facts: BTreeSet<usize>,
    pub(super) events: BTreeSet<usize>,
}

/// Whether a trail follows this subject if a violation names it.
pub(super) const fn is_followed(subject: &Subject) -> bool {
    subject.is_key() || matches!(subject, Subject::Lease(_))
}

impl<'a> Trail<'a> {
    pub(super) fn of(
        recording: &'a Recording,
        notes: &'a [Note],
        violation: &Violation,
        named: &BTreeSet<Subject>,
    ) -> Self {
        let mut trail = Self { recording, notes, facts: BTreeSet::new(), events: BTreeSet::new() };
        let op = wrong_operation(violation);
        let call = op.and_then(|op| recording.calls.get(&op)).cloned().unwrap_or_default();
        // A check that names the wrong key is more exact than the request, which may cover all keys.
        let is_exact = named.iter().any(is_followed);
        let requested = call.causes.iter().chain(&call.subjects).filter(|of| !(is_exact && is_followed(of)));
        let subjects: BTreeSet<&Subject> = named.iter().chain(requested).collect();
        trail.follow_keys(&subjects);
        for subject in &subjects {
            if let Subject::Lease(lease) = subject {
                trail.follow_lease(*lease);
            }
        }
        named.iter().filter(|of| is_followed(of)).for_each(|subject| trail.follow_calls(subject));
        if let Some(op) = op {
            trail.follow_operation(op, &subjects);
        }
        trail
    }

    /// The last writes before the violation, and before each of its revisions: a watch or a read may lag.
    fn follow_keys(&mut self, subjects: &BTreeSet<&Subject>) {
        let (recording, notes) = (self.recording, self.notes);
        let is_write = |note: &Note| subjects.iter().any(|of| of.is_key() && changes(recording, note, of));
        let revisions = subjects.iter().filter(|of| matches!(of, Subject::Revisions(..)));
        let applied = revisions.filter_map(|revision| {
            notes.iter().position(|note| note.kind == Kind::Apply && note.text.is_about(revision))
        });
        for end in applied.chain([notes.len()]) {
            let writes = self.add_last(0..end, WRITES_MAX, is_write);
            // The response to a write shows its revision.
            self.events.extend(writes.into_iter().filter_map(|write| response(notes, write)));
        }
    }

    fn follow_lease(&mut self, lease: LeaseId) {
        let (recording, notes, end) = (self.recording, self.notes, self.notes.len());
        let grants = self.add_last(0..end, 1, |note| changes(recording, note, &Subject::Grant(lease)));
        self.add_last(0..end, LEASE_ENTRIES_MAX, |note| changes(recording, note, &lease.into()));
        // A new leader restarts the time of each lease.
        self.add_last(0..end, 1, |note| note.kind == Kind::Leadership);
        // Clients reuse ids, so keepalives before a successful grant are those of another lease.
        let is_ok = |note: &Note| matches!(note.kind, Kind::Return { is_ok: true, .. });
        let is_granted = |grant: &usize| response(notes, *grant).is_some_and(|place| is_ok(&notes[place]));
        let since = grants.into_iter().find(is_granted).unwrap_or(0);
        let renews = |note: &Note| note.text.is_about(&Subject::Renewal(lease));
        self.add_last(since..end, RENEWALS_MAX, |note| is_ok(note) && renews(note));
        // A keepalive may renew the lease although its client has no response.
        self.add_last(since..end, 1, |note| matches!(note.kind, Kind::Call { .. }) && renews(note));
        self.add_last(since..end, 1, |note| matches!(note.kind, Kind::Message { .. }) && renews(note));
    }

    /// The last call about a lease or the key of a lock, and the last response. An open call has none yet.
    fn follow_calls(&mut self, subject: &Subject) {
        let end = self.notes.len();
        self.add_last(0..end, 1, |note| {
            matches!(note.kind, Kind::Call { .. }) && note.text.is_about(subject)
        });
        self.add_last(0..end, 1, |note| {
            matches!(note.kind, Kind::Service | Kind::Return { .. }) && note.text.is_about(subject)
        });
    }

    /// The call and the response. For a watch, also its deliveries and the other watches of its stream.
    fn follow_operation(&mut self, op: OpId, subjects: &BTreeSet<&Subject>) {
        let (notes, end) = (self.notes, self.notes.len());
        self.add_last(0..end, 1, |note| matches!(note.kind, Kind::Call { op: of, .. } if of == op));
        self.add_last(0..end, 1, |note| is_return(note, op));
        self.add_last(
            0..end,
            DELIVERIES_MAX,
            |note| matches!(note.kind, Kind::Delivery { op: of, .. } if of == op),
        );
        for subject in subjects {
            match subject {
                // A repeated event may have arrived long before.
                Subject::Revisions(revision, _) => self.facts.extend(notes.iter().position(
                    |note| matches!(note.kind, Kind::Delivery { op: of, through } if of == op && through >= *revision),
                )),
                Subject::Stream(_) => {
                    self.add_last(0..end, 1, |note| note.kind == Kind::Service && note.text.is_about(subject));
                    self.add_last(0..end, 1, |note| note.text.is_about(subject) && operation(note) != Some(op));
                }
                _ => {}
            }
        }
    }

    /// Adds the last `count` wanted notes among `places` to the facts, and returns them.
    fn add_last(
        &mut self,
        places: Range<usize>,
        count: usize,
        is_wanted: impl Fn(&Note) -> bool,
    ) -> Vec<usize> {
        let notes = self.notes;
        let mut wanted = places.rev().filter(|place| is_wanted(&notes[*place]));
        let facts: Vec<usize> = wanted.by_ref().take(count).collect();
        self.facts.extend(&facts);
        self.events.extend(wanted.take(count));
        facts
    }
}

/// The operation with a wrong result. Other checks, such as that of timeouts, do not concern its keys.
fn wrong_operation(violation: &Violation) -> Option<OpId> {
    use Checker::{Linearizability, Locks, ReadSeesCommitted, Responses, V2, Watch};
    let is_about_data =
        matches!(violation.checker, Linearizability | Locks | ReadSeesCommitted | Responses | V2 | Watch);
    violation.text.subjects.iter().find_map(Subject::operation).filter(|_| is_about_data)
}

/// Whether the note is an entry that may change the subject, and no response has ruled that out.
fn changes(recording: &Recording, note: &Note, subject: &Subject) -> bool {
    let written = || recording.written.get(&operation(note)?);
    note.kind == Kind::Proposal
        && note.text.is_about(subject)
        && written().is_none_or(|written| written.iter().any(|of| of.overlaps(subject)))
}

/// The place of the response to the operation of an entry.
fn response(notes: &[Note], entry: usize) -> Option<usize> {
    let op = operation(&notes[entry])?;
    notes.iter().rposition(|note| is_return(note, op))
}

fn operation(note: &Note) -> Option<OpId> {
    note.text.subjects.iter().find_map(Subject::operation)
}

fn is_return(note: &Note, op: OpId) -> bool {
    matches!(note.kind, Kind::Return { op: of, .. } if of == op)
}

#[cfg(test)]
mod tests;
