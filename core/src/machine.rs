//! The state machine of one member. It applies committed entries, writes their results to the state store in
//! the background, and compacts old revisions. [`Machine`] passes its inputs to the parts that do this
//! (`Applier`, `WriteBehind`, `Compactor`), and emits their effects in order.

mod apply;
pub(crate) mod compaction_hashes;
mod compactor;
mod divergence;
pub(crate) mod earlier;
mod effect;
mod export;
mod import_check;
mod imported;
mod leases;
mod opening;
mod previous;
mod quotas;
mod rescue;
mod size;
mod tables;
mod transfer;
mod verify;
mod view;
mod write_behind;

pub use compactor::CompactionCounts;
#[cfg(feature = "test-hooks")]
pub use divergence::MemoryRot;
pub use effect::{MachineEffect, MachineInput};
pub use import_check::ImportCheck;
pub use imported::{ImportWriter, Imported, ImportedVersion};
pub use rescue::Rescue;
pub use size::StateSize;
pub(crate) use transfer::note_receiving;
pub use transfer::{Receiving, receiving};
pub use verify::{StoreSummary, check_last_row, verify};
pub use view::{View, check_and_prepare};

use crate::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use crate::command::{AlarmKind, ApplyError, Command};
use crate::history::Mark;
use crate::kv::lease::Lease;
use crate::kv::mvcc::allowance::Allowance;
use crate::kv::mvcc::{Cleaning, CleaningLimits};
use crate::storage::{ReadFailed, StateReader, rows};
use crate::types::entry::{Configuration, Entry, MemberHistory};
use crate::types::{BatchNumber, Incarnation, LeaseId, LogId, LogIndex, MemberId, Revision, WallMs};
use crate::v2::SpaceWriter;
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use apply::{Applier, Fatal, OwnReply};
use compaction_hashes::CompactionHashes;
use compactor::{Compactor, Horizon};
use earlier::Earlier;
use write_behind::{Reached, WriteBehind};

/// The settings of a machine.
#[derive(Clone, Debug)]
pub struct MachineSettings {
    /// Only requests of this member get a reply.
    pub member: MemberId,
    /// Requests of earlier incarnations get no reply, because their clients are gone.
    pub incarnation: Incarnation,
    /// Bounds on its memory and its work.
    pub limits: MachineLimits,
}

/// A slice hashes this many keys for each leaf that another slice may visit.
const HASHED_KEYS_PER_LEAF: usize = 16;

/// Bounds on the memory and the background work of a [`Machine`].
#[derive(Clone, Copy, Debug)]
pub struct MachineLimits {
    /// Bytes of persisted rows to keep in memory.
    pub cached_bytes: usize,
    /// Bytes waiting for the state store, above which apply and checkpoints pause.
    pub unpersisted_bytes: usize,
    /// Leaves of the index that one slice of background work may visit. Writes wait for a slice, so it must
    /// take only about a millisecond.
    pub slice_leaves: usize,
    /// The index gets a new checkpoint only after this many bytes of changes.
    pub checkpoint_bytes: u64,
    /// A state with at most this many bytes of rows is read completely when it is opened. Of a larger one,
    /// only the index and a few values are read.
    pub checked_bytes: u64,
    /// Bytes of key-values in the reply to a command. The others stay [`crate::kv::mvcc::Unread`].
    pub reply_bytes: u64,
    /// The memory for the rows of one command's tombstones. Further tombstones share rows, which are slower to read.
    pub tombstone_bytes: usize,
    /// The memory for states from before compactions, which slow clients still read. One is kept in any case.
    pub earlier_bytes: u64,
    /// The tolerated garbage. A nearly full disk lowers it.
    pub cleaning: CleaningLimits,
    /// The members compare the digest at every entry whose index is a multiple of this number. It must be
    /// equal on all members.
    pub digest_entries: u64,
    /// The newest feature level that this release supports. Only the simulator and tests change it.
    pub feature_level: FeatureLevel,
}

impl Default for MachineLimits {
    fn default() -> Self {
        Self {
            cached_bytes: 64 << 20,
            unpersisted_bytes: 64 << 20,
            slice_leaves: 250,
            checkpoint_bytes: 8 << 20,
            checked_bytes: 4 << 20,
            reply_bytes: 16 << 10,
            tombstone_bytes: 1 << 20,
            earlier_bytes: u64::MAX,
            cleaning: CleaningLimits::default(),
            digest_entries: 512,
            feature_level: FeatureLevel::NEWEST,
        }
    }
}

/// Measures how long commands take to apply. Implemented by hosts, because core has no clock. It cannot
/// influence the state.
pub trait ApplyObserver: core::fmt::Debug + Send {
    /// Called before a batch of commands is applied.
    fn begin(&mut self);
    /// Called after the command of one entry was applied or rejected.
    fn applied(&mut self, at: LogIndex, command: &Command, error: Option<ApplyError>);
}

/// The replicated state of one member. Readers see the result of its steps only after [`Self::flush`].
#[derive(Debug)]
pub struct Machine<R: StateReader> {
    limits: MachineLimits,
    applier: Applier<R>,
    behind: WriteBehind,
    compactor: Compactor,
    hashes: CompactionHashes,
    earlier: Earlier<R>,
    /// Whether the disk of a member is nearly full. Then cleaning is urgent, and checkpoints wait.
    is_full: bool,
    /// See [`Self::save_space`].
    saves_space: bool,
    view: Arc<View<R>>,
    /// Whether readers would see a change since the last flush.
    dirty: bool,
    /// Replies since the last flush. Bounded by the entries that the host applies between two flushes.
    replies: Vec<OwnReply>,
    /// The last entry that was applied at the last flush.
    flushed: LogId,
    /// After a failure the state may be half changed, so all later inputs are ignored.
    failed: bool,
}

/// The last entry that a state store has applied, read without opening a machine. `None` for an empty store.
///
/// # Errors
/// The store is unreadable, damaged, incomplete or of another format.
pub fn stored_applied<R: StateReader>(reader: &R) -> Result<Option<Mark>, ReadFailed> {
    if rows::is_empty(reader)? { Ok(None) } else { Ok(Some(tables::Tables::load(reader)?.mark())) }
}

/// The revision of a store; 0 if the store is empty.
///
/// # Errors
/// As [`stored_applied`].
pub fn stored_revision<R: StateReader>(reader: &R) -> Result<Revision, ReadFailed> {
    if rows::is_empty(reader)? { Ok(Revision(0)) } else { Ok(tables::Tables::load(reader)?.applied.revision) }
}

fn reached<R: StateReader>(Applier { store, index_log, .. }: &Applier<R>) -> Reached {
    let horizon =
        Horizon { compact_revision: store.compact_revision, index_log_from: index_log.checkpoint.first };
    Reached { revision: store.revision, horizon }
}

impl<R: StateReader> Machine<R> {
    /// Builds the state from the store; an empty store gives a fresh state.
    ///
    /// # Errors
    /// As [`stored_applied`], or the cluster uses a newer feature level than this release supports.
    pub fn open(settings: MachineSettings, reader: R) -> Result<Self, ReadFailed> {
        Self::open_within(settings, reader, &Allowance::unlimited())
    }

    fn open_within(settings: MachineSettings, reader: R, allowance: &Allowance) -> Result<Self, ReadFailed> {
        let machine = Self::open_unchecked(settings, reader, allowance)?;
        opening::check_some(&machine.applier.store, machine.limits.checked_bytes)?;
        Ok(machine)
    }

    /// Reads no value.
    fn open_unchecked(
        settings: MachineSettings,
        reader: R,
        allowance: &Allowance,
    ) -> Result<Self, ReadFailed> {
        let tables = tables::Tables::load(&reader)?;
        tables.levels.check(settings.limits.feature_level).map_err(ReadFailed::Rejected)?;
        let v2 = SpaceWriter::open(&reader)?;
        let (store, index_log) = opening::open_store(reader, &tables, allowance)?;
        let own_requests = (settings.member, settings.incarnation);
        let applier = Applier::new(own_requests, (store, index_log), tables, v2, settings.limits);
        let hashes = CompactionHashes::default();
        let reached = reached(&applier);
        let machine = Self {
            limits: settings.limits,
            view: Arc::new(applier.snapshot(hashes.kept(), Earlier::default())),
            hashes,
            earlier: Earlier::default(),
            saves_space: false,
            is_full: applier.is_raised(AlarmKind::DiskFull),
            behind: WriteBehind::new(reached),
            compactor: Compactor::new(reached.horizon),
            dirty: false,
            replies: Vec::new(),
            flushed: applier.applied,
            failed: false,
            applier,
        };
        machine.check_invariants();
        Ok(machine)
    }

    /// Sets the configuration that a new cluster starts with. No log entry has it. Does nothing unless the
    /// machine is fresh.
    pub fn bootstrap(&mut self, configuration: Configuration) {
        if self.applier.bootstrap(configuration) {
            self.dirty = true;
            self.view = Arc::new(self.snapshot());
        }
    }

    fn snapshot(&self) -> View<R> {
        self.applier.snapshot(self.hashes.kept(), self.earlier.clone())
    }

    /// See [`MachineSettings`].
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.applier.member()
    }

    /// Sets the observer, also for machines that replace this one.
    pub fn observe(&mut self, observer: Box<dyn ApplyObserver>) {
        self.applier.observer = Some(observer);
    }

    /// [`View::size_bytes`], including changes of key-values that are not published yet.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.applier.store.size.plain_bytes + self.view.other_bytes()
    }

    /// The last applied entry, which may not be published yet.
    #[must_use]
    pub fn applied(&self) -> LogId {
        self.applier.applied
    }

    /// The cluster's time as of the last command that carried one.
    pub(crate) fn time(&self) -> WallMs {
        self.applier.v2.space().time().max(self.applier.ledger.time)
    }

    /// The cluster's time at which the next node of the v2 tree expires.
    pub(crate) fn v2_end(&self) -> Option<WallMs> {
        self.applier.v2.next_expiry()
    }

    /// The cluster's time at which the period of a quota must begin or end.
    pub(crate) const fn quota_tick(&self) -> Option<WallMs> {
        self.applier.ledger.next_tick
    }

    /// The announcement that this member must make if the level that it last announced differs from the
    /// newest level that its release supports.
    pub(crate) fn due_announcement(&self) -> Option<LevelAnnouncement> {
        let member = self.member();
        let newest = self.limits.feature_level;
        let is_member = self.view.configuration.contains(member);
        let is_first_start = self.applier.own_requests.1 == Incarnation(1);
        let announcement = LevelAnnouncement { member, newest, is_first_start };
        (is_member && self.view.levels.of(member) != newest).then_some(announcement)
    }

    /// The configuration stored with the applied index; `None` in a fresh store.
    #[must_use]
    pub fn configuration(&self) -> Option<&Configuration> {
        self.applier.configuration.as_deref()
    }

    /// The started and the removed members as of [`Self::applied`].
    #[must_use]
    pub fn history(&self) -> MemberHistory {
        self.applier.history()
    }

    /// Every applied lease, ordered by id. A new lease clock starts with them.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.applier.store.leases.iter()
    }

    /// The state as of the last flush.
    #[must_use]
    pub fn view(&self) -> Arc<View<R>> {
        Arc::clone(&self.view)
    }

    /// Whether [`MachineInput::BackgroundWork`] would do anything now.
    #[must_use]
    pub fn has_background_work(&self) -> bool {
        let has_work = self.compactor.has_work() || self.hashes.has_work() || self.may_checkpoint();
        has_work && !self.failed && !self.is_diverged()
    }

    fn may_checkpoint(&self) -> bool {
        self.applier.index_log.has_work(self.limits.checkpoint_bytes) && !self.is_congested() && !self.is_full
    }

    /// Whether the host should pause applying until the next [`MachineInput::Persisted`].
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.behind.bytes() + self.applier.batch.bytes > self.limits.unpersisted_bytes
    }

    /// Bytes of the batches that the state store has not confirmed yet.
    pub(crate) const fn unpersisted_bytes(&self) -> usize {
        self.behind.bytes()
    }

    /// Whether [`MachineEffect::Fatal`] has ended this machine.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failed
    }

    /// Handles one input. After [`MachineEffect::Fatal`], all inputs are ignored.
    pub fn step(&mut self, input: MachineInput<R>, out: &mut Vec<MachineEffect<R>>) {
        if self.failed {
            return;
        }
        match input {
            MachineInput::Apply(entries) => drop(self.apply(&entries, false, out)),
            MachineInput::Persisted(number, reader) => self.on_persisted(number, reader, out),
            MachineInput::Synced(number) => self.on_synced(number, out),
            MachineInput::Cleaned(reader) => {
                self.applier.store.reader = reader;
                // The published view must be replaced, because its reader keeps the dropped rows on disk.
                self.dirty = true;
            }
            MachineInput::BackgroundWork if self.has_background_work() => self.background_work(out),
            MachineInput::BackgroundWork => {}
        }
        self.check_invariants();
    }

    /// As [`MachineInput::Apply`], but stops after the entry that makes the machine congested, because a small
    /// entry can write many bytes. Returns the other entries.
    pub(crate) fn apply_some<'a>(
        &mut self,
        entries: &'a [Entry],
        out: &mut Vec<MachineEffect<R>>,
    ) -> &'a [Entry] {
        let rest = if self.failed { &[] } else { self.apply(entries, true, out) };
        self.check_invariants();
        rest
    }

    fn apply<'a>(
        &mut self,
        mut entries: &'a [Entry],
        may_stop: bool,
        out: &mut Vec<MachineEffect<R>>,
    ) -> &'a [Entry] {
        if let Some(observer) = &mut self.applier.observer {
            observer.begin();
        }
        while !(may_stop && self.is_congested())
            && let Some(entry) = entries.split_off_first()
        {
            match self.applier.apply(entry) {
                Ok(reply) => self.replies.extend(reply),
                Err(Fatal(reason)) => {
                    self.fail(reason, out);
                    return &[];
                }
            }
            if let Some(walk) = self.applier.compaction.take() {
                self.hashes.add(walk);
            }
        }
        self.dirty |= self.applier.applied != self.flushed;
        self.save_space(self.saves_space);
        entries
    }

    /// Sets whether the disk of this member is short of space. It then cleans eagerly and writes no checkpoint,
    /// as all members do during the alarm [`AlarmKind::DiskFull`].
    pub(crate) fn save_space(&mut self, saves_space: bool) {
        self.saves_space = saves_space;
        let is_full = saves_space || self.applier.is_raised(AlarmKind::DiskFull);
        if !core::mem::replace(&mut self.is_full, is_full) && is_full {
            self.compactor.clean_again();
        }
    }

    /// Publishes the state, sends replies, and emits a batch for the state store, for all steps since the
    /// last flush.
    pub fn flush(&mut self, out: &mut Vec<MachineEffect<R>>) {
        if self.failed {
            return;
        }
        if self.dirty {
            self.view = Arc::new(self.snapshot());
            out.push(MachineEffect::Publish(self.view()));
            self.dirty = false;
        }
        out.extend(self.replies.drain(..).map(|(request, reply)| MachineEffect::Reply(request, reply)));
        if self.applied() != self.flushed || !self.applier.batch.rows.is_empty() {
            self.write_behind(out);
        }
        let changes = core::mem::take(&mut self.applier.lease_changes);
        if !changes.is_empty() {
            out.push(MachineEffect::Leases(changes));
        }
        if core::mem::take(&mut self.applier.has_new_history) {
            out.push(MachineEffect::Members(self.history()));
        }
        self.flushed = self.applied();
        self.check_invariants();
    }

    fn write_behind(&mut self, out: &mut Vec<MachineEffect<R>>) {
        let (mut batch, mark) = self.applier.take_batch();
        mark.write((self.applier.chain, self.applier.changed), &mut batch);
        let number = self.behind.add(&batch, reached(&self.applier));
        out.push(MachineEffect::Persist { number, batch, applied: self.applied() });
    }

    fn on_persisted(&mut self, number: BatchNumber, reader: R, out: &mut Vec<MachineEffect<R>>) {
        self.behind.on_persisted(number);
        let store = &mut self.applier.store;
        store.reader = reader;
        // Publish a new view only if rows were evicted. If not, the published view stays valid, because it has
        // its own reader.
        self.dirty |= store.evict(self.limits.cached_bytes, self.behind.persisted().1.revision);
        self.sync_horizon(out);
    }

    fn on_synced(&mut self, number: BatchNumber, out: &mut Vec<MachineEffect<R>>) {
        self.compactor.on_synced(number);
        self.sync_horizon(out);
    }

    /// Requests a sync if a compaction or a checkpoint waits for one.
    fn sync_horizon(&mut self, out: &mut Vec<MachineEffect<R>>) {
        let (number, persisted) = self.behind.persisted();
        if self.compactor.on_persisted(number, persisted.horizon) {
            out.push(MachineEffect::SyncState);
        }
    }

    /// Compactions up to this revision are finished: they are durable, their versions no longer count against
    /// the quota, and their hashes are calculated. Physical compactions wait for this.
    #[must_use]
    pub fn compaction_finished(&self) -> Revision {
        self.hashes.finished(self.compactor.finished(&self.applier.store))
    }

    /// The slices of compactions since this machine was opened.
    #[must_use]
    pub const fn compaction_counts(&self) -> CompactionCounts {
        self.compactor.counts
    }

    /// Whether a state from before a compaction is kept, so that [`Self::sweep`] is due.
    pub(crate) fn keeps_earlier(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// Gives up the states from before compactions that no response needs. While the member `is_short` of disk
    /// space or memory, the others follow after a few calls.
    pub fn sweep(&mut self, is_short: bool) {
        self.dirty |= self.earlier.sweep(is_short);
    }

    /// A cleaning that leaves no row of a finished compaction. `None` for a diverged state, which stays as it is.
    #[must_use]
    pub fn thorough_cleaning(&self) -> Option<Cleaning> {
        let needed = self.compactor.synced.index_log_from;
        let limits = self.limits.cleaning.thorough();
        (!self.failed && !self.is_diverged()).then(|| Cleaning::new(&self.applier.store, needed, limits))
    }

    /// Does one slice of each kind of work, so that none can starve another.
    fn background_work(&mut self, out: &mut Vec<MachineEffect<R>>) {
        let leaves = self.limits.slice_leaves.max(1);
        let may_checkpoint = self.may_checkpoint();
        self.dirty |= self.hashes.slice(leaves * HASHED_KEYS_PER_LEAF);
        let Applier { store, index_log, batch, .. } = &mut self.applier;
        if self.compactor.has_work() {
            if self.compactor.synced.compact_revision > store.complete_from {
                self.earlier.add(store, self.limits.earlier_bytes);
                self.dirty = true;
            }
            let before_bytes = store.index_bytes();
            let (removed, horizon) = self.compactor.slice(store, leaves);
            index_log.note_removed(removed, before_bytes.saturating_sub(store.index_bytes()));
            self.dirty |= removed > 0;
            let limits = if self.is_full { self.limits.cleaning.urgent() } else { self.limits.cleaning };
            out.extend(
                horizon
                    .map(|needed| MachineEffect::Clean(Cleaning::new(store, needed.index_log_from, limits))),
            );
        }
        if may_checkpoint && let Some(checkpoint) = index_log.write_leaves(&store.index, leaves, batch) {
            tables::CHECKPOINT.write(&checkpoint, batch);
        }
    }

    /// Stops the machine. Changes since the last flush are neither published nor written, and their requests
    /// get no reply.
    fn fail(&mut self, reason: String, out: &mut Vec<MachineEffect<R>>) {
        self.failed = true;
        self.replies.clear();
        out.push(MachineEffect::Fatal(reason));
    }

    fn check_invariants(&self) {
        if self.failed {
            return;
        }
        let store = &self.applier.store;
        self.applier.check_invariants();
        let (_, persisted) = self.behind.persisted();
        assert!(
            persisted.revision <= store.revision,
            "persisted {} of {}",
            persisted.revision,
            store.revision
        );
    }

    /// Panics if the state contradicts itself. Visits everything, so it is for tests and the simulator.
    pub fn check(&self) {
        self.check_invariants();
        if !self.failed {
            self.applier.store.check_invariants();
            self.applier.v2.check();
        }
    }
}
