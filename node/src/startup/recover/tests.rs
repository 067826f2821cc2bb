use super::*;
use crate::{
    storage::{
        state::Persister,
        wal::{Wal, WalError, WalListener},
    },
    url::Url,
};
use quorate_core::{
    command::{Command, MemberAttributes, encode_command},
    consensus::{Entry, Payload},
    machine::{MachineEffect, MachineInput},
    member::{StoreDone, StoreWork},
    storage::{Table, revision_key},
    types::{RequestId, Revision, RevisionId, Term, WriteNumber},
    wal::Record,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::mpsc,
};

struct DurableWrites(mpsc::Sender<WriteNumber>);

impl WalListener for DurableWrites {
    fn durable(&mut self, number: WriteNumber) {
        let _ = self.0.send(number);
    }
    fn failed(&mut self, error: WalError) {
        panic!("{error}");
    }
}

fn founding(token: &str) -> Founding {
    let members =
        ["a", "b"].map(|name| (name.to_owned(), vec![Url::parse(&format!("http://{name}:2380")).unwrap()]));
    Founding::new(&BTreeMap::from(members), "a", token).unwrap()
}

/// The flags of a new cluster.
fn flags(token: &str) -> Flags<'static> {
    Flags { founding: Ok(founding(token)), join: None, discover: None }
}

/// The flags of the same member in a cluster of one.
fn alone(token: &str) -> Flags<'static> {
    let mut founding = founding(token);
    founding.members.retain(|(id, _)| *id == founding.member);
    Flags { founding: Ok(founding), join: None, discover: None }
}

fn joining(join: Join<'_>) -> Flags<'_> {
    Flags { founding: Ok(founding("one")), join: Some(join), discover: None }
}

/// Makes the log of a start and the given entries durable, and ends the process.
fn write_and_stop(directory: &DataDir, mut planner: Planner, entries: &[Entry]) {
    let (sender, durable) = mpsc::channel();
    let (wal, threads) = Wal::start(directory.wal(), DurableWrites(sender)).unwrap();
    for entry in entries {
        planner.append(&Record::Entry(entry.clone()));
    }
    // The second write marks the first as durable, as heartbeats do.
    while let Some((number, ops)) = planner.seal() {
        wal.write(number, ops).unwrap();
        assert_eq!(durable.recv().unwrap(), number);
        planner.durable(number);
        planner.idle();
    }
    drop(wal);
    threads.join();
}

fn open(root: &Path) -> DataDir {
    let mut directory = DataDir::open(root, None).unwrap();
    crate::storage::encryption::tests::unlock(&mut directory);
    directory
}

fn found(root: &Path, entries: &[Entry]) {
    let directory = open(root);
    let recovery = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap();
    assert!(recovery.founded);
    write_and_stop(&directory, recovery.log.planner, entries);
}

fn command(index: u64, command: &Command) -> Entry {
    command_through(founding("one").member, index, command)
}

fn command_through(member: MemberId, index: u64, command: &Command) -> Entry {
    let request = RequestId { member, incarnation: Incarnation(1), sequence: index };
    let id = quorate_core::types::LogId { term: Term(2), index: LogIndex(index) };
    Entry { id, payload: Payload::Command { request, command: encode_command(command) } }
}

fn announcement(index: u64, member: u64) -> Entry {
    let attributes = MemberAttributes { member: MemberId(member), name: "n".into(), client_urls: Vec::new() };
    command(index, &Command::Publish(attributes))
}

/// All files except the lock, which contains the id of a process.
fn content(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else if path.file_name().is_some_and(|name| name != "LOCK") {
                found.insert(path.clone(), fs::read(path).unwrap());
            }
        }
    }
    found
}

#[test]
fn initial_flags_are_ignored_once_there_is_data() {
    let home = tempfile::tempdir().unwrap();
    found(home.path(), &[]);
    let unanswered = |_| Err(anyhow!("no member answers"));
    let listed = |known: Option<Identity>| Ok(identity::Place { identity: known.unwrap(), ..place(9) });
    let unusable = Flags { founding: Err(anyhow!("couldn't find local name")), join: None, discover: None };
    for flags in [flags("another"), alone("one"), unusable, joining(&unanswered), joining(&listed)] {
        let recovery = recover(&open(home.path()), &flags, MemoryBudget::default()).unwrap();
        assert_eq!((recovery.identity, recovery.founded), (founding("one").identity(), false));
        assert_eq!(
            recovery.bootstrap,
            bootstrap_entries(&founding("one").members).1,
            "the members are in the log"
        );
    }
}

/// The answer of a running cluster to a member that was added to it.
fn place(member: u64) -> identity::Place {
    let urls = |host: &str| vec![format!("http://{host}:2380")];
    let configuration = Configuration {
        voters: [MemberId(member), MemberId(8)].into(),
        peer_urls: [(MemberId(member), urls("a")), (MemberId(8), urls("b"))].into(),
        ..Configuration::default()
    };
    identity::Place {
        identity: Identity { cluster: quorate_core::types::ClusterId(7), member: MemberId(member) },
        configuration,
        lineage: None,
    }
}

#[test]
fn a_joining_member_asks_for_its_id_until_its_log_has_entries() {
    let home = tempfile::tempdir().unwrap();
    for incarnation in 1..=3 {
        let join = |known: Option<Identity>| {
            assert_eq!(known, (incarnation > 1).then(|| place(9).identity));
            Ok(place(9))
        };
        let directory = open(home.path());
        let recovery = recover(&directory, &joining(&join), MemoryBudget::default()).unwrap();
        assert_eq!(
            (recovery.identity, recovery.bootstrap, recovery.incarnation),
            (place(9).identity, place(9).configuration, Incarnation(incarnation))
        );
        assert!(recovery.log.entries.is_empty() && recovery.log.holds_only_bootstrap());
        write_and_stop(&directory, recovery.log.planner, &[]);
    }
    let other = |_| Ok(place(10));
    let error =
        recover(&open(home.path()), &joining(&other), MemoryBudget::default()).unwrap_err().to_string();
    assert!(
        error.contains("belongs to member 9 of cluster 7") && error.contains("as a of cluster 7"),
        "{error}"
    );
}

/// A member that has lost its data is often started once with its first flags before it is replaced.
#[test]
fn a_rejected_founder_joins_under_its_new_id() {
    let home = tempfile::tempdir().unwrap();
    SingleMember::found(home.path(), WalSettings::default()).apply_founders();
    let join = |_| Ok(place(9));
    let recovery = recover(&open(home.path()), &joining(&join), MemoryBudget::default()).unwrap();
    assert_eq!((recovery.identity, recovery.bootstrap), (place(9).identity, place(9).configuration));
    assert!(recovery.log.entries.is_empty() && recovery.machine.configuration().is_none());
    assert!(home.path().join("member/aside/1-replaced/wal").exists());
}

#[test]
fn the_log_of_another_member_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    found(home.path(), &[]);
    owner::record(home.path(), MemberId(9)).unwrap();
    let start = || recover(&open(home.path()), &flags("one"), MemoryBudget::default()).map(drop);
    let error = start().unwrap_err().to_string();
    assert!(error.contains("names member 9") && error.contains("quorate member remove"), "{error}");
    fs::write(home.path().join("member/owner"), "damaged").unwrap();
    start().unwrap();
    assert!(owner::conflict(home.path(), MemberId(9)).unwrap().is_some(), "the file was not written again");
}

#[test]
fn a_failed_join_leaves_the_data_directory_empty() {
    let home = tempfile::tempdir().unwrap();
    let join = |_| Err(anyhow!("no member answers"));
    let error =
        recover(&open(home.path()), &joining(&join), MemoryBudget::default()).unwrap_err().to_string();
    assert_eq!(error, "no member answers");
    found(home.path(), &[]);
}

#[test]
fn a_member_is_new_until_it_has_an_entry_from_a_leader() {
    let home = tempfile::tempdir().unwrap();
    found(home.path(), &[]);
    let life = |entries: &[Entry]| {
        let directory = open(home.path());
        let recovery = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap();
        let new = recovery.log.holds_only_bootstrap();
        write_and_stop(&directory, recovery.log.planner, entries);
        (recovery.founded, new)
    };
    assert_eq!(life(&[]), (false, true));
    assert_eq!(life(&[announcement(3, 7)]), (false, true));
    assert_eq!(life(&[]), (false, false));
}

#[test]
fn announced_members_are_read_from_unapplied_entries() {
    let home = tempfile::tempdir().unwrap();
    let range = quorate_core::types::KeyRange { key: vec![1].into(), end: Vec::new().into() };
    let delete = Command::DeleteRange(quorate_core::command::DeleteRange { range, prev_kv: false });
    found(home.path(), &[announcement(3, 7), command(4, &delete), announcement(5, 8)]);
    let recovery = recover(&open(home.path()), &flags("one"), MemoryBudget::default()).unwrap();
    assert_eq!(recovery.machine.applied().index, LogIndex(0));
    assert_eq!(recovery.announced.started, BTreeSet::from([MemberId(7), MemberId(8)]));
}

/// Writes a log of 40 requests that came through the member `requested_by`, and releases its first segments.
/// Returns the last released index.
fn release(directory: &DataDir, requested_by: MemberId) -> LogIndex {
    let (entries, _) = bootstrap_entries(&founding("one").members);
    let first = entries.len() as u64 + 1;
    let small = WalSettings { segment_bytes: 32 << 10, spare_segments: 0 };
    let mut planner =
        Planner::bootstrap_encrypted(founding("one").identity(), entries, small, [4; 32], cipher(directory))
            .planner;
    let (sender, durable) = mpsc::channel();
    let (wal, threads) = Wal::start(directory.wal(), DurableWrites(sender)).unwrap();
    for index in first..first + 40 {
        let attributes =
            MemberAttributes { member: MemberId(1), name: "n".repeat(3_000), client_urls: Vec::new() };
        planner.append(&Record::Entry(command_through(requested_by, index, &Command::Publish(attributes))));
        planner.release(LogIndex(index - 1));
        let (number, ops) = planner.seal().unwrap();
        wal.write(number, ops).unwrap();
        planner.durable(durable.recv().unwrap());
    }
    assert!(planner.first() > LogIndex(1), "no segment was released");
    drop(wal);
    threads.join();
    planner.first().previous()
}

/// The log or the flags show whether there are other members, even if the member was founded or joined with
/// different flags.
#[test]
fn a_member_without_state_waits_for_a_snapshot() {
    let must_not_ask = |_| panic!("a member with entries must not ask the cluster for its id");
    let own = founding("one").member;
    let other = MemberId(8);
    for (requested_by, flags) in [(own, flags("one")), (own, joining(&must_not_ask)), (other, alone("one"))] {
        let home = tempfile::tempdir().unwrap();
        let behind = release(&open(home.path()), requested_by);
        for _ in 0..2 {
            let recovery = recover(&open(home.path()), &flags, MemoryBudget::default()).unwrap();
            assert!(recovery.machine.is_diverged() && recovery.log.base.index == behind);
        }
    }
}

#[test]
fn a_single_member_that_lost_its_state_does_not_start() {
    let home = tempfile::tempdir().unwrap();
    let directory = open(home.path());
    let behind = release(&directory, founding("one").member);
    let error = recover(&directory, &alone("one"), MemoryBudget::default()).unwrap_err().to_string();
    let places = [
        directory.states().path(StateNumber(0)).display().to_string(),
        directory.wal().display().to_string(),
        format!("covers the entries after {behind}"),
    ];
    for part in places.iter().map(String::as_str).chain([
        "has applied the entries up to 0",
        "is lost",
        "Restore the state store",
        "--initial-cluster",
    ]) {
        assert!(error.contains(part), "{part:?} is missing in: {error}");
    }
    // The next step that the error recommends.
    assert!(recover(&directory, &flags("one"), MemoryBudget::default()).unwrap().machine.is_diverged());
}

#[test]
fn a_missing_snapshot_is_requested_again() {
    let home = tempfile::tempdir().unwrap();
    let directory = open(home.path());
    let mut planner = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap().log.planner;
    planner.install(quorate_core::types::LogId { term: Term(2), index: LogIndex(90) }, StateNumber(1));
    write_and_stop(&directory, planner, &[]);
    let recovery = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap();
    assert!(recovery.machine.is_diverged() && directory.states().path(StateNumber(1)).exists());
}

#[test]
fn interrupted_deletions_are_finished() {
    let home = tempfile::tempdir().unwrap();
    found(home.path(), &[]);
    let void = home.path().join("member/state-1.void");
    let damaged = home.path().join("member/aside/1-damaged/state");
    for path in [&void, &damaged] {
        fs::create_dir_all(path.join("keyspaces/1")).unwrap();
    }
    recover(&open(home.path()), &flags("one"), MemoryBudget::default()).unwrap();
    assert!(!void.exists() && damaged.exists());
}

/// A cluster of one without clients: commands pass through the log, the state machine and the state store.
struct SingleMember {
    _directory: DataDir,
    machine: Machine<FjallReader>,
    planner: Planner,
    wal: Wal,
    threads: crate::storage::wal::WalThreads,
    durable: mpsc::Receiver<WriteNumber>,
    persister: Persister,
    events: mpsc::Receiver<StoreDone<FjallReader>>,
}

impl SingleMember {
    fn found(root: &Path, settings: WalSettings) -> Self {
        let directory = open(root);
        let mut recovery = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap();
        recovery.machine.bootstrap(recovery.bootstrap);
        let identity = recovery.identity;
        let (entries, _) = bootstrap_entries(&founding("one").members);
        let planner =
            Planner::bootstrap_encrypted(identity, entries, settings, [4; 32], cipher(&directory)).planner;
        let (sender, durable) = mpsc::channel();
        let (wal, threads) = Wal::start(directory.wal(), DurableWrites(sender)).unwrap();
        let (sender, events) = mpsc::channel();
        let persister =
            Persister::start(recovery.store, directory.states(), move |event| drop(sender.send(event)))
                .unwrap();
        Self {
            _directory: directory,
            machine: recovery.machine,
            planner,
            wal,
            threads,
            durable,
            persister,
            events,
        }
    }

    /// Applies commands after they are in the log, and returns when all background work is done.
    fn run(&mut self, commands: &[Command]) {
        let mut next = self.machine.applied().index.0 + 1;
        let mut entries = Vec::new();
        if next == 1 {
            entries.extend(bootstrap_entries(&founding("one").members).0);
            next = entries.len() as u64 + 1;
        }
        let fresh: Vec<Entry> = (next..).zip(commands).map(|(index, each)| command(index, each)).collect();
        for entry in &fresh {
            self.planner.append(&Record::Entry(entry.clone()));
        }
        let (number, ops) = self.planner.seal().unwrap();
        self.wal.write(number, ops).unwrap();
        while self.durable.recv().unwrap() < number {}
        self.planner.durable(number);
        entries.extend(fresh);
        self.step(MachineInput::Apply(entries.into()));
        while self.machine.has_background_work() {
            self.step(MachineInput::BackgroundWork);
        }
    }

    fn next_event(&self) -> StoreDone<FjallReader> {
        self.events.iter().find(|event| !matches!(event, StoreDone::Cleaned { .. })).unwrap()
    }

    fn step(&mut self, input: MachineInput<FjallReader>) {
        let mut effects = Vec::new();
        self.machine.step(input, &mut effects);
        self.machine.flush(&mut effects);
        for effect in effects {
            match effect {
                MachineEffect::Persist { number, batch, .. } => {
                    self.persister.queue(
                        StoreWork::Persist {
                            number,
                            batch,
                            applied: Default::default(),
                            after: WriteNumber(1),
                        },
                        WriteNumber(1),
                    );
                    let StoreDone::Persisted { number: done, reader } = self.next_event() else {
                        panic!("not persisted")
                    };
                    assert_eq!(done, number);
                    self.step(MachineInput::Persisted(number, reader));
                }
                MachineEffect::SyncState => {
                    self.persister.queue(StoreWork::Sync, WriteNumber(1));
                    let StoreDone::Synced(number) = self.next_event() else { panic!("not synced") };
                    self.step(MachineInput::Synced(number));
                }
                MachineEffect::Clean(cleaning) => {
                    self.persister.queue(StoreWork::Clean(cleaning), WriteNumber(1))
                }
                MachineEffect::Fatal(reason) => panic!("{reason}"),
                MachineEffect::Reply(..)
                | MachineEffect::Publish(_)
                | MachineEffect::Leases(_)
                | MachineEffect::Members(_) => {}
            }
        }
    }

    /// Applies the entries that a founder writes itself, and ends the process.
    fn apply_founders(mut self) {
        self.run(&[]);
        self.end();
    }

    /// Ends the process without changing its files.
    fn end(self) {
        self.persister.close();
        drop(self.wal);
        self.threads.join();
    }
}

const SMALL: WalSettings = WalSettings { segment_bytes: 32 << 10, spare_segments: 0 };

fn put(key: usize) -> Command {
    let key = format!("key {key:06}").into_bytes().into();
    let value = vec![7; 1_000].into();
    Command::Put(quorate_core::command::Put { key, value, ..Default::default() })
}

/// The newest journal of the state store, and the end of its last batch.
fn journal(directory: &DataDir) -> (PathBuf, usize) {
    let mut journals: Vec<PathBuf> = fs::read_dir(directory.states().path(StateNumber(0)))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "jnl"))
        .collect();
    journals.sort();
    let path = journals.pop().unwrap();
    let end = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0).unwrap() + 1;
    (path, end)
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// Writes 1,800 keys, compacts them, and releases the log that contained them.
fn write_and_compact(root: &Path) -> u32 {
    let mut member = SingleMember::found(root, SMALL);
    for first in (0..1_800).step_by(50) {
        member.run(&(first..first + 50).map(put).collect::<Vec<_>>());
    }
    let revision = member.machine.view().revision();
    member.run(&[Command::Compact(quorate_core::command::Compact { revision, physical: false })]);
    let through = member.machine.applied().index;
    member.planner.release(through);
    for _ in 0..20 {
        member.run(&[put(0)]);
    }
    let hash = member.machine.view().hash_kv(revision.next()).unwrap().hash;
    member.end();
    hash
}

/// A start with damaged files must either fail with a complete error or have all data.
fn recover_or_reject(directory: &DataDir, hash: u32) -> Option<String> {
    match recover(directory, &alone("one"), MemoryBudget::default()) {
        Err(error) => Some(format!("{error:#}")),
        Ok(recovery) => {
            let view = recovery.machine.view();
            assert_eq!(view.key_count(), 1_800);
            assert_eq!(view.hash_kv(Revision(1_802)).unwrap().hash, hash, "another state");
            None
        }
    }
}

#[test]
fn a_corrupt_journal_never_loses_synced_data_silently() {
    let home = tempfile::tempdir().unwrap();
    let hash = write_and_compact(home.path());
    let directory = open(home.path());
    let (path, end) = journal(&directory);
    assert_eq!(recover_or_reject(&directory, hash), None);
    for at in (0..40).map(|step| end * step / 40) {
        let before = fs::read(&path).unwrap();
        flip(&path, at);
        let damaged = fs::read(&path).unwrap();
        if let Some(error) = recover_or_reject(&directory, hash) {
            for part in
                ["state", "is lost", path.to_str().unwrap(), "Restore the state store", "--initial-cluster"]
            {
                assert!(error.contains(part), "{part:?} is missing in: {error}");
            }
            assert!(fs::read(&path).unwrap() == damaged, "the rejected journal was changed");
        }
        fs::write(&path, before).unwrap();
    }
    assert_eq!(recover_or_reject(&directory, hash), None);
}

#[test]
fn a_lost_state_is_rebuilt_from_a_complete_log() {
    let home = tempfile::tempdir().unwrap();
    let mut member = SingleMember::found(home.path(), WalSettings::default());
    member.run(&(0..50).map(put).collect::<Vec<_>>());
    member.persister.queue(StoreWork::Sync, WriteNumber(1));
    member.end();
    let directory = open(home.path());
    let (path, end) = journal(&directory);
    flip(&path, end / 2);
    let recovery = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap();
    assert!(home.path().join("member/aside/1-damaged/state").exists());
    assert_eq!((recovery.log.base.index, recovery.log.entries.len()), (LogIndex(0), 52));
}

#[test]
fn a_state_with_values_of_a_later_revision_is_rebuilt() {
    let home = tempfile::tempdir().unwrap();
    let mut member = SingleMember::found(home.path(), WalSettings::default());
    member.run(&[put(0)]);
    let mut batch = quorate_core::storage::WriteBatch::default();
    let key = revision_key(RevisionId { main: Revision(3), sub: 0 });
    batch.put(Table::Revisions, Bytes::copy_from_slice(&key), "row".into());
    let (number, applied, after) = Default::default();
    member.persister.queue(StoreWork::Persist { number, batch, applied, after }, after);
    member.end();
    let recovery = recover(&open(home.path()), &flags("one"), MemoryBudget::default()).unwrap();
    assert!(home.path().join("member/aside/1-damaged/state").exists());
    assert_eq!(recovery.log.entries.len(), 3);
}

/// The log continues a received state, which is lost. The previous state was not deleted yet.
#[test]
fn an_unused_state_hides_no_entries_of_the_log() {
    let home = tempfile::tempdir().unwrap();
    let mut member = SingleMember::found(home.path(), WalSettings::default());
    member.run(&(0..50).map(put).collect::<Vec<_>>());
    member.planner.adopt(StateNumber(1));
    member.run(&[put(50)]);
    member.end();
    let recovery = recover(&open(home.path()), &flags("one"), MemoryBudget::default()).unwrap();
    assert_eq!(recovery.machine.applied().index, LogIndex(0));
    assert_eq!((recovery.log.before.index, recovery.log.entries.len()), (LogIndex(0), 53));
}

fn only_segment(directory: &DataDir) -> PathBuf {
    let segments = crate::storage::wal::list(directory.wal()).unwrap().segments;
    assert_eq!(segments.len(), 1);
    segments[0].1.clone()
}

/// The member may have acknowledged data, so it must not start as new, even if it has applied nothing.
#[test]
fn a_log_without_its_beginning_is_rejected_and_unchanged() {
    for applied in [false, true] {
        let home = tempfile::tempdir().unwrap();
        if applied {
            let mut member = SingleMember::found(home.path(), WalSettings::default());
            member.run(&(0..50).map(put).collect::<Vec<_>>());
            member.end();
        } else {
            found(home.path(), &(3..50).map(|index| command(index, &put(7))).collect::<Vec<_>>());
            let directory = open(home.path());
            write_and_stop(
                &directory,
                recover(&directory, &flags("one"), MemoryBudget::default()).unwrap().log.planner,
                &[],
            );
        }
        let directory = open(home.path());
        let path = only_segment(&directory);
        let mut bytes = fs::read(&path).unwrap();
        bytes[..8 << 10].fill(0);
        fs::write(&path, bytes).unwrap();
        fs::write(directory.wal().join("7.tmp"), b"half").unwrap();
        let before = content(directory.wal());
        let error = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap_err().to_string();
        for part in [path.file_name().unwrap().to_str().unwrap(), "this member", "remove"] {
            assert!(error.contains(part), "{part:?} is missing in: {error}");
        }
        assert!(content(directory.wal()) == before, "the damaged log was changed");
    }
}

#[test]
fn a_start_without_an_intact_log_of_its_own_changes_no_file() {
    type Harm = fn(&DataDir);
    let harms: [Harm; 3] = [
        |directory| {
            fs::File::options().write(true).open(only_segment(directory)).unwrap().set_len(9_000).unwrap()
        },
        |directory| fs::remove_file(only_segment(directory)).unwrap(),
        |directory| owner::record(directory.root(), MemberId(9)).unwrap(),
    ];
    for harm in harms {
        let home = tempfile::tempdir().unwrap();
        let mut member = SingleMember::found(home.path(), WalSettings::default());
        member.run(&(0..50).map(put).collect::<Vec<_>>());
        member.run(&[put(50)]);
        member.end();
        let directory = open(home.path());
        let (path, end) = journal(&directory);
        let torn = fs::OpenOptions::new().write(true).open(&path).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&torn, &[1; 100], end as u64).unwrap();
        fs::write(path.with_file_name("stray.jnl"), "of another program").unwrap();
        harm(&directory);
        let before = content(home.path());
        recover(&directory, &flags("one"), MemoryBudget::default()).unwrap_err();
        assert!(content(home.path()) == before, "the refused start has changed files");
    }
}

#[test]
fn a_truncated_segment_is_rejected_and_unchanged() {
    for length in [0, 100, 5_000, 9_000, 60_000] {
        let home = tempfile::tempdir().unwrap();
        found(home.path(), &(3..80).map(|index| command(index, &put(7))).collect::<Vec<_>>());
        let directory = open(home.path());
        let path = only_segment(&directory);
        fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(length).unwrap();
        let error = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap_err().to_string();
        for part in [path.file_name().unwrap().to_str().unwrap(), "this member", "remove"] {
            assert!(error.contains(part), "{length}: {part:?} is missing in: {error}");
        }
        assert_eq!(fs::metadata(&path).unwrap().len(), length);
    }
}

#[test]
fn a_log_that_ends_before_the_applied_index_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    let mut member = SingleMember::found(home.path(), WalSettings::default());
    member.run(&(0..50).map(put).collect::<Vec<_>>());
    member.end();
    let directory = open(home.path());
    let path = only_segment(&directory);
    fs::remove_file(&path).unwrap();
    let founded = Planner::bootstrap_encrypted(
        Identity { cluster: founding("one").cluster, member: founding("one").member },
        bootstrap_entries(&founding("one").members).0,
        WalSettings::default(),
        [5; 32],
        cipher(&directory),
    );
    write_and_stop(&directory, founded.planner, &[]);
    let error = recover(&directory, &flags("one"), MemoryBudget::default()).unwrap_err().to_string();
    for part in ["has applied the entries up to 52", "up to 2", "Restore the log"] {
        assert!(error.contains(part), "{part:?} is missing in: {error}");
    }
}

#[test]
fn an_interrupted_first_start_is_repeated_and_keeps_its_files() {
    let home = tempfile::tempdir().unwrap();
    let directory = open(home.path());
    let segment = directory.wal().join("0000000000000001.wal");
    fs::write(&segment, vec![0; 1 << 20]).unwrap();
    assert!(recover(&directory, &flags("one"), MemoryBudget::default()).unwrap().founded);
    assert!(
        home.path().join("member/aside/1-unfinished/wal/0000000000000001.wal").exists() && !segment.exists()
    );
    assert!(recover(&directory, &flags("one"), MemoryBudget::default()).unwrap().founded);
}

#[test]
fn a_start_reads_one_mebibyte_of_a_new_log_and_no_spare_segment() {
    let home = tempfile::tempdir().unwrap();
    SingleMember::found(home.path(), WalSettings::default()).apply_founders();
    let directory = open(home.path());
    let spare = fs::File::create(directory.wal().join(segment_file_name(SegmentId(2)))).unwrap();
    spare.set_len(WalSettings::default().segment_bytes).unwrap();
    let segments = crate::storage::wal::list(directory.wal()).unwrap().segments;
    let bytes = std::cell::Cell::new(0);
    let count = |more| bytes.set(bytes.get() + more);
    let read =
        || read_log(&segments, &read_ahead(&segments).unwrap(), LogIndex(0), cipher(&directory), &count);
    assert!(read().is_ok());
    assert_eq!(bytes.get(), 1 << 20);
    spare.set_len(70_000).unwrap();
    assert!(matches!(read(), Err(LogError::Damaged(_))), "a truncated spare segment is damage");
}

/// An interrupted copy often ends at such a length.
#[test]
fn a_member_does_not_start_with_a_log_that_was_cut_at_a_power_of_two() {
    let home = tempfile::tempdir().unwrap();
    SingleMember::found(home.path(), WalSettings::default()).apply_founders();
    let directory = open(home.path());
    let path = directory.wal().join(segment_file_name(SegmentId(1)));
    for power in (0..20).rev() {
        fs::File::options().write(true).open(&path).unwrap().set_len(1 << power).unwrap();
        let error = recover(&directory, &alone("one"), MemoryBudget::default()).unwrap_err();
        assert!(format!("{error:#}").contains("it must have 1048576 bytes"), "{error:#}");
    }
}
