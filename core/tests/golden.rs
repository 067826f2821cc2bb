//! Golden bytes of messages between members, log entries, commands and backups. They must never change: a
//! change needs a new format version.
//!
//! During an upgrade, members of two releases run side by side, so each must read the messages of the other.

use bytes::Bytes;
use quorate_core::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use quorate_core::cluster::lineage::{Fork, KeptLog, LineageStep, NewLineage};
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, BumpRevision, Checkpointed, Command, Compact, Compare, CompareResult,
    CompareTarget, ConfirmedLog, DeleteRange, ImportStep, LEASE_TTL_MAX_S, LeaseCheckpoint, LeaseExpire,
    LeaseGrant, LeaseRevoke, MemberAttributes, Op, Put, Range, SortOrder, SortTarget, Superseded, Txn,
};
use quorate_core::consensus::{
    ChangeError, Configuration, DigestMessage, DigestOf, Entry, Envelope, Fitness, ForwardError,
    ForwardMessage, LeaseMessage, MembershipChange, Message, Payload, Proposal, RaftMessage, ReadMessage,
    Reconfiguration, Room, Snapshot, SnapshotMessage,
};
use quorate_core::history::{Chain, Holder, Mark, Outline, Point, Receipts};
use quorate_core::kv::auth::{AuthChange, Permission, PermissionKind};
use quorate_core::kv::lease::{LeaseCall, LeaseTime};
use quorate_core::kv::quota::{Quota, QuotaChange, Rate};
use quorate_core::member::Rows;
use quorate_core::storage::codec::{self, FRAME_HEADER, FrameError};
use quorate_core::storage::{Position, Table};
use quorate_core::types::{
    ClusterId, Incarnation, KeyRange, LeaseId, LineageId, LogId, LogIndex, MemberId, ReadId, RequestId,
    Revision, SnapshotId, Term, WallMs,
};
use quorate_core::v2;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

const VERSION: u8 = 1;
const LIMIT: usize = 1 << 20;

/// A frame in hexadecimal, with its header first. Checks that the frame can be decoded.
fn frame<T: Serialize + DeserializeOwned + PartialEq + Debug>(body: &T) -> String {
    let mut bytes = Vec::new();
    codec::encode(VERSION, body, &mut bytes);
    assert_eq!(codec::decode::<T>(VERSION, &bytes, LIMIT).as_ref(), Ok(&(read_back(&bytes), bytes.len())));
    assert_eq!(&read_back::<T>(&bytes), body);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let lines: Vec<String> = bytes[FRAME_HEADER..].chunks(48).map(hex).collect();
    format!(
        "{} {} {}\n{}",
        hex(&bytes[..4]),
        hex(&bytes[4..8]),
        hex(&bytes[8..FRAME_HEADER]),
        lines.join("\n")
    )
}

fn read_back<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let (version, body, taken) = codec::split(bytes, LIMIT).expect("a valid frame");
    assert_eq!((version, taken), (VERSION, bytes.len()));
    postcard::from_bytes(body).expect("a valid body")
}

/// Each value, followed by its frame.
fn page<T: Serialize + DeserializeOwned + PartialEq + Debug>(values: &[T]) -> String {
    values.iter().map(|value| format!("{value:?}\n{}", frame(value))).collect::<Vec<_>>().join("\n\n")
}

/// Checks the variant numbers, which are on disk and sent between members, and that the samples have every
/// variant.
fn assert_all_shown<T: Serialize>(values: &[T], number: impl Fn(&T) -> u8, count: u8) {
    let mut shown = BTreeSet::new();
    for value in values {
        let bytes = postcard::to_extend(value, Vec::new()).expect("serialization to memory");
        assert_eq!(bytes[0], number(value), "a variant number changed");
        shown.insert(bytes[0]);
    }
    assert_eq!(shown, (0..count).collect(), "the samples must have each variant");
}

fn id(term: u64, index: u64) -> LogId {
    LogId { term: Term(term), index: LogIndex(index) }
}

fn request(sequence: u64) -> RequestId {
    RequestId { member: MemberId(0xb), incarnation: Incarnation(2), sequence }
}

fn read(sequence: u64) -> ReadId {
    ReadId { member: MemberId(0xb), incarnation: Incarnation(2), sequence }
}

fn configuration() -> Configuration {
    Configuration {
        voters: BTreeSet::from([MemberId(1), MemberId(2)]),
        outgoing: BTreeSet::from([MemberId(1)]),
        learners: BTreeSet::from([MemberId(3)]),
        peer_urls: BTreeMap::from([(MemberId(1), vec!["http://a:2380".into()]), (MemberId(3), vec![])]),
    }
}

fn mark(term: u64, index: u64) -> Mark {
    Mark::new(id(term, index), Chain(0xc4a1))
}

fn outline() -> Outline {
    let point = |index, revision| Point { mark: mark(3, index), revision: Revision(revision) };
    Outline::between(point(250, 180), point(300, 200))
}

fn payloads() -> Vec<Payload> {
    let command = Bytes::from_static(b"command");
    vec![
        Payload::Empty,
        Payload::Command { request: request(7), command },
        Payload::Configuration { request: None, configuration: configuration() },
        Payload::Configuration { request: Some(request(7)), configuration: configuration() },
        Payload::Begin(0xbe61),
    ]
}

/// A new variant does not compile without a number here, and fails without a sample.
fn payload_number(payload: &Payload) -> u8 {
    match payload {
        Payload::Empty => 0,
        Payload::Command { .. } => 1,
        Payload::Configuration { .. } => 2,
        Payload::Begin(_) => 3,
    }
}

fn concern_number(message: &Message) -> u8 {
    match message {
        Message::Raft(_) => 0,
        Message::Read(_) => 1,
        Message::Forward(_) => 2,
        Message::Lease(_) => 3,
        Message::Snapshot(_) => 4,
        Message::Digest(_) => 5,
        Message::Receipt(_) => 6,
    }
}

fn raft_number(message: &RaftMessage) -> u8 {
    match message {
        RaftMessage::PreVote { .. } => 0,
        RaftMessage::PreVoteReply { .. } => 1,
        RaftMessage::RequestVote { .. } => 2,
        RaftMessage::Vote { .. } => 3,
        RaftMessage::Append { .. } => 4,
        RaftMessage::Appended { .. } => 5,
        RaftMessage::AppendRejected { .. } => 6,
        RaftMessage::Heartbeat { .. } => 7,
        RaftMessage::HeartbeatReply { .. } => 8,
        RaftMessage::TimeoutNow => 9,
        RaftMessage::Fitness(_) => 10,
        RaftMessage::Ping => 11,
        RaftMessage::Pong => 12,
    }
}

fn read_number(message: &ReadMessage) -> u8 {
    match message {
        ReadMessage::Request(_) => 0,
        ReadMessage::Reply { .. } => 1,
        ReadMessage::Rejected { .. } => 2,
    }
}

fn forward_number(message: &ForwardMessage) -> u8 {
    match message {
        ForwardMessage::Request(_) => 0,
        ForwardMessage::Rejected { .. } => 1,
        ForwardMessage::Change(_) => 2,
    }
}

fn lease_number(message: &LeaseMessage) -> u8 {
    match message {
        LeaseMessage::Request(_) => 0,
        LeaseMessage::Reply(_) => 1,
        LeaseMessage::Rejected(_) => 2,
    }
}

fn command_number(command: &Command) -> u8 {
    match command {
        Command::Put(_) => 0,
        Command::DeleteRange(_) => 1,
        Command::Txn(_) => 2,
        Command::Compact(_) => 3,
        Command::Alarm(_) => 4,
        Command::Publish(_) => 5,
        Command::V2(_) => 6,
        Command::LeaseGrant(_) => 7,
        Command::LeaseRevoke(_) => 8,
        Command::LeaseExpire(_) => 9,
        Command::LeaseCheckpoint(_) => 10,
        Command::Auth(_) => 11,
        Command::V2Guarded(_) => 12,
        Command::ConfirmLog(_) => 13,
        Command::AnnounceLevel(_) => 14,
        Command::BumpRevision(_) => 15,
        Command::Import(_) => 16,
        Command::Lineage(_) => 17,
        Command::FinalizeUpgrade(_) => 18,
        Command::Quota(_) => 19,
        Command::Superseded(_) => 20,
    }
}

fn raft_messages() -> Vec<RaftMessage> {
    let entries = payloads()
        .into_iter()
        .zip(300..)
        .map(|(payload, index)| Entry { id: id(3, index), payload })
        .collect();
    let mut receipts = Receipts::default();
    receipts.raise(MemberId(2), mark(3, 290));
    vec![
        RaftMessage::PreVote { end: id(3, 300) },
        RaftMessage::PreVoteReply { granted: true },
        RaftMessage::RequestVote { end: id(3, 300), transfer: true },
        RaftMessage::Vote { granted: false },
        RaftMessage::Append { previous: mark(2, 299), entries, commit: LogIndex(298), round: 9 },
        RaftMessage::Append { previous: Mark::default(), entries: vec![], commit: LogIndex(0), round: 0 },
        RaftMessage::Appended { matched: LogIndex(302), round: 9 },
        RaftMessage::AppendRejected { previous: id(2, 299), hint: id(1, 200), round: 9 },
        RaftMessage::Heartbeat { commit: mark(3, 302), receipts, round: 10, replicated: LogIndex(150) },
        RaftMessage::HeartbeatReply { round: 10 },
        RaftMessage::TimeoutNow,
        RaftMessage::Fitness(Fitness {
            priority: 200,
            is_able: true,
            room: Room::Low,
            reaches: vec![MemberId(7)],
        }),
        RaftMessage::Ping,
        RaftMessage::Pong,
    ]
}

fn read_messages() -> Vec<ReadMessage> {
    vec![
        ReadMessage::Request(vec![read(1), read(2)]),
        ReadMessage::Reply { reads: vec![read(1)], index: LogIndex(302) },
        ReadMessage::Rejected { reads: vec![read(2)] },
    ]
}

fn change_number(change: &MembershipChange) -> u8 {
    match change {
        MembershipChange::Add { .. } => 0,
        MembershipChange::Promote(_) => 1,
        MembershipChange::Update { .. } => 2,
        MembershipChange::Remove(_) => 3,
        MembershipChange::Replace { .. } => 4,
        MembershipChange::Join { .. } => 5,
        MembershipChange::Graduate(_) => 6,
    }
}

fn changes() -> Vec<MembershipChange> {
    let member = MemberId(0xc);
    let peer_urls = vec!["http://c:2380".to_owned()];
    vec![
        MembershipChange::Add { member, peer_urls: peer_urls.clone(), learner: true },
        MembershipChange::Promote(member),
        MembershipChange::Update { member, peer_urls: peer_urls.clone() },
        MembershipChange::Remove(member),
        MembershipChange::Replace {
            removed: BTreeSet::from([member]),
            added: BTreeMap::from([(MemberId(0xd), peer_urls.clone())]),
        },
        MembershipChange::Join { member: MemberId(0xd), peer_urls, replaced: Some(member) },
        MembershipChange::Graduate(member),
    ]
}

fn change_error_number(error: &ChangeError) -> u8 {
    match error {
        ChangeError::MemberExists => 0,
        ChangeError::PeerUrlExists => 1,
        ChangeError::MemberNotFound => 2,
        ChangeError::NotLearner => 3,
        ChangeError::LearnerNotReady => 4,
        ChangeError::TooManyLearners => 5,
        ChangeError::NotEnoughStarted => 6,
        ChangeError::Unhealthy => 7,
    }
}

const CHANGE_ERRORS: [ChangeError; 8] = [
    ChangeError::MemberExists,
    ChangeError::PeerUrlExists,
    ChangeError::MemberNotFound,
    ChangeError::NotLearner,
    ChangeError::LearnerNotReady,
    ChangeError::TooManyLearners,
    ChangeError::NotEnoughStarted,
    ChangeError::Unhealthy,
];

fn forward_messages() -> Vec<ForwardMessage> {
    let changes = changes()
        .into_iter()
        .map(|change| ForwardMessage::Change(Reconfiguration { request: request(8), change }));
    let rejected = CHANGE_ERRORS.into_iter().map(|error| ForwardMessage::Rejected {
        requests: vec![request(8)],
        error: ForwardError::Change(error),
    });
    let commands = vec![
        ForwardMessage::Request(vec![Proposal {
            request: request(8),
            command: Bytes::from_static(b"command"),
        }]),
        ForwardMessage::Rejected { requests: vec![request(8), request(9)], error: ForwardError::NotLeader },
        ForwardMessage::Rejected { requests: vec![], error: ForwardError::TooMany },
    ];
    commands.into_iter().chain(changes).chain(rejected).collect()
}

fn lease_messages() -> Vec<LeaseMessage> {
    let time = LeaseTime { ttl_s: 600, remaining_s: 7 };
    vec![
        LeaseMessage::Request(vec![
            (read(1), LeaseCall::KeepAlive(LeaseId(-77))),
            (read(2), LeaseCall::TimeToLive(LeaseId(5))),
        ]),
        LeaseMessage::Reply(vec![(read(1), Some(time)), (read(2), None)]),
        LeaseMessage::Rejected(vec![read(2)]),
    ]
}

fn snapshot_number(message: &SnapshotMessage) -> u8 {
    match message {
        SnapshotMessage::Offer(_) => 0,
        SnapshotMessage::Fetch { .. } => 1,
        SnapshotMessage::Chunk { .. } => 2,
        SnapshotMessage::Over { .. } => 3,
        SnapshotMessage::Gone { .. } => 4,
        SnapshotMessage::Want { .. } => 5,
        SnapshotMessage::Lost { .. } => 6,
        SnapshotMessage::Damaged { .. } => 7,
    }
}

fn snapshot_messages() -> Vec<SnapshotMessage> {
    let snapshot = SnapshotId { sender: MemberId(0xb), incarnation: Incarnation(2), number: 7 };
    let place = |table, key: &'static [u8]| Position { table, key: Bytes::from_static(key) };
    let rows = Rows {
        after: Some(place(Table::Meta, b"format")),
        rows: vec![
            (Table::Revisions, Bytes::from_static(b"revision"), Bytes::from_static(b"row")),
            (Table::IndexLog, Bytes::from_static(b"key"), Bytes::new()),
        ],
        last: true,
    };
    vec![
        SnapshotMessage::Offer(Box::new(Snapshot {
            id: snapshot,
            last: id(3, 300),
            digest: 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef,
            revision: Revision(200),
            compact_revision: Revision(-1),
            configuration: configuration(),
            history: outline(),
            bytes: 70_000,
        })),
        SnapshotMessage::Fetch { snapshot, run: 1, after: None },
        SnapshotMessage::Fetch { snapshot, run: 2, after: Some(place(Table::IndexLog, b"key")) },
        SnapshotMessage::Chunk { snapshot, run: 2, chunk: rows.encode() },
        SnapshotMessage::Over { snapshot },
        SnapshotMessage::Gone { snapshot },
        SnapshotMessage::Want { first: LogIndex(301) },
        SnapshotMessage::Lost { released: id(3, 300) },
        SnapshotMessage::Damaged { snapshot },
    ]
}

fn digest_number(message: &DigestMessage) -> u8 {
    match message {
        DigestMessage::Is { .. } => 0,
        DigestMessage::Take { .. } => 1,
    }
}

fn digest_messages() -> Vec<DigestMessage> {
    let digest = 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef;
    vec![
        DigestMessage::Is { of: DigestOf::Log(LogIndex(300)), digest },
        DigestMessage::Is { of: DigestOf::Keys { revision: Revision(200), compacted: Revision(-1) }, digest },
        DigestMessage::Take { revision: Revision(200) },
    ]
}

fn messages() -> Vec<Message> {
    let raft = raft_messages().into_iter().map(Message::Raft);
    let read = read_messages().into_iter().map(Message::Read);
    let forward = forward_messages().into_iter().map(Message::Forward);
    let lease = lease_messages().into_iter().map(Message::Lease);
    let snapshot = snapshot_messages().into_iter().map(Message::Snapshot);
    let digest = digest_messages().into_iter().map(Message::Digest);
    raft.chain(read)
        .chain(forward)
        .chain(lease)
        .chain(snapshot)
        .chain(digest)
        .chain([Message::Receipt(mark(3, 290))])
        .collect()
}

fn v2_request(change: v2::Change) -> v2::Request {
    v2::Request { path: v2::NodePath::parse("/a/b").unwrap(), change }
}

fn commands() -> Vec<Command> {
    let range = |key: &'static str, end: &'static str| KeyRange {
        key: Bytes::from_static(key.as_bytes()),
        end: Bytes::from_static(end.as_bytes()),
    };
    let put = Put {
        key: Bytes::from_static(b"key"),
        value: Bytes::from_static(b"value"),
        lease: LeaseId(-77),
        prev_kv: true,
        ignore_lease: true,
        ..Put::default()
    };
    let read = Range {
        range: range("a", "b"),
        limit: 10,
        revision: Revision(-1),
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Value,
        serializable: true,
        keys_only: false,
        count_only: true,
        min_mod_revision: Revision(1),
        max_mod_revision: Revision(2),
        min_create_revision: Revision(3),
        max_create_revision: Revision(4),
    };
    let targets = [
        (CompareResult::Equal, CompareTarget::Version(1)),
        (CompareResult::Greater, CompareTarget::Create(Revision(2))),
        (CompareResult::Less, CompareTarget::Mod(Revision(3))),
        (CompareResult::NotEqual, CompareTarget::Value(Bytes::from_static(b"v"))),
        (CompareResult::Equal, CompareTarget::Lease(LeaseId(5))),
    ];
    let compare = targets
        .into_iter()
        .map(|(result, target)| Compare { range: range("k", ""), result, target })
        .collect();
    let delete = DeleteRange { range: range("a", "\0"), prev_kv: true };
    let nested = Txn { failure: vec![Op::DeleteRange(delete.clone())], ..Txn::default() };
    let alarm = Alarm { member: MemberId(0xb), kind: AlarmKind::Corrupt };
    let compare_v2 = v2::Compare { value: Some(Bytes::from_static(b"v")), modified: Some(4) };
    let condition = v2::Condition::CompareAndSwap(compare_v2);
    let write = v2::Write {
        value: Bytes::from_static(b"w"),
        is_directory: false,
        ttl_s: Some(60),
        refresh: true,
        condition,
    };
    let v2_delete = v2::Delete { directory: true, recursive: false, compare: None };
    let v2_access = v2::Access { writes: true, recursive: false, slash: true };
    let root = v2::Caller::User { name: "root".into(), password_set: 8 };
    let permissions = v2::Permissions { read: Some(vec!["/a/*".into()]), write: None };
    let user = v2::UserChange {
        name: "u".into(),
        password: Some("$2b$".into()),
        roles: None,
        grant: vec!["r".into()],
        revoke: vec!["s".into()],
    };
    let role = v2::RoleChange {
        name: "r".into(),
        permissions: permissions.clone(),
        grant: Some(permissions),
        revoke: None,
    };
    let guarded = |caller, change| Command::V2Guarded(v2::Guarded { caller, change });
    vec![
        Command::Put(put.clone()),
        Command::Put(Put::default()),
        Command::DeleteRange(delete),
        Command::Txn(Txn {
            compare,
            success: vec![Op::Range(read), Op::Put(put)],
            failure: vec![Op::Txn(nested)],
        }),
        Command::Compact(Compact { revision: Revision(1_000), physical: true }),
        Command::Alarm(AlarmChange { alarm, active: true }),
        Command::Alarm(AlarmChange { alarm: Alarm { kind: AlarmKind::NoSpace, ..alarm }, active: false }),
        Command::Alarm(AlarmChange { alarm: Alarm { kind: AlarmKind::DiskFull, ..alarm }, active: true }),
        Command::Publish(MemberAttributes {
            member: MemberId(0xb),
            name: "n1".into(),
            client_urls: vec!["http://a:2379".into()],
        }),
        Command::AnnounceLevel(LevelAnnouncement {
            member: MemberId(0xb),
            newest: FeatureLevel(2),
            is_first_start: true,
        }),
        Command::V2(v2_request(v2::Change::Write(write))),
        Command::V2(v2_request(v2::Change::Delete(v2_delete.clone()))),
        Command::V2(v2_request(v2::Change::Expire)),
        Command::LeaseGrant(LeaseGrant { lease: LeaseId(-77), ttl_s: LEASE_TTL_MAX_S }),
        Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(5) }),
        Command::LeaseExpire(LeaseExpire { lease: LeaseId(5), granted: LogIndex(300), term: Term(3) }),
        Command::LeaseCheckpoint(LeaseCheckpoint {
            term: Term(3),
            leases: vec![
                Checkpointed { lease: LeaseId(5), granted: LogIndex(300), remaining_s: Some(7) },
                Checkpointed { lease: LeaseId(-77), granted: LogIndex(301), remaining_s: None },
            ],
        }),
        Command::Auth(AuthChange::Enable { token_key: "key".into() }),
        Command::Auth(AuthChange::Disable),
        Command::Auth(AuthChange::AddUser { name: "u".into(), password_hash: None }),
        Command::Auth(AuthChange::DeleteUser { name: "u".into() }),
        Command::Auth(AuthChange::ChangePassword { name: "u".into(), password_hash: Some("h".into()) }),
        Command::Auth(AuthChange::GrantRole { user: "u".into(), role: "r".into() }),
        Command::Auth(AuthChange::RevokeRole { user: "u".into(), role: "r".into() }),
        Command::Auth(AuthChange::AddRole { name: "r".into() }),
        Command::Auth(AuthChange::DeleteRole { name: "r".into() }),
        Command::Auth(AuthChange::GrantPermission {
            role: "r".into(),
            permission: Permission {
                kind: PermissionKind::ReadWrite,
                range: KeyRange { key: "a".into(), end: "b".into() },
            },
        }),
        Command::Auth(AuthChange::RevokePermission {
            role: "r".into(),
            range: KeyRange { key: "a".into(), end: "b".into() },
        }),
        guarded(
            v2::Caller::Guest,
            v2::GuardedChange::Key { request: v2_request(v2::Change::Delete(v2_delete)), access: v2_access },
        ),
        guarded(root.clone(), v2::GuardedChange::Auth(v2::AuthChange::Enable)),
        guarded(root.clone(), v2::GuardedChange::Auth(v2::AuthChange::Disable)),
        guarded(root.clone(), v2::GuardedChange::Auth(v2::AuthChange::User(user))),
        guarded(root.clone(), v2::GuardedChange::Auth(v2::AuthChange::DeleteUser("u".into()))),
        guarded(root.clone(), v2::GuardedChange::Auth(v2::AuthChange::Role(role))),
        guarded(root, v2::GuardedChange::Auth(v2::AuthChange::DeleteRole("r".into()))),
        Command::ConfirmLog(ConfirmedLog { member: MemberId(0xb), last: id(3, 300) }),
        Command::BumpRevision(BumpRevision { revisions: 1_000 }),
        Command::Import(ImportStep::V2Nodes(vec![(v2::NodePath::beside(&["auth"]), None)])),
        Command::Import(ImportStep::Begin { token_key: "key".into() }),
        Command::Import(ImportStep::Report { member: MemberId(0xb), hash: 7 }),
    ]
    .into_iter()
    .chain(lineage_commands())
    .chain([Command::FinalizeUpgrade(FeatureLevel(2))])
    .chain([QuotaChange::Set(quota()), QuotaChange::Tick].map(Command::Quota))
    .collect()
}

fn quota() -> Quota {
    Quota {
        prefix: "a/".into(),
        bytes: Some(300),
        keys: None,
        written: Some(Rate { bytes: 7, period_s: 60 }),
    }
}

fn lineage_commands() -> Vec<Command> {
    let new = NewLineage { id: LineageId(0xc), began: WallMs(1_000) };
    let log = KeptLog { cluster: ClusterId(7), end: id(3, 300) };
    let fork = Fork { parent: Some(LineageId(0xd)), revision: Revision(9), log: Some(log) };
    let alarm = Alarm { member: MemberId(0), kind: AlarmKind::Superseded };
    vec![
        Command::Lineage(LineageStep::Draw(new, vec![fork])),
        Command::Lineage(LineageStep::Recover(new, log)),
        Command::Alarm(AlarmChange { alarm, active: true }),
        Command::Superseded(Superseded { holder: Holder::Member(MemberId(0xb)), history: Some(outline()) }),
        Command::Superseded(Superseded { holder: Holder::Backup, history: None }),
    ]
}

#[test]
fn the_draw_of_a_restored_cluster_keeps_its_bytes() {
    let new = NewLineage { id: LineageId(0xc), began: WallMs(1_000) };
    let fork = Fork { parent: None, revision: Revision(9), log: None };
    let draw = Command::Lineage(LineageStep::DrawAt(new, vec![fork], Revision(300)));
    let bytes = quorate_core::command::encode_command(&draw);
    assert!(bytes.ends_with(&[0x11, 2, 0xc, 0xe8, 7, 1, 0, 18, 0, 0xd8, 4]), "{bytes:x?}");
}

#[test]
fn every_message_between_members_keeps_its_bytes() {
    assert_all_shown(&messages(), concern_number, 7);
    assert_all_shown(&raft_messages(), raft_number, 13);
    assert_all_shown(&read_messages(), read_number, 3);
    assert_all_shown(&forward_messages(), forward_number, 3);
    assert_all_shown(&changes(), change_number, 7);
    assert_all_shown(&CHANGE_ERRORS, change_error_number, 8);
    assert_all_shown(&lease_messages(), lease_number, 3);
    assert_all_shown(&snapshot_messages(), snapshot_number, 8);
    assert_all_shown(&digest_messages(), digest_number, 2);
    let envelope = |message| Envelope { from: MemberId(0xb), to: MemberId(u64::MAX), term: Term(3), message };
    insta::assert_snapshot!(page(&messages().into_iter().map(envelope).collect::<Vec<_>>()));
}

#[test]
fn every_payload_of_an_entry_keeps_its_bytes() {
    assert_all_shown(&payloads(), payload_number, 4);
    insta::assert_snapshot!(page(&payloads()));
}

/// The messages of a later release with one more variant.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum LaterMessage {
    Raft(RaftMessage),
    Read(ReadMessage),
    Forward(ForwardMessage),
    Lease(LeaseMessage),
    Snapshot(SnapshotMessage),
    Digest(DigestMessage),
    Receipt(Mark),
    Added { lease: LeaseId },
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
enum LaterPayload {
    Empty,
    Command { request: RequestId, command: Bytes },
    Configuration { request: Option<RequestId>, configuration: Configuration },
    Begin(u64),
    Added { lease: LeaseId },
}

fn encoded<T: Serialize>(version: u8, body: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(version, body, &mut bytes);
    bytes
}

#[test]
fn new_variants_do_not_change_existing_bytes() {
    for message in messages() {
        let later = match message.clone() {
            Message::Raft(message) => LaterMessage::Raft(message),
            Message::Read(message) => LaterMessage::Read(message),
            Message::Forward(message) => LaterMessage::Forward(message),
            Message::Lease(message) => LaterMessage::Lease(message),
            Message::Snapshot(message) => LaterMessage::Snapshot(message),
            Message::Digest(message) => LaterMessage::Digest(message),
            Message::Receipt(receipt) => LaterMessage::Receipt(receipt),
        };
        let bytes = encoded(VERSION, &message);
        assert_eq!(bytes, encoded(VERSION, &later));
        assert_eq!(codec::decode(VERSION, &bytes, LIMIT), Ok((later, bytes.len())));
    }
    for payload in payloads() {
        let later = match payload.clone() {
            Payload::Empty => LaterPayload::Empty,
            Payload::Begin(number) => LaterPayload::Begin(number),
            Payload::Command { request, command } => LaterPayload::Command { request, command },
            Payload::Configuration { request, configuration } => {
                LaterPayload::Configuration { request, configuration }
            }
        };
        let bytes = encoded(VERSION, &payload);
        assert_eq!(bytes, encoded(VERSION, &later));
        assert_eq!(codec::decode(VERSION, &bytes, LIMIT), Ok((later, bytes.len())));
    }
    // This release must return an error for unknown variants instead of misinterpreting them.
    let added = encoded(VERSION, &LaterMessage::Added { lease: LeaseId(1) });
    assert_eq!(codec::decode::<Message>(VERSION, &added, LIMIT), Err(FrameError::Body));
    let added = encoded(VERSION, &LaterPayload::Added { lease: LeaseId(1) });
    assert_eq!(codec::decode::<Payload>(VERSION, &added, LIMIT), Err(FrameError::Body));
}

/// The proposal of a later release, with a new field and so a new version.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct LaterProposal {
    request: RequestId,
    command: Bytes,
    user: String,
}

fn read_either(bytes: &[u8]) -> Result<LaterProposal, FrameError> {
    if codec::split(bytes, LIMIT)?.0 == VERSION {
        let (Proposal { request, command }, _) = codec::decode(VERSION, bytes, LIMIT)?;
        return Ok(LaterProposal { request, command, user: String::new() });
    }
    codec::decode(VERSION + 1, bytes, LIMIT).map(|(proposal, _)| proposal)
}

#[test]
fn a_new_field_needs_a_new_version_and_old_bytes_stay_readable() {
    let proposal = Proposal { request: request(8), command: Bytes::from_static(b"command") };
    let later =
        LaterProposal { request: proposal.request, command: proposal.command.clone(), user: "root".into() };
    assert_eq!(
        read_either(&encoded(VERSION, &proposal)),
        Ok(LaterProposal { user: String::new(), ..later.clone() })
    );
    let new = encoded(VERSION + 1, &later);
    assert_eq!(read_either(&new), Ok(later));
    assert_eq!(
        codec::decode::<Proposal>(VERSION, &new, LIMIT),
        Err(FrameError::Version { found: 2, newest: 1 })
    );
}

#[test]
fn every_command_in_the_log_keeps_its_bytes() {
    assert_all_shown(&commands(), command_number, 21);
    let page = page(&commands());
    insta::assert_snapshot!(page);
}

#[test]
fn a_frame_starts_with_length_checksum_and_version() {
    let mut bytes = vec![0xee];
    codec::encode(7, &1_u64, &mut bytes);
    // The checksum covers "07 01". It is CRC-32C as in RFC 3720, computed here bit by bit.
    assert_eq!(bytes[..5], [0xee, 2, 0, 0, 0], "the frame is appended; its length includes version and body");
    assert_eq!(bytes[5..9], crc32c_bit_by_bit(&[7, 1]).to_le_bytes());
    assert_eq!(bytes[9..], [7, 1]);
}

fn crc32c_bit_by_bit(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg()))
    })
}

#[test]
fn every_flipped_bit_is_detected() {
    let mut bytes = Vec::new();
    codec::encode(VERSION, &messages(), &mut bytes);
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let read = codec::decode::<Vec<Message>>(VERSION, &flipped, LIMIT);
        assert!(read.is_err(), "bit {bit} of {}", bytes.len() * 8);
    }
}

#[test]
fn a_truncated_frame_reports_the_bytes_needed() {
    let mut bytes = Vec::new();
    codec::encode(VERSION, &messages(), &mut bytes);
    for length in 0..bytes.len() {
        let needed = if length < FRAME_HEADER { FRAME_HEADER } else { bytes.len() };
        assert_eq!(
            codec::decode::<Vec<Message>>(VERSION, &bytes[..length], LIMIT),
            Err(FrameError::Short { needed })
        );
    }
}

#[test]
fn frames_with_a_wrong_length_version_or_body_are_errors() {
    let mut bytes = Vec::new();
    codec::encode(VERSION, &"text", &mut bytes);
    let length = bytes.len() - 8;
    assert_eq!(codec::decode::<String>(VERSION, &bytes, length), Ok(("text".into(), bytes.len())));
    assert_eq!(
        codec::decode::<String>(VERSION, &bytes, length - 1),
        Err(FrameError::TooLong { length, limit: length - 1 })
    );
    assert_eq!(
        codec::decode::<String>(VERSION + 1, &bytes, LIMIT),
        Err(FrameError::Version { found: 1, newest: 2 })
    );
    assert_eq!(codec::decode::<Vec<Message>>(VERSION, &bytes, LIMIT), Err(FrameError::Body));
    assert_eq!(
        codec::decode::<String>(VERSION, &[0; FRAME_HEADER], LIMIT),
        Err(FrameError::TooLong { length: 0, limit: LIMIT })
    );
}
