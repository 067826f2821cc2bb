//! The data of a host, which an operator can copy, replace, or mount on another host.

use crate::member::host::Member;
use crate::member::store::SimStore;
use quorate_core::command::Range;
use quorate_core::machine::View;
use quorate_core::types::{KeyRange, MemberId, SegmentId, StateNumber};
use quorate_testkit::MemoryStore;
use quorate_testkit::disk::SimDisk;
use std::collections::BTreeSet;
use std::mem::replace;

pub(crate) type Keys = BTreeSet<Vec<u8>>;

/// The small files of a data directory. Each is replaced in one durable step.
#[derive(Clone, Debug, Default)]
pub struct Marks {
    /// The member that has last run on the directory.
    pub owner: Option<MemberId>,
    /// The id of the last application.
    pub applicant: Option<MemberId>,
    /// The reason, if a process has learned that this data must not act as the member.
    pub outdated: Option<String>,
    /// How often log and state were put aside.
    pub replaced: usize,
}

/// The fields are those of [`Member`].
#[derive(Clone, Debug, Default)]
pub struct Volume {
    pub disk: SimDisk,
    pub store: SimStore,
    pub state: StateNumber,
    pub receiving: Option<(StateNumber, SimStore)>,
    pub state_lost: bool,
    pub proven: (SegmentId, u64),
    pub marks: Marks,
    pub keys: Keys,
}

impl Member {
    /// A copy of the data. That of a running member is as after a kill.
    pub fn volume(&self) -> Volume {
        Volume {
            disk: self.disk.clone(),
            store: self.store.clone(),
            state: self.state,
            receiving: self.receiving.clone(),
            state_lost: self.state_lost,
            proven: self.proven,
            marks: self.marks.clone(),
            keys: self.keys.clone(),
        }
    }

    pub fn mount(&mut self, volume: Volume) {
        let Volume { disk, store, state, receiving, state_lost, proven, marks, keys } = volume;
        self.disk.garbage = replace(&mut self.disk, disk).garbage;
        (self.store, self.state, self.receiving, self.state_lost) = (store, state, receiving, state_lost);
        (self.proven, self.marks, self.keys) = (proven, marks, keys);
    }

    /// Puts log and state aside, and those of `new` in their place. A saved plan makes this one step.
    pub(super) fn replace_files(&mut self, new: Volume) {
        let marks =
            Marks { applicant: self.marks.applicant, replaced: self.marks.replaced + 1, ..Marks::default() };
        self.mount(Volume { marks, ..new });
    }
}

pub(crate) fn all_keys() -> KeyRange {
    KeyRange { key: "\0".into(), end: "\0".into() }
}

pub(crate) fn keys(view: &View<MemoryStore>) -> Keys {
    let all = Range { range: all_keys(), ..Range::default() };
    let found = view.range(&all).map(|reply| reply.kvs).unwrap_or_default();
    found.iter().map(|kv| kv.key().to_vec()).collect()
}
