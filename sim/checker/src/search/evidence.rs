//! Everything that the clients have seen, by revision.

use crate::history::{Key, KeyValue, OpId, Request, Response, Store, lock_key};
use crate::model::{FIRST_REVISION, is_deletion};
use crate::operation::{History, Place, WatchRun};
use crate::violation::{Checked, Property, Violation};
use crate::watch::events;
use std::collections::BTreeMap;

/// No store gets this far, and no sum of two revisions overflows.
const REVISION_MAX: i64 = 1 << 61;

#[derive(Debug, Default)]
pub(super) struct Evidence<'a> {
    /// The revision before the first change of the history.
    pub(super) first: i64,
    pub(super) last: i64,
    /// The acknowledged operation that has made a revision.
    pub(super) writers: BTreeMap<i64, usize>,
    /// All other successful operations, in the order of their revisions.
    readers: Vec<(i64, usize)>,
    /// The known changes of the revisions that have no writer.
    changes: BTreeMap<i64, Vec<Change<'a>>>,
    /// Each time that a client saw a newer revision than all before.
    news: Vec<Sighting>,
    /// Revisions that a watch on all keys has passed: ascending starts, each with the highest end so far.
    watched: Vec<(i64, i64)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) place: Place,
    pub(super) by: OpId,
    revision: i64,
}

/// A change of one key, from an event or from a response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change<'a> {
    pub(super) kv: &'a KeyValue,
    pub(super) deleted: bool,
    pub(super) seen_by: OpId,
}

impl Change<'_> {
    /// Compares with a change of the model.
    pub(super) fn is(&self, kv: &KeyValue) -> bool {
        if self.deleted { is_deletion(kv) && kv.key == self.kv.key } else { kv == self.kv }
    }
}

impl<'a> Evidence<'a> {
    pub(super) fn gather(history: &History<'a>, store: Store) -> Checked<Self> {
        let mut evidence = Self { watched: watched(history), ..Self::default() };
        evidence.sort_operations(history)?;
        for watch in &history.watches {
            // etcd leaves the revision of some responses 0.
            let sightings = watch.sightings().filter(|(_, revision)| *revision != 0);
            evidence.news.extend(sightings.map(|(place, revision)| Sighting {
                place,
                by: watch.id,
                revision,
            }));
            for event in watch.deliveries.iter().flat_map(|(_, delivery)| events(delivery)) {
                evidence.add(Change { kv: &event.kv, deleted: event.deleted, seen_by: watch.id });
            }
        }
        for operation in &history.operations {
            for kv in
                operation.response().into_iter().flat_map(|response| whole_kvs(operation.request, response))
            {
                evidence.add(Change { kv, deleted: false, seen_by: operation.id });
            }
        }
        evidence.find_bounds(store)?;
        evidence.check_freshness(history)?;
        Ok(evidence)
    }

    fn sort_operations(&mut self, history: &History<'a>) -> Checked {
        for (index, operation) in history.operations.iter().enumerate() {
            let Some(response) = operation.response() else { continue };
            let revision = response.revision();
            self.news.push(Sighting { place: operation.returned, by: operation.id, revision });
            // No write can make the first revision. The model rejects it as a read.
            if !response.has_written() || revision <= FIRST_REVISION {
                self.readers.push((revision, index));
            } else if let Some(earlier) = self.writers.insert(revision, index) {
                let (ids, earlier) = history.name(operation, Some(earlier));
                let text =
                    format!("{earlier} and {operation} have the same revision, so one of them was lost");
                return Err(Violation::new(Property::Acknowledged, ids, Some(revision), text));
            }
        }
        self.readers.sort_unstable();
        Ok(())
    }

    fn add(&mut self, change: Change<'a>) {
        if !self.writers.contains_key(&change.kv.mod_revision) {
            let known = self.changes.entry(change.kv.mod_revision).or_default();
            // If two clients disagree about a change, the model contradicts one of them later.
            if !known.iter().any(|known| known.kv.key == change.kv.key && known.deleted == change.deleted) {
                known.push(change);
            }
        }
    }

    fn find_bounds(&mut self, store: Store) -> Checked {
        if let Some(wrong) =
            self.news.iter().find(|seen| !(FIRST_REVISION..REVISION_MAX).contains(&seen.revision))
        {
            let text = format!("operation {} returned the impossible revision {}", wrong.by, wrong.revision);
            return Err(Violation::new(Property::Response, [wrong.by], None, text));
        }
        let oldest = self.news.iter().map(|seen| seen.revision - 1).min().filter(|_| store == Store::Shared);
        self.first = oldest.unwrap_or(0).max(FIRST_REVISION);
        self.last = self.first;
        self.news.sort_unstable_by_key(|seen| seen.place);
        self.news.retain(|seen| {
            let is_new = seen.revision > self.last;
            self.last = self.last.max(seen.revision);
            is_new
        });
        Ok(())
    }

    /// A revision that any client has seen is committed, so no later linearizable operation may miss it. This
    /// holds for every order, so it needs no search.
    fn check_freshness(&self, history: &History<'_>) -> Checked {
        for operation in history.operations.iter().filter(|operation| !operation.request.is_serializable()) {
            let Some(revision) = operation.response().map(Response::revision).filter(|at| *at < self.last)
            else {
                continue;
            };
            let Sighting { place, by, revision: newer } = self.first_sighting(revision + 1);
            if place < operation.called {
                let text =
                    format!("{operation} began after operation {by} had already seen revision {newer}");
                return Err(Violation::new(Property::RealTime, [operation.id, by], Some(newer), text));
            }
        }
        Ok(())
    }

    pub(super) fn readers(&self, revision: i64) -> impl Iterator<Item = usize> {
        let from = self.readers.partition_point(|(at, _)| *at < revision);
        self.readers[from..].iter().take_while(move |(at, _)| *at == revision).map(|(_, index)| *index)
    }

    pub(super) fn changes(&self, revision: i64) -> &[Change<'a>] {
        self.changes.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// The first proof that a revision exists. The revision must be after `first`, and at most `last`.
    pub(super) fn first_sighting(&self, revision: i64) -> Sighting {
        self.news[self.news.partition_point(|seen| seen.revision < revision)]
    }

    /// Whether [`Self::changes`] has all changes of the revision.
    pub(super) fn is_complete(&self, revision: i64) -> bool {
        let begun = self.watched.partition_point(|(start, _)| *start <= revision);
        self.watched[..begun].last().is_some_and(|(_, end)| revision <= *end)
    }
}

/// The key-values in a response that have all their fields.
pub(super) fn whole_kvs<'a>(
    request: &'a Request,
    response: &'a Response,
) -> impl Iterator<Item = &'a KeyValue> {
    request.executed(response).into_iter().flat_map(|part| match part {
        (Request::Range(range), Response::Range { kvs, .. }) if !range.keys_only => kvs.as_slice(),
        (_, Response::Put { prev_kv, .. }) => prev_kv.as_slice(),
        (_, Response::DeleteRange { prev_kvs, .. }) => prev_kvs,
        _ => &[],
    })
}

/// See [`Evidence::watched`].
fn watched(history: &History<'_>) -> Vec<(i64, i64)> {
    let written =
        || history.operations.iter().flat_map(|operation| operation.request.parts()).filter_map(written_key);
    let outermost: Vec<Key> = written().min().into_iter().chain(written().max()).collect();
    let has_all = |watch: &&WatchRun<'_>| {
        outermost.iter().all(|key| watch.request.wants(key, true) && watch.request.wants(key, false))
    };
    let span = |watch: &WatchRun<'_>| {
        Some((watch.start(), watch.deliveries.iter().filter_map(|(_, delivery)| delivery.through()).max()?))
    };
    let mut spans: Vec<_> = history.watches.iter().filter(has_all).filter_map(span).collect();
    spans.sort_unstable();
    for at in 1..spans.len() {
        spans[at].1 = spans[at].1.max(spans[at - 1].1);
    }
    spans
}

fn written_key(request: &Request) -> Option<Key> {
    match request {
        Request::Put(put) => Some(put.key.clone()),
        Request::Lock { name, lease } => Some(lock_key(name, *lease)),
        _ => None,
    }
}
