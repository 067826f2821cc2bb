//! Turns records into disk operations. Planning cannot fail. A failure of the disk ends this incarnation of
//! the member.

use super::log::{Segment, SegmentedLog};
use super::record::{
    LogPosition, Preamble, RECORDS_START, ReadRecord, SegmentTag, encode, preamble, read, read_preamble,
};
use super::{Cipher, Identity, Location, Record, Recovered, SegmentHeader, WalDamage, WalSettings};
use crate::history::{Chain, History, Mark, Receipts};
use crate::storage::WalOp;
use crate::types::entry::Entry;
use crate::types::{
    Incarnation, LineageId, LogId, LogIndex, MemberId, SegmentId, StateNumber, Term, WriteNumber,
};
use alloc::{collections::VecDeque, sync::Arc, vec::Vec};
use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};

/// Maximum number of segments removed per write, because each one costs a directory sync.
const RETIRED_PER_WRITE: usize = 8;
/// Typical size of a write, for the first allocation of the buffer.
const WRITE_BYTES: usize = 4 << 10;

/// Turns records into operations, numbers the writes, and knows which are durable.
///
/// Writes are carried out in order, one after the other. So the first write to a segment may state that all
/// earlier segments are synced: their sync comes before it, in the same write or an earlier one.
///
/// The ids of the files in the directory have no gaps: first the segments of the log, then spare ones. The
/// oldest segment is removed first, and each change of the directory is durable before the next.
#[derive(Debug)]
pub struct Planner {
    settings: WalSettings,
    cipher: Option<Arc<dyn Cipher>>,
    seeds: ChaCha8Rng,
    identity: Identity,
    state: HardState,
    log: SegmentedLog,
    /// The segment being written.
    tag: SegmentTag,
    /// The next write: complete operations, then bytes for the current segment from offset `start` on.
    ops: Vec<WalOp>,
    start: u64,
    buffer: Vec<u8>,
    /// Sizes of the spare files after the current segment.
    spares: VecDeque<u64>,
    prepared: SegmentId,
    sealed: WriteNumber,
    /// The end of each write that is not durable yet. Bounded by the caller, which pipelines the writes.
    in_flight: VecDeque<(WriteNumber, LogPosition)>,
    durable: LogPosition,
    /// The position that the next record states as synced.
    synced_through: LogPosition,
    /// The end of the newest record with content, and the newest synced position in any record.
    significant: LogPosition,
    recorded: LogPosition,
    released: LogIndex,
    /// Files through this segment are not reused: a damaged one may be too short or have a foreign preamble, and a
    /// purged one has deleted values.
    discarded: Option<SegmentId>,
    /// See [`Self::save_space`].
    saves_space: bool,
}

/// The state that each segment header repeats, as of the last record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct HardState {
    pub incarnation: Incarnation,
    pub term: Term,
    pub vote: Option<MemberId>,
    pub commit: LogIndex,
    pub state: StateNumber,
    pub lineage: Option<LineageId>,
    pub receipts: Receipts,
}

/// Where writing continues after a recovery.
#[derive(Debug)]
pub(super) enum Resume {
    /// In the newest segment, after its last record.
    Behind(SegmentTag),
    /// In a new segment after `newest`. Everything from these positions on is void.
    Fresh { newest: SegmentId, torn_tails: Vec<LogPosition> },
}

/// The result of recovery.
#[derive(Debug)]
pub(super) struct InitialState {
    pub settings: WalSettings,
    pub cipher: Option<Arc<dyn Cipher>>,
    pub seed: [u8; 32],
    pub identity: Identity,
    /// `incarnation` is the previous one.
    pub state: HardState,
    pub log: SegmentedLog,
    /// The end of the last record.
    pub end: LogPosition,
    /// The synced position according to the records.
    pub synced_through: LogPosition,
    /// The first operations, which make the recovered data durable.
    pub rewrites: Vec<WalOp>,
    pub resume: Resume,
    pub spares: VecDeque<u64>,
}

impl Planner {
    /// Starts a new log with the bootstrap entries, at term 1 from index 1 on. They become durable with the
    /// first write, together with incarnation 1. They count as committed, because every founding member
    /// starts with the same ones.
    #[must_use]
    pub fn bootstrap(
        identity: Identity,
        entries: Vec<Entry>,
        settings: WalSettings,
        seed: [u8; 32],
    ) -> Recovered {
        Self::bootstrap_encrypted(identity, entries, settings, seed, None)
    }

    /// Like [`Self::bootstrap`], but encrypted if there is a cipher.
    #[must_use]
    pub fn bootstrap_encrypted(
        identity: Identity,
        entries: Vec<Entry>,
        settings: WalSettings,
        seed: [u8; 32],
        cipher: Option<Arc<dyn Cipher>>,
    ) -> Recovered {
        let mut planner = Self::new(InitialState {
            settings,
            cipher,
            seed,
            identity: identity.clone(),
            state: HardState::default(),
            log: SegmentedLog::new(LogId::default()),
            end: LogPosition::default(),
            synced_through: LogPosition::default(),
            rewrites: Vec::new(),
            resume: Resume::Fresh { newest: SegmentId(0), torn_tails: Vec::new() },
            spares: VecDeque::new(),
        });
        planner.begin_segment(0);
        let commit = entries.last().map_or(LogIndex(0), |entry| entry.id.index);
        planner.append(&Record::HardState { term: super::BOOTSTRAP_TERM, vote: None });
        for entry in &entries {
            planner.append(&Record::Entry(entry.clone()));
        }
        planner.append(&Record::Commit(commit));
        // The last record of the first write. A log without it never became durable, and its member has sent
        // no message.
        planner.append(&Record::Incarnation(Incarnation(1)));
        Recovered {
            identity,
            incarnation: Incarnation(1),
            term: super::BOOTSTRAP_TERM,
            vote: None,
            commit,
            state: StateNumber::default(),
            base: LogId::default(),
            before: LogId::default(),
            entries,
            torn_tail: None,
            mended: Vec::new(),
            rewrites: Vec::new(),
            planner,
        }
    }

    /// Continues after a recovery. The first write contains the recovered data that may not be durable, the
    /// [repeated records](Self::repeated_records), the torn tails, and the new incarnation.
    pub(super) fn resume(initial: InitialState) -> Self {
        let incarnation = initial.state.incarnation.next();
        let end = initial.end;
        let torn_tails = match &initial.resume {
            Resume::Behind(_) => None,
            Resume::Fresh { torn_tails, .. } => Some(torn_tails.clone()),
        };
        let mut planner = Self::new(initial);
        // The file names may also be in the page cache only.
        planner.ops.push(WalOp::SyncDirectory);
        if let Some(torn_tails) = torn_tails {
            planner.synced_through = end;
            planner.begin_segment(0);
            for position in torn_tails {
                planner.append(&Record::TornTail { segment: position.segment, offset: position.offset });
            }
        } else {
            // A crash may have kept a segment header or a truncation, and lost the records that follow it. Recovery
            // does not notice that while the older segments exist, but their release would take the only copy.
            planner.repeated_records().iter().for_each(|record| planner.append(record));
        }
        planner.append(&Record::Incarnation(incarnation));
        planner
    }

    fn new(initial: InitialState) -> Self {
        let InitialState { settings, cipher, seed, identity, state, log, end, spares, .. } = initial;
        assert!(
            settings.segment_bytes <= u64::from(u32::MAX),
            "segments of {} bytes: 4 GiB is the limit",
            settings.segment_bytes
        );
        let (tag, start) = match initial.resume {
            Resume::Behind(tag) => (tag, end.offset),
            Resume::Fresh { newest, .. } => (SegmentTag { segment: newest, seed: 0 }, 0),
        };
        Self {
            settings,
            cipher,
            seeds: ChaCha8Rng::from_seed(seed),
            identity,
            state,
            log,
            tag,
            ops: initial.rewrites,
            start,
            buffer: Vec::new(),
            spares,
            prepared: SegmentId(0),
            sealed: WriteNumber(0),
            in_flight: VecDeque::new(),
            durable: LogPosition::default(),
            synced_through: initial.synced_through,
            significant: end,
            recorded: LogPosition::default(),
            released: LogIndex(0),
            discarded: None,
            saves_space: false,
        }
    }

    /// Adds a record to the next write. Only the planner itself adds segment headers and torn tails, and only
    /// recovery adds incarnations.
    ///
    /// # Panics
    /// If an entry does not follow the last one.
    pub fn append(&mut self, record: &Record) {
        let offset = self.offset();
        let at = self.buffer.len();
        self.encode(record);
        let taken = (self.buffer.len() - at) as u64;
        let capacity = self.log.segments.back().map_or(0, |segment| segment.length);
        if offset + taken > capacity {
            // Encoded again, because a record names its segment.
            self.buffer.truncate(at);
            self.begin_segment(taken);
            return self.append(record);
        }
        self.recorded = self.recorded.max(self.synced_through);
        self.note(record, offset, offset + taken);
        if matches!(record, Record::Truncate { .. })
            && let Some(chain) = self.chain_record()
        {
            self.append(&chain);
        }
    }

    pub(super) fn chain_record(&self) -> Option<Record> {
        Some(self.log.chain()).filter(|chain| *chain != Chain::default()).map(Record::Chain)
    }

    /// The records that a segment needs besides its header, so that the log can begin with it.
    fn repeated_records(&self) -> Vec<Record> {
        let HardState { state, lineage, receipts, .. } = &self.state;
        let records = [
            (*state != StateNumber::default()).then_some(Record::State(*state)),
            lineage.map(Record::Lineage),
            self.chain_record(),
            (*receipts != Receipts::default()).then(|| Record::Receipts(receipts.clone())),
        ];
        records.into_iter().flatten().collect()
    }

    /// Voids the whole log, which continues after `last` in a new segment. All earlier segments are released
    /// at once, because one of them may be damaged.
    pub fn install(&mut self, last: impl Into<Mark>, state: StateNumber) {
        self.install_in(u64::MAX, last.into(), state);
    }

    /// As [`Self::install`], for the new log of an imported state. Its segment is as short as a first one.
    pub fn install_imported(&mut self, last: LogId, state: StateNumber) {
        self.install_in(self.settings.short_bytes(), last.into(), state);
    }

    fn install_in(&mut self, segment_bytes_max: u64, last: Mark, state: StateNumber) {
        assert!(state > self.state.state, "state {state} after state {}", self.state.state);
        self.append(&Record::Install { last, state });
        self.begin_segment_of(segment_bytes_max, 0);
        self.release(last.index);
    }

    /// Assigns the unchanged log to another state from here on.
    pub fn adopt(&mut self, state: StateNumber) {
        assert!(state > self.state.state, "state {state} after state {}", self.state.state);
        self.append(&Record::State(state));
    }

    /// Stops writing to a damaged segment. Returns the entry through which the log must be released before
    /// the segment can be removed; `None` if it is already removed.
    pub fn leave(&mut self, segment: SegmentId) -> Option<LogIndex> {
        if !self.log.holds(segment) {
            return None;
        }
        self.discarded = self.discarded.max(Some(segment));
        // Only whole segments are removed, and never the current one.
        if self.tag.segment == segment {
            self.begin_segment(0);
        }
        self.log.end_of(segment)
    }

    /// Continues in a new file, so that all of today's files go once their entries are released. Returns the last of
    /// these segments.
    pub fn purge(&mut self) -> SegmentId {
        let last = self.tag.segment;
        self.discarded = Some(last);
        // A spare file still has the records of its earlier life.
        self.remove_spares(0);
        // No file may be prepared, and writes wait while the new one is filled with zeros.
        self.begin_segment_of(self.settings.short_bytes(), 0);
        // A prepared file stays unused, so the host needs no other one.
        if self.prepared > last {
            self.prepared = self.tag.segment.next();
        }
        last
    }

    /// Whether the log still has this segment.
    pub(crate) fn holds(&self, segment: SegmentId) -> bool {
        self.log.holds(segment)
    }

    /// The newest lineage in the records.
    #[must_use]
    pub const fn lineage(&self) -> Option<LineageId> {
        self.state.lineage
    }

    /// The newest receipts in the records.
    #[must_use]
    pub const fn receipts(&self) -> &Receipts {
        &self.state.receipts
    }

    /// The number of the next write.
    pub(crate) fn next_write(&self) -> WriteNumber {
        self.sealed.next()
    }

    /// Records the position of the last sync if no record has it yet. To be called at the pace of heartbeats.
    pub fn idle(&mut self) {
        // A write cannot state its own sync. Without a later record, damage in the last write would pass for
        // a torn tail, and recovery would drop acknowledged entries.
        let lacks_mark = self.recorded < self.significant && self.significant <= self.durable;
        // Only a write removes files.
        let frees_space = self.saves_space
            && (self.log.releasable(self.released) > 0 || self.spares.len() > self.spares_max());
        let discards = self.log.segments.front().is_some_and(|oldest| Some(oldest.id) <= self.discarded)
            && self.log.releasable(self.released) > 0;
        if (lacks_mark || frees_space || discards) && self.buffer.is_empty() {
            self.append(&Record::Idle);
        }
    }

    /// On a nearly full disk, keeps only the spare segment that is needed next, and removes files even if
    /// there is nothing to write.
    pub(crate) fn save_space(&mut self, saves_space: bool) {
        self.saves_space = saves_space;
    }

    fn spares_max(&self) -> usize {
        self.settings.spare_segments.min(if self.saves_space { 1 } else { usize::MAX })
    }

    /// Ends the current write. Returns its number and its operations, usually one `WriteAt` and one `Sync`,
    /// and always a sync at the end. `None` if there is nothing to write.
    pub fn seal(&mut self) -> Option<(WriteNumber, Vec<WalOp>)> {
        if self.buffer.is_empty() {
            return None;
        }
        self.close_buffer();
        self.retire();
        self.sealed = self.sealed.next();
        self.in_flight
            .push_back((self.sealed, LogPosition { segment: self.tag.segment, offset: self.start }));
        self.check_invariants();
        Some((self.sealed, core::mem::take(&mut self.ops)))
    }

    /// The next segment to create in the background. Returns each one once.
    pub fn prepare(&mut self) -> Option<(SegmentId, u64)> {
        let next = self.tag.segment.next();
        if !self.spares.is_empty() || self.prepared >= next {
            return None;
        }
        self.prepared = next;
        Some((next, self.settings.segment_bytes))
    }

    /// Records that a write and all earlier ones are on stable storage.
    ///
    /// # Panics
    /// If the write was never sealed.
    pub fn durable(&mut self, number: WriteNumber) {
        assert!(number <= self.sealed, "write {number} is durable, but only {} were sealed", self.sealed);
        while let Some((_, end)) = self.in_flight.pop_front_if(|(write, _)| *write <= number) {
            self.durable = end;
            // The mark moves only now. If a record stated a sync that is still pending, a torn write would
            // count as corruption, and the member would refuse to start after a power cut.
            self.synced_through = self.synced_through.max(end);
        }
    }

    /// Releases the entries through `through`. The next write reuses or removes segments that contain nothing
    /// else.
    pub fn release(&mut self, through: LogIndex) {
        self.released = self.released.max(through);
    }

    /// The total size of the segments that could be removed if entries through `through` were released.
    pub(crate) fn releasable_bytes(&self, through: LogIndex) -> u64 {
        self.log.segments.iter().take(self.log.releasable(through)).map(|segment| segment.length).sum()
    }

    /// Returns how far the log must be released so that at most `bytes` remain in the segments that have no
    /// entry after `through`.
    #[must_use]
    pub fn surplus(&self, through: LogIndex, bytes: u64) -> LogIndex {
        self.log.surplus(through, bytes)
    }

    /// The first index in the segments.
    #[must_use]
    pub fn first(&self) -> LogIndex {
        self.log.base().index.next()
    }

    /// The last entry.
    #[must_use]
    pub fn end(&self) -> LogId {
        self.log.end()
    }

    /// The term of an entry in the segments, or of the one before the first, without reading it.
    #[must_use]
    pub fn term(&self, index: LogIndex) -> Option<Term> {
        self.log.term(index)
    }

    /// The last entry at or before `hint` whose term is not higher: two logs may agree up to there (Raft §5.3). Released
    /// entries count as agreeing.
    #[must_use]
    pub fn find_conflict_by_term(&self, hint: LogId) -> LogIndex {
        self.log.find_conflict_by_term(hint)
    }

    /// The location of the entries from `index` on: at least one, and about `bytes` at most. `None` if they
    /// were released, are not durable yet, or do not exist.
    #[must_use]
    pub fn locate(&self, index: LogIndex, bytes: u32) -> Option<Location> {
        self.log.locate(index, bytes, self.durable)
    }

    /// The next part of the log for a check of all its bytes, including preambles and void records. `None` at
    /// the end.
    pub(crate) fn stretch(&self, segment: SegmentId, offset: u64, bytes: u32) -> Option<Location> {
        let from = LogPosition { segment, offset };
        let part = self.log.stretch(from, bytes, self.durable);
        #[cfg(any(debug_assertions, feature = "test-hooks"))]
        self.check_stretch(from, part);
        part
    }

    /// Panics unless a check of the log moves forward, and ends at the durable position.
    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    fn check_stretch(&self, from: LogPosition, part: Option<Location>) {
        let durable = self.durable;
        let Some(Location { segment, offset, length }) = part else {
            assert!(from >= durable || !self.log.holds(durable.segment), "a check ends early at {from:?}");
            return;
        };
        let [start, end] = [offset, offset + u64::from(length)].map(|offset| LogPosition { segment, offset });
        assert!(start == from || (start > from && offset == 0), "{part:?} does not follow {from:?}");
        assert!(start < end && end <= durable, "{part:?} is empty or beyond {durable:?}");
    }

    /// How many bytes of a part from [`Self::stretch`] are intact. `None` if not even the first record is.
    #[must_use]
    pub fn verify(&self, location: Location, bytes: &[u8]) -> Option<u64> {
        let Location { segment, offset, .. } = location;
        // A torn tail may have left a segment with only a preamble.
        let mut at = match offset {
            0 if matches!(read_preamble(segment, bytes), Preamble::Own { is_whole: true, .. }) => {
                RECORDS_START
            }
            0 => return None,
            _ => 0,
        };
        while let Ok(ReadRecord::Record { taken, .. }) =
            read(&bytes[at..], segment, None, offset + at as u64, self.cipher.as_deref())
        {
            at += taken;
        }
        (at > 0).then_some(at as u64)
    }

    /// The entries at a location from [`Self::locate`]. An incomplete last one is left out.
    ///
    /// # Errors
    /// [`WalDamage::Corrupt`] if the bytes are not those that were written there.
    pub fn read_entries(&self, location: Location, bytes: &[u8]) -> Result<Vec<Entry>, WalDamage> {
        let mut entries = Vec::new();
        let mut at = 0;
        while at < bytes.len() {
            let offset = location.offset + at as u64;
            match read(&bytes[at..], location.segment, None, offset, self.cipher.as_deref())? {
                ReadRecord::Record { record, taken, .. } => {
                    if let Record::Entry(entry) = record {
                        entries.push(entry);
                    }
                    at += taken;
                }
                ReadRecord::Short => break,
                ReadRecord::Nothing => {
                    let what = "a record that was written is missing or incomplete".into();
                    return Err(WalDamage::Corrupt { segment: location.segment, offset, what });
                }
            }
        }
        Ok(entries)
    }

    fn encode(&mut self, record: &Record) {
        let offset = self.offset();
        encode(record, self.tag, offset, self.synced_through, self.cipher.as_deref(), &mut self.buffer);
    }

    fn offset(&self) -> u64 {
        self.start + self.buffer.len() as u64
    }

    fn note(&mut self, record: &Record, start: u64, end: u64) {
        match record {
            Record::Incarnation(incarnation) => self.state.incarnation = *incarnation,
            Record::HardState { term, vote } => (self.state.term, self.state.vote) = (*term, *vote),
            Record::Entry(entry) => self.log.push(entry, start, end),
            Record::Truncate { from } => self.log.truncate(*from),
            Record::Install { last, state } => {
                self.log.reset(*last);
                self.state.state = *state;
                self.state.commit = self.state.commit.max(last.index);
            }
            Record::State(state) => self.state.state = *state,
            Record::Lineage(lineage) => self.state.lineage = Some(*lineage),
            Record::Identity(identity) => self.identity = identity.clone(),
            Record::SegmentHeader(_) | Record::TornTail { .. } | Record::Chain(_) => {}
            Record::InstallWithoutChain { .. } => {
                unreachable!("only earlier releases have written this record")
            }
            // These records promise nothing, so their sync needs no proof.
            Record::Commit(index) => return self.state.commit = self.state.commit.max(*index),
            Record::Receipts(receipts) => return self.state.receipts.clone_from(receipts),
            Record::Idle => return,
        }
        self.significant = LogPosition { segment: self.tag.segment, offset: end };
    }

    /// Starts the next segment, with room for a record of `record` bytes after the header. Uses a spare file,
    /// or a new one, which is longer than usual if necessary.
    fn begin_segment(&mut self, record: u64) {
        self.begin_segment_of(u64::MAX, record);
    }

    /// As [`Self::begin_segment`]. A new file has at most `bytes_max`, unless the record needs more.
    fn begin_segment_of(&mut self, bytes_max: u64, record: u64) {
        if !self.buffer.is_empty() {
            self.close_buffer();
        }
        let end = LogPosition { segment: self.tag.segment, offset: self.start };
        if end.offset > 0 {
            // The old segment is synced before the new one is written, by this write or an earlier one.
            self.synced_through = end;
            self.log.segments.back_mut().expect("the segment that ends").written = end.offset;
        }
        self.tag = SegmentTag { segment: self.tag.segment.next(), seed: self.seeds.next_u64() };
        // The only record of the current term and vote may be in a segment that will be removed.
        let header = Record::SegmentHeader(SegmentHeader {
            identity: self.identity.clone(),
            incarnation: self.state.incarnation,
            term: self.state.term,
            vote: self.state.vote,
            end: self.log.end(),
            commit: self.state.commit,
        });
        self.start = 0;
        self.buffer.resize(RECORDS_START, 0);
        self.encode(&header);
        self.repeated_records().iter().for_each(|record| self.encode(record));
        let needed = self.offset() + record;
        let length = match self.spares.pop_front() {
            Some(capacity) if capacity >= needed => capacity,
            _ => {
                let usual = self.settings.usual_bytes(self.tag.segment).min(bytes_max);
                let length = usual.max(needed.next_multiple_of(4 << 10));
                // The sync of a file does not cover its name. Without a sync of the directory, a power cut
                // could take the whole segment (Pillai et al., "All File Systems Are Not Created Equal",
                // 2014).
                self.ops.push(WalOp::Create { segment: self.tag.segment, length });
                self.ops.push(WalOp::SyncDirectory);
                length
            }
        };
        self.buffer[..RECORDS_START]
            .copy_from_slice(&preamble(self.tag, length.try_into().unwrap_or(u32::MAX)));
        self.recorded = self.recorded.max(self.synced_through);
        self.significant = LogPosition { segment: self.tag.segment, offset: self.offset() };
        self.log.segments.push_back(Segment::new(self.tag.segment, length, Some(self.log.end())));
    }

    fn close_buffer(&mut self) {
        let segment = self.tag.segment;
        let bytes = core::mem::replace(&mut self.buffer, Vec::with_capacity(WRITE_BYTES));
        let offset = self.start;
        self.start += bytes.len() as u64;
        self.ops.push(WalOp::WriteAt { segment, offset, bytes: Bytes::from(bytes) });
        self.ops.push(WalOp::Sync { segment });
    }

    /// Removes or recycles released segments. This runs after the syncs of the write, because the header that
    /// replaces the removed data must be durable first.
    fn retire(&mut self) {
        if self.saves_space {
            self.remove_spares(self.spares_max());
        }
        for _ in 0..self.log.releasable(self.released).min(knob!(RETIRED_PER_WRITE, 1)) {
            let Some(old) = self.log.pop() else { break };
            let is_reusable = old.length == self.settings.segment_bytes && Some(old.id) > self.discarded;
            if is_reusable && self.spares.len() < self.spares_max() {
                self.spares.push_back(old.length);
                let to = SegmentId(self.tag.segment.0 + self.spares.len() as u64);
                self.ops.push(WalOp::Recycle { from: old.id, to });
            } else {
                self.ops.push(WalOp::Remove { segment: old.id });
            }
            self.ops.push(WalOp::SyncDirectory);
        }
    }

    fn remove_spares(&mut self, kept: usize) {
        while self.spares.len() > kept {
            let segment = SegmentId(self.tag.segment.0 + self.spares.len() as u64);
            self.spares.pop_back();
            self.ops.extend([WalOp::Remove { segment }, WalOp::SyncDirectory]);
        }
    }

    fn check_invariants(&self) {
        assert!(
            self.durable <= self.synced_through,
            "durable to {:?} but synced to {:?}",
            self.durable,
            self.synced_through
        );
        assert!(
            self.recorded <= self.synced_through,
            "recorded {:?} but synced to {:?}",
            self.recorded,
            self.synced_through
        );
        let capacity = self.log.segments.back().map_or(0, |segment| segment.length);
        assert!(self.start <= capacity, "{} bytes in {} of {capacity}", self.start, self.tag.segment);
    }
}

/// All entries, committed or not. Marks are known from the entry before the first one in the segments.
impl History for Planner {
    fn end(&self) -> LogId {
        self.log.end()
    }

    fn mark(&self, index: LogIndex) -> Option<Mark> {
        self.log.mark(index)
    }
}
