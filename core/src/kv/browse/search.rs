//! A search through keys and values, in slices of bounded work. All slices see the revision of the first one,
//! but each may be read from a newer view, so no view is kept between them.
//!
//! Values are stored by revision. Reading many of them in the order of their keys would take one read each.
//! So a search through much of the store follows the order of the revision table instead.

use super::{PAGE_ENTRIES_MAX, PAGE_KEY_BYTES, Scope};
use crate::command::RequestError;
use crate::kv::auth::Interval;
use crate::kv::mvcc::EventKind;
use crate::kv::mvcc::row::KeyValueRef;
use crate::kv::mvcc::scan::Scanned;
use crate::kv::mvcc::store::{Found, Store};
use crate::machine::View;
use crate::storage::{ReadFailed, StateReader};
use crate::types::{Revision, RevisionId};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::ControlFlow;
use serde::{Deserialize, Serialize};

/// A slice ends with the key or row at which its work reaches this number of bytes.
pub(crate) const SLICE_BYTES: usize = 4 << 20;
/// The work of visiting a key in the index, or of reading a row, in addition to its bytes.
pub(super) const KEY_WORK_BYTES: usize = 32;
const ROW_WORK_BYTES: usize = 256;
/// Reading one row by its key costs about as much as scanning this many.
const SCANNED_ROWS_PER_READ: u64 = 4;
/// Values that are read at once in the order of their keys.
const VALUES_AT_ONCE: usize = 64;
/// Bytes of a value that are returned, of which a quarter lies before the match.
const EXCERPT_BYTES: usize = 160;
/// Bytes at the start of a value that are returned.
const HEAD_BYTES: usize = 64;

/// The place at which a search continues. A forged cursor is harmless, so clients may hold it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SearchCursor {
    revision: Revision,
    position: Position,
}

/// The next key or row to visit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Position {
    Index(Bytes),
    Revisions(RevisionId),
}

/// A key that has the wanted text in its name or its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Match {
    /// The whole key.
    pub key: Bytes,
    /// The part of the value around the match; empty if only the key matches.
    pub excerpt: Bytes,
    /// The start of the value, which shows its format; empty if the search has not read the value.
    pub head: Bytes,
}

/// The result of one call of [`View::search`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SearchSlice {
    /// The revision that the search sees.
    pub revision: Revision,
    /// In no particular order.
    pub matches: Vec<Match>,
    /// `None` after the last slice.
    pub next: Option<SearchCursor>,
    /// An estimate of the work that is left, without a unit. It falls to 0.
    pub remaining: u64,
}

impl<R: StateReader> View<R> {
    /// Searches one slice: the first one, or the one at `cursor`. `find` returns the position of the wanted
    /// text in a key or value.
    ///
    /// # Errors
    /// The revision of the search is compacted or in the future, or the state store cannot be read.
    pub fn search(
        &self,
        scope: &Scope,
        in_values: bool,
        cursor: Option<SearchCursor>,
        find: &mut dyn FnMut(&[u8]) -> Option<usize>,
    ) -> Result<SearchSlice, RequestError> {
        let store = &self.store;
        let revision = store.readable(cursor.as_ref().map_or(store.revision, |cursor| cursor.revision))?;
        let mut search =
            Search { store, scope, revision, in_values, find, matches: Vec::new(), key_bytes: 0, work: 0 };
        let next = match cursor.map_or_else(|| search.first_position(), |cursor| cursor.position) {
            Position::Index(from) => search.index(from),
            Position::Revisions(from) => search.revisions(from),
        };
        let next = next.map_err(|_| RequestError::StorageFailed)?;
        let remaining = next.as_ref().map_or(0, |position| search.remaining(position));
        let next = next.map(|position| SearchCursor { revision, position });
        Ok(SearchSlice { revision, matches: search.matches, next, remaining })
    }
}

/// The state of one slice.
struct Search<'a, R: StateReader> {
    store: &'a Store<R>,
    scope: &'a Scope,
    revision: Revision,
    in_values: bool,
    find: &'a mut dyn FnMut(&[u8]) -> Option<usize>,
    matches: Vec<Match>,
    /// The total size of the keys in `matches`.
    key_bytes: usize,
    work: usize,
}

type Next = Result<Option<Position>, ReadFailed>;

impl<R: StateReader> Search<'_, R> {
    fn first_position(&self) -> Position {
        let scanned = self.store.size.versions;
        if self.in_values && scanned <= self.keys_from(Bytes::new()).saturating_mul(SCANNED_ROWS_PER_READ) {
            Position::Revisions(RevisionId::default())
        } else {
            Position::Index(Bytes::new())
        }
    }

    fn index(&mut self, from: Bytes) -> Next {
        let store = self.store;
        let scope = self.scope;
        let mut buffer = Vec::new();
        for interval in scope.starting_at(from) {
            let mut unread = Vec::new();
            let mut next = None;
            for record in store.index.range(Some(&interval.start[..]), interval.end.as_deref()) {
                let key = record.key_in(&mut buffer);
                if self.is_full(unread.len()) {
                    next = Some(Position::Index(Bytes::copy_from_slice(key)));
                    break;
                }
                self.work += KEY_WORK_BYTES + key.len();
                if !self.in_values && (self.find)(key).is_none() {
                    continue;
                }
                let Some(version) = record.live_at(self.revision) else { continue };
                if self.in_values {
                    self.work += ROW_WORK_BYTES * SCANNED_ROWS_PER_READ as usize + version.length as usize;
                    unread.push((record, version));
                } else {
                    self.add(key, &[], &[]);
                }
                if unread.len() == knob!(VALUES_AT_ONCE, 2) {
                    self.visit_all(&core::mem::take(&mut unread))?;
                }
            }
            self.visit_all(&unread)?;
            if next.is_some() {
                return Ok(next);
            }
        }
        Ok(None)
    }

    fn visit_all(&mut self, found: &[Found<'_>]) -> Result<(), ReadFailed> {
        self.store.rows(found)?.iter().for_each(|kv| self.visit(&kv.fields()));
        Ok(())
    }

    fn revisions(&mut self, from: RevisionId) -> Next {
        let store = self.store;
        let mut next = None;
        store.scan(from, |Scanned { id, bytes, change, .. }| {
            if id.main > self.revision {
                return ControlFlow::Break(());
            }
            if self.is_full(0) {
                next = Some(Position::Revisions(id));
                return ControlFlow::Break(());
            }
            self.work += ROW_WORK_BYTES + bytes;
            if let Some((EventKind::Put, kv)) = change {
                self.visit(&kv.fields());
            }
            ControlFlow::Continue(())
        })?;
        Ok(next)
    }

    /// Adds a row to the matches if it has the text and is the version of its key that the search sees.
    fn visit(&mut self, row: &KeyValueRef<'_>) {
        if !self.scope.contains(row.key) {
            return;
        }
        let at = if self.in_values { (self.find)(row.value) } else { None };
        if at.is_none() && (self.find)(row.key).is_none() {
            return;
        }
        let seen = self.store.index.get(row.key).and_then(|record| record.live_at(self.revision));
        if seen.is_some_and(|version| version.id.main == row.modified) {
            let rest = at.map_or(&[][..], |at| &row.value[at.saturating_sub(EXCERPT_BYTES / 4)..]);
            self.add(row.key, &rest[..rest.len().min(EXCERPT_BYTES)], row.value);
        }
    }

    fn add(&mut self, key: &[u8], excerpt: &[u8], value: &[u8]) {
        self.key_bytes += key.len();
        let head = Bytes::copy_from_slice(&value[..value.len().min(HEAD_BYTES)]);
        self.matches.push(Match {
            key: Bytes::copy_from_slice(key),
            excerpt: Bytes::copy_from_slice(excerpt),
            head,
        });
    }

    /// `unread`: keys that may still become matches.
    fn is_full(&self, unread: usize) -> bool {
        self.work >= knob!(SLICE_BYTES, 8 << 10)
            || self.matches.len() + unread >= PAGE_ENTRIES_MAX
            || self.key_bytes >= knob!(PAGE_KEY_BYTES, 20)
    }

    fn remaining(&self, position: &Position) -> u64 {
        match position {
            Position::Index(from) => self.keys_from(from.clone()),
            Position::Revisions(from) => self.revision.0.saturating_sub(from.main.0).try_into().unwrap_or(0),
        }
    }

    fn keys_from(&self, start: Bytes) -> u64 {
        self.scope.measure(&self.store.index, Interval { start, end: None }).keys
    }
}
