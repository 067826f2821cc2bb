//! Finds the prefix that takes the most room in a store.

use super::{
    prefix::Prefix,
    sketch::{Counts, Sketch},
};
use quorate_core::{machine::View, storage::StateReader};

#[derive(Clone, Debug)]
pub(crate) struct Fullest {
    pub prefix: String,
    /// With the old versions. Never too high.
    pub bytes: u64,
    pub all_bytes: u64,
    /// See [`View::other_bytes`].
    pub other_bytes: u64,
}

impl Fullest {
    /// Visits the whole index. Returns a first folder, unless one prefix in it has more than half of its bytes.
    pub fn of<R: StateReader>(view: &View<R>) -> Self {
        let [mut prefixes, mut folders] = [(); 2].map(|()| Sketch::default());
        view.stored_keys(|key, written_bytes| {
            let counts = Counts { written_bytes, ..Counts::default() };
            let prefix = Prefix::of(key);
            prefixes.add(&prefix, prefix.digest(0), 0, true, counts);
            let folder = prefix.first_folder();
            folders.add(&folder, folder.digest(0), 0, true, counts);
        });
        let largest = |sketch: &Sketch<Prefix>| {
            sketch
                .entries()
                .map(|(prefix, counts)| (prefix, counts.written_bytes))
                .max_by_key(|(_, bytes)| *bytes)
        };
        let folder = largest(&folders);
        let inner = largest(&prefixes).filter(|(_, bytes)| folder.is_some_and(|(_, all)| 2 * bytes > all));
        let (prefix, bytes) =
            inner.or(folder).map(|(prefix, bytes)| (prefix.text(), bytes)).unwrap_or_default();
        Self { prefix, bytes, all_bytes: view.size_bytes(), other_bytes: view.other_bytes() }
    }
}
