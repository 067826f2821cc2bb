//! Reads the committed Raft log from the data directories of stopped members, and translates it for the
//! checker.

use super::sealed_log;
use anyhow::{Context as _, Result, anyhow};
use bytes::Bytes;
use quorate_checker::{
    Entry, Step, Witness,
    history::{OpId, Record, Request},
};
use quorate_core::{
    command::{AlarmKind, Command, Op, decode_command},
    consensus::{Entry as LogEntry, Payload},
    types::{LogId, LogIndex, SegmentId},
    wal::{Recovered, Recovery, WalSettings},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Folders of the WAL below a data directory, in any release.
const WAL_FOLDERS: [&str; 2] = ["member/wal", "wal"];

/// The entries of all logs that were read so far, each with the id of the entry before it. An id determines
/// all earlier entries (Raft §5.3), so the committed log can be joined from logs that each lack a part.
#[derive(Debug, Default)]
pub struct Entries(BTreeMap<LogId, (LogId, LogEntry)>);

impl Entries {
    /// `previous`: the id of the entry before the first one.
    pub fn keep(&mut self, mut previous: LogId, entries: &[LogEntry]) {
        for entry in entries {
            self.0.entry(entry.id).or_insert_with(|| (previous, entry.clone()));
            previous = entry.id;
        }
    }

    /// Returns the committed log of a stopped cluster, or `None` if the members have released its beginning.
    ///
    /// # Errors
    /// A log cannot be read, no quorum agrees on its end, or a command matches no recorded operation.
    pub fn witness(mut self, data_dirs: &[PathBuf], records: &[Record]) -> Result<Option<Witness>> {
        let logs = data_dirs.iter().map(|folder| read_log(folder)).collect::<Result<Vec<_>, _>>()?;
        logs.iter().for_each(|log| self.keep(log.before, &log.entries));
        let ids = |log: &Recovered| Vec::from_iter(log.entries.iter().map(|entry| entry.id));
        self.through(committed(&Vec::from_iter(logs.iter().map(ids)))?, records)
    }

    fn through(mut self, mut id: LogId, records: &[Record]) -> Result<Option<Witness>> {
        let mut entries = Vec::new();
        while let Some((previous, entry)) = self.0.remove(&id) {
            entries.push(entry);
            id = previous;
        }
        if id.index != LogIndex(0) {
            return Ok(None);
        }
        Ok(Some(Witness { entries: translate(entries.iter().rev(), records)? }))
    }
}

/// Reads the log of a stopped member with all its entries.
pub fn read_log(data_dir: &Path) -> Result<Recovered> {
    let folder = WAL_FOLDERS.iter().map(|name| data_dir.join(name)).find(|folder| folder.is_dir());
    let folder = folder.with_context(|| format!("{} contains no WAL", data_dir.display()))?;
    let mut segments = BTreeMap::new();
    for file in fs::read_dir(&folder)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            let name =
                path.file_stem().and_then(|name| name.to_str()).context("a segment's name is UTF-8")?;
            segments.insert(SegmentId(u64::from_str_radix(name, 16)?), path);
        }
    }
    // Nothing counts as applied, so that recovery keeps every entry in memory.
    let mut recovery = Recovery::new(LogIndex(0), WalSettings::default(), [0; 32])
        .decrypted_by(sealed_log::cipher(data_dir)?);
    for (segment, path) in segments {
        recovery.segment(segment, &Bytes::from(fs::read(&path)?)).map_err(|damage| anyhow!("{damage}"))?;
    }
    recovery.finish().map_err(|damage| anyhow!("{}: {damage}", folder.display()))
}

/// The last entry of the newest term that is stored on a quorum (Raft §5.4.2).
fn committed(logs: &[Vec<LogId>]) -> Result<LogId> {
    let ends = || logs.iter().filter_map(|log| log.last().copied());
    let newest = ends().map(|end| end.term).max();
    let is_on_quorum = |end: &LogId| logs.iter().filter(|log| log.contains(end)).count() > logs.len() / 2;
    let committed = ends().filter(|end| Some(end.term) == newest && is_on_quorum(end)).max();
    committed.context("no quorum of the Raft logs agrees on their end")
}

/// The operation that compacts to each revision.
fn compactions(records: &[Record]) -> BTreeMap<i64, OpId> {
    records
        .iter()
        .filter_map(|record| match record {
            Record::Invoke { op, request: Request::Compact { revision }, .. } => Some((*revision, *op)),
            _ => None,
        })
        .collect()
}

fn translate<'a>(entries: impl Iterator<Item = &'a LogEntry>, records: &[Record]) -> Result<Vec<Entry>> {
    let compactions = compactions(records);
    let mut no_space = BTreeSet::new();
    let mut steps = Vec::new();
    for entry in entries {
        let Payload::Command { command, .. } = &entry.payload else { continue };
        let command = decode_command(command).map_err(|error| anyhow!("entry {}: {error}", entry.id))?;
        let op = match &command {
            Command::Publish(_)
            | Command::ConfirmLog(_)
            | Command::Superseded(_)
            | Command::Lineage(_)
            | Command::AnnounceLevel(_)
            | Command::FinalizeUpgrade(_)
            | Command::Auth(_)
            | Command::Quota(_)
            | Command::V2(_)
            | Command::V2Guarded(_) => continue,
            Command::Alarm(change) => {
                if change.alarm.kind == AlarmKind::NoSpace {
                    if change.active {
                        no_space.insert(change.alarm.member)
                    } else {
                        no_space.remove(&change.alarm.member)
                    };
                    steps.push(Entry { index: entry.id.index.0, step: Step::NoSpace(!no_space.is_empty()) });
                }
                continue;
            }
            Command::Put(put) => number(&put.value),
            Command::DeleteRange(delete) => marked(&delete.range.key, &delete.range.end),
            // The recorded clients use no leases, so no lease can expire.
            Command::LeaseGrant(_)
            | Command::LeaseRevoke(_)
            | Command::LeaseExpire(_)
            | Command::LeaseCheckpoint(_) => None,
            Command::BumpRevision(_) | Command::Import(_) => None,
            Command::Compact(compact) => compactions.get(&compact.revision.0).copied(),
            Command::Txn(txn) => txn.success.iter().chain(&txn.failure).find_map(|op| match op {
                Op::Put(put) => number(&put.value),
                _ => None,
            }),
        };
        let op = op.with_context(|| format!("entry {} matches no recorded client: {command:?}", entry.id))?;
        steps.push(Entry { index: entry.id.index.0, step: Step::Operation(op) });
    }
    Ok(steps)
}

/// A range end that matches only `key` and contains the number of the deleting operation. This works because
/// all keys of a run have the same length.
pub fn mark(key: &[u8], op: OpId) -> Vec<u8> {
    [key, b"\0", op.to_string().as_bytes()].concat()
}

fn marked(key: &[u8], end: &[u8]) -> Option<OpId> {
    number(end.strip_prefix(key)?.strip_prefix(b"\0")?)
}

/// The number of the operation, with which every written value starts.
fn number(value: &[u8]) -> Option<OpId> {
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&value[..digits]).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::{
        command::{DeleteRange, Put, Txn, encode_command},
        consensus::Configuration,
        types::{Incarnation, KeyRange, MemberId, RequestId, Term},
    };

    fn entry(index: u64, command: &Command) -> LogEntry {
        let payload = Payload::Command {
            request: RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: index },
            command: encode_command(command),
        };
        LogEntry { id: LogId { term: Term(2), index: LogIndex(index) }, payload }
    }

    fn put(op: OpId) -> Put {
        Put { key: "k".into(), value: format!("{op}:7").into(), ..Put::default() }
    }

    #[test]
    fn every_kind_of_command_names_its_operation() {
        let range = KeyRange { key: "key07".into(), end: mark(b"key07", 12).into() };
        let txn = Txn { failure: vec![Op::Put(put(13))], ..Txn::default() };
        let entries = [
            LogEntry {
                id: LogId { term: Term(1), index: LogIndex(1) },
                payload: Payload::Configuration { request: None, configuration: Configuration::default() },
            },
            entry(2, &Command::Put(put(11))),
            entry(4, &Command::DeleteRange(DeleteRange { range, prev_kv: true })),
            entry(5, &Command::Txn(txn)),
        ];
        let step = |index, op| Entry { index, step: Step::Operation(op) };
        assert_eq!(translate(entries.iter(), &[]).ok(), Some(vec![step(2, 11), step(4, 12), step(5, 13)]));
    }

    #[test]
    fn logs_are_joined_without_entries_that_were_replaced() {
        let [first, second, mut lost] = [1, 2, 2].map(|index| entry(index, &Command::Put(put(index))));
        let third = entry(3, &Command::Put(put(3)));
        lost.id.term = Term(3);
        let join = |beginning: &[LogEntry]| {
            let mut entries = Entries::default();
            entries.keep(LogId::default(), &[first.clone(), lost.clone()]);
            entries.keep(LogId::default(), beginning);
            entries.keep(second.id, std::slice::from_ref(&third));
            entries.through(third.id, &[]).expect("known commands").map(|witness| witness.entries.len())
        };
        assert_eq!(join(&[first.clone(), second.clone()]), Some(3));
        assert_eq!(join(&[]), None);
    }

    #[test]
    fn commands_without_a_recorded_client_are_errors() {
        let range = KeyRange { key: "key07".into(), end: Bytes::new() };
        let entries = [entry(2, &Command::DeleteRange(DeleteRange { range, prev_kv: true }))];
        assert!(
            translate(entries.iter(), &[])
                .is_err_and(|error| error.to_string().contains("matches no recorded client"))
        );
    }
}
