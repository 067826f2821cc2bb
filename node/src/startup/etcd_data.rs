//! Starts a member on the data directory of an etcd member (3.5 to 3.7), or on one that `etcdutl snapshot
//! restore` has made. The files of etcd stay unchanged; they are moved aside when the import is complete.
//!
//! ```text
//!  DATA/member                 etcd's files
//!  DATA/importing/member       Quorate's files in the making      (WAL/importing with --wal-dir)
//!  1. DATA/member           -> DATA/member.etcd                   from here on, a start only
//!                                                                 finishes the moves
//!  2. WAL/*.wal             -> WAL/aside-etcd                     only with --wal-dir
//!  3. DATA/importing/member -> DATA/member
//! ```

use super::inspect::{LogReport, Progress, Report, Source, StateReport};
use crate::storage::disk_bytes;
use crate::{
    config::Config,
    storage::{
        data_dir::{self, DataDirError},
        import::{self, DatabaseFile, LogToContinue, Unfinished, exists, rename},
        wal,
    },
};
use nix::fcntl::{Flock, FlockArg};
#[expect(clippy::disallowed_types, reason = "entries of etcd have no request id")]
use quorate_core::types::RequestId;
use quorate_core::{
    auth::{Caller, UserId},
    backup::{Database, Destination, EtcdEntry, EtcdLog, EtcdState, FileDamage},
    command::{MemberAttributes, encode_for},
    consensus::{Configuration, Entry, Payload},
    start::Severity,
    types::{Incarnation, LogId, LogIndex, MemberId},
    wal::{BOOTSTRAP_TERM, Identity},
};
use quorate_web::etcd_entry::{LoggedRequest, logged_request};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The directory, within the final one, in which the new files are written.
const IMPORTING: &str = "importing";
/// The new name of etcd's directory `member`.
const ASIDE: &str = "member.etcd";
/// The remedy if etcd's files cannot be imported as they are.
const STOP_CLEANLY: &str = "nothing was changed. Start etcd once more on this directory, wait until it is \
     healthy, stop it with SIGTERM, then start this member again";

/// Imports the data of etcd, if the directory has such data.
///
/// # Errors
/// The reason why the data cannot be imported, and the next step. etcd's files are unchanged then.
pub fn take_over(config: &Config) -> Result<(), String> {
    let root = &config.data_dir;
    let member = root.join("member");
    let wal_dir = data_dir::separate_wal(root, config.wal_dir.as_deref());
    if exists(&root.join(ASIDE))? && Unfinished::within(root, None, IMPORTING).has_state()? {
        // An earlier start was interrupted between two moves.
        return finish(root, wal_dir?);
    }
    let database = member.join("snap/db");
    let log = config.wal_dir.clone().unwrap_or_else(|| member.join("wal"));
    if !exists(&database)? || !data_dir::has_log_of_etcd(&log) {
        return Ok(());
    }
    if exists(&root.join(ASIDE))? {
        return Err(format!(
            "{} has data of etcd, but an earlier import has left {}: move one of them out of the data \
             directory",
            member.display(),
            root.join(ASIDE).display()
        ));
    }
    let wal_dir = wal_dir?;
    if let Some(wal) = wal_dir
        && wal::has_segments(wal)
    {
        // The new log must not be mixed with an older one.
        return Err(format!(
            "{} has the log of an earlier member of Quorate beside that of etcd: move the files named like \
             0000000000000001.wal to another directory",
            wal.display()
        ));
    }
    tracing::info!(target: "quorate", data_dir = %root.display(), "importing the data of etcd");
    // Network file systems lock only files that are open for writing.
    let opened = fs::OpenOptions::new().read(true).write(true).open(&database);
    let held = opened.map_err(|error| format!("cannot open {}: {error}", database.display()))?;
    // The lock also keeps out a second start of this member.
    let _lock = Flock::lock(held, FlockArg::LockExclusiveNonblock).map_err(|_| {
        format!(
            "{} is in use by a running etcd; stop etcd with SIGTERM, then start this member again",
            database.display()
        )
    })?;
    let unfinished = Unfinished::within(root, wal_dir, IMPORTING);
    if let Err(error) = import(config, &database, &log, &unfinished) {
        // The unfinished files may have filled the disk.
        let _ = unfinished.remove();
        return Err(format!("cannot import the data of etcd in {}: {error}", root.display()));
    }
    rename(&member, &root.join(ASIDE))?;
    finish(root, wal_dir)
}

/// The moves after etcd's directory was moved aside. Repeating them does no harm.
fn finish(root: &Path, wal_dir: Option<&Path>) -> Result<(), String> {
    if let Some(wal_dir) = wal_dir {
        let aside = wal_dir.join(wal::ETCD_ASIDE);
        fs::create_dir_all(&aside).map_err(|error| format!("cannot create {}: {error}", aside.display()))?;
        for file in data_dir::logs_of_etcd(wal_dir) {
            rename(&file, &aside.join(file.file_name().unwrap_or_default()))?;
        }
    }
    Unfinished::within(root, wal_dir, IMPORTING).finish()?;
    tracing::warn!(
        target: "quorate", etcd_files = %root.join(ASIDE).display(),
        "imported the data of etcd. Its files were moved aside; delete them when you no longer want to \
         return to etcd"
    );
    Ok(())
}

fn import(config: &Config, path: &Path, log: &Path, unfinished: &Unfinished) -> Result<(), String> {
    let database = Database::open(DatabaseFile::open(path)?)
        .map_err(|damage| format!("{}: {damage}", path.display()))?;
    let state = EtcdState::read(&database).map_err(|damage| format!("{}: {damage}", path.display()))?;
    if let Some(received) = unfinished_snapshot(path, state.applied.index) {
        return Err(format!(
            "{} is a snapshot that etcd has received and not yet applied; {STOP_CLEANLY}",
            received.display()
        ));
    }
    let log = read_log(log, state.applied.index)?;
    let (cluster, member) = log.identity.ok_or("the write-ahead log does not name the member")?;
    let mut members = Members::default();
    for (id, json) in &state.members {
        members.set(
            &serde_json::from_slice(json).map_err(|error| format!("member {id} in the database: {error}"))?,
        );
    }
    // The term must be above that of new members. Otherwise, the other members would conclude that this
    // member has lost its data.
    let term = if log.entries.is_empty() {
        state.applied.term.max(BOOTSTRAP_TERM.next())
    } else {
        state.applied.term
    };
    let destination = Destination {
        applied: LogId { term, index: state.applied.index },
        configuration: members.configuration(),
        attributes: members.attributes(),
        removed: state.removed.clone(),
        bump_revision: 0,
        mark_compacted: false,
        token_key: import::token_key(&state, cluster),
    };
    let entries = log.entries.iter().map(|entry| {
        let converted = convert(&state, &mut members, entry);
        converted.map_err(|error| format!("entry {} of the log: {error}; {STOP_CLEANLY}", entry.id.index))
    });
    let entries: Vec<Entry> = entries.collect::<Result<_, _>>()?;
    let directory = unfinished.create(config.encryption_key_file.as_deref())?;
    let (identity, replayed) = (Identity { cluster, member }, entries.len());
    let imported = import::write(
        &directory,
        LogToContinue { identity, entries },
        &database,
        &state,
        &destination,
        &|_| {},
    )?;
    tracing::info!(
        target: "quorate", member_id = %member, cluster_id = %cluster, revision = imported.revision.0,
        changes = imported.changes,
        applied = state.applied.index.0, replayed, orphans = imported.orphans, torn = log.torn,
        "read the data of etcd"
    );
    Ok(())
}

/// Checks the data of etcd, if the directory has such data, and describes it. Returns whether it has.
///
/// # Errors
/// The data cannot be checked: etcd runs, or the disk fails.
pub fn inspect(source: &Source<'_>, progress: Progress<'_>, report: &mut Report) -> Result<bool, String> {
    if exists(&source.root.join(ASIDE))? && !exists(&source.root.join("member"))? {
        report.format = "etcd".into();
        report.find(
            Severity::Note,
            "an import of the data of etcd was interrupted; the next start completes it",
        );
        return Ok(true);
    }
    let path = source.root.join("member/snap/db");
    let log = source.wal.map_or_else(|| source.root.join("member/wal"), Path::to_path_buf);
    let (has_database, has_log) = (exists(&path)?, data_dir::has_log_of_etcd(&log));
    if !has_database && !has_log {
        return Ok(false);
    }
    report.format = "etcd".into();
    if !has_database || !has_log {
        report.find(Severity::Fatal, DataDirError::Etcd(source.root.to_path_buf()).to_string());
        return Ok(true);
    }
    let held = fs::File::open(&path).map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    let _lock = Flock::lock(held, FlockArg::LockSharedNonblock).map_err(|_| {
        format!("{} is in use by a running etcd; stop etcd with SIGTERM, then check again", path.display())
    })?;
    match describe(&path, &log, progress, report) {
        Ok(()) => report.is_usable = true,
        Err(damage) => report.find(Severity::Fatal, damage),
    }
    Ok(true)
}

fn describe(path: &Path, log: &Path, progress: Progress<'_>, report: &mut Report) -> Result<(), String> {
    let damaged = |damage: FileDamage| format!("{}: {damage}", path.display());
    let database = Database::open(DatabaseFile::open(path)?).map_err(damaged)?;
    progress("database of etcd", 0);
    let summary = database.summarise().map_err(damaged)?;
    progress("database of etcd", usize::try_from(summary.bytes).unwrap_or(usize::MAX));
    let state = EtcdState::read(&database).map_err(damaged)?;
    if let Some(received) = unfinished_snapshot(path, state.applied.index) {
        report.find(
            Severity::Note,
            format!(
                "{} is a snapshot that etcd has received and not yet applied. Before an import, start etcd \
                 once more on this directory",
                received.display()
            ),
        );
    }
    let files = data_dir::logs_of_etcd(log);
    let found = read_files(&files, state.applied.index)?;
    if let Some(torn) = &found.torn {
        report.find(Severity::Note, format!("the log of etcd ends as after a crash, with {torn}"));
    }
    let (cluster, member) = found.identity.ok_or("the write-ahead log does not name the member")?;
    (report.cluster_id, report.member_id) = (cluster.to_string(), member.to_string());
    let end = found.entries.last().map_or(state.applied, |entry| entry.id);
    report.log = LogReport {
        segments: files.len(),
        disk_bytes: files.iter().map(|file| disk_bytes(file)).sum(),
        last_index: end.index.0,
        last_term: end.term.0,
        ..LogReport::default()
    };
    report.state = StateReport {
        disk_bytes: summary.bytes,
        applied_index: state.applied.index.0,
        revision: summary.revision.0,
        compact_revision: state.compact_revision.0,
        rows: summary.keys,
        ..StateReport::default()
    };
    Ok(())
}

/// Reads the log from the last file that may hold the next entry.
fn read_log(directory: &Path, applied: LogIndex) -> Result<EtcdLog, String> {
    let files = data_dir::logs_of_etcd(directory);
    let first_index = |path: &PathBuf| {
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        name.split_once('-').and_then(|(_, index)| u64::from_str_radix(index, 16).ok()).unwrap_or(0)
    };
    let start = files.iter().rposition(|file| first_index(file) <= applied.0 + 1).unwrap_or(0);
    read_files(&files[start..], applied)
}

fn read_files(files: &[PathBuf], applied: LogIndex) -> Result<EtcdLog, String> {
    let mut log = EtcdLog::new(applied);
    for (place, path) in files.iter().enumerate() {
        let content = fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        log.read(&content, place + 1 == files.len())
            .map_err(|damage| format!("{}: {damage}", path.display()))?;
    }
    Ok(log)
}

/// etcd names such a file after the last entry that it holds.
fn unfinished_snapshot(database: &Path, applied: LogIndex) -> Option<PathBuf> {
    let files = fs::read_dir(database.parent()?).ok()?;
    files.flatten().map(|file| file.path()).find(|path| {
        let name =
            path.file_name().and_then(|name| name.to_str()).and_then(|name| name.strip_suffix(".snap.db"));
        name.and_then(|index| u64::from_str_radix(index, 16).ok()).is_some_and(|index| index > applied.0)
    })
}

/// Converts an entry of etcd's log. The request in it is checked again when the entry is applied.
#[expect(clippy::disallowed_methods, reason = "entries of etcd get an incarnation that no member has")]
fn convert(
    state: &EtcdState,
    members: &mut Members,
    EtcdEntry { id, is_member_change, data }: &EtcdEntry,
) -> Result<Entry, String> {
    let request = RequestId { member: MemberId(0), incarnation: Incarnation(0), sequence: id.index.0 };
    let payload = if *is_member_change {
        members.change(data)?;
        Payload::Configuration { request: None, configuration: members.configuration() }
    } else {
        match logged_request(data)? {
            Some(LoggedRequest { user, command }) => {
                let caller = user.as_deref().map_or(Caller::Anonymous, |name| state.caller(name));
                if caller == Caller::User(UserId(0)) {
                    return Err(format!("its user {:?} is not in the database", user.unwrap_or_default()));
                }
                Payload::Command { request, command: encode_for(caller, &command) }
            }
            None => Payload::Empty,
        }
    };
    Ok(Entry { id: *id, payload })
}

/// A member as etcd's database and log describe it.
#[derive(Clone, Debug, Deserialize)]
struct MemberJson {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner", default)]
    is_learner: bool,
    #[serde(default)]
    name: String,
    #[serde(rename = "clientURLs", default)]
    client_urls: Vec<String>,
}

#[derive(Debug, Default)]
struct Members(BTreeMap<MemberId, MemberJson>);

impl Members {
    fn set(&mut self, member: &MemberJson) {
        self.0.insert(MemberId(member.id), member.clone());
    }

    /// Applies a `ConfChange`.
    fn change(&mut self, change: &[u8]) -> Result<(), String> {
        const REMOVE: i64 = 1;
        const UPDATE: i64 = 2;
        const ADD_LEARNER: i64 = 3;
        let change = quorate_core::backup::member_change(change).ok_or("malformed change of the members")?;
        if change.kind == REMOVE {
            self.0.remove(&change.member);
            return Ok(());
        }
        let described: MemberJson = serde_json::from_slice(&change.context)
            .map_err(|error| format!("change of the members: {error}"))?;
        match self.0.get_mut(&change.member) {
            // The published name stays.
            Some(known) => {
                // A promotion has no addresses.
                known.peer_urls = described.peer_urls.or(known.peer_urls.take());
                // An update of addresses does not tell whether the member is a learner.
                known.is_learner =
                    if change.kind == UPDATE { known.is_learner } else { change.kind == ADD_LEARNER };
            }
            None => self.set(&described),
        }
        Ok(())
    }

    fn configuration(&self) -> Configuration {
        let ids = |learners: bool| {
            self.0
                .iter()
                .filter(move |(_, member)| member.is_learner == learners)
                .map(|(id, _)| *id)
                .collect()
        };
        let peer_urls =
            self.0.iter().map(|(id, member)| (*id, member.peer_urls.clone().unwrap_or_default())).collect();
        Configuration { voters: ids(false), learners: ids(true), peer_urls, ..Configuration::default() }
    }

    fn attributes(&self) -> BTreeMap<MemberId, MemberAttributes> {
        let named = self.0.iter().filter(|(_, member)| !member.name.is_empty());
        let attributes = |id, member: &MemberJson| MemberAttributes {
            member: id,
            name: member.name.clone(),
            client_urls: member.client_urls.clone(),
        };
        named.map(|(id, member)| (*id, attributes(*id, member))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies a `ConfChange` of member 7.
    fn change(members: &mut Members, kind: u8, context: &str) {
        let mut change = vec![0x10, kind, 0x18, 7, 0x22, u8::try_from(context.len()).unwrap()];
        change.extend(context.bytes());
        members.change(&change).unwrap();
    }

    #[test]
    fn promoted_learners_keep_their_addresses() {
        let mut members = Members::default();
        change(&mut members, 3, r#"{"id":7,"peerURLs":["http://a:1"],"isLearner":true}"#);
        change(&mut members, 2, r#"{"id":7,"peerURLs":["http://a:2"]}"#);
        assert_eq!(members.configuration().learners, [MemberId(7)].into());
        change(&mut members, 0, r#"{"id":7,"peerURLs":null,"isPromote":true}"#);
        let configuration = members.configuration();
        assert_eq!((configuration.voters, configuration.learners), ([MemberId(7)].into(), [].into()));
        assert_eq!(configuration.peer_urls[&MemberId(7)], ["http://a:2"]);
    }
}
