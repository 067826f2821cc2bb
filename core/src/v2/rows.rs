//! The tree in the state store: one row per node, one per kept event, and one with the index and time, each
//! kind under its own prefix.

use super::counts::Counts;
use super::event::Event;
use super::node::Node;
use super::space::Space;
use crate::kv::mvcc::tree::Tree;
use crate::storage::{ReadFailed, RowOp, StateReader, WriteBatch, rows};
use crate::types::WallMs;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const MARK: &[u8] = b"v2";
const EVENT: &[u8] = b"v2.event.";
const NODE: &[u8] = b"v2.node.";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Mark {
    index: u64,
    time: WallMs,
}

fn event_key(index: u64) -> Bytes {
    [EVENT, &index.to_be_bytes()].concat().into()
}

fn node_key(key: &[u8]) -> Bytes {
    [NODE, key].concat().into()
}

pub(super) fn put_mark(index: u64, time: WallMs, batch: &mut WriteBatch) {
    rows::put(Bytes::from_static(MARK), &Mark { index, time }, batch);
}
pub(super) fn put_event(event: &Event, batch: &mut WriteBatch) {
    rows::put(event_key(event.index), event, batch);
}
pub(super) fn delete_event(index: u64, batch: &mut WriteBatch) {
    rows::delete(event_key(index), batch);
}
pub(super) fn put_node(key: &[u8], node: &Node, batch: &mut WriteBatch) {
    rows::put(node_key(key), node, batch);
}
pub(super) fn delete_node(key: &[u8], batch: &mut WriteBatch) {
    rows::delete(node_key(key), batch);
}

/// Whether a stored row has a node: a key, a directory, a user or a role.
#[must_use]
pub fn is_node_row(key: &[u8]) -> bool {
    key.starts_with(NODE)
}

/// The keys of the nodes that a batch puts or deletes.
pub(super) fn node_keys(batch: &WriteBatch) -> impl Iterator<Item = &[u8]> {
    batch
        .rows
        .iter()
        .filter_map(|(RowOp::Put { key, .. } | RowOp::Delete { key, .. })| key.strip_prefix(NODE))
}

/// The rows of a tree after the key `after`, in key order. A tree that was never changed has none.
pub(crate) fn stored<'a>(
    space: &'a Space,
    after: Option<&'a [u8]>,
) -> impl Iterator<Item = (Bytes, Bytes)> + 'a {
    let row = |put: &dyn Fn(&mut WriteBatch)| {
        let mut batch = WriteBatch::default();
        put(&mut batch);
        match batch.rows.pop() {
            Some(RowOp::Put { key, value, .. }) => (key, value),
            other => unreachable!("one row was put, not {other:?}"),
        }
    };
    let mark =
        (space.index > 0 && after.is_none()).then(|| row(&|batch| put_mark(space.index, space.time, batch)));
    let event_from = after
        .and_then(|after| after.strip_prefix(EVENT))
        .and_then(|index| index.try_into().ok())
        .map(u64::from_be_bytes);
    let node_from = after.and_then(|after| after.strip_prefix(NODE));
    let events = (node_from.is_none()).then(|| space.history.range::<u64>(None, None)).into_iter().flatten();
    let events = events.filter(move |(index, _)| event_from.is_none_or(|from| **index > from));
    let nodes = space
        .nodes
        .range(node_from, None)
        .filter(move |(key, _)| node_from.is_none_or(|from| &key[..] > from));
    let events = events.map(move |(_, event)| row(&|batch| put_event(event, batch)));
    mark.into_iter()
        .chain(events)
        .chain(nodes.map(move |(key, node)| row(&|batch| put_node(key, node, batch))))
}

pub(super) fn load<R: StateReader>(reader: &R) -> Result<Space, ReadFailed> {
    let mark: Mark = rows::get(reader, MARK)?.unwrap_or_default();
    let nodes: Vec<(Bytes, Node)> = rows::get_all(reader, NODE, |key| Some(Bytes::copy_from_slice(key)))?;
    let events: Vec<(u64, Event)> =
        rows::get_all(reader, EVENT, |key| key.try_into().ok().map(u64::from_be_bytes))?;
    let history = Tree::from_sorted(events.into_iter().map(|(index, event)| (index, Arc::new(event))));
    Ok(Space {
        nodes: Tree::from_sorted(nodes),
        history,
        index: mark.index,
        time: mark.time,
        counts: Counts::default(),
    })
}
