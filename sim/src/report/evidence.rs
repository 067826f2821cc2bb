//! The evidence of a report: the notes that name the subjects of a verdict, and the facts among them.

use super::properties::Focus;
use super::subjects::{self, Subject};
use crate::engine::clock::SECOND;
use crate::recording::{Kind, Lane, Note, Recording, Topic, words};
use std::collections::{BTreeMap, BTreeSet};

const FACTS_MAX: usize = 6;
/// At most this many subjects of a verdict are followed, each through at most this many notes.
const SUBJECTS_MAX: usize = 6;
const NOTES_MAX: usize = 14;
/// The number of notes for a subject of minor interest, such as a key.
const FEW: usize = 3;

pub(super) struct Evidence<'a> {
    /// The notes up to the violation.
    pub(super) notes: &'a [Note],
    pub(super) focus: Focus,
    /// The members that the verdict is about.
    pub(super) members: BTreeSet<usize>,
    pub(super) places: BTreeSet<usize>,
    pub(super) facts: BTreeSet<usize>,
}

impl<'a> Evidence<'a> {
    /// `texts` name the members involved.
    pub(super) fn new(notes: &'a [Note], focus: Focus, texts: [&str; 2]) -> Self {
        let members = texts.into_iter().flat_map(words::members).collect();
        Self { notes, focus, members, places: BTreeSet::new(), facts: BTreeSet::new() }
    }

    /// The places of the notes that are wanted, newest first.
    pub(super) fn find<F: Fn(&Note) -> bool>(
        &self,
        is_wanted: F,
    ) -> impl Iterator<Item = usize> + use<'a, F> {
        let notes = self.notes;
        (0..notes.len()).rev().filter(move |place| is_wanted(&notes[*place]))
    }

    /// Whether the note is about a member of the verdict. If the verdict has none, all members are.
    pub(super) fn concerns(&self, note: &Note) -> bool {
        let has = |member| self.members.is_empty() || self.members.contains(&member);
        match (note.lane, note.kind) {
            (Lane::Member(from), Kind::Message { to, .. }) => has(from) || has(to),
            (Lane::Member(member), _) => has(member),
            _ => true,
        }
    }

    /// Of the notes in a lane that differ only in their numbers, keeps the first `most`.
    pub(super) fn thin_out<I: Iterator<Item = usize>>(
        &self,
        places: I,
        most: usize,
    ) -> impl Iterator<Item = usize> + use<'a, I> {
        let (notes, mut counts) = (self.notes, BTreeMap::new());
        places.filter(move |place| {
            let note = &notes[*place];
            let shape = match note.kind {
                Kind::Message { topic: Topic::Digest, .. } => String::new(),
                _ => note.text.replace(|letter: char| letter.is_ascii_digit(), ""),
            };
            let count: &mut usize = counts.entry((note.lane, shape)).or_default();
            *count += 1;
            *count <= most
        })
    }

    /// `response`: the place of the response that the verdict is about.
    pub(super) fn follow_verdict(&mut self, subjects: &[Subject], response: Option<usize>) {
        let ops: Vec<u64> = subjects.iter().filter_map(Subject::operation).collect();
        let calls = self.find(|note| matches!(note.kind, Kind::Call(op) if ops.contains(&op)));
        self.members.extend(calls.filter_map(|call| words::members(&self.notes[call].text).next()));
        let newest = subjects.iter().filter_map(Subject::entry).max();
        // Beside an operation, keys and leases only describe it, and an entry may only date it.
        let is_minor = |subject: &&Subject| match (subject, self.focus) {
            (Subject::Name(_) | Subject::Lease(_), _) | (Subject::Entries(..), Focus::Auth) => {
                !ops.is_empty()
            }
            (Subject::Entries(..), Focus::Request) => subject.entry() < newest,
            (Subject::Entries(..), focus) => focus == Focus::Storage,
            _ => false,
        };
        let (minor, major): (Vec<_>, Vec<_>) = subjects.iter().partition(is_minor);
        major.iter().take(SUBJECTS_MAX).for_each(|subject| self.follow(subject));
        minor.iter().take(2).for_each(|subject| self.follow_briefly(subject, self.notes.len()));
        self.facts.extend(response);
        match self.focus {
            Focus::Revisions => self.follow_lock_keys(),
            Focus::Storage => self.follow_storage(),
            Focus::State if ops.is_empty() => self.follow_divergence(),
            Focus::Request if subjects.is_empty() => self.follow_last_answer(),
            Focus::Cluster => {
                for kind in [Kind::Leadership, Kind::Commit] {
                    self.facts.extend(self.find(|note| note.kind == kind).take(1));
                }
            }
            _ => {}
        }
        self.places.extend(&self.facts);
        self.facts = self.facts.iter().rev().take(FACTS_MAX).copied().collect();
        if self.focus != Focus::Log {
            self.follow_anomalies();
        }
    }

    fn follow(&mut self, subject: &Subject) {
        let found = self.find(|note| self.matters_for(subject, note) && subject.is_in(&note.text));
        let (most, similar_max) = match subject {
            Subject::Lease(_) => (NOTES_MAX / 2, NOTES_MAX),
            Subject::Name(_) => (FEW, FEW),
            Subject::Operation(_) => (NOTES_MAX, FEW),
            _ => (NOTES_MAX, 2),
        };
        let found: Vec<usize> = self.thin_out(found, similar_max).collect();
        let is_decisive = |place: &&usize| {
            let note = &self.notes[**place];
            match (subject, note.kind) {
                (Subject::Lease(_) | Subject::Name(_), _) => false,
                (_, Kind::Proposal | Kind::Commit | Kind::Call(_) | Kind::Return(_) | Kind::Leadership) => {
                    true
                }
                (_, Kind::Message { .. }) => note.text.contains(", although "),
                _ => false,
            }
        };
        self.facts.extend(found.iter().filter(is_decisive).take(FACTS_MAX));
        self.places.extend(found.iter().take(most));
        match subject {
            Subject::Operation(_) | Subject::Name(_) => self.facts.extend(found.first()),
            Subject::Revisions(..) => self.follow_revision(subject),
            Subject::Lease(_) => {
                for (age, place) in found.iter().take(most).enumerate() {
                    let outcome = self.outcome_of(*place);
                    let into = if age < 2 { &mut self.facts } else { &mut self.places };
                    into.extend(outcome.into_iter().chain([*place]));
                }
            }
            _ => {}
        }
    }

    /// Adds the last commands about a subject before a place, and the syncs of an entry.
    fn follow_briefly(&mut self, subject: &Subject, before: usize) {
        let is_wanted = |note: &Note| match note.kind {
            Kind::Proposal => self.focus != Focus::Auth && subject.is_in(&note.text),
            Kind::Replication => {
                self.focus == Focus::Storage && self.concerns(note) && subject.is_in(&note.text)
            }
            _ => false,
        };
        let found: Vec<usize> = self.find(is_wanted).filter(|place| *place < before).take(FEW).collect();
        self.places.extend(found);
    }

    /// Whether a note of this kind matters for a subject that it names.
    fn matters_for(&self, subject: &Subject, note: &Note) -> bool {
        let (is_own, is_log) = (self.concerns(note), self.focus == Focus::Log);
        match (subject, note.kind) {
            (Subject::Operation(_), _) => self.focus == Focus::Auth || !note.text.contains(" is sent as "),
            (Subject::Request(_), _) => true,
            (Subject::Term(_), Kind::Leadership | Kind::Role) => is_own,
            (Subject::Term(_), Kind::Message { topic: Topic::Election, .. }) => {
                is_own && is_log && !note.text.contains("pre-vote")
            }
            (Subject::Term(_), _) => false,
            (Subject::Revisions(..), Kind::Proposal) => note.text.contains("compact"),
            (Subject::Revisions(..), Kind::Apply) => is_own && !self.members.is_empty(),
            (Subject::Lease(_), Kind::Proposal) => {
                !note.text.contains(" with lease ") && !note.text.contains(": txn ")
            }
            (_, Kind::Proposal) | (Subject::Entries(..), Kind::Commit) => true,
            (Subject::Entries(..), Kind::Apply) => is_own && !self.members.is_empty(),
            (Subject::Entries(..), Kind::Replication) => is_log && !note.text.contains(" learns "),
            (Subject::Entries(..), Kind::Message { topic: Topic::Acknowledgement, .. }) => is_log,
            (Subject::Lease(_), Kind::Call(_)) => {
                note.text.contains(": keep ") || note.text.contains(": get ")
            }
            (Subject::Name(_), Kind::Call(_) | Kind::Return(_) | Kind::Delivery(_)) => {
                self.focus == Focus::Revisions
            }
            _ => false,
        }
    }

    /// Adds the first making of a revision with its commands, and its making at the member of the verdict.
    fn follow_revision(&mut self, revision: &Subject) {
        let makes = |note: &Note| revision.is_in(note.text.split(", and has compacted").next().unwrap_or(""));
        let Some(place) = self.find(|note| note.kind == Kind::Apply && makes(note)).last() else { return };
        let proposals = self.proposals_of(place);
        if self.focus == Focus::Revisions {
            self.facts.extend(proposals.iter().chain([&place]));
        }
        self.places.extend(proposals.iter().chain([&place]));
        if self.focus == Focus::State {
            let own = self.find(|note| note.kind == Kind::Apply && self.concerns(note) && makes(note)).next();
            self.facts.extend(own);
        }
    }

    /// The commands of the entries that a note names, unless they are many.
    fn proposals_of(&self, place: usize) -> Vec<usize> {
        let named = subjects::named(&self.notes[place].text);
        let Some(entries @ Subject::Entries(first, last)) = named.first() else { return Vec::new() };
        let count = Some((last + 1 - first) as usize).filter(|count| *count <= SUBJECTS_MAX);
        let found = self.find(|note| note.kind == Kind::Proposal && entries.is_in(&note.text));
        found.take(count.unwrap_or(0)).collect()
    }

    /// The response to a call, or the commit of a proposal.
    fn outcome_of(&self, place: usize) -> Option<usize> {
        let cause = &self.notes[place];
        let entry = subjects::named(&cause.text).into_iter().next()?;
        let is_outcome = |note: &Note| match cause.kind {
            Kind::Call(op) => note.kind == Kind::Return(op),
            _ => note.kind == Kind::Commit && entry.is_in(&note.text),
        };
        Some(place + self.notes[place..].iter().position(is_outcome)?)
    }

    /// Adds the last steps of the clients that have queued with the keys of the evidence.
    fn follow_lock_keys(&mut self) {
        let named = self.places.iter().flat_map(|place| subjects::named(&self.notes[*place].text));
        let keys: Vec<Subject> = named
            .filter(|of| matches!(of, Subject::Name(key) if key.len() > 2 && key.starts_with("l/")))
            .collect();
        let is_queuing =
            |note: &Note| matches!(note.kind, Kind::Call(_)) && keys.iter().any(|key| key.is_in(&note.text));
        let clients: BTreeSet<Lane> = self.find(is_queuing).map(|place| self.notes[place].lane).collect();
        let steps =
            clients.iter().flat_map(|client| self.find(move |note| note.lane == *client).take(2 * FEW));
        let steps: BTreeSet<usize> = steps.collect();
        self.facts.extend(steps.last());
        self.places.extend(steps);
    }

    /// Adds the last crash and start of the member, and the last work of its disks before this crash.
    fn follow_storage(&mut self) {
        let is_failure =
            |note: &Note| matches!(note.kind, Kind::Restart | Kind::Milestone) && note.lane != Lane::Cluster;
        let last: Vec<usize> = self.find(|note| is_failure(note) && self.concerns(note)).take(FEW).collect();
        let death = self.find(|note| note.text.contains(" dies ") && self.concerns(note)).next();
        let work = self.find(|note| note.kind == Kind::Store && self.concerns(note));
        let work: Vec<usize> =
            self.thin_out(work.filter(|place| Some(*place) < death), 1).take(2 * FEW).collect();
        // An old restart is context, not a fact.
        let is_recent =
            |place: &usize| self.notes.last().is_some_and(|end| self.notes[*place].at + SECOND > end.at);
        if last.first().is_some_and(is_recent) {
            self.facts.extend(last);
            self.places.extend(work);
        }
    }

    /// If a member has just reported on its state, adds the digests that it compared and its store's work.
    fn follow_divergence(&mut self) {
        let Some(report) = self.find(|note| note.kind == Kind::Milestone && self.concerns(note)).next()
        else {
            return;
        };
        if self.notes.last().is_some_and(|end| end.at > self.notes[report].at) {
            return;
        }
        let of = format!("{} is ", self.notes[report].text.rsplit(": ").next().unwrap_or_default());
        let digests = self.find(|note| matches!(note.kind, Kind::Message { .. }) && note.text.contains(&of));
        self.facts.extend(self.thin_out(digests, 1).chain([report]));
        let work = self.find(|note| note.kind == Kind::Store && note.lane == self.notes[report].lane);
        let work: Vec<usize> = self.thin_out(work, 1).collect();
        self.places.extend(work);
    }

    /// A verdict that names no operation is about the one that its member has just answered.
    fn follow_last_answer(&mut self) {
        let answer = self.find(|note| note.kind == Kind::Service && self.concerns(note)).next();
        let named = answer.map(|place| subjects::named(&self.notes[place].text)).unwrap_or_default();
        if let Some(op) = named.iter().find(|subject| subject.operation().is_some()) {
            self.follow(op);
        }
    }

    /// Adds the first and the last state that differed, each with the step that led to it.
    fn follow_anomalies(&mut self) {
        let names_member =
            |note: &Note| words::members(&note.text).any(|member| self.members.contains(&member));
        let is_wanted =
            |note: &Note| note.kind == Kind::Anomaly && (self.concerns(note) || names_member(note));
        let found: Vec<usize> = self.find(is_wanted).collect();
        for &place in found.first().into_iter().chain(found.last()) {
            let step = place - 1;
            self.facts.extend([step, place]);
            self.places.extend([step, place].into_iter().chain(self.proposals_of(step)));
            let named = subjects::named(&self.notes[place].text);
            let items = named.iter().filter(|of| matches!(of, Subject::Name(_) | Subject::Lease(_)));
            items.take(2).for_each(|item| self.follow_briefly(item, place));
            let lane = self.notes[place].lane;
            let is_cause = |note: &Note| {
                note.lane == lane && matches!(note.kind, Kind::Fault { .. } | Kind::Restart | Kind::Milestone)
            };
            self.places.extend(self.find(is_cause).filter(|cause| *cause < place).take(FEW));
        }
    }

    /// Adds the changes of the user that sent the operation, and of its roles. Returns both as the members
    /// had them at the verdict's entry.
    pub(super) fn follow_user(&mut self, recording: &Recording, subjects: &[Subject]) -> Option<String> {
        let ops = self.facts.iter().flat_map(|place| subjects::named(&self.notes[*place].text));
        let op = subjects.iter().cloned().chain(ops).find(|subject| subject.operation().is_some())?;
        self.follow(&op);
        let sent = self.find(|note| note.text.contains(" is sent as ") && op.is_in(&note.text)).next()?;
        self.facts.insert(sent);
        let entry = subjects.iter().find_map(Subject::entry).unwrap_or(u64::MAX);
        let (index, (owner, items)) = recording.contents.range(..=entry).next_back()?;
        let item =
            |name: &str| format!("\n{name}: {}", items.get(name).map_or("does not exist", String::as_str));
        let mut text = format!("After entry {index}, the state of {} has:", Lane::Member(*owner))
            + &item("authentication");
        let Some(user) = words::quoted(&self.notes[sent].text).next() else { return Some(text) };
        let about_user = item(&format!("user {user:?}"));
        text += &about_user;
        for (position, name) in words::quoted(&about_user).enumerate() {
            let is_change = |note: &Note| {
                note.kind == Kind::Proposal
                    && !note.text.contains("(operation ")
                    && words::quoted(&note.text).any(|of| of == name)
            };
            self.places.extend(self.find(is_change).take(2 * FEW));
            text.extend((position > 0).then(|| item(&format!("role {name:?}"))));
        }
        Some(text)
    }
}
