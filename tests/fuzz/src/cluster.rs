//! Parsers of peer messages and of files. In the product they are protected by checksums, which a fuzzer
//! cannot pass, so fuzzing starts behind the checksums.

use bytes::Bytes;
use quorate_core::{
    command::{Command, LeaseGrant, Put, decode_command, encode_command},
    consensus::{Configuration, Entry, Envelope, Payload},
    kv::auth::AuthChange,
    machine::{Machine, MachineInput, MachineLimits, MachineSettings},
    storage::{Table, WalOp, WriteBatch, codec},
    types::{ClusterId, Incarnation, LeaseId, LogId, LogIndex, MemberId, RequestId, SegmentId, Term},
    wal::{Identity, Planner, Record, Recovery, WalSettings, bootstrap_entries},
};
use quorate_etcd::{BackupWalk, Database, Destination, EtcdLog, EtcdState, FileBytes, Importer, Versions};
use quorate_testkit::MemoryStore;
use serde::{Serialize, Serializer, de::DeserializeOwned, ser::SerializeTuple as _};
use std::{fmt::Debug, sync::LazyLock};

/// Decodes a value and checks that encoding it again preserves it.
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) -> Option<T> {
    let value: T = postcard::from_bytes(data).ok()?;
    let encoded = postcard::to_allocvec(&value).expect("what was read can be written");
    assert_eq!(postcard::from_bytes::<T>(&encoded).as_ref(), Ok(&value));
    Some(value)
}

/// Messages between members.
pub fn message(data: &[u8]) {
    if let Some(envelope) = check::<Envelope>(data) {
        let _ = envelope.to_string();
    }
}

/// Serializes bytes without a length prefix, as the body of a frame.
struct Body<'a>(&'a [u8]);

impl Serialize for Body<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = serializer.serialize_tuple(self.0.len())?;
        self.0.iter().try_for_each(|byte| bytes.serialize_element(byte))?;
        bytes.end()
    }
}

/// Commands in log entries. The first byte is the format version.
pub fn command(data: &[u8]) {
    let Some((version, body)) = data.split_first() else { return };
    if let Ok(command) = decode_command(&codec::encoded(*version, &Body(body))) {
        assert_eq!(decode_command(&encode_command(&command)).as_ref(), Ok(&command));
    }
}

const SEGMENT: SegmentId = SegmentId(1);
const SEED: [u8; 32] = [7; 32];
const SETTINGS: WalSettings = WalSettings { segment_bytes: 16 << 10, spare_segments: 0 };

/// The file of a WAL with a few records.
static WRITTEN: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let identity = Identity { cluster: ClusterId(1), member: MemberId(2) };
    let (entries, _) = bootstrap_entries(&[
        (MemberId(2), vec!["http://one:2380".into()]),
        (MemberId(3), vec!["http://two:2380".into()]),
    ]);
    let mut planner = Planner::bootstrap(identity, entries, SETTINGS, SEED).planner;
    let mut file = vec![0; usize::try_from(SETTINGS.segment_bytes).expect("small")];
    for _ in 0..3 {
        let (number, ops) = planner.seal().expect("there is something to write");
        for op in ops {
            if let WalOp::WriteAt { offset, bytes, .. } = op {
                let at = usize::try_from(offset).expect("small");
                file[at..at + bytes.len()].copy_from_slice(&bytes);
            }
        }
        planner.durable(number);
        planner.append(&Record::Commit(LogIndex(2)));
    }
    file
});

/// Recovery of a WAL that is partly overwritten: the first two bytes are the offset, the rest is the damage.
/// The same input is then decoded as one record.
pub fn log(data: &[u8]) {
    if let Some((place, damage)) = data.split_first_chunk::<2>() {
        let mut file = WRITTEN.clone();
        let at = usize::from(u16::from_le_bytes(*place)) % file.len();
        let end = file.len().min(at + damage.len());
        file[at..end].copy_from_slice(&damage[..end - at]);
        let mut recovery = Recovery::new(LogIndex(0), SETTINGS, SEED);
        if recovery.segment(SEGMENT, &file.into()).is_ok() {
            let _ = recovery.finish();
        }
    }
    check::<Record>(data);
}

/// Opening the state store with arbitrary rows. Each row starts with its table, the length of its key and the
/// length of its value.
pub fn state(mut data: &[u8]) {
    let mut batch = WriteBatch::default();
    while let Some((&[table, key, value], rest)) = data.split_first_chunk::<3>() {
        let Some((row, rest)) = rest.split_at_checked(usize::from(key) + usize::from(value)) else { break };
        let (key, value) = row.split_at(usize::from(key));
        let table = [Table::Meta, Table::Revisions, Table::IndexLog][usize::from(table) % 3];
        batch.put(table, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        data = rest;
    }
    let mut store = MemoryStore::default();
    store.write(&batch);
    let settings = MachineSettings {
        member: MemberId(1),
        incarnation: Incarnation(1),
        limits: MachineLimits::default(),
    };
    let _ = Machine::open(settings, store);
}

/// A snapshot of a member with a few keys, a lease and users.
static SAVED: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let settings = MachineSettings {
        member: MemberId(1),
        incarnation: Incarnation(1),
        limits: MachineLimits::default(),
    };
    let mut machine = Machine::open(settings, MemoryStore::default()).expect("an empty store");
    let put = |key: &'static str| {
        Command::Put(Put { key: key.into(), value: vec![7; 5_000].into(), ..Put::default() })
    };
    let user = AuthChange::AddUser { name: "root".into(), password_hash: Some("hash".into()) };
    let commands = [
        put("a"),
        put("b"),
        put("a"),
        Command::LeaseGrant(LeaseGrant { lease: LeaseId(5), ttl_s: 60 }),
        Command::Auth(user),
    ];
    let entries = commands.iter().zip(1..).map(|(command, index)| {
        let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: index };
        let payload = Payload::Command { request, command: encode_command(command) };
        Entry { id: LogId { term: Term(1), index: LogIndex(index) }, payload }
    });
    machine.step(MachineInput::Apply(entries.collect()), &mut Vec::new());
    machine.flush(&mut Vec::new());
    let view = machine.view();
    let versions = Versions { cluster: "3.7.0".into(), storage: "3.7.0".into() };
    BackupWalk::begin(&view, versions).advance(&view, usize::MAX).expect("a store in memory")
});

struct File(Vec<u8>);

impl FileBytes for File {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        let start = usize::try_from(offset).map_err(|error| error.to_string())?;
        start
            .checked_add(bytes)
            .and_then(|end| self.0.get(start..end))
            .map(<[u8]>::to_vec)
            .ok_or_else(|| "beyond the end".into())
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }
}

/// Restoring a snapshot that is partly overwritten: the first two bytes are the offset, the rest is the
/// damage.
pub fn snapshot(data: &[u8]) {
    let Some((place, damage)) = data.split_first_chunk::<2>() else { return };
    let mut file = SAVED.clone();
    let at = usize::from(u16::from_le_bytes(*place)) % file.len();
    file.iter_mut().skip(at).zip(damage).for_each(|(byte, damage)| *byte = *damage);
    let Ok(database) = Database::open(File(file)) else { return };
    let _ = database.summarise();
    let to = Destination {
        applied: LogId { term: Term(1), index: LogIndex(1) },
        configuration: Configuration { voters: [MemberId(1)].into(), ..Configuration::default() },
        attributes: [].into(),
        removed: [].into(),
        forks: Vec::new(),
        bump_revision: 0,
        mark_compacted: false,
    };
    let mut store = MemoryStore::default();
    let mut write = |batch| {
        store.write(&batch);
        Ok(())
    };
    let imported = EtcdState::read(&database).and_then(|state| {
        let mut importer = Importer::begin(&state, &to, database.newest_revision()?);
        importer.take_all(&database, &mut write)?;
        Ok(importer.finish(&state, &to, &mut write))
    });
    if let Ok(Ok(_)) = imported {
        let settings = MachineSettings {
            member: MemberId(1),
            incarnation: Incarnation(1),
            limits: MachineLimits::default(),
        };
        let _ = Machine::open(settings, store);
    }
}

/// The write-ahead log of an etcd member.
pub fn etcd_log(data: &[u8]) {
    let mut log = EtcdLog::new(LogIndex(0));
    let _ = log.read(data, true);
}
