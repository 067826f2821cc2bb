//! The encoding of commands in the log: a frame with a header and the command. The header has the caller and
//! the time, and marks a command with compressed values.
//!
//! Header fields and commands determine the state of every member, so a member must not skip an unknown field
//! or command. Instead, decoding fails and the member stops, so that it does not diverge. Therefore a release
//! may write a new field or command only once every member can read it.

use super::{Command, Op, Put};
use crate::kv::auth::{Caller, UserId};
use crate::kv::quota::QuotaChange;
use crate::storage::codec::{self, FRAME_HEADER, FrameError};
use crate::storage::compression::{self, Value};
use crate::types::{LeaseId, WallMs};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};

/// Version of a command's frame.
const COMMAND_VERSION: u8 = 2;

/// A field of the header. Each occurs at most once. Append-only.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
enum HeaderField {
    /// The cluster's time. Empty in a proposal; the leader sets it when it appends the command, see
    /// [`stamp`].
    Time(Option<WallMs>),
    /// The user that sent the request.
    Caller(UserId),
    /// The value of each put is tagged as plain or compressed, see [`crate::storage::compression`].
    TaggedValues,
}

/// The decoded header of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Header {
    /// The cluster's time at which the leader appended the command.
    pub time: Option<WallMs>,
    /// A user, or else anonymous: the log stores nothing about tokens.
    pub caller: Caller,
}

/// The first bytes of a command whose time is not set yet: a header that begins with an empty `Time` field.
const OPEN_TIME: [u8; 3] = [1, 0, 0];

/// The numbers of the variants of [`Command`] that change a lease. They are stored, so they never change.
const LEASE_COMMANDS: RangeInclusive<u8> = 7..=10;

#[derive(Serialize)]
struct FramedRef<'a> {
    header: &'a [HeaderField],
    command: &'a Command,
}

#[derive(Deserialize)]
struct Framed {
    header: Vec<HeaderField>,
    command: Command,
}

/// Encodes a command without a caller.
#[must_use]
pub fn encode_command(command: &Command) -> Bytes {
    encode_for(Caller::Anonymous, command)
}

/// Encodes a command with its caller, and compresses its values.
#[must_use]
pub fn encode_for(caller: Caller, command: &Command) -> Bytes {
    // The time must come first, because `stamp` expects it there.
    let needs_time =
        matches!(command, Command::V2(_) | Command::V2Guarded(_) | Command::Quota(QuotaChange::Tick));
    let time = needs_time.then_some(HeaderField::Time(None));
    let caller = match caller {
        Caller::User(user) | Caller::OldToken(user) => Some(HeaderField::Caller(user)),
        Caller::Anonymous | Caller::InvalidToken => None,
    };
    let compressed = compressed(command);
    let tagged = compressed.as_ref().map(|_| HeaderField::TaggedValues);
    let header: Vec<_> = time.into_iter().chain(caller).chain(tagged).collect();
    let command = compressed.as_ref().unwrap_or(command);
    codec::encoded(COMMAND_VERSION, &FramedRef { header: &header, command })
}

/// A copy of the command with tagged values. `None` if no value is worth compressing.
fn compressed(command: &Command) -> Option<Command> {
    // Most commands are small, and need no copy.
    if !matches!(command, Command::Put(_) | Command::Txn(_))
        || codec::measured(command) < compression::COMPRESSED_FROM_BYTES
    {
        return None;
    }
    let mut command = command.clone();
    let puts = puts_of(&mut command);
    let values: Vec<_> = puts.iter().map(|put| compression::compress(&put.value)).collect();
    values.iter().flatten().next()?;
    for (put, value) in puts.into_iter().zip(values) {
        put.value = value.unwrap_or_else(|| compression::tag_plain(&put.value));
    }
    Some(command)
}

/// All puts of a command, in both branches of each txn.
fn puts_of(command: &mut Command) -> Vec<&mut Put> {
    let mut puts = Vec::new();
    let mut txns = Vec::new();
    match command {
        Command::Put(put) => puts.push(put),
        Command::Txn(txn) => txns.push(txn),
        _ => {}
    }
    while let Some(txn) = txns.pop() {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Put(put) => puts.push(put),
                Op::Txn(nested) => txns.push(nested),
                Op::Range(_) | Op::DeleteRange(_) => {}
            }
        }
    }
    puts
}

/// Sets the time of a command that needs one. Returns all other bytes unchanged.
pub(crate) fn stamp(command: Bytes, at: WallMs) -> Bytes {
    let Some(rest) = body(&command).and_then(|body| body.strip_prefix(&OPEN_TIME)) else { return command };
    let header =
        postcard::to_allocvec(&[HeaderField::Time(Some(at))].as_slice()).expect("serialization to memory");
    codec::framed(COMMAND_VERSION, [&header, rest])
}

/// The time that the leader set.
pub(crate) fn time_of(command: &[u8]) -> Option<WallMs> {
    let body = body(command).filter(|body| body.first() == OPEN_TIME.first())?;
    let (header, _) = postcard::take_from_bytes::<Vec<HeaderField>>(body).ok()?;
    header_of(&header).time
}

/// The leases that a command may change. Any other command is not decoded, because it may be large.
pub(crate) fn leases_of(command: &[u8]) -> Vec<LeaseId> {
    let fields = body(command).and_then(|body| postcard::take_from_bytes::<Vec<HeaderField>>(body).ok());
    if !fields.and_then(|(_, rest)| rest.first()).is_some_and(|variant| LEASE_COMMANDS.contains(variant)) {
        return Vec::new();
    }
    match decode_command(command) {
        Ok(Command::LeaseGrant(grant)) => alloc::vec![grant.lease],
        Ok(Command::LeaseRevoke(revoke)) => alloc::vec![revoke.lease],
        Ok(Command::LeaseExpire(expire)) => alloc::vec![expire.lease],
        Ok(Command::LeaseCheckpoint(checkpoint)) => checkpoint.leases.iter().map(|of| of.lease).collect(),
        _ => Vec::new(),
    }
}

/// The body of a frame with the current version. The checksum is only verified when the command is decoded.
fn body(command: &[u8]) -> Option<&[u8]> {
    command.get(FRAME_HEADER..).filter(|_| command[FRAME_HEADER - 1] == COMMAND_VERSION)
}

fn header_of(fields: &[HeaderField]) -> Header {
    let mut header = Header::default();
    for field in fields {
        match field {
            HeaderField::Time(at) => header.time = *at,
            HeaderField::Caller(user) => header.caller = Caller::User(*user),
            HeaderField::TaggedValues => {}
        }
    }
    header
}

/// The inverse of [`encode_command`].
///
/// # Errors
/// The bytes are not exactly one intact command that this release knows.
pub fn decode_command(bytes: &[u8]) -> Result<Command, FrameError> {
    decode_with_header(bytes).map(|(command, _)| command)
}

/// Decodes a command with its header.
///
/// # Errors
/// As [`decode_command`].
pub fn decode_with_header(bytes: &[u8]) -> Result<(Command, Header), FrameError> {
    let (mut command, header, form) = decode_stored(bytes)?;
    for put in puts_of(&mut command).into_iter().filter(|_| form == ValueForm::Tagged) {
        let mut plain = Vec::new();
        form.value_of(put).append_to(&mut plain).ok_or(FrameError::Body)?;
        put.value = plain.into();
    }
    Ok((command, header))
}

/// The form of all values in the puts of a decoded command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ValueForm {
    Plain,
    Tagged,
}

impl ValueForm {
    /// The value of a put that [`decode_stored`] has returned with this form.
    pub fn value_of(self, put: &Put) -> Value<'_> {
        match self {
            Self::Plain => Value::Plain(&put.value),
            Self::Tagged => Value::of_tagged(&put.value).expect("tags are checked when a command is decoded"),
        }
    }
}

/// Decodes a command with its header, but leaves its values compressed.
pub(crate) fn decode_stored(bytes: &[u8]) -> Result<(Command, Header, ValueForm), FrameError> {
    let (Framed { header, mut command }, taken) = codec::decode(COMMAND_VERSION, bytes, bytes.len())?;
    if taken != bytes.len() {
        return Err(FrameError::Body);
    }
    let form = if header.contains(&HeaderField::TaggedValues) { ValueForm::Tagged } else { ValueForm::Plain };
    let is_malformed = |put: &&mut Put| Value::of_tagged(&put.value).is_none();
    if form == ValueForm::Tagged && puts_of(&mut command).iter().any(is_malformed) {
        return Err(FrameError::Body);
    }
    Ok((command, header_of(&header), form))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Compact, Put};
    use crate::v2::{Change, NodePath, Request};
    use alloc::{string::String, vec};

    /// The header fields of a later release.
    #[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
    enum LaterField {
        Time(Option<WallMs>),
        Caller(UserId),
        TaggedValues,
        KeepValue(Vec<usize>),
        Reason(String),
    }

    /// The commands of this release, and one of a later release.
    #[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
    enum LaterCommand {
        Put(Put),
        DeleteRange(crate::command::DeleteRange),
        Txn(crate::command::Txn),
        Compact(Compact),
        Alarm(crate::command::AlarmChange),
        Publish(crate::command::MemberAttributes),
        V2(crate::v2::Request),
        LeaseGrant(crate::command::LeaseGrant),
        LeaseRevoke(crate::command::LeaseRevoke),
        LeaseExpire(crate::command::LeaseExpire),
        LeaseCheckpoint(crate::command::LeaseCheckpoint),
        Auth(crate::kv::auth::AuthChange),
        V2Guarded(crate::v2::Guarded),
        ConfirmLog(crate::command::ConfirmedLog),
        AnnounceLevel(crate::cluster::feature_level::LevelAnnouncement),
        BumpRevision(crate::command::BumpRevision),
        Import(crate::command::ImportStep),
        Lineage(crate::cluster::lineage::LineageStep),
        FinalizeUpgrade(crate::cluster::feature_level::FeatureLevel),
        Quota(QuotaChange),
        Superseded(crate::command::Superseded),
        SetNode { path: String },
    }

    #[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
    struct Later {
        header: Vec<LaterField>,
        command: LaterCommand,
    }

    fn put() -> Put {
        Put { key: "k".into(), value: "v".into(), ..Put::default() }
    }

    #[test]
    fn later_releases_read_commands_of_this_one() {
        let bytes = encode_command(&Command::Put(put()));
        let expected = Later { header: vec![], command: LaterCommand::Put(put()) };
        assert_eq!(codec::decode(COMMAND_VERSION, &bytes, bytes.len()), Ok((expected, bytes.len())));
    }

    #[test]
    fn unknown_header_fields_and_commands_are_errors() {
        let fields = || vec![LaterField::Time(Some(WallMs(1))), LaterField::Reason("because".into())];
        let set = LaterCommand::SetNode { path: "/a".into() };
        for (header, command) in [(fields(), LaterCommand::Put(put())), (vec![], set)] {
            let mut bytes = Vec::new();
            codec::encode(COMMAND_VERSION, &Later { header, command }, &mut bytes);
            assert_eq!(decode_command(&bytes), Err(FrameError::Body));
        }
    }

    #[test]
    fn unknown_versions_are_errors() {
        for found in [COMMAND_VERSION - 1, COMMAND_VERSION + 1] {
            let bytes = codec::encoded(found, &Command::Put(put()));
            assert_eq!(decode_command(&bytes), Err(FrameError::Version { found, newest: COMMAND_VERSION }));
        }
    }

    #[test]
    fn only_commands_that_need_a_time_are_stamped_and_only_once() {
        let request = Request { path: NodePath::parse("/a").unwrap(), change: Change::Expire };
        let command = Command::V2(request);
        let open = encode_command(&command);
        assert_eq!(
            (time_of(&open), decode_with_header(&open)),
            (None, Ok((command.clone(), Header::default())))
        );
        let stamped = stamp(open, WallMs(1_700_000_000_000));
        assert_eq!(time_of(&stamped), Some(WallMs(1_700_000_000_000)));
        let header = Header { time: Some(WallMs(1_700_000_000_000)), caller: Caller::Anonymous };
        assert_eq!(decode_with_header(&stamped), Ok((command, header)));
        assert_eq!(stamp(stamped.clone(), WallMs(9)), stamped);
        let put = encode_command(&Command::Put(put()));
        assert_eq!((stamp(put.clone(), WallMs(9)), time_of(&put)), (put, None));
        for garbage in [&b""[..], b"x", b"a frame is longer than its header"] {
            assert_eq!(
                (stamp(Bytes::from_static(garbage), WallMs(9)), time_of(garbage)),
                (garbage.into(), None)
            );
        }
    }

    #[test]
    fn a_command_contains_its_caller() {
        let bytes = encode_for(Caller::User(UserId(7)), &Command::Put(put()));
        assert_eq!(
            decode_with_header(&bytes),
            Ok((Command::Put(put()), Header { time: None, caller: Caller::User(UserId(7)) }))
        );
        assert_eq!(stamp(bytes.clone(), WallMs(9)), bytes);
    }

    #[test]
    fn each_command_about_a_lease_names_it() {
        use crate::command::{Checkpointed, LeaseCheckpoint, LeaseExpire, LeaseGrant, LeaseRevoke};
        let (lease, granted, term) = (LeaseId(7), Default::default(), Default::default());
        let leases = vec![Checkpointed { lease, granted, remaining_s: None }];
        for command in [
            Command::LeaseGrant(LeaseGrant { lease, ttl_s: 5 }),
            Command::LeaseRevoke(LeaseRevoke { lease }),
            Command::LeaseExpire(LeaseExpire { lease, granted, term }),
            Command::LeaseCheckpoint(LeaseCheckpoint { term, leases }),
        ] {
            assert_eq!(leases_of(&encode_command(&command)), [lease], "{command:?}");
            assert_eq!(leases_of(&encode_for(Caller::User(UserId(7)), &command)), [lease], "{command:?}");
        }
        assert_eq!(leases_of(&encode_command(&Command::Put(put()))), []);
    }

    #[test]
    fn bytes_after_the_frame_are_an_error() {
        let mut bytes = encode_command(&Command::Put(put())).to_vec();
        bytes.push(0);
        assert_eq!(decode_command(&bytes), Err(FrameError::Body));
    }
}
