//! An index in memory: which entries each segment holds, and at which offsets. The index needs twelve bytes per
//! entry. A read never reaches truncated entries.

use super::Location;
use super::record::LogPosition;
use crate::history::{Chain, Mark};
use crate::types::entry::Entry;
use crate::types::{LogId, LogIndex, SegmentId, Term};
use alloc::{collections::VecDeque, vec::Vec};

/// One file of the log. The ids of the segments have no gaps.
#[derive(Debug, Default)]
pub(super) struct Segment {
    pub id: SegmentId,
    /// Size of the file.
    pub length: u64,
    /// The last entry before this segment, according to its header; `None` if the whole segment is void.
    pub base: Option<LogId>,
    /// The end of its records, once there is a next segment.
    pub written: u64,
    /// The index of the first entry in `offsets`.
    first: LogIndex,
    /// The offset of each valid entry's record.
    offsets: Vec<u32>,
    /// The end of the last of these records.
    end: u32,
    gaps: Vec<Gap>,
}

/// A range of truncated records in a segment. It begins at offset `stop` and ends at the record of the valid
/// entry `from`.
#[derive(Debug)]
struct Gap {
    from: LogIndex,
    stop: u32,
}

/// The entries after `base` through `end`.
#[derive(Debug)]
pub(super) struct SegmentedLog {
    pub segments: VecDeque<Segment>,
    /// The first entry of each term, `base` first. Gives the term of every entry without reading it.
    terms: VecDeque<LogId>,
    /// The chain of each entry, that of `base` first. While the log ends below `base`, only that of the end.
    chains: VecDeque<Chain>,
    end: LogIndex,
}

impl Segment {
    pub fn new(id: SegmentId, length: u64, base: Option<LogId>) -> Self {
        Self { id, length, base, ..Self::default() }
    }

    fn position(&self, index: LogIndex) -> Option<usize> {
        let at = usize::try_from(index.0.checked_sub(self.first.0)?).ok()?;
        (at < self.offsets.len()).then_some(at)
    }

    fn void(&mut self) {
        *self = Self { written: self.written, ..Self::new(self.id, self.length, None) };
    }

    fn truncate(&mut self, from: LogIndex) {
        let Some(at) = self.position(from.max(self.first)) else { return };
        // If the log was truncated at this entry before, void records lie before the entry's record. In that
        // case, the valid records end where the void ones begin.
        let again = self.gaps.iter().find(|gap| gap.from == from);
        let stop = again.map_or(self.offsets[at], |gap| gap.stop);
        self.offsets.truncate(at);
        self.end = stop;
        self.gaps.retain(|gap| gap.from < from);
        if at > 0 {
            self.gaps.push(Gap { from, stop });
        }
    }
}

impl SegmentedLog {
    pub fn new(base: LogId) -> Self {
        Self {
            segments: VecDeque::new(),
            terms: VecDeque::from([base]),
            chains: VecDeque::from([Chain::default()]),
            end: base.index,
        }
    }

    /// The entry before the first one in the segments.
    pub fn base(&self) -> LogId {
        self.terms[0]
    }

    /// The last entry. Its term is correct unless the log ends below `base`, which happens only during
    /// recovery.
    pub fn end(&self) -> LogId {
        LogId { term: self.terms[self.terms.len() - 1].term, index: self.end }
    }

    pub fn holds(&self, segment: SegmentId) -> bool {
        self.segments.iter().any(|held| held.id == segment)
    }

    /// The last entry before the next segment.
    pub fn end_of(&self, segment: SegmentId) -> Option<LogIndex> {
        let mut behind = self.segments.iter().skip_while(|held| held.id <= segment);
        behind.find_map(|held| Some(held.base?.index))
    }

    /// The term of an entry from `base` through `end`.
    pub fn term(&self, index: LogIndex) -> Option<Term> {
        if index > self.end {
            return None;
        }
        let after = self.terms.partition_point(|start| start.index <= index);
        Some(self.terms[after.checked_sub(1)?].term)
    }

    /// The last entry at or before `hint` whose term is not known to be higher.
    pub fn find_conflict_by_term(&self, hint: LogId) -> LogIndex {
        let index = hint.index.min(self.end);
        let newer = self.terms.iter().find(|start| start.term > hint.term);
        newer.filter(|start| start.index <= index).map_or(index, |start| start.index.previous())
    }

    /// The mark of an entry from `base` through `end`.
    pub fn mark(&self, index: LogIndex) -> Option<Mark> {
        let at = usize::try_from(index.0.checked_sub(self.base().index.0)?).ok()?;
        Some(Mark { term: self.term(index)?, index, chain: *self.chains.get(at)? })
    }

    /// The chain of the last entry.
    pub fn chain(&self) -> Chain {
        self.chains[self.chains.len() - 1]
    }

    /// Sets the chain of the last entry, for a recovery that has not read the entries before it.
    pub fn set_chain(&mut self, chain: Chain) {
        *self.chains.back_mut().expect("the base has a chain") = chain;
    }

    /// Adds an entry whose record is in the newest segment.
    pub fn push(&mut self, entry: &Entry, start: u64, end: u64) {
        let id = entry.id;
        assert!(id.index == self.end.next(), "entry {id} after {}", self.end);
        let chain = Mark::new(self.end(), self.chain()).then(entry).chain;
        self.end = id.index;
        if id.index <= self.base().index {
            self.terms[0].term = id.term;
            return self.set_chain(chain);
        }
        self.chains.push_back(chain);
        if id.term != self.terms[self.terms.len() - 1].term {
            self.terms.push_back(id);
        }
        let segment = self.segments.back_mut().expect("a segment for the entry");
        if segment.offsets.is_empty() {
            segment.first = id.index;
        }
        segment.offsets.push(u32::try_from(start).expect("segments are below 4 GiB"));
        segment.end = u32::try_from(end).expect("segments are below 4 GiB");
    }

    /// Removes the entries from `from` on. During recovery of a log without its oldest segments, that can
    /// reach below `base`, because the first header may name entries that were truncated later. In that case,
    /// `end` stays below `base` until the replacements have been read.
    pub fn truncate(&mut self, from: LogIndex) {
        if from > self.end {
            return;
        }
        self.end = from.previous();
        match self.end.0.checked_sub(self.base().index.0) {
            Some(kept) => self.chains.truncate(kept as usize + 1),
            None => self.chains = VecDeque::from([Chain::default()]),
        }
        // A term whose first entry is removed must go, too. Otherwise the end of the log would claim a term
        // that none of its entries has, and pass for newer than it is.
        while self.terms.len() > 1 && self.terms[self.terms.len() - 1].index >= from {
            self.terms.pop_back();
        }
        for segment in self.segments.iter_mut().rev() {
            let done = segment.first < from && !segment.offsets.is_empty();
            segment.truncate(from);
            if done {
                break;
            }
        }
    }

    /// Voids everything. The log continues after `last`.
    pub fn reset(&mut self, last: Mark) {
        self.segments.iter_mut().for_each(Segment::void);
        self.terms = VecDeque::from([last.id()]);
        self.chains = VecDeque::from([last.chain]);
        self.end = last.index;
    }

    /// Considers the segments that have no entry after `through`. Returns the entry through which the log
    /// must be released so that at most `bytes` of these segments remain.
    pub fn surplus(&self, through: LogIndex, bytes: u64) -> LogIndex {
        let releasable = self.releasable(through);
        let mut left: u64 = self.segments.iter().take(releasable).map(|segment| segment.length).sum();
        let mut surplus = LogIndex(0);
        for (segment, next) in self.segments.iter().zip(self.segments.iter().skip(1)).take(releasable) {
            if left <= bytes {
                break;
            }
            left -= segment.length;
            surplus = next.base.map_or(surplus, |base| base.index);
        }
        surplus
    }

    /// How many of the oldest segments can be removed one by one without losing an entry after `through`.
    pub fn releasable(&self, through: LogIndex) -> usize {
        let through = through.min(self.end);
        let mut count = 0;
        for (at, segment) in self.segments.iter().enumerate().skip(1) {
            match segment.base {
                Some(end) if end.index <= through => count = at,
                Some(_) => break,
                None => {}
            }
        }
        count
    }

    /// Removes the oldest segment.
    pub fn pop(&mut self) -> Option<Segment> {
        let retired = self.segments.pop_front();
        let first = self.segments.iter().find_map(|segment| segment.base);
        // After a truncation, a segment's header may name an earlier entry than the previous segment's header
        // did. The base must not move back, because released entries stay released.
        if let Some(base) = first.filter(|base| base.index > self.base().index) {
            // The entry in the header may have been truncated since, so the term comes from the log.
            let base = LogId { term: self.term(base.index).unwrap_or(base.term), index: base.index };
            let released = (base.index.0 - self.base().index.0) as usize;
            self.chains.drain(..released.min(self.chains.len() - 1));
            while self.terms.len() > 1 && self.terms[1].index <= base.index {
                self.terms.pop_front();
            }
            self.terms[0] = base;
        }
        retired
    }

    /// The location of the next bytes between `from` and `limit`, including truncated records. It has about
    /// `bytes` bytes, but reaches at least to the start of the next valid entry, so that it contains a whole
    /// record.
    pub fn stretch(&self, from: LogPosition, bytes: u32, limit: LogPosition) -> Option<Location> {
        let after = self
            .segments
            .iter()
            .skip_while(|segment| segment.id < from.segment)
            .take_while(|segment| segment.id <= limit.segment);
        after.into_iter().find_map(|segment| {
            let offset = if segment.id == from.segment { from.offset } else { 0 };
            let end = if segment.id == limit.segment { limit.offset } else { segment.written };
            let behind = segment.offsets.partition_point(|start| u64::from(*start) <= offset);
            let next = segment.offsets.get(behind).map_or(end, |start| u64::from(*start));
            let stop = next.max(offset + u64::from(bytes)).min(end);
            let length = u32::try_from(stop.checked_sub(offset)?).ok().filter(|length| *length > 0)?;
            Some(Location { segment: segment.id, offset, length })
        })
    }

    /// The location of the entries from `index` on: whole records before `limit`, at most `bytes` of them
    /// unless the first is larger.
    pub fn locate(&self, index: LogIndex, bytes: u32, limit: LogPosition) -> Option<Location> {
        if index <= self.base().index {
            return None;
        }
        let (segment, at) =
            self.segments.iter().rev().find_map(|segment| Some((segment, segment.position(index)?)))?;
        let durable = match segment.id.cmp(&limit.segment) {
            core::cmp::Ordering::Less => u32::MAX,
            core::cmp::Ordering::Equal => u32::try_from(limit.offset).unwrap_or(u32::MAX),
            core::cmp::Ordering::Greater => 0,
        };
        let stop = segment.gaps.iter().find(|gap| gap.from > index).map_or(segment.end, |gap| gap.stop);
        let start = segment.offsets[at];
        // The start of the next entry's record, or the end of the valid records. Records that are not entries
        // may lie before it; readers skip them.
        let next = segment.offsets.get(at + 1).map_or(stop, |next| stop.min(*next));
        if next > durable {
            return None;
        }
        let wanted = start.saturating_add(bytes).min(durable);
        let end = if wanted >= stop {
            stop
        } else {
            let after = segment.offsets.partition_point(|offset| *offset <= wanted);
            segment.offsets[after - 1].max(next)
        };
        Some(Location { segment: segment.id, offset: u64::from(start), length: end - start })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_skips_all_entries_of_higher_terms() {
        let id = |term, index| LogId { term: Term(term), index: LogIndex(index) };
        let terms = [0, 1, 2, 2, 2, 3, 3, 6, 6, 6];
        let starts = VecDeque::from([id(2, 3), id(3, 5), id(6, 7)]);
        let log = SegmentedLog { terms: starts, end: LogIndex(9), ..SegmentedLog::new(id(2, 3)) };
        for (term, index) in (0..8).flat_map(|term| (0..12).map(move |index| (term, index))) {
            let may_agree = |at: &u64| *at < 3 || terms[*at as usize] <= term;
            let expected = (0..=index.min(9)).rev().find(may_agree).map(LogIndex);
            assert_eq!(Some(log.find_conflict_by_term(id(term, index))), expected, "{term} {index}");
        }
    }
}
