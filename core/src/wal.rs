//! The write-ahead log's format and planning: bytes in, operations out. Nothing here accesses a disk.

mod batch;
mod cipher;
mod log;
mod planner;
mod record;
mod recovery;
#[cfg(test)]
mod tests;

pub use batch::Batch;
pub use cipher::Cipher;
pub use planner::Planner;
pub use record::{FRONT_BYTES, WAL_VERSION, is_blank, segment_file_name};
pub use recovery::Recovery;

use crate::cluster::lineage::{KeptLog, LineageStep, NewLineage};
use crate::command::{BumpRevision, Command, encode_command};
use crate::history::{Chain, Mark, Receipts};
use crate::kv::mvcc::hash::RunningHash;
use crate::storage::WalOp;
use crate::types::entry::{Configuration, Entry, Payload};
use crate::types::{
    ClusterId, Incarnation, LineageId, LogId, LogIndex, MemberId, RequestId, SegmentId, StateNumber, Term,
};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The records of the log. Append-only: variant numbers are on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    /// First in every segment: the owner of the log, and everything from earlier segments that is still
    /// valid.
    SegmentHeader(SegmentHeader),
    /// The start of an incarnation: this member has opened its data directory for the n-th time.
    Incarnation(Incarnation),
    /// Term and vote (Raft Figure 2, persistent state).
    HardState {
        /// The newest term that this member has seen.
        term: Term,
        /// `None` if it has not voted in this term.
        vote: Option<MemberId>,
    },
    /// Its index follows that of the last valid entry.
    Entry(Entry),
    /// Voids entries that a leader has overruled. Their bytes are not overwritten.
    Truncate {
        /// The first void entry. All later ones are void, too.
        from: LogIndex,
    },
    /// Entries through this index are known to be committed. A hint, which may be lost without harm.
    Commit(LogIndex),
    /// A torn tail was cut at open: everything from the named position on is void.
    TornTail {
        /// The segment of the interrupted write.
        segment: SegmentId,
        /// The end of its last intact record, in bytes.
        offset: u64,
    },
    /// Carries only the position of the last sync.
    Idle,
    /// As [`Self::Install`], in a log of version 1 or 2.
    InstallWithoutChain {
        /// The last entry that this state has applied.
        last: LogId,
        /// The directory in which the state lies.
        state: StateNumber,
    },
    /// The directory of the state from here on. Written when another state replaces the current one under the
    /// same log, and after each segment header and start, unless the state is still in its first directory.
    State(StateNumber),
    /// The owner from here on. Written when a member leaves all others behind, see
    /// [`Recovered::leave_others`].
    Identity(Identity),
    /// The lineage from here on, repeated after each segment header and start. It outlives the loss of the state.
    Lineage(LineageId),
    /// Voids all earlier entries, because a state came from another member.
    Install {
        /// The last entry that this state has applied. The log continues after it.
        last: Mark,
        /// The directory in which the state lies, already synced.
        state: StateNumber,
    },
    /// The chain of the last entry, unless it is 0. It follows each segment header, start and truncation, because the
    /// entries from which it was computed may be released.
    Chain(Chain),
    /// The receipts from here on, repeated after each segment header and start. No message waits for this record.
    Receipts(Receipts),
}

/// The identity of a log and its hard state at the start of a segment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SegmentHeader {
    /// Must be the owner that the earlier segments name.
    pub identity: Identity,
    /// The newest incarnation before this segment.
    pub incarnation: Incarnation,
    /// The newest term before this segment.
    pub term: Term,
    /// `None` if the member has not voted in `term`.
    pub vote: Option<MemberId>,
    /// The last entry before this segment.
    pub end: LogId,
    /// Entries through this index are known to be committed.
    pub commit: LogIndex,
}

/// The owner of a data directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Identity {
    /// Only [`Recovered::leave_others`] changes it.
    pub cluster: ClusterId,
    /// Never changes.
    pub member: MemberId,
}

/// The result of recovery, from which [`crate::consensus::Consensus`] starts.
#[derive(Debug)]
pub struct Recovered {
    /// The newest owner that the log names.
    pub identity: Identity,
    /// The new incarnation. The planner writes its record first.
    pub incarnation: Incarnation,
    /// The newest term that this member has recorded.
    pub term: Term,
    /// `None` if the member has not voted in `term`.
    pub vote: Option<MemberId>,
    /// Entries through this index are committed. Later ones may be, too.
    pub commit: LogIndex,
    /// The directory of the state that belongs to this log. All others are void.
    pub state: StateNumber,
    /// The entry before the first one in the segments.
    pub base: LogId,
    /// The entry before the first of `entries`: the applied one, limited to the range from `base` to the end.
    pub before: LogId,
    /// The entries after the applied index. Older ones stay on disk, where they can be located.
    pub entries: Vec<Entry>,
    /// A description of what was lost with a torn tail, for logging; `None` after a clean end.
    pub torn_tail: Option<String>,
    /// Segments with one damaged copy of the preamble. The first write repairs them.
    pub mended: Vec<SegmentId>,
    /// The operations with which the first write begins. They make the data that recovery has read durable. A
    /// host must carry them out before it deletes any file because of the log's content. Carrying them out
    /// twice is harmless.
    pub rewrites: Vec<WalOp>,
    /// Continues the log. Its first write is not sealed yet.
    pub planner: Planner,
}

impl Recovered {
    /// Whether the log has no entry from any leader: the member has acknowledged nothing, or has lost its
    /// data.
    #[must_use]
    pub fn holds_only_bootstrap(&self) -> bool {
        self.entries.last().map_or(self.before, |entry| entry.id).term <= BOOTSTRAP_TERM
    }

    /// Records the lineage with the next write, unless the log has one.
    pub fn learn_lineage(&mut self, lineage: Option<LineageId>) {
        if let (None, Some(lineage)) = (self.planner.lineage(), lineage) {
            self.planner.append(&Record::Lineage(lineage));
        }
    }

    /// Makes this member the only one of a new cluster, after the others are lost for good. All entries of
    /// its log count, committed or not. `bump_revision` raises the revision and compacts
    /// everything below, unless it is 0. [`crate::cluster::survivors::continue_alone`] checks first whether the
    /// member can do this.
    ///
    /// Another member that starts again with its old data may have committed different entries. It still
    /// belongs to the old cluster, so members of the new one reject it from the first moment on. The new
    /// cluster id is written first. So if only some of these records reach the disk, the member has already
    /// left the old cluster, and the operator can repeat the step.
    pub(crate) fn leave_others(&mut self, peer_urls: Vec<String>, bump_revision: i64, lineage: NewLineage) {
        let member = self.identity.member;
        let kept = KeptLog { cluster: self.identity.cluster, end: self.planner.end() };
        // With the old id, a member that was left behind could connect with a higher term and different
        // entries at the same indices.
        self.identity.cluster = self.identity.successor(self.incarnation);
        self.planner.append(&Record::Identity(self.identity.clone()));
        self.planner.append(&Record::Lineage(lineage.id));
        // The survivor may know of commits that it lacks, and could then never elect itself.
        self.planner.append(&Record::Receipts(Receipts::default()));
        // Starts a new term, because a configuration in the bootstrap term would count as a list of founders.
        (self.term, self.vote) = (self.term.next(), None);
        self.planner.append(&Record::HardState { term: self.term, vote: None });
        test_assert!(self.term > self.planner.end().term, "the old cluster has entries of this term");
        // This entry is first, so that a repeated recovery never takes a new entry for one of the old cluster.
        self.push_command(&Command::Lineage(LineageStep::Recover(lineage, kept)));
        // Clients may have seen revisions that only the lost members had. Without the bump, new writes reuse
        // these revisions, and a client that resumes its watch misses them.
        if bump_revision > 0 {
            // A bump raises the index of v2 only in a log with a chain, which one of 0.1.0-rc.1 lacks.
            if self.planner.chain_record().is_none() {
                self.push(Payload::Begin(lineage.id.0));
            }
            self.push_command(&Command::BumpRevision(BumpRevision { revisions: bump_revision }));
        }
        let configuration = Configuration {
            voters: [member].into(),
            peer_urls: [(member, peer_urls)].into(),
            ..Configuration::default()
        };
        self.push(Payload::Configuration { request: None, configuration });
    }

    /// No process has incarnation 0, and no index occurs twice, so the request id is unique.
    fn push_command(&mut self, command: &Command) {
        let sequence = self.planner.end().index.next().0;
        let request = RequestId { member: self.identity.member, incarnation: Incarnation(0), sequence };
        self.push(Payload::Command { request, command: encode_command(command) });
    }

    fn push(&mut self, payload: Payload) {
        let id = LogId { term: self.term, index: self.planner.end().index.next() };
        let entry = Entry { id, payload };
        self.planner.append(&Record::Entry(entry.clone()));
        self.entries.push(entry);
    }
}

impl Identity {
    /// The id of the cluster that this member founds when it leaves all others behind. It differs for each
    /// member and each time.
    fn successor(&self, incarnation: Incarnation) -> ClusterId {
        let mut hash = RunningHash::default();
        for word in [self.cluster.0, self.member.0, incarnation.0] {
            hash.word(word);
        }
        let [a, b, c, d, e, f, g, h, ..] = hash.value().to_le_bytes();
        ClusterId(u64::from_le_bytes([a, b, c, d, e, f, g, h]).max(1))
    }
}

/// The location of entries in a segment, for [`crate::consensus::WalWork::Read`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Location {
    /// The file that has the entries.
    pub segment: SegmentId,
    /// In bytes from the start of the file.
    pub offset: u64,
    /// In bytes.
    pub length: u32,
}

const REPLACE: &str = "replace this member, because data that it has acknowledged is lost: run \
    `quorate member remove` and `quorate member add` (not with --auto-join), and start it with an empty data directory \
    (and an empty --wal-dir)";

/// Why a WAL cannot be opened. Each error names the file and the offset, and says what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WalDamage {
    /// Data that was synced is missing or corrupt.
    #[error("{} is corrupt at offset {offset}: {what}; {REPLACE}", segment_file_name(*segment))]
    Corrupt {
        /// Names the file, see [`segment_file_name`].
        segment: SegmentId,
        /// The place of the damage, in bytes from the start of the file.
        offset: u64,
        /// A description for the operator.
        what: String,
    },
    /// A segment between others is missing.
    #[error(
        "{} is missing between other log segments; restore the file, or {REPLACE}",
        segment_file_name(*segment)
    )]
    Missing {
        /// Names the file, see [`segment_file_name`].
        segment: SegmentId,
    },
    /// Written by a newer release.
    #[error(
        "{} has format version {version} at offset {offset}, but this release supports only \
         versions up to {WAL_VERSION}; start the release that wrote the file, or a newer release",
        segment_file_name(*segment)
    )]
    Newer {
        /// Names the file, see [`segment_file_name`].
        segment: SegmentId,
        /// The first record with the newer format; 0 is the preamble.
        offset: u64,
        /// The format version found there.
        version: u8,
    },
    /// The file is not a segment of this log.
    #[error(
        "{} is not a log segment; move the file out of the directory, and restore the segment of \
         that name if there was one",
        segment_file_name(*segment)
    )]
    Foreign {
        /// Names the file, see [`segment_file_name`].
        segment: SegmentId,
    },
    /// The segment is encrypted, and no key was given.
    #[error(
        "{} is encrypted, but the data directory has no key; restore the file member/key that \
         belongs to this log, or {REPLACE}",
        segment_file_name(*segment)
    )]
    Locked {
        /// Names the file, see [`segment_file_name`].
        segment: SegmentId,
    },
    /// No write ever became durable, so no other member knows of this one: bootstrap it again.
    #[error("the log has no complete first write, so this member has never run; start it as a new member")]
    Empty,
}

/// The layout of segments.
#[derive(Clone, Copy, Debug)]
pub struct WalSettings {
    /// Below 4 GiB. A record that is larger than this gets a segment of its own size. Commands have at most
    /// [`crate::command::COMMAND_BYTES`]. The first segment of a log has at most 1 MiB. Recovery rejects a
    /// shorter spare file, so this must not grow for an existing log.
    pub segment_bytes: u64,
    /// Maximum number of old segments kept for reuse.
    pub spare_segments: usize,
}

/// Maximum size of a segment that nobody could prepare: the first one, and that of an import or a purge. A start also
/// reads the newest segment to its end, so a short one lets a member with little data start fast.
const SHORT_SEGMENT_BYTES: u64 = 1 << 20;

impl WalSettings {
    fn short_bytes(self) -> u64 {
        self.segment_bytes.min(knob!(SHORT_SEGMENT_BYTES, 8 << 10))
    }

    /// The length of a new file for this segment, unless a record needs more.
    fn usual_bytes(self, segment: SegmentId) -> u64 {
        if segment == SegmentId(1) { self.short_bytes() } else { self.segment_bytes }
    }
}

impl Default for WalSettings {
    fn default() -> Self {
        Self { segment_bytes: 32 << 20, spare_segments: 3 }
    }
}

/// The term of the bootstrap entries. Every leader has a higher term.
pub const BOOTSTRAP_TERM: Term = Term(1);

/// The first entries of a new cluster, and the configuration that they result in. As in etcd, there is one
/// entry per member at term 1, in the order of the ids, and each adds one voter.
#[must_use]
pub fn bootstrap_entries(members: &[(MemberId, Vec<String>)]) -> (Vec<Entry>, Configuration) {
    let members: BTreeMap<_, _> = members.iter().cloned().collect();
    let mut configuration = Configuration::default();
    let entries = (1..)
        .zip(members)
        .map(|(index, (member, urls))| {
            configuration.voters.insert(member);
            configuration.peer_urls.insert(member, urls);
            let payload = Payload::Configuration { request: None, configuration: configuration.clone() };
            Entry { id: LogId { term: BOOTSTRAP_TERM, index: LogIndex(index) }, payload }
        })
        .collect();
    (entries, configuration)
}
