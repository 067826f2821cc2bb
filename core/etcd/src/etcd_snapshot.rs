//! The data that etcd keeps about its members outside of its database: a file `member/snap/*.snap`, and the
//! changes of the members in its log.
//!
//! ```text
//!  file      {crc 1, snapshot 2}
//!  snapshot  {v2 store 1, metadata 2 {members 1 {voters 1, learners 2}, index 2, term 3}}
//! ```

use alloc::{collections::BTreeSet, vec::Vec};
use quorate_core::storage::protobuf::{Field, bytes_tag, fields, number_tag, put_message, put_varint};
use quorate_core::types::{LogId, LogIndex, MemberId, Term};

/// The content of one of etcd's `*.snap` files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EtcdSnapshot {
    /// The last entry that the snapshot covers.
    pub last: LogId,
    /// The members with a vote after that entry.
    pub voters: BTreeSet<MemberId>,
    /// The members without a vote after that entry.
    pub learners: BTreeSet<MemberId>,
    /// As JSON.
    pub v2_store: Vec<u8>,
}

impl EtcdSnapshot {
    /// `None` if the file is damaged.
    #[must_use]
    pub fn decode(file: &[u8]) -> Option<Self> {
        let snapshot = first(file, 2)?.bytes()?;
        if first(file, 1)?.number()? != i64::from(crc32c::crc32c(snapshot)) {
            return None;
        }
        let metadata = first(snapshot, 2)?.bytes()?;
        let members = fields(first(metadata, 1)?.bytes()?)?;
        let ids = |wanted| {
            let found = members.iter().filter(|(field, _)| *field == wanted);
            found.map(|(_, id)| Some(MemberId(id.number()?.cast_unsigned()))).collect::<Option<_>>()
        };
        let number = |field| first(metadata, field)?.number().map(i64::cast_unsigned);
        Some(Self {
            last: LogId { term: Term(number(3)?), index: LogIndex(number(2)?) },
            voters: ids(1)?,
            learners: ids(2)?,
            v2_store: first(snapshot, 1).and_then(Field::bytes).unwrap_or_default().to_vec(),
        })
    }

    /// Whether the v2 store is known. It is empty before the first entry.
    #[must_use]
    pub const fn has_v2_store(&self) -> bool {
        !self.v2_store.is_empty() || self.last.index.0 == 0
    }

    /// The content of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut metadata = Vec::new();
        let mut snapshot = Vec::new();
        put_message(bytes_tag(1), &self.members(), &mut metadata);
        metadata.extend(numbers([(2, self.last.index.0), (3, self.last.term.0)]));
        put_message(bytes_tag(1), &self.v2_store, &mut snapshot);
        put_message(bytes_tag(2), &metadata, &mut snapshot);
        let mut file = numbers([(1, crc32c::crc32c(&snapshot).into())]);
        put_message(bytes_tag(2), &snapshot, &mut file);
        file
    }

    /// etcd's `ConfState`.
    pub(super) fn members(&self) -> Vec<u8> {
        numbers(self.voters.iter().map(|id| (1, id.0)).chain(self.learners.iter().map(|id| (2, id.0))))
    }
}

/// Encodes fields with their numbers. etcd writes a zero, too.
pub(super) fn numbers(fields: impl IntoIterator<Item = (u8, u64)>) -> Vec<u8> {
    let mut message = Vec::new();
    for (field, number) in fields {
        message.push(number_tag(field));
        put_varint(number, &mut message);
    }
    message
}

fn first(message: &[u8], wanted: u64) -> Option<Field<'_>> {
    fields(message)?.into_iter().find_map(|(field, value)| (field == wanted).then_some(value))
}

/// etcd's `ConfChange`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberChange {
    /// The effect on the list of members.
    pub kind: MemberChangeKind,
    /// etcd's `NodeID`: the member that is changed.
    pub member: MemberId,
    /// The member as JSON. Empty for a removal.
    pub context: Vec<u8>,
}

/// etcd's `ConfChangeType`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberChangeKind {
    /// Adds a voter or a learner, or promotes a learner. The context tells which.
    Add,
    /// Removes a voter or a learner.
    Remove,
    /// Replaces the peer URLs with those in the context.
    Update,
}

impl MemberChange {
    /// `None` if the entry is malformed.
    #[must_use]
    pub fn decode(data: &[u8]) -> Option<Self> {
        let kind = match first(data, 2).map_or(Some(0), Field::number)? {
            0 | 3 => MemberChangeKind::Add,
            1 => MemberChangeKind::Remove,
            2 => MemberChangeKind::Update,
            _ => return None,
        };
        let context = first(data, 4).and_then(Field::bytes).unwrap_or_default().to_vec();
        Some(Self { kind, member: MemberId(first(data, 3)?.number()?.cast_unsigned()), context })
    }
}
