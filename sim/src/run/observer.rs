//! Follows each member from outside, and records the changes of its role, log, disk and state.

use crate::clients::timer::ClientTimer;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::subject::Subject;
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::member::event::Event;
use crate::member::host::{Half, Process};
use crate::member::timer::{HostTimer, Job};
use crate::member::world::World;
use crate::recording::members::{Sample, Tracker, about_entries};
use crate::recording::subjects::changed_by;
use crate::recording::{Kind, Lane, Recording, contents, words};
use quorate_checker::history::OpId;
use quorate_core::command::decode_with_header;
use quorate_core::consensus::{Entry, Payload, Role};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{
    LocalRequestId, LogEffect, MemberEvent, StateEffect, StoreWork, ToStateHalf, WalWork,
};
use quorate_core::types::{LogIndex, RequestId, Revision, Term, WriteNumber};
use quorate_testkit::MemoryStore;
use std::collections::BTreeMap;

/// A process gets at most this many notes that its state differs, because differences spread.
const DIFFERENCES_MAX: usize = 3;

/// The contents of this many states are kept for comparisons.
const CONTENTS_MAX: usize = 256;

pub(super) fn on_event(world: &World, member: usize, event: &Event) {
    match *event {
        Event::Died { power_lost, .. } => {
            world.trace.record(|recording| recording.add_death(world.now, member, power_lost))
        }
        Event::Turn { half: Half::Log, .. } => follow_all(world),
        Event::LogEffect(effect) => observe(world, member, |observer| observer.on_log_effect(effect)),
        Event::StateEffect(effect) => observe(world, member, |observer| observer.on_state_effect(effect)),
        _ => {}
    }
}

/// Notes the changes of all members since the last call.
pub(super) fn follow_all(world: &World) {
    (0..world.members.len()).for_each(|member| observe(world, member, |observer| observer.follow()));
}

/// Calls `record` if the run is recorded and the member runs.
#[inline]
pub(super) fn observe(world: &World, member: usize, record: impl FnOnce(&mut Observer<'_>)) {
    world.trace.record(|recording| {
        let Some(process) = world.members[member].process.as_deref() else { return };
        let quota_bytes = world.parameters.member.quota_bytes;
        record(&mut Observer {
            now: world.now,
            quota_bytes,
            has_one_log: !world.has_stories(),
            proposed: &world.proposed,
            recording,
            member,
            process,
        });
    });
}

/// Records the beginning of a fault.
pub(super) fn on_fault(world: &World, fault: &Fault) {
    world.trace.record(|recording| {
        let lane = fault.field("member").map_or(Lane::Cluster, |member| Lane::Member(member as usize));
        let healed = if world.now > world.outline.chaos_end { Nanos::MAX } else { world.outline.chaos_end };
        let until =
            fault.field("ms").filter(|ms| *ms > 0).map(|ms| (world.now + ms * MILLISECOND).min(healed));
        let end = until.map_or_else(String::new, |until| format!(", until {}", words::seconds(until)));
        let mut text = fault.describe().after("fault: ");
        text.words += &end;
        recording.add(world.now, lane, Kind::Fault { until }, text);
    });
}

/// Looks at one running member.
pub(crate) struct Observer<'a> {
    pub now: Nanos,
    pub quota_bytes: Option<u64>,
    /// Whether all members must have the same state at an index.
    pub has_one_log: bool,
    pub proposed: &'a BTreeMap<RequestId, OpId>,
    pub recording: &'a mut Recording,
    pub member: usize,
    pub process: &'a Process,
}

impl Observer<'_> {
    fn note(&mut self, kind: Kind, predicate: impl Into<Text>) {
        let name = Lane::Member(self.member);
        let predicate: Text = predicate.into();
        self.recording.add(self.now, name, kind, predicate.after(&format!("{name} ")));
    }

    fn tracker(&mut self) -> &mut Tracker {
        self.recording.tracker(self.member)
    }

    pub fn follow(&mut self) {
        let (status, view) = (self.process.log.status(), &self.process.view);
        let old = self.tracker().sample.clone();
        let mut new = Sample {
            member: self.member,
            role: Some(self.process.role),
            term: status.term.0,
            leader: status.leader.map(|id| if id == status.member { self.member } else { words::index(id) }),
            first: status.first.0,
            last: self.process.log.consensus().last().index.0,
            committed: status.committed.0,
            applied: view.applied().index.0,
            revision: view.revision().0,
            compacted: view.compact_revision().0,
            membership: words::configuration(self.process.log.consensus().configuration()),
            ..old
        };
        if old.role.is_none() {
            self.on_start(&mut new);
        } else {
            if new.leader == Some(self.member) && (old.leader, old.term) != (new.leader, new.term) {
                let (term, last) = (status.term, old.last);
                let text =
                    about!([term], "becomes leader in term {term} with {last} entries; {}", new.membership);
                self.note(Kind::Leadership, text.because_of([term]));
            }
            new.synced = self.follow_disk(old.synced, &new);
            self.follow_commit(&old, &new);
            self.follow_state(&old, &new);
        }
        if new != old {
            new.at = self.now;
            self.recording.samples.push(new.clone());
            self.tracker().sample = new;
        }
    }

    fn on_start(&mut self, new: &mut Sample) {
        let consensus = self.process.log.consensus();
        let Sample { term, first, last, applied, revision, .. } = *new;
        let terms = (first..=last).filter_map(|index| Some((index, consensus.term_at(LogIndex(index))?.0)));
        let terms: BTreeMap<u64, u64> = terms.collect();
        self.recording.entries.extend(terms.iter().map(|(index, term)| (*index, *term)));
        // Data that has survived in the page cache is not synced yet.
        let old = std::mem::take(self.tracker());
        new.synced = old.sample.synced.min(last);
        *self.tracker() = Tracker {
            terms,
            synced_term: old.synced_term.min(term),
            state_written: applied,
            state_synced: old.state_synced.min(applied),
            ..Tracker::default()
        };
        let (boot, membership) = (self.process.incarnation, &new.membership);
        let text = format!(
            "starts as incarnation {boot}. Term {term}; log from index {first} to {last}; state at index \
             {applied} with revision {revision}; {membership}"
        );
        self.note(Kind::Restart, text);
        if self.has_one_log {
            self.compare_state();
        }
    }

    /// Notes dropped, new and synced entries. Returns the last synced index.
    fn follow_disk(&mut self, mut synced: u64, new: &Sample) -> u64 {
        let consensus = self.process.log.consensus();
        let is_gone = |(index, term): &(&u64, &u64)| {
            **index > new.last || consensus.term_at(LogIndex(**index)).is_some_and(|now| now.0 != **term)
        };
        let gone = self.tracker().terms.iter().rev().take_while(is_gone).last().map(|(index, _)| *index);
        if let Some(first) = gone {
            let dropped = self.tracker().terms.split_off(&first);
            let (last, _) = dropped.last_key_value().expect("it has the first");
            self.note(Kind::Replication, about_entries("drops", first, *last, " from its log"));
            self.tracker().writes.iter_mut().for_each(|write| write.2 = write.2.min(first - 1));
            synced = synced.min(first - 1);
        }
        let known = self.tracker().terms.last_key_value().map_or(0, |(index, _)| *index);
        let added = (known + 1..=new.last).filter_map(|index| consensus.entry(LogIndex(index)));
        self.on_entries(&added.collect::<Vec<_>>());
        let waiting = self.process.writes.front().map(|write| write.number);
        let is_done = |write: &mut (WriteNumber, u64, u64)| waiting.is_none_or(|number| write.0 < number);
        while let Some((_, term, last)) = self.tracker().writes.pop_front_if(is_done) {
            if std::mem::replace(&mut self.tracker().synced_term, term) < term {
                self.note(Kind::Role, Text::from(format!("has synced term {term}")).with(Term(term)));
            }
            if last > synced {
                self.note(Kind::Replication, about_entries("has synced", synced + 1, last, ""));
                synced = last;
            }
        }
        synced
    }

    fn on_entries(&mut self, entries: &[&Entry]) {
        let mut copied = Vec::new();
        for entry in entries {
            let (index, term) = (entry.id.index.0, entry.id.term.0);
            self.tracker().terms.insert(index, term);
            if self.recording.entries.insert((index, term)) {
                let payload = self.payload(&entry.payload).with(entry.id).because_of([entry.id.term]);
                self.note(Kind::Proposal, payload.after(&format!("appends entry {index} in term {term}: ")));
            } else {
                copied.push(entry.id);
            }
        }
        if let (Some(first), Some(last)) = (copied.first(), copied.last()) {
            let of = if first.term == last.term { "of" } else { "up to" };
            let rest = format!(" {of} term {}", last.term);
            self.note(Kind::Replication, about_entries("copies", first.index.0, last.index.0, &rest));
        }
    }

    fn payload(&mut self, payload: &Payload) -> Text {
        let (request, bytes) = match payload {
            Payload::Empty | Payload::Begin(_) => return "the empty entry of a new leader".into(),
            Payload::Configuration { configuration, .. } => {
                let (membership, standing) = (words::configuration(configuration), self.standing());
                return Text::from(format!("membership change to {membership} ({standing})"))
                    .with(self.member);
            }
            Payload::Command { request, command } => (request, command),
        };
        let Ok((command, header)) = decode_with_header(bytes) else { return "an invalid command".into() };
        let op = self.proposed.get(request);
        let call = op.and_then(|op| self.recording.calls.get_key_value(op));
        let mut text = match call.filter(|(_, call)| !call.words.is_empty()) {
            Some((op, call)) => about!([op], "{call} (operation {op}, request {request})").because_of([*op]),
            None => Text::from(words::command(&command)).with_all(op.copied()),
        };
        if header.caller != Caller::Anonymous {
            text.words += &format!(", as {}", self.recording.caller(header.caller));
        }
        text.words.extend(header.time.map(|time| format!(", at cluster time {} ms", time.0)));
        let attached =
            |lease| self.process.view.lease_keys(lease).map(|key| Subject::from(key.to_vec())).collect();
        text.with_all(changed_by(&command, attached)).with(*request).because_of([*request])
    }

    fn follow_commit(&mut self, old: &Sample, new: &Sample) {
        if new.first > old.first {
            let (first, synced) = (new.first, self.tracker().state_synced);
            let text =
                format!("releases its log before index {first}; its state is synced at index {synced}");
            self.note(Kind::Store, text);
        }
        if new.committed <= old.committed {
            return;
        }
        let (first, last) = (old.committed + 1, new.committed);
        if new.leader != Some(self.member) {
            return self.note(Kind::Replication, about_entries("learns of the commit of", first, last, ""));
        }
        self.tracker().sample.synced = new.synced;
        let term = self.tracker().terms.get(&new.committed).copied();
        let holds = |tracker: &Tracker| {
            tracker.sample.synced >= new.committed && tracker.terms.get(&new.committed).copied() == term
        };
        let holders = self.recording.trackers.iter().enumerate().filter(|(_, tracker)| holds(tracker));
        let holders = words::names(holders.map(|(member, _)| member));
        let older = term.filter(|term| *term != new.term);
        let older = older.map_or_else(String::new, |term| format!(", the last from the older term {term},"));
        let Sample { term, membership, .. } = new;
        let rest = format!("{older} as leader of term {term}. Synced on {holders}; {membership}");
        let causes = [Subject::entries(last, last), Subject::Term(Term(*term))];
        self.note(Kind::Commit, about_entries("commits", first, last, &rest).because_of(causes));
    }

    fn follow_state(&mut self, old: &Sample, new: &Sample) {
        if new.applied == old.applied {
            return;
        }
        let (first, last) = (old.applied + 1, new.applied);
        let verb = if self.tracker().installed == last { "gets from a snapshot" } else { "applies" };
        let mut text = about_entries(verb, first, last, "").because_of([Subject::entries(first, last)]);
        if new.revision != old.revision {
            text.words += &format!(", from revision {} to {}", old.revision, new.revision);
            text = text.with((Revision(old.revision + 1), Revision(new.revision)));
        }
        if new.compacted != old.compacted {
            text.words += &format!(", and has compacted at revision {}", new.compacted);
        }
        self.note(Kind::Apply, text);
        self.compare_state();
    }

    /// Compares the state with the first one that any member had at the same applied index.
    fn compare_state(&mut self) {
        let view = &self.process.view;
        for (name, user) in view.auth().users() {
            let text =
                Text::from(format!("user \"{name}\" (id {})", user.id.0)).because_of([name.to_owned()]);
            self.recording.users.insert(user.id, text.because_of(user.roles.clone()));
        }
        if self.recording.contents.len() > CONTENTS_MAX {
            self.recording.contents.pop_first();
        }
        let (index, ours) = (view.applied().index.0, contents::of(view));
        let Some((other, theirs)) = self.recording.contents.get(&index).filter(|_| index > 0) else {
            self.recording.contents.insert(index, (self.member, ours));
            return;
        };
        let names = contents::differing(&ours, theirs);
        let tracker = &mut self.recording.trackers[self.member];
        if names.is_subset(&tracker.differing) || tracker.differences == DIFFERENCES_MAX {
            return;
        }
        let (name, first) = (Lane::Member(self.member).to_string(), *other);
        let other = if *other == self.member { format!("{name} earlier") } else { words::names([*other]) };
        let items = contents::compare(&names, [(&name, &ours), (&other, theirs)]);
        let text = Text::from(format!("has a different state after entry {index} than {other}:{items}"))
            .because_of(names.iter().take(contents::ITEMS_SHOWN_MAX).flat_map(|name| name.subjects.clone()));
        tracker.differing.extend(names);
        tracker.differences += 1;
        self.note(Kind::Anomaly, text.with(first).because_of([LogIndex(index)]));
    }

    pub fn on_host_timer(&mut self, timer: &HostTimer) {
        let inputs = match timer {
            HostTimer::Job { job: Job::RunLog, .. } => {
                format!("the inputs of its log half {}", words::list(&self.process.inbox))
            }
            HostTimer::Job { job: Job::RunState, .. } => {
                format!("the inputs of its state half {}", words::list(&self.process.state_inbox))
            }
            HostTimer::Job { job: Job::StoreDone, .. } => {
                self.on_store_done();
                "a result of its state store".into()
            }
            HostTimer::Job { job: Job::DiskDone, .. } => "a sync of its log".into(),
            HostTimer::Job { .. } => "a timer".into(),
            _ => "bytes from another member".into(),
        };
        self.begin_turn(&inputs);
    }

    pub fn on_client_timer(&mut self, timer: &ClientTimer) {
        let (ClientTimer::Request { op, .. }
        | ClientTimer::V2Request { op, .. }
        | ClientTimer::LockRequest { op, .. }
        | ClientTimer::WatchOpen { op, .. }) = timer
        else {
            return self.begin_turn("the calls of its clients");
        };
        self.begin_turn(&format!("operation {op}"));
        let standing = self.standing();
        let revision = self.process.view.revision();
        let size = self.quota_bytes.map_or_else(String::new, |quota| {
            format!(", {} of {quota} bytes used", self.process.stored_bytes)
        });
        self.note(
            Kind::Service,
            about!([op], "receives operation {op} ({standing}, revision {revision}{size})"),
        );
    }

    fn begin_turn(&mut self, inputs: &str) {
        let member = self.member;
        self.recording.turn = Some(about!([member], "{member} was handling {inputs}"));
    }

    fn on_store_done(&mut self) {
        let task = self.process.tasks.front();
        let tracker = self.tracker();
        let text = match task {
            Some(StoreWork::Persist { .. }) => {
                tracker.state_written = tracker.batches.pop_front().unwrap_or_default();
                return;
            }
            Some(StoreWork::Sync) => {
                tracker.state_synced = tracker.state_written;
                format!("has synced its state at index {}", tracker.state_synced)
            }
            Some(StoreWork::SyncState { state }) => format!("has synced the received state {state}"),
            Some(StoreWork::SwitchState { state }) => {
                (tracker.state_written, tracker.state_synced) = (tracker.installed, tracker.installed);
                format!("has switched to the received state {state}")
            }
            _ => return,
        };
        self.note(Kind::Store, text);
    }

    pub fn on_log_effect(&mut self, effect: &LogEffect) {
        match effect {
            LogEffect::Send(envelope) => self.recording.add_sent(self.now, envelope),
            LogEffect::Wal(WalWork::Write { number, .. }) => {
                let Sample { term, last, .. } = self.tracker().sample;
                self.tracker().writes.push_back((*number, term, last));
            }
            LogEffect::State(ToStateHalf::Serve { local_id, index, .. }) => {
                self.note_request(*local_id, &format!("gets read index {index} for"), "");
            }
            LogEffect::State(ToStateHalf::Install { last, .. }) => {
                self.tracker().installed = last.index.0;
                self.note(Kind::Milestone, format!("installs a snapshot at {}", words::position(*last)));
            }
            // [`Self::follow`] has noted a new leader before its first entry.
            LogEffect::Event(
                MemberEvent::RoleChanged { role: Role::Leader, .. } | MemberEvent::NoLongerFresh,
            ) => {}
            LogEffect::Event(MemberEvent::RoleChanged { term, role, leader }) => {
                let of = leader.map(|leader| format!(" of n{leader}")).unwrap_or_default();
                let text = about!([term], "becomes {role}{of} in term {term}");
                match self.process.role {
                    Role::Leader => self.note(Kind::Leadership, text.after("steps down and ")),
                    _ => self.note(Kind::Role, text),
                }
            }
            LogEffect::Event(MemberEvent::Compacting(_)) => {
                self.note(Kind::Store, format!("starts {effect}"))
            }
            LogEffect::Event(MemberEvent::Opened) => self.note(Kind::Role, "has synced its incarnation"),
            LogEffect::Event(event) => self.note(Kind::Milestone, format!("reports: {event}")),
            LogEffect::Reply(local_id, answer, _) => self.on_answer(*local_id, answer.as_ref().err()),
            LogEffect::Fatal(reason) => self.note(Kind::Milestone, format!("stops itself: {reason}")),
            _ => {}
        }
    }

    pub fn on_state_effect(&mut self, effect: &StateEffect<MemoryStore>) {
        match effect {
            StateEffect::Store(StoreWork::Persist { applied, .. }) => {
                self.tracker().batches.push_back(applied.index.0);
                self.note(Kind::Store, format!("writes its state at index {}", applied.index));
            }
            StateEffect::Store(StoreWork::Clean(_)) => {
                let synced = self.tracker().state_synced;
                let text = format!("may delete its garbage for good; its state is synced at index {synced}");
                self.note(Kind::Store, text);
            }
            StateEffect::Reply(local_id, answer, _) => self.on_answer(*local_id, answer.as_ref().err()),
            StateEffect::Fatal(reason) => self.note(Kind::Milestone, format!("stops itself: {reason}")),
            _ => {}
        }
    }

    fn on_answer(&mut self, local_id: LocalRequestId, error: Option<&impl std::fmt::Debug>) {
        let error =
            error.map_or_else(String::new, |error| format!(" with the error \"{}\"", words::variant(error)));
        self.note_request(local_id, "answers", &error);
    }

    fn note_request(&mut self, local_id: LocalRequestId, verb: &str, rest: &str) {
        if let Some(op) = self.process.pending.get(&local_id).and_then(|pending| pending.op) {
            let standing = self.standing();
            let text = self.recording.step_of(op, format!("{verb} operation {op}{rest} ({standing})"));
            self.note(Kind::Service, text);
        }
    }

    fn standing(&mut self) -> String {
        self.recording.standing(self.member)
    }
}
