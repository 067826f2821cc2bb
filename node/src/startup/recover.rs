//! Reads the files of a member, and opens them once [`quorate_core::cluster::start`] has decided how it starts.

use super::{
    applicant, outdated,
    ways::{self, Entered},
};
use crate::{
    random,
    storage::{
        aside::Reason,
        data_dir::DataDir,
        moves::Plan,
        owner,
        state::{FjallReader, StateStore, memtable_bytes, unpersisted_bytes},
        wal,
    },
    telemetry::member_names::MEMBER_NAMES,
};
use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use quorate_config::{
    identity::{self, Founding},
    memory::{MEMTABLE, MemoryBudget, RECENT_ROWS, VALUE_MEMTABLE},
};
use quorate_core::{
    cluster::{
        admission::Announced,
        auto_join::is_beyond_repair,
        lineage,
        start::{self, Breakage, Data, LogFound, MemberData, Place, Start, StartError, StateFound},
    },
    consensus::Configuration,
    history::Mark,
    kv::mvcc::CleaningLimits,
    machine::{Machine, MachineLimits, MachineSettings, check_last_row, stored_applied, stored_revision},
    storage::ReadFailed,
    types::{Incarnation, LineageId, LogIndex, MemberId, SegmentId, StateNumber},
    wal::{
        Cipher, FRONT_BYTES, Identity, Planner, Recovered, WalDamage, WalSettings, bootstrap_entries,
        is_blank, segment_file_name,
    },
};
use std::{
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    thread,
    time::Instant,
};
use tempfile::TempDir;

/// Asks the running cluster for the id of this member and the other members. The argument is the identity in
/// the log, if there is a log.
pub type Join<'a> = &'a dyn Fn(Option<Identity>) -> Result<identity::Place>;

/// Learns the first members of a new cluster. May wait until the last one has started.
pub type Discover<'a> = &'a dyn Fn() -> Result<Founding>;

/// The flags that describe the cluster. They count only as long as the member has no data.
#[expect(missing_debug_implementations, reason = "holds closures")]
pub struct Flags<'a> {
    /// The members of `--initial-cluster`, or the reason why the flag cannot be used.
    pub founding: Result<Founding>,
    /// Learns the members from another source than `--initial-cluster`, and then `founding` does not count.
    pub discover: Option<Discover<'a>>,
    /// Only with `--initial-cluster-state=existing`.
    pub join: Option<Join<'a>>,
}

impl Flags<'_> {
    /// May wait for a discovery.
    pub(super) fn founders(&self) -> Result<Founding> {
        let given = || self.founding.as_ref().cloned().map_err(|error| anyhow!("{error:#}"));
        self.discover.map_or_else(given, |discover| discover())
    }

    fn name_others(&self) -> bool {
        self.join.is_some()
            || self.discover.is_some()
            || self.founding.as_ref().is_ok_and(|founding| founding.members.len() > 1)
    }
}

/// The state from which a member starts.
#[derive(Debug)]
pub struct RecoveredMember {
    /// The ids in the log, which may differ from those that the flags describe.
    pub identity: Identity,
    /// The number of this start. It is not durable yet.
    pub incarnation: Incarnation,
    /// This start has created the log.
    pub founded: bool,
    /// The announcements of members among the entries of `log`.
    pub announced: Announced,
    /// Includes the entries that `machine` has not applied yet.
    pub log: Recovered,
    /// Empty if the state was lost.
    pub store: StateStore,
    /// Reads from `store`. Marked as diverged if the member must wait for a snapshot.
    pub machine: Machine<FjallReader>,
    /// The members to connect to until the state contains them. May be empty.
    pub bootstrap: Configuration,
}

/// Opens the data as a start does, for a tool.
///
/// # Errors
/// The reason why this member must not start, with the file and the next step.
pub fn recover(directory: &DataDir, flags: &Flags<'_>, memory: MemoryBudget) -> Result<RecoveredMember> {
    match ways::enter(directory, flags, memory, None)? {
        Entered::Member(recovered) => Ok(*recovered),
        Entered::Removed(member) => bail!("member {member} was removed from the cluster"),
    }
}

/// The source of the ids of a starting member, and of the members to connect to.
pub(super) enum Origin {
    Log,
    Founders(Founding),
    Place(identity::Place),
}

/// A data directory before the decision of a start.
pub(super) struct Inspected<'a> {
    directory: &'a DataDir,
    flags: &'a Flags<'a>,
    memory: MemoryBudget,
    files: wal::Listing,
    found: Found,
    decision: Start,
    phases: Phases,
}

impl<'a> Inspected<'a> {
    pub fn read(directory: &'a DataDir, flags: &'a Flags<'a>, memory: MemoryBudget) -> Result<Self> {
        let mut phases = Phases::default();
        let files = wal::list(directory.wal())?;
        let mut found = Found::read(directory, &files.segments, memory, LogIndex(0), &|_| {}, &mut phases)?;
        found.load_index(memory);
        phases.index_ms = phases.lap();
        let log = found.log.as_ref();
        let has_others = log.ok().and_then(start::has_others).unwrap_or_else(|| flags.name_others());
        let decision =
            start::decide(log.map_or_else(LogError::found, LogFound::of), found.state_found(), has_others);
        Ok(Self { directory, flags, memory, files, found, decision, phases })
    }

    /// The owner of the log.
    pub fn member(&self) -> Option<MemberId> {
        self.found.log.as_ref().ok().map(|log| log.identity.member)
    }

    /// The lineage of data with which the member can start.
    pub fn lineage(&self) -> Option<LineageId> {
        let log = self.found.log.as_ref().ok().filter(|_| !matches!(self.decision, Start::Reject(_)))?;
        lineage::of_data(log, self.found.machine.as_ref().and_then(|machine| machine.view().lineage().id))
    }

    /// The facts for [`start::Starter`]. Fails for the log of another member.
    pub fn data(&self) -> Result<Data> {
        if let Start::Reject(error) = self.decision {
            return Ok(Data::Broken(self.breakage(error)));
        }
        let Ok(log) = &self.found.log else { return Ok(Data::Empty) };
        let identity = log.identity.clone();
        if let Some(conflict) = owner::conflict(self.directory.root(), identity.member)? {
            bail!(conflict);
        }
        let view = self.found.machine.as_ref().map(Machine::view);
        let is_removed = view.as_ref().is_some_and(|view| view.removed().contains(&identity.member));
        let is_imported = view.is_some_and(|view| view.import_check().is_some());
        let outdated = outdated::reason(self.directory.root(), &identity)?;
        Ok(if is_removed || outdated.is_none() && applicant::has_left_as(identity.member) {
            Data::Removed
        } else if !log.holds_only_bootstrap() || is_imported || outdated.is_some() {
            self.member_data(outdated)
        } else if log.planner.end().index == LogIndex(0) {
            Data::Joining(identity)
        } else {
            Data::Founding(identity)
        })
    }

    /// The data as that of a member, if there is a log.
    pub fn member_data(&self, outdated: Option<String>) -> Data {
        let Ok(log) = &self.found.log else { return Data::Empty };
        let stored = self.found.machine.as_ref().and_then(Machine::configuration);
        let members = start::newest_members(log, stored).cloned().unwrap_or_default();
        Data::Member(MemberData { identity: log.identity.clone(), members, outdated })
    }

    fn breakage(&self, error: StartError) -> Breakage {
        let Self { directory, found, .. } = self;
        let wal = directory.wal().display().to_string();
        let state = directory.states().path(found.state_number).display().to_string();
        let text = error.explain(
            Place { directory: &wal, found: &found.describe_log() },
            Place { directory: &state, found: &found.describe_state() },
        );
        let damage = if let Err(LogError::Damaged(damage)) = &found.log { Some(damage) } else { None };
        let revision = match &found.state {
            Ok(state) => stored_revision(&state.store.reader()).ok(),
            // An absent state is not damaged.
            Err(_) => (!Path::new(&state).exists()).then(Default::default),
        };
        Breakage { error, is_beyond_repair: is_beyond_repair(error, damage), revision, text }
    }

    /// Repairs the files, and makes the state from which the member runs.
    pub fn open(mut self, origin: Origin) -> Result<RecoveredMember> {
        let Self { directory, flags, memory, .. } = self;
        if matches!(self.decision, Start::Replay | Start::AwaitState)
            && self.found.state_found() != StateFound::Empty
        {
            self.found.replace_lost_state(directory, memory)?;
            self = Self::read(directory, flags, memory)?;
        }
        if let Start::Reject(error) = self.decision {
            bail!(self.breakage(error).text);
        }
        let Self { files, found: Found { log, state, machine, state_number }, decision, phases, .. } = self;
        let store = match state.map_err(anyhow::Error::msg)? {
            Stored { store, copy: None, .. } => store,
            // Without a log, only an empty state gets here.
            Stored { .. } => {
                StateStore::open(&directory.states().path(state_number), memory, directory.data_key())?
            }
        };
        let founded = decision == Start::BeginAsNew;
        let mut entries = Vec::new();
        let identity::Place { identity, configuration: bootstrap, lineage: joined } = match origin {
            Origin::Log => place_in(log.as_ref().map_err(|error| anyhow!("{error}"))?, flags),
            Origin::Place(place) => place,
            Origin::Founders(founding) => {
                let configuration;
                (entries, configuration) = bootstrap_entries(&founding.members);
                identity::Place { identity: founding.identity(), configuration, lineage: None }
            }
        };
        tidy_log(directory, &files, founded)?;
        owner::record(directory.root(), identity.member)?;
        let mut log = log.unwrap_or_else(|_| {
            Planner::bootstrap_encrypted(
                identity,
                entries,
                WalSettings::default(),
                random(),
                cipher(directory),
            )
        });
        log_repairs(directory, &log, &store);
        let mut machine = match machine {
            Some(machine) => machine,
            None => open_machine(&log, &store, memory).map_err(anyhow::Error::msg)?,
        };
        if decision == Start::AwaitState {
            tracing::warn!(
                target: "quorate",
                "this member has lost its state and cannot rebuild it from its log; it serves clients after \
                 another member has sent a snapshot"
            );
            machine.mark_diverged();
        }
        log.learn_lineage(lineage::of_data(&log, machine.view().lineage().id).or(joined));
        let identity = log.identity.clone();
        let incarnation = log.incarnation;
        MEMBER_NAMES.learn(machine.view().members().into_iter().map(|member| (member.id, member.name)));
        let Phases { state_ms, log_ms, index_ms, .. } = phases;
        tracing::info!(
            target: "quorate",
            member_id = %identity.member, cluster_id = %identity.cluster, incarnation = log.incarnation.0,
            lineage = log.planner.lineage().map(tracing::field::display),
            applied = machine.applied().index.0, replayed = log.entries.len(), founded, state_ms, log_ms,
            index_ms, "recovered"
        );
        delete_unused_states(directory, state_number, &log)?;
        let announced = Announced::in_log(&log);
        Ok(RecoveredMember { identity, incarnation, founded, announced, log, store, machine, bootstrap })
    }
}

/// The content of a data directory, as far as it can be read.
#[derive(Debug)]
pub struct Found {
    /// The write-ahead log, or the reason why it cannot be continued.
    pub log: Result<Recovered, LogError>,
    /// The state store, or the reason why it cannot be read.
    pub state: Result<Stored, ReadFailed>,
    /// Opened by [`Self::load_index`] if log and state fit each other.
    machine: Option<Machine<FjallReader>>,
    /// The state that the log continues.
    pub state_number: StateNumber,
}

impl Found {
    /// Reads the log, and opens the state store. If the store is empty or lost, the entries of the log
    /// through `applied` are not kept in memory. `read` is called with the size of each segment that is not
    /// spare.
    ///
    /// Opening a store cuts off the torn end of its journal, with the premise that the log has those entries. So the log
    /// comes first, and without an intact log of this member, only a copy of the store is opened.
    ///
    /// # Errors
    /// The data directory cannot be listed, or a thread cannot start. Damage is no error.
    pub fn read(
        directory: &DataDir,
        segments: &[(SegmentId, PathBuf)],
        memory: MemoryBudget,
        applied: LogIndex,
        read: &dyn Fn(usize),
        phases: &mut Phases,
    ) -> Result<Self> {
        let states = directory.states();
        let oldest = states.oldest().with_context(|| unreadable(directory))?;
        crate::storage::earlier::reject(&states.path(oldest))?;
        let mut log = read_log(segments, &read_ahead(segments)?, LogIndex(u64::MAX), cipher(directory), read);
        phases.log_ms = phases.lap();
        let is_own =
            |log: &Recovered| matches!(owner::conflict(directory.root(), log.identity.member), Ok(None));
        // The process may have ended after it had installed a snapshot and before it had deleted the previous state.
        let state_number = log.as_ref().map_or(oldest, |log| log.state);
        let path = states.path(state_number);
        let state = match path.try_exists() {
            Ok(false) if state_number != oldest => {
                Err(ReadFailed::Damaged("the directory does not exist".into()))
            }
            Ok(_) => open_state(directory, &path, memory, log.as_ref().is_ok_and(is_own)),
            Err(error) => Err(ReadFailed::Rejected(error.to_string())),
        };
        phases.state_ms = phases.lap();
        let reached =
            state.as_ref().ok().and_then(|state| state.applied).map_or(applied, |stored| stored.index);
        if log.as_ref().is_ok_and(|log| reached < log.planner.end().index) {
            // The whole log may not fit into memory, and only the state tells which entries are needed.
            log = read_log(segments, &read_ahead(segments)?, reached, cipher(directory), &|_| {});
            phases.log_ms += phases.lap();
        }
        Ok(Self { log, state, machine: None, state_number })
    }

    /// Reads the index if log and state fit each other.
    fn load_index(&mut self, memory: MemoryBudget) {
        let (Ok(log), Ok(state)) = (&self.log, &self.state) else { return };
        if !StateFound::of(Ok(state.applied), Some(log)).is_usable() {
            return;
        }
        match open_machine(log, &state.store, memory) {
            Ok(machine) => self.machine = Some(machine),
            Err(failed) => self.state = Err(failed),
        }
    }

    /// Whether the state store fits the log.
    pub fn state_found(&self) -> StateFound {
        StateFound::of(self.state.as_ref().map(|state| state.applied), self.log.as_ref().ok())
    }

    /// Describes the state for the operator.
    pub fn describe_state(&self) -> String {
        match &self.state {
            Ok(state) => format!("has applied the entries up to {}", state.applied.unwrap_or_default().index),
            Err(failed) => failed.reason().to_owned(),
        }
    }

    /// Describes the log for the operator.
    pub fn describe_log(&self) -> String {
        match &self.log {
            Ok(log) => {
                format!("covers the entries after {} up to {}", log.base.index, log.planner.end().index)
            }
            Err(error) => error.to_string(),
        }
    }

    /// Replaces a state store that cannot be used by an empty one, and keeps the damaged files.
    fn replace_lost_state(self, directory: &DataDir, memory: MemoryBudget) -> Result<()> {
        let path = directory.states().path(self.state_number);
        let reason = self.describe_state();
        // The files must be closed first.
        drop(self);
        let emptied = StateStore::replace_lost(&path, memory, directory.data_key(), &reason)?;
        tracing::warn!(
            target: "quorate", reason = emptied.repaired,
            "the state store is lost; rebuilding it from the log or from another member"
        );
        Ok(())
    }
}

fn unreadable(directory: &DataDir) -> String {
    format!("cannot read the data directory {}", directory.root().display())
}

/// Removes segments that were never finished. A new member moves the files of an interrupted first start
/// aside.
fn tidy_log(directory: &DataDir, files: &wal::Listing, founded: bool) -> Result<()> {
    for path in &files.foreign {
        tracing::warn!(target: "quorate", path = %path.display(), "ignored file in WAL directory");
    }
    files.remove_unfinished()?;
    if founded {
        let mut plan = Plan::new(directory.root(), directory.wal(), Reason::Unfinished);
        plan.put_aside(files.paths());
        plan.run()?;
    }
    Ok(())
}

fn log_repairs(directory: &DataDir, log: &Recovered, store: &StateStore) {
    if let Some(torn_tail) = &log.torn_tail {
        tracing::warn!(
            target: "quorate", detail = torn_tail,
            "removed an incomplete write from the end of the write-ahead log; no acknowledged data is lost"
        );
    }
    for segment in &log.mended {
        let path = directory.wal().join(segment_file_name(*segment));
        tracing::warn!(
            target: "quorate", path = %path.display(),
            "repaired the damaged header of a write-ahead log segment; check the disk"
        );
    }
    if let Some(repaired) = &store.repaired {
        tracing::warn!(target: "quorate", detail = repaired, "repaired the state store");
    }
}

/// Deletes states that the log does not continue.
fn delete_unused_states(directory: &DataDir, current: StateNumber, log: &Recovered) -> Result<()> {
    let unused = directory.states().unused(current).with_context(|| unreadable(directory))?;
    if !unused.is_empty() {
        // The record that names the current state may have been read from the page cache only. It must be
        // durable before another state is deleted.
        wal::write_ahead(directory.wal(), &log.rewrites)?;
    }
    for path in unused {
        tracing::info!(
            target: "quorate", path = %path.display(), state = current.0,
            "deleting an unused state directory"
        );
        StateStore::retire(&path)?;
    }
    Ok(())
}

/// The ids in the log, and the members to connect to until the state contains them.
fn place_in(log: &Recovered, flags: &Flags<'_>) -> identity::Place {
    let founding = flags.founding.as_ref().ok();
    let founding =
        founding.filter(|founding| flags.discover.is_none() && founding.identity() == log.identity);
    let named = founding.map(|founding| bootstrap_entries(&founding.members).1);
    // If this list is empty, the other members still connect to this one.
    let configuration = start::first_members(log).cloned().or(named).unwrap_or_default();
    identity::Place { identity: log.identity.clone(), configuration, lineage: None }
}

/// An open state store.
#[derive(Debug)]
pub struct Stored {
    /// The state directory that is in use.
    pub store: StateStore,
    /// The last entry whose changes are stored. `None` if the store is empty.
    pub applied: Option<Mark>,
    /// Has the files of `store`, if the real ones must stay as they are.
    copy: Option<TempDir>,
}

fn open_state(
    directory: &DataDir,
    path: &Path,
    memory: MemoryBudget,
    may_repair: bool,
) -> Result<Stored, ReadFailed> {
    let has_files = || fs::read_dir(path).is_ok_and(|mut files| files.next().is_some());
    let copy = (!may_repair && !directory.is_copy() && has_files()).then(|| directory.copy_state(path));
    let copy = copy
        .transpose()
        .map_err(|error| ReadFailed::Rejected(format!("cannot copy its journals: {error}")))?;
    let (copy, opened) = copy.map_or((None, path.into()), |(copy, opened)| (Some(copy), opened));
    let open = if directory.is_copy() || copy.is_some() { StateStore::open_copy } else { StateStore::open };
    let store = open(&opened, memory, directory.data_key())?;
    let applied = stored_applied(&store.reader())?;
    Ok(Stored { store, applied, copy })
}

/// The limits of the state machine that follow from the memory budget.
pub fn machine_limits(memory: MemoryBudget) -> MachineLimits {
    // Only whole files are deleted, so these limits follow their sizes.
    let file_bytes = memtable_bytes(memory, VALUE_MEMTABLE);
    MachineLimits {
        checkpoint_bytes: memtable_bytes(memory, MEMTABLE),
        cleaning: CleaningLimits { garbage_bytes: file_bytes / 4, ..CleaningLimits::default() },
        cached_bytes: memory.of(RECENT_ROWS),
        unpersisted_bytes: unpersisted_bytes(memory),
        earlier_bytes: quorate_core::member::index_quota_bytes(memory.index_bytes()),
        ..MachineLimits::default()
    }
}

fn open_machine(
    log: &Recovered,
    store: &StateStore,
    memory: MemoryBudget,
) -> Result<Machine<FjallReader>, ReadFailed> {
    let mut limits = machine_limits(memory);
    if store.is_suspect {
        tracing::info!(target: "quorate", "checking every row, because the state has stopped this member before");
        limits.checked_bytes = u64::MAX;
    }
    let settings = MachineSettings { member: log.identity.member, incarnation: log.incarnation, limits };
    let machine = Machine::open(settings, store.reader())?;
    check_last_row(&store.reader(), machine.view().revision())?;
    Ok(machine)
}

/// Encrypts and decrypts the log.
fn cipher(directory: &DataDir) -> Option<Arc<dyn Cipher>> {
    directory.data_key().map(|key| key as Arc<dyn Cipher>)
}

/// Durations of the parts of a start, in milliseconds.
#[derive(Debug)]
pub struct Phases {
    started: Instant,
    state_ms: u64,
    log_ms: u64,
    index_ms: u64,
}

impl Default for Phases {
    fn default() -> Self {
        Self { started: Instant::now(), state_ms: 0, log_ms: 0, index_ms: 0 }
    }
}

impl Phases {
    /// Milliseconds since the previous call.
    fn lap(&mut self) -> u64 {
        let now = Instant::now();
        let took = now.duration_since(std::mem::replace(&mut self.started, now));
        u64::try_from(took.as_millis()).unwrap_or(u64::MAX)
    }
}

/// A file of the log, as far as it was read.
enum Content {
    Whole(Bytes),
    /// A file that begins like a spare one. Only its beginning was read.
    Blank {
        length: u64,
        front: Vec<u8>,
    },
}

impl Content {
    fn read(segment: SegmentId, path: &Path) -> io::Result<Self> {
        let file = fs::File::open(path)?;
        let mut bytes = Vec::new();
        (&file).take(FRONT_BYTES as u64).read_to_end(&mut bytes)?;
        if is_blank(segment, &bytes) {
            return Ok(Self::Blank { length: file.metadata()?.len(), front: bytes });
        }
        (&file).read_to_end(&mut bytes)?;
        Ok(Self::Whole(bytes.into()))
    }
}

/// Reads the segments on a thread, each while the previous one is processed.
fn read_ahead(segments: &[(SegmentId, PathBuf)]) -> Result<mpsc::Receiver<io::Result<Content>>> {
    let segments = segments.to_vec();
    let (sender, contents) = mpsc::sync_channel(0);
    let read = move || {
        for (segment, path) in segments {
            // After an error, the receiver is dropped and reads no more.
            if sender.send(Content::read(segment, &path)).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().name("wal-read".into()).spawn(read).map_err(super::no_thread)?;
    Ok(contents)
}

/// The reason why the log cannot be continued.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The directory has no segment.
    #[error("no log segment")]
    Missing,
    /// Segments without a complete first write.
    #[error("{0}")]
    Unfinished(String),
    /// The system cannot read a segment, which may be intact.
    #[error("{0}")]
    Unreadable(String),
    /// The content of the segments is invalid.
    #[error("{0}")]
    Damaged(WalDamage),
}

impl LogError {
    /// The case without its details, for [`start::decide`].
    pub const fn found(&self) -> LogFound {
        match self {
            Self::Missing => LogFound::Missing,
            Self::Unfinished(_) => LogFound::Unfinished,
            Self::Unreadable(_) => LogFound::Unreadable,
            Self::Damaged(_) => LogFound::Damaged,
        }
    }
}

fn read_log(
    segments: &[(SegmentId, PathBuf)],
    contents: &mpsc::Receiver<io::Result<Content>>,
    applied: LogIndex,
    cipher: Option<Arc<dyn Cipher>>,
    read: &dyn Fn(usize),
) -> Result<Recovered, LogError> {
    if segments.is_empty() {
        return Err(LogError::Missing);
    }
    let mut recovery =
        quorate_core::wal::Recovery::new(applied, WalSettings::default(), random()).decrypted_by(cipher);
    for (segment, path) in segments {
        let unreadable = |error| LogError::Unreadable(format!("cannot read {}: {error}", path.display()));
        let content = contents.recv().unwrap_or_else(|error| Err(io::Error::other(error)));
        let bytes = match content.map_err(unreadable)? {
            Content::Whole(bytes) => bytes,
            Content::Blank { length, front } if recovery.identity().is_some() => {
                recovery.blank(*segment, length, &front).map_err(LogError::Damaged)?;
                continue;
            }
            Content::Blank { .. } => fs::read(path).map_err(unreadable)?.into(),
        };
        recovery.segment(*segment, &bytes).map_err(LogError::Damaged)?;
        read(bytes.len());
    }
    recovery.finish().map_err(|damage| match damage {
        WalDamage::Empty => {
            let names: Vec<String> = segments.iter().map(|(_, path)| path.display().to_string()).collect();
            LogError::Unfinished(names.join(", "))
        }
        damage => LogError::Damaged(damage),
    })
}

#[cfg(test)]
mod tests;
