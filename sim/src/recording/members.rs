//! The recorded state of each member.

use super::{Kind, Lane, Recording, words};
use crate::engine::clock::Nanos;
use crate::engine::subject::Subject;
use crate::engine::text::Text;
use quorate_core::consensus::Role;
use quorate_core::types::WriteNumber;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The state of a member at one time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Sample {
    pub at: Nanos,
    pub member: usize,
    /// `None` while the member is down.
    pub role: Option<Role>,
    pub term: u64,
    pub leader: Option<usize>,
    /// The first and the last index of the log, and the last one that the disk has synced.
    pub first: u64,
    pub last: u64,
    pub synced: u64,
    pub committed: u64,
    pub applied: u64,
    pub revision: i64,
    pub compacted: i64,
    pub membership: String,
}

impl Sample {
    pub const COLUMNS: [&str; 9] =
        ["member", "role", "term", "log", "synced", "committed", "applied", "revision", "membership"];

    pub fn stopped(&self, at: Nanos) -> Self {
        Self { at, role: None, leader: None, ..self.clone() }
    }

    pub fn role_text(&self) -> String {
        match (self.role, self.leader) {
            (None, _) => "down".into(),
            (Some(Role::Follower), Some(leader)) => format!("follows {}", Lane::Member(leader)),
            (Some(role), _) => role.to_string(),
        }
    }

    /// A cell for each of [`Self::COLUMNS`].
    pub fn cells(&self) -> [String; 9] {
        let Self { first, last, .. } = self;
        [
            Lane::Member(self.member).to_string(),
            self.role_text(),
            self.term.to_string(),
            if last < first { format!("after {last}") } else { format!("{first} to {last}") },
            self.synced.to_string(),
            self.committed.to_string(),
            self.applied.to_string(),
            format!("{} to {}", self.compacted.max(1), self.revision),
            self.membership.clone(),
        ]
    }
}

/// The recorder's knowledge of one member.
#[derive(Debug, Default)]
pub struct Tracker {
    pub sample: Sample,
    /// The term of each entry of the log.
    pub terms: BTreeMap<u64, u64>,
    /// Writes to the log that are not synced, each with the term and the last index that it covers.
    pub writes: VecDeque<(WriteNumber, u64, u64)>,
    pub synced_term: u64,
    /// The term and the index of the newest acknowledgement.
    pub acknowledged: (u64, u64),
    /// The applied index of each batch in the queue of the state store, of the last written batch, and of the
    /// last synced one.
    pub batches: VecDeque<u64>,
    pub state_written: u64,
    pub state_synced: u64,
    /// The index of the last snapshot that was installed.
    pub installed: u64,
    /// The items in which the state has differed from that of other members, and the number of such notes.
    pub differing: BTreeSet<Text>,
    pub differences: usize,
}

impl Tracker {
    pub fn acknowledge(&mut self, term: u64, index: u64) -> Text {
        let (before_term, before) = std::mem::replace(&mut self.acknowledged, (term, index));
        let known = if before_term == term { before } else { before.min(self.sample.committed) };
        about_entries("acknowledges", index.min(known + 1), index, &format!(" in term {term}"))
    }
}

pub fn about_entries(verb: &str, first: u64, last: u64, rest: &str) -> Text {
    Text::from(format!("{verb} {}{rest}", words::entries(first, last))).with(Subject::entries(first, last))
}

impl Recording {
    pub fn add_death(&mut self, at: Nanos, member: usize, power_lost: bool) {
        let (name, tracker) = (Lane::Member(member), self.tracker(member));
        let cause = if power_lost { "in a power cut" } else { "but its page cache survives" };
        let Sample { last, synced, applied, term, .. } = tracker.sample;
        let text = format!(
            "{name} dies {cause}. Term {term}, synced {}; log up to index {last}, synced {synced}; state at \
             index {applied}, written {}, synced {}",
            tracker.synced_term, tracker.state_written, tracker.state_synced
        );
        tracker.sample = tracker.sample.stopped(at);
        let sample = tracker.sample.clone();
        self.samples.push(sample);
        self.add(at, name, Kind::Restart, text);
    }

    pub fn tracker(&mut self, member: usize) -> &mut Tracker {
        self.trackers.resize_with(self.trackers.len().max(member + 1), Tracker::default);
        &mut self.trackers[member]
    }

    /// The role of a member and its progress.
    pub fn standing(&mut self, member: usize) -> String {
        let Tracker { sample, terms, .. } = self.tracker(member);
        let Sample { term, committed, applied, .. } = *sample;
        let older = terms.get(&committed).filter(|older| **older < term);
        let older = older.map_or_else(String::new, |older| format!(" from the older term {older}"));
        format!("{} in term {term}, commit index {committed}{older}, applied {applied}", sample.role_text())
    }
}
