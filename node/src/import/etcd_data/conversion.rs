//! Reads the files of an etcd member, and converts them to a state and a log that continues it.
//!
//! ```text
//!  log        .. ──────────────────┬───────────────────────────┬─────────────────────> end
//!                          newest file *.snap          entry in the database
//!  members, v2 store               └─ replayed ───────────────>│ become entries of Quorate
//!  keys, leases, users                              database ─>│
//! ```
//!
//! The members of a cluster have their databases at different entries. So each entry must be converted in the
//! same way on all of them, and must have the same effect as it had in etcd. The new log also has the last
//! entries before the database. With them, a member that stopped earlier continues from its own data, so that the
//! comparison of the members means something.

use super::{
    entry::{Logged, V2Request, logged_request},
    members::{Member, MemberReport, Members},
    permissions::Doubts,
    places::Places,
    v2_store::{V2Store, member_id},
};
use crate::{
    import::{DatabaseFile, LogToContinue},
    storage::data_dir,
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use quorate_config::Config;
#[expect(clippy::disallowed_types, reason = "entries of etcd have no request id")]
use quorate_core::types::RequestId;
use quorate_core::v2::is_node_row;
use quorate_core::{
    command::{Command, ImportStep, encode_for},
    consensus::{Entry, Payload},
    kv::auth::{Auth, Caller},
    types::{LogId, LogIndex},
    wal::{BOOTSTRAP_TERM, Identity},
};
use quorate_etcd::{Database, Destination, EtcdEntry, EtcdLog, EtcdSnapshot, EtcdState, MemberChange};
use serde::{Deserialize, Serialize};
use std::{fs, path::Path};

/// The remedy if etcd's files cannot be imported as they are.
const STOP_CLEANLY: &str = "nothing was changed. Start etcd once more on this directory, wait until it is \
     healthy, stop it with SIGTERM, then start this member again";

/// The flags of etcd on which the effect of an entry depends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Flags {
    lease_ttl_min_s: i64,
    learners_max: usize,
}

impl Flags {
    /// The defaults of etcd, for a check that does not know the flags.
    pub const DEFAULT: Self = Self { lease_ttl_min_s: 2, learners_max: 1 };

    /// Assumes that etcd ran with the same flags as this member.
    pub fn of(config: &Config) -> Self {
        Self { lease_ttl_min_s: config.lease_ttl_min_s(), learners_max: config.learners_max }
    }
}

/// Everything that an import writes. The keys are still in `database`.
#[derive(Debug)]
pub struct Converted {
    /// etcd's bbolt file, which is read on demand.
    pub database: Database<DatabaseFile>,
    /// Everything except keys, at the last entry in the database.
    pub state: EtcdState,
    /// The last entry in the database, and the members at this entry.
    pub destination: Destination,
    /// The converted entries, with etcd's term and vote.
    pub log: LogToContinue,
    /// The members at the end of the log.
    pub members: Vec<MemberReport>,
    /// Whether there are v2 keys or v2 users at the end of the log.
    pub has_v2_data: bool,
    /// Facts that the operator should know.
    pub notes: Vec<String>,
}

/// Changes nothing on disk.
///
/// # Errors
/// The files are damaged, incomplete or contradict each other. The text has the next step.
pub fn convert(places: &Places, flags: Flags) -> Result<Converted> {
    let file = || places.database().display().to_string();
    let database = DatabaseFile::database(&places.database(), None)?;
    let mut state = EtcdState::read(&database).with_context(file)?;
    state.require_known_release().map_err(anyhow::Error::msg)?;
    // The checkpoints in the log are skipped, so other members would have other ones.
    state.forget_lease_checkpoints();
    let applied = state.applied.index;
    let mut notes = Vec::new();
    let snapshot = newest_snapshot(&places.snap, applied, &mut notes)?;
    let log = read_log(&places.log, snapshot.last.index, applied)?;
    // A log that was cut between two records is valid, and so is its commit index. Only the database shows the cut.
    let end = log.end().max(snapshot.last.index);
    ensure!(
        end >= applied,
        "the write-ahead log ends with entry {end}, but the database has applied entry {applied}, so later writes \
         and a vote may be lost; nothing was changed. Start the other members, and replace this one. If there is no \
         other, run `quorate snapshot restore --skip-hash-check` with member/snap/db"
    );
    notes.extend(log.torn.iter().map(|torn| format!("the log of etcd ends as after a crash, with {torn}")));
    let (cluster, member) = log.identity.context("the write-ahead log does not name the member")?;
    let after = |index| log.entries.partition_point(|entry| entry.id.index <= index);
    let past = &log.entries[after(snapshot.last.index)..after(applied)];
    let rest = &log.entries[after(applied)..];

    let last = past.last().map_or(snapshot.last, |entry| entry.id);
    let is_whole = snapshot.last.index.0 + past.len() as u64 == applied.0;
    let (past, earlier) = past.split_at(
        past.len()
            - if is_whole { count_earlier(past, log.emptied, state.has_members_in_v2_store()) } else { 0 },
    );
    let mut replay = Replay::through(&state, &snapshot, past, is_whole, flags, &mut notes)?;
    let mut entries = earlier.iter().map(|entry| replay.convert(entry)).collect::<Result<Vec<_>, _>>()?;
    // etcd 3.4 has no term in its database.
    let term = if last.index == applied { last.term } else { state.applied.term };
    // The term must be above that of new members. Otherwise, the other members would conclude that this
    // member has lost its data.
    let term = if rest.is_empty() { term.max(BOOTSTRAP_TERM.next()) } else { term };
    let destination = replay.destination(LogId { term, index: applied });
    // A tree in the database is from a snapshot of Quorate. It stays if etcd has only restored it.
    if !state.v2_rows.is_empty() && log.term <= BOOTSTRAP_TERM {
        replay.v2 = None;
    }
    let nodes = replay.write_v2_tree(&mut state)?;
    if nodes > 0 {
        notes.push(format!(
            "the v2 store has {nodes} keys, directories, users and roles, which are imported too"
        ));
    }
    if replay.v2.is_none() && state.v2_rows.keys().any(|key| is_node_row(key)) {
        notes.push(
            "the data has the v2 keys of an earlier snapshot of Quorate, which are imported too".into(),
        );
    }
    for entry in rest {
        entries.push(replay.convert(entry)?);
    }
    let mut after = (!earlier.is_empty()).then(|| past.last().map_or(snapshot.last, |entry| entry.id));
    if let Some(doubted) = replay.doubts.last(&replay.auth, &database).with_context(file)? {
        ensure!(
            doubted <= applied,
            "entry {doubted} of the log is a transaction that only some releases of etcd permit; {STOP_CLEANLY}"
        );
        let count = entries.partition_point(|entry| entry.id.index <= doubted);
        after = entries.drain(..count).next_back().map(|entry| entry.id);
    }
    let voters = replay.members.configuration().voters;
    ensure!(!voters.is_empty(), "the data names no voting member; {STOP_CLEANLY}");
    let log = LogToContinue {
        identity: Identity { cluster, member },
        term: log.term,
        vote: log.vote,
        after,
        entries,
    };
    let has_v2_data =
        replay.v2.as_ref().map(V2Store::nodes).transpose()?.is_some_and(|nodes| !nodes.is_empty());
    Ok(Converted { database, state, destination, log, members: replay.members.report(), has_v2_data, notes })
}

/// How many of the last entries can be converted with the members and users in the database.
fn count_earlier(past: &[EtcdEntry], emptied: LogIndex, has_v2_store: bool) -> usize {
    let fits = |entry: &&EtcdEntry| {
        entry.id.index > emptied
            && !entry.is_member_change
            && match logged_request(&entry.data) {
                Err(_) | Ok(Logged::Command { command: Command::Auth(_), .. }) => false,
                Ok(Logged::V2(_)) => has_v2_store,
                Ok(_) => true,
            }
    };
    past.iter().rev().take_while(fits).count()
}

/// The newest intact file `*.snap` that the database has reached; the state before the first entry if there
/// is none.
///
/// # Errors
/// The files cannot be read, or etcd has not applied a snapshot that it has received.
pub fn newest_snapshot(directory: &Path, applied: LogIndex, notes: &mut Vec<String>) -> Result<EtcdSnapshot> {
    // etcd names such a file after the last entry that it holds.
    let is_ahead = |name: &str| name.strip_suffix(".snap.db").is_some_and(|index| index_in(index) > applied);
    if let Some(received) = data_dir::files(directory, is_ahead)?.first() {
        bail!(
            "{} is a snapshot that etcd has received and not yet applied; {STOP_CLEANLY}",
            received.display()
        );
    }
    let is_reached = |name: &str| name.strip_suffix(".snap").is_some_and(|name| index_in(name) <= applied);
    for path in data_dir::files(directory, is_reached)?.iter().rev() {
        match EtcdSnapshot::decode(&read(path)?) {
            Some(snapshot) if snapshot.last.index <= applied => return Ok(snapshot),
            _ => notes.push(format!("{} is damaged, and is ignored", path.display())),
        }
    }
    Ok(EtcdSnapshot::default())
}

/// The hexadecimal number at the end of a name.
fn index_in(name: &str) -> LogIndex {
    LogIndex(name.rsplit('-').next().and_then(|index| u64::from_str_radix(index, 16).ok()).unwrap_or(0))
}

/// The index in the name of a log file. All later entries are in this file or in later ones.
#[must_use]
pub fn first_index(path: &Path) -> LogIndex {
    index_in(path.file_stem().and_then(|name| name.to_str()).unwrap_or_default())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads the log from the last file that may hold the entry that follows `after`.
fn read_log(directory: &Path, after: LogIndex, applied: LogIndex) -> Result<EtcdLog> {
    let files = data_dir::logs_of_etcd(directory);
    let start = files.iter().rposition(|file| first_index(file) <= after.next()).unwrap_or(0);
    let mut log = EtcdLog::new(applied);
    for (place, path) in files.iter().enumerate().skip(start) {
        let is_last = place + 1 == files.len();
        log.read(&read(path)?, is_last).map_err(|damage| anyhow!("{}: {damage}", path.display()))?;
    }
    Ok(log)
}

/// The part of etcd's state on which the conversion of the next entry depends.
#[derive(Debug)]
pub struct Replay {
    flags: Flags,
    members: Members,
    /// `None` for etcd 3.6 and later.
    v2: Option<V2Store>,
    auth: Auth,
    doubts: Doubts,
}

impl Replay {
    /// The state after the snapshot and the entries in `past`, which include all changes of members and users in the
    /// database. `is_whole`: the log has every entry between the snapshot and the database.
    fn through(
        state: &EtcdState,
        snapshot: &EtcdSnapshot,
        past: &[EtcdEntry],
        is_whole: bool,
        flags: Flags,
        notes: &mut Vec<String>,
    ) -> Result<Self> {
        let listed = Members::of_database(state)?;
        if !(state.has_members_in_v2_store() && snapshot.has_v2_store()) {
            if is_whole {
                let changes = past.iter().filter(|entry| entry.is_member_change).map(member_change);
                listed.compare_with_raft(snapshot, &changes.collect::<Result<Vec<_>, _>>()?)?;
            }
            return Ok(Self::without_store(listed, flags).with_auth(state.auth()));
        }
        ensure!(
            is_whole,
            "the members are unknown, because the log lacks entries between {}, the newest file *.snap, \
             and {}, the database; nothing was changed. Start the other members, and replace this one. If \
             there is no other, run `quorate snapshot restore --skip-hash-check` with member/snap/db",
            snapshot.last.index,
            state.applied.index
        );
        let mut replay = Self::of_store(snapshot, flags)?;
        replay.members.compare_with_raft(snapshot, &[])?;
        past.iter().try_for_each(|entry| replay.convert(entry).map(drop))?;
        if replay.members.configuration() != listed.configuration() && !listed.current.is_empty() {
            notes.push(
                "the list of members in etcd's database is out of date, which is a known fault of etcd 3.4 \
                 and 3.5. The members are taken from its v2 store and its log"
                    .into(),
            );
        }
        Ok(replay.with_auth(state.auth()))
    }

    /// For etcd 3.6 and later.
    pub fn without_store(members: Members, flags: Flags) -> Self {
        Self { flags, members, v2: None, auth: Auth::default(), doubts: Doubts::default() }
    }

    /// The state in a file `*.snap` of etcd 3.4 or 3.5.
    ///
    /// # Errors
    /// Its v2 store is malformed.
    pub fn of_store(snapshot: &EtcdSnapshot, flags: Flags) -> Result<Self> {
        let store = V2Store::parse(&snapshot.v2_store)?;
        let mut members = store.members()?;
        // `member update` makes a learner a voter in the store, but not in Raft.
        for (id, member) in &mut members.current {
            member.is_learner |= snapshot.learners.contains(id);
        }
        Ok(Self { v2: Some(store), ..Self::without_store(members, flags) })
    }

    /// Sets the users, when the replay has reached the database.
    pub fn with_auth(self, auth: Auth) -> Self {
        Self { auth, doubts: Doubts::default(), ..self }
    }

    /// The cluster after the last entry so far, which is `applied`.
    pub fn destination(&self, applied: LogId) -> Destination {
        Destination {
            applied,
            configuration: self.members.configuration(),
            attributes: self.members.attributes(),
            removed: self.members.removed.clone(),
            forks: Vec::new(),
            bump_revision: 0,
            mark_compacted: false,
        }
    }

    /// Replaces the v2 tree of `state`, if etcd has a v2 store. Returns the number of its nodes.
    ///
    /// # Errors
    /// A node is malformed.
    pub fn write_v2_tree(&self, state: &mut EtcdState) -> Result<usize> {
        let Some(store) = &self.v2 else { return Ok(0) };
        let nodes = store.nodes()?;
        state.replace_v2_tree(store.index(), &nodes);
        Ok(nodes.len())
    }

    /// Converts the next entry, and keeps no doubts about it: a comparison shows its effect in etcd.
    ///
    /// # Errors
    /// The entry is malformed.
    pub fn convert_certain(&mut self, entry: &EtcdEntry) -> Result<Entry> {
        let converted = self.try_convert(entry);
        self.doubts = Doubts::default();
        converted
    }

    fn convert(&mut self, entry: &EtcdEntry) -> Result<Entry> {
        self.try_convert(entry).map_err(|error| anyhow!("{error:#}; {STOP_CLEANLY}"))
    }

    /// Converts the next entry. A request in it is checked again when the entry is applied.
    #[expect(clippy::disallowed_types, reason = "entries of etcd have no request id")]
    fn try_convert(&mut self, entry: &EtcdEntry) -> Result<Entry> {
        let request = |replay: &Self| RequestId::of_etcd(replay.v2.as_ref().map_or(0, V2Store::index));
        let mut payload = || -> Result<_> {
            if entry.is_member_change {
                let changes = self.members.change(&member_change(entry)?, self.flags.learners_max)?;
                self.count(changes)?;
                let request = Some(request(self));
                let configuration = self.members.configuration();
                return Ok((changes > 0).then_some(Payload::Configuration { request, configuration }));
            }
            let command = self.command(&entry.data)?.map(|(caller, command)| {
                self.doubts.note(entry.id.index, &self.auth, caller, &command);
                encode_for(caller, &command)
            });
            Ok(command.map(|command| Payload::Command { request: request(self), command }))
        };
        let payload = payload().with_context(|| format!("entry {} of the log", entry.id.index))?;
        Ok(Entry { id: entry.id, payload: payload.unwrap_or(Payload::Empty) })
    }

    /// `None` if the entry changes nothing.
    fn command(&mut self, data: &[u8]) -> Result<Option<(Caller, Command)>> {
        let (caller, mut command) = match logged_request(data)? {
            Logged::Nothing => return Ok(None),
            Logged::V2(request) => match self.v2_command(&request)? {
                Some(command) => (Caller::Anonymous, command),
                None => return Ok(None),
            },
            Logged::Command { user, auth_revision, command } => {
                (self.auth.replay_etcd(&user, auth_revision, &command), command)
            }
        };
        match &mut command {
            Command::LeaseGrant(grant) => grant.ttl_s = grant.ttl_s.max(self.flags.lease_ttl_min_s),
            Command::Publish(attributes) if self.members.publish(attributes) => self.count(1)?,
            _ => {}
        }
        Ok(Some((caller, command)))
    }

    fn v2_command(&mut self, request: &V2Request) -> Result<Option<Command>> {
        let path = request.path();
        if let Some(id) = path.strip_prefix("/0/members/").and_then(|rest| rest.strip_suffix("/attributes")) {
            return Ok(Some(Command::Publish(Member::parse(&request.value)?.attributes(member_id(id)?))));
        }
        match &mut self.v2 {
            Some(store) => Ok(Some(Command::Import(ImportStep::V2Nodes(store.apply(request)?)))),
            None if path.starts_with("/0/") || request.change().is_none() => Ok(None),
            None => bail!("it changes v2 data, but the v2 store is not in use"),
        }
    }

    fn count(&mut self, changes: u64) -> Result<()> {
        self.v2.as_mut().map_or(Ok(()), |store| store.count(changes))
    }
}

fn member_change(entry: &EtcdEntry) -> Result<MemberChange> {
    MemberChange::decode(&entry.data).context("malformed change of the members")
}
