//! Reads the log after a start and decides whether it is intact.
//!
//! Each segment is read up to its *end*: the first position without an intact record. In the newest segment,
//! this is where writing stopped. Every older segment must end at the position that the next segment has
//! recorded for it. A new segment begins for one of two reasons. Normally, the writer moved on to the next
//! segment. Otherwise, a crash interrupted a write, and the member began a new segment after its restart.
//! Such an interrupted write is a *torn tail*.
//!
//! Each record states how far the log was synced when the record was written. The newest such position is the
//! *sync mark*. A crash cannot damage anything before it, so an end before the mark is corruption, and an end
//! at or after it is a torn tail. Recovery also looks for marks in intact records after an end. Such a record
//! does not prove that all data before it reached the disk, because the sectors of an unsynced write arrive
//! in any order. But the data up to its mark was synced.
//!
//! The data between the sync mark and an end is readable, but it may exist only in the page cache. After a
//! failed sync, the kernel marks pages as clean although they were never written, so later syncs skip them.
//! The first write of the new incarnation writes this data again. That is harmless if the disk has it,
//! because no byte changes.

use super::log::{Segment, SegmentedLog};
use super::planner::{HardState, InitialState, Planner, Resume};
use super::record::{
    LogPosition, Preamble, RECORDS_START, ReadRecord, SegmentTag, holds_mark_after, preamble, read,
    read_preamble, scan, segment_file_name, written_as,
};
use super::{Cipher, Identity, Record, Recovered, SegmentHeader, WalDamage, WalSettings};
use crate::history::Chain;
use crate::storage::WalOp;
use crate::types::entry::Entry;
use crate::types::{LogId, LogIndex, SegmentId};
use alloc::{collections::VecDeque, format, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;

/// Reads segments in the order of their ids.
#[derive(Debug)]
pub struct Recovery {
    applied: LogIndex,
    settings: WalSettings,
    cipher: Option<Arc<dyn Cipher>>,
    seed: [u8; 32],
    fed: Option<SegmentId>,
    identity: Option<Identity>,
    state: HardState,
    log: SegmentedLog,
    entries: VecDeque<Entry>,
    /// The newest position that a record states as synced.
    synced_through: LogPosition,
    /// The end of the newest record read.
    content: LogPosition,
    /// Ends of segments that no later segment has *named* yet, in order of position. A segment names an end
    /// by recording that writing stopped there.
    ends: Vec<SegmentEnd>,
    /// The newest segment that was written to, and whether it has at least one intact record.
    newest: Option<(SegmentTag, bool)>,
    /// Sizes of the files after it.
    spares: VecDeque<u64>,
    /// Segments with one damaged copy of the preamble, and their repaired beginnings.
    mended: Vec<(SegmentId, Bytes)>,
}

#[derive(Debug)]
struct SegmentEnd {
    position: LogPosition,
    what: &'static str,
    /// Kept to search the bytes after the end, if no segment names it. Two or three segments are kept at a
    /// time.
    tag: Option<SegmentTag>,
    bytes: Bytes,
}

impl Recovery {
    /// `applied` is the last entry in the state store. Entries through it are not kept in memory.
    #[must_use]
    pub fn new(applied: LogIndex, settings: WalSettings, seed: [u8; 32]) -> Self {
        Self {
            applied,
            settings,
            cipher: None,
            seed,
            fed: None,
            identity: None,
            state: HardState::default(),
            log: SegmentedLog::new(LogId::default()),
            entries: VecDeque::new(),
            synced_through: LogPosition::default(),
            content: LogPosition::default(),
            ends: Vec::new(),
            newest: None,
            spares: VecDeque::new(),
            mended: Vec::new(),
        }
    }

    /// Sets the cipher of an encrypted log, also for the planner that continues it.
    #[must_use]
    pub fn decrypted_by(self, cipher: Option<Arc<dyn Cipher>>) -> Self {
        Self { cipher, ..self }
    }

    /// The owner of the log, once the beginning of a segment was read.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Reads one whole segment.
    ///
    /// # Errors
    /// If the log cannot be used, as soon as that is certain.
    pub fn segment(&mut self, segment: SegmentId, bytes: &Bytes) -> Result<(), WalDamage> {
        self.check_order(segment)?;
        let mut bytes = bytes.clone();
        let tag = match read_preamble(segment, &bytes) {
            Preamble::Newer(version) => return Err(WalDamage::Newer { segment, offset: 0, version }),
            Preamble::Foreign => return Err(WalDamage::Foreign { segment }),
            Preamble::Blank => {
                if self.has_lost_preamble(segment, &bytes) {
                    let position = LogPosition { segment, offset: 0 };
                    return Err(corrupt(
                        position,
                        "the preamble is missing, but synced records follow it".into(),
                    ));
                }
                return self.add_spare(segment, bytes.len() as u64, &bytes);
            }
            Preamble::Own { tag, file_bytes, is_whole } => {
                // A cut also removes the records whose sync marks would reveal it. The member would start
                // without entries that it has acknowledged.
                check_length(segment, bytes.len() as u64, file_bytes.into())?;
                if !is_whole {
                    let front = preamble(tag, file_bytes);
                    bytes = [&front, bytes.get(RECORDS_START..).unwrap_or_default()].concat().into();
                    self.mended.push((segment, front.into()));
                }
                tag
            }
        };
        self.void_blanks(segment);
        self.log.segments.push_back(Segment::new(segment, bytes.len() as u64, None));
        let offset = self.read_chain(tag, &bytes)?;
        self.newest = Some((tag, offset > RECORDS_START as u64));
        self.log.segments.back_mut().expect("the segment just read").written = offset;
        self.ends.push(SegmentEnd {
            position: LogPosition { segment, offset },
            what: "there is no complete record",
            tag: Some(tag),
            bytes,
        });
        Ok(())
    }

    /// Whether a file without a preamble of this segment belongs to the log all the same.
    fn has_lost_preamble(&self, segment: SegmentId, bytes: &[u8]) -> bool {
        // Spare files come after the log. A blank file before it is an error, unless nothing was ever synced.
        if self.identity.is_none() {
            return holds_mark_after(bytes, LogPosition::default());
        }
        // The first sync of a segment covers its preamble. A reused file is not searched, because it is full of values.
        written_as(bytes).is_none() && holds_mark_after(bytes, LogPosition { segment, offset: 0 })
    }

    /// As [`Self::segment`] for a file that [`super::is_blank`], with only its beginning.
    ///
    /// # Errors
    /// As [`Self::segment`].
    ///
    /// # Panics
    /// If [`Self::identity`] is not known yet. The content of such a file tells an unfinished first start
    /// from a damaged log.
    pub fn blank(&mut self, segment: SegmentId, length: u64, front: &[u8]) -> Result<(), WalDamage> {
        assert!(self.identity.is_some(), "the blank file {segment} comes before the log");
        self.check_order(segment)?;
        self.add_spare(segment, length, front)
    }

    /// A reused file has the content of an older segment. With that of a newer one, it is the end of the log under
    /// a wrong name.
    fn add_spare(&mut self, segment: SegmentId, length: u64, front: &[u8]) -> Result<(), WalDamage> {
        // A segment also looks blank if it was cut within its preamble. But a purge and an import create a short
        // file, which stays blank if the power fails before its first write.
        if length != self.settings.short_bytes() {
            check_length(segment, length, self.settings.usual_bytes(segment))?;
        }
        if let Some(written) = written_as(front).filter(|_| self.identity.is_some())
            && written > self.content.segment
        {
            let what = format!("the file has the content of {}", segment_file_name(written));
            return Err(corrupt(LogPosition { segment, offset: 0 }, what));
        }
        self.spares.push_back(length);
        Ok(())
    }

    fn check_order(&mut self, segment: SegmentId) -> Result<(), WalDamage> {
        match self.fed.replace(segment) {
            // The missing file may have had a vote or acknowledged entries.
            Some(previous) if segment != previous.next() => {
                Err(WalDamage::Missing { segment: previous.next() })
            }
            _ => Ok(()),
        }
    }

    /// Decides about the tail.
    ///
    /// # Errors
    /// [`WalDamage::Corrupt`] if durable data is missing, [`WalDamage::Empty`] if nothing ever became
    /// durable.
    pub fn finish(mut self) -> Result<Recovered, WalDamage> {
        // Only an end at or after the sync mark is a torn write, which promised nothing. Truncating at an
        // earlier one would silently drop votes and acknowledged entries (Alagappan et al., "Protocol-Aware
        // Recovery for Consensus-Based Storage", 2018).
        let torn = self.scan_ends();
        self.check_ends()?;
        let never_started = self.state.incarnation.0 == 0;
        let rewrites = self.rewrites();
        let (Some(identity), Some((tag, sound)), false) = (self.identity, self.newest, never_started) else {
            return Err(WalDamage::Empty);
        };
        if self.log.end().index < self.log.base().index {
            let what = format!(
                "the log ends at entry {}, before its first entry {}",
                self.log.end().index,
                self.log.base().index
            );
            return Err(corrupt(self.content, what));
        }
        // Intact records of a torn write may lie after the end. If writing continued in that segment, a later
        // recovery could read them as part of the log.
        let (resume, torn_tail) = if sound && !torn && self.ends.len() == 1 {
            (Resume::Behind(tag), None)
        } else {
            let torn_tails = self.ends.iter().map(|end| end.position).collect();
            (Resume::Fresh { newest: tag.segment, torn_tails }, self.ends.first().map(describe_torn_tail))
        };
        let end = self.log.end();
        let before = self.applied.clamp(self.log.base().index, end.index);
        let before = LogId { term: self.log.term(before).unwrap_or_default(), index: before };
        let state = self.state;
        let base = self.log.base();
        let planner = Planner::resume(InitialState {
            settings: self.settings,
            cipher: self.cipher,
            seed: self.seed,
            identity: identity.clone(),
            state: state.clone(),
            log: self.log,
            end: self.content,
            synced_through: self.synced_through,
            rewrites: rewrites.clone(),
            resume,
            spares: self.spares,
        });
        Ok(Recovered {
            identity,
            incarnation: state.incarnation.next(),
            term: state.term,
            // Without its vote, the member could vote a second time in this term (Raft thesis §3.8).
            vote: state.vote,
            commit: state.commit.min(end.index),
            state: state.state,
            base,
            before,
            entries: self.entries.into(),
            torn_tail,
            mended: self.mended.iter().map(|(segment, _)| *segment).collect(),
            rewrites,
            planner,
        })
    }

    /// Operations that repair preambles, and that rewrite the data which may exist only in the page cache.
    fn rewrites(&self) -> Vec<WalOp> {
        let fronts = self.mended.iter().map(|(segment, front)| (*segment, 0, front.clone()));
        // A sync alone is not enough. If an earlier sync has failed, the kernel skips these pages, and the
        // next power cut leaves a hole before acknowledged entries (Rebello et al., "Can Applications Recover
        // from fsync Failures?", 2020).
        let tails = self.ends.iter().map(|end| {
            let LogPosition { segment, offset: to } = end.position;
            let from =
                if self.synced_through.segment == segment { self.synced_through.offset.min(to) } else { 0 };
            let within = |offset: u64| usize::try_from(offset).expect("an offset in memory");
            (segment, from, Bytes::copy_from_slice(&end.bytes[within(from)..within(to)]))
        });
        let writes = fronts.chain(tails).filter(|(.., bytes)| !bytes.is_empty());
        writes
            .flat_map(|(segment, offset, bytes)| {
                [WalOp::WriteAt { segment, offset, bytes }, WalOp::Sync { segment }]
            })
            .collect()
    }

    /// Reads records from the beginning of a segment. Returns their end.
    fn read_chain(&mut self, tag: SegmentTag, bytes: &Bytes) -> Result<u64, WalDamage> {
        let mut at = RECORDS_START;
        loop {
            let offset = at as u64;
            let found = read(&bytes[at..], tag.segment, Some(tag.seed), offset, self.cipher.as_deref())?;
            let ReadRecord::Record { header, record, taken } = found else { return Ok(offset) };
            let position = LogPosition { segment: tag.segment, offset };
            self.synced_through = self.synced_through.max(header.synced_through);
            if at == RECORDS_START {
                let Record::SegmentHeader(segment_header) = record else {
                    return Err(corrupt(position, "the first record is not a segment header".into()));
                };
                let previous = header.synced_through;
                if let Some(end) = self
                    .ends
                    .iter()
                    .find(|end| end.position.segment == previous.segment && end.position > previous)
                {
                    let what = format!(
                        "unexpected records: the log continues from offset {} in the next segment",
                        previous.offset
                    );
                    return Err(corrupt(end.position, what));
                }
                self.name_end(previous);
                // The header also names the ends of the empty segments that it skips. A crash may have cut
                // off the `TornTail` records for them.
                self.ends.retain(|end| {
                    end.position.segment <= previous.segment || end.position.offset > RECORDS_START as u64
                });
                self.check_ends()?;
                self.on_segment_header(segment_header, position)?;
            } else {
                self.on_record(record, position, offset + taken as u64)?;
            }
            at += taken;
            self.content = LogPosition { segment: tag.segment, offset: at as u64 };
        }
    }

    fn on_segment_header(&mut self, header: SegmentHeader, position: LogPosition) -> Result<(), WalDamage> {
        let SegmentHeader { identity, incarnation, term, vote, end, commit } = header;
        match &self.identity {
            None => {
                let segments = core::mem::take(&mut self.log.segments);
                self.log = SegmentedLog::new(end);
                self.log.segments = segments;
                self.identity = Some(identity);
            }
            Some(known) if *known != identity => {
                // The votes and entries in another member's segment are not this member's promises.
                let theirs = &identity;
                let ours = known;
                let what = format!(
                    "the segment belongs to member {} of cluster {}, but earlier segments belong to member \
                     {} of cluster {}",
                    theirs.member, theirs.cluster, ours.member, ours.cluster
                );
                return Err(corrupt(position, what));
            }
            Some(_) => {
                let ours = self.log.end();
                let settled = ours.index < self.log.base().index;
                if ours.index != end.index || (!settled && ours.term != end.term) {
                    return Err(corrupt(
                        position,
                        format!("the segment header continues from entry {end}, but the log ends at {ours}"),
                    ));
                }
            }
        }
        self.state = HardState { incarnation, term, vote, commit, ..self.state.clone() };
        let segment = self.log.segments.back_mut().expect("the segment being read");
        segment.base = Some(end);
        Ok(())
    }

    fn on_record(&mut self, record: Record, position: LogPosition, end: u64) -> Result<(), WalDamage> {
        match record {
            Record::SegmentHeader(_) => {
                return Err(corrupt(position, "unexpected segment header inside a segment".into()));
            }
            Record::Incarnation(incarnation) => self.state.incarnation = incarnation,
            Record::HardState { term, vote } => (self.state.term, self.state.vote) = (term, vote),
            Record::Commit(index) => self.state.commit = self.state.commit.max(index),
            Record::TornTail { segment, offset } => self.name_end(LogPosition { segment, offset }),
            Record::Idle => {}
            Record::Lineage(lineage) => self.state.lineage = Some(lineage),
            Record::State(state) => self.state.state = state,
            Record::Identity(identity) => self.identity = Some(identity),
            Record::Receipts(receipts) => self.state.receipts = receipts,
            Record::Chain(chain) if [chain, Chain::default()].contains(&self.log.chain()) => {
                self.log.set_chain(chain)
            }
            Record::Chain(_) => {
                return Err(corrupt(
                    position,
                    "the segment continues other entries than those before it".into(),
                ));
            }
            Record::InstallWithoutChain { last, state } => {
                return self.on_record(Record::Install { last: last.into(), state }, position, end);
            }
            Record::Install { last, state } => {
                if state <= self.state.state {
                    return Err(corrupt(
                        position,
                        format!("state {state} is installed after state {}", self.state.state),
                    ));
                }
                self.log.reset(last);
                self.entries.clear();
                self.state.state = state;
                self.state.commit = self.state.commit.max(last.index);
            }
            Record::Truncate { from } => {
                self.log.truncate(from);
                while self.entries.pop_back_if(|entry| entry.id.index >= from).is_some() {}
            }
            Record::Entry(entry) => {
                let previous = self.log.end();
                if entry.id.index != previous.index.next() {
                    return Err(corrupt(position, format!("entry {} follows entry {previous}", entry.id)));
                }
                self.log.push(&entry, position.offset, end);
                if entry.id.index > self.applied.max(self.log.base().index) {
                    self.entries.push_back(entry);
                }
            }
        }
        Ok(())
    }

    /// Handles a record of a later segment that names this position as an end.
    fn name_end(&mut self, position: LogPosition) {
        self.ends.retain(|end| end.position != position);
    }

    /// Checks that every unnamed end is at or above the synced position.
    fn check_ends(&self) -> Result<(), WalDamage> {
        // Reports the newest unnamed end before the synced position. An older end may be unnamed only because
        // the beginning of the segment after it is damaged.
        let Some(end) = self.ends.iter().rfind(|end| end.position < self.synced_through) else {
            return Ok(());
        };
        let mark = self.synced_through;
        Err(corrupt(
            end.position,
            format!(
                "{}, but the log was synced up to offset {} of {}",
                end.what,
                mark.offset,
                segment_file_name(mark.segment)
            ),
        ))
    }

    /// Searches after the unnamed ends for headers. Returns whether there was any.
    fn scan_ends(&mut self) -> bool {
        // If damage hits a record, the marks that prove its sync lie after it. Without this search, the
        // damage would pass for a torn tail.
        let marks = self.ends.iter().filter_map(|end| scan(&end.bytes, end.tag?, end.position.offset));
        let newest = marks.max();
        self.synced_through = self.synced_through.max(newest.unwrap_or_default());
        newest.is_some()
    }

    /// Blank files that come before a written segment are not spare files after all. Records them as segments
    /// without a preamble.
    fn void_blanks(&mut self, before: SegmentId) {
        let count = self.spares.len() as u64;
        for (ahead, length) in (1..=count).rev().zip(self.spares.drain(..)) {
            let segment = SegmentId(before.0 - ahead);
            self.log.segments.push_back(Segment::new(segment, length, None));
            self.ends.push(SegmentEnd {
                position: LogPosition { segment, offset: 0 },
                what: "the preamble is missing",
                tag: None,
                bytes: Bytes::new(),
            });
        }
    }
}

/// A file has its full length before it becomes a segment. A shorter one was cut, and its missing records may
/// leave no other trace.
fn check_length(segment: SegmentId, length: u64, least: u64) -> Result<(), WalDamage> {
    if length >= least {
        return Ok(());
    }
    Err(corrupt(
        LogPosition { segment, offset: length },
        format!("the file ends here, but it must have {least} bytes"),
    ))
}

fn corrupt(position: LogPosition, what: String) -> WalDamage {
    WalDamage::Corrupt { segment: position.segment, offset: position.offset, what }
}

fn describe_torn_tail(end: &SegmentEnd) -> String {
    format!(
        "{} truncated at offset {}: a write was interrupted before its sync",
        segment_file_name(end.position.segment),
        end.position.offset
    )
}
