//! The sizes in the v2 tree that quotas limit.

use super::auth::{Access, Caller, Guarded, GuardedChange};
use super::node::NODE_BYTES;
use super::path::NodePath;
use super::request::{Change, Condition, Request};
use super::space::Space;
use crate::command::Command;
use crate::kv::auth::Interval;
use crate::kv::mvcc::tree::{Measure as _, Sum};
use alloc::{format, vec::Vec};

/// A node that a write would set.
#[derive(Debug)]
pub(crate) struct NodeGrowth {
    pub path: NodePath,
    pub bytes: u64,
    /// `None` for a new node.
    pub replaced_bytes: Option<u64>,
}

impl Space {
    /// The nodes whose path begins with `prefix`. Takes logarithmic time.
    pub(crate) fn measure_prefix(&self, prefix: &[u8]) -> Sum {
        // Users and roles are beside the root, and no path has a NUL.
        let prefix = if prefix.is_empty() { b"/" } else { prefix };
        if prefix[0] != b'/' || prefix.contains(&0) {
            return Sum::default();
        }
        let key: Vec<u8> = prefix.iter().map(|byte| if *byte == b'/' { 0 } else { *byte }).collect();
        let Interval { start, end } = Interval::with_prefix(&key);
        self.nodes.measure(Some(&start[..]), end.as_deref())
    }

    /// The nodes that a command would set. There are none without the permission. Such a caller must not learn
    /// anything about quotas.
    pub(crate) fn growth(&self, command: &Command) -> Vec<NodeGrowth> {
        let (request, caller, access) = match command {
            Command::V2(request) => (request, &Caller::Guest, Access { writes: true, ..Access::default() }),
            Command::V2Guarded(Guarded { caller, change: GuardedChange::Key { request, access } }) => {
                (request, caller, *access)
            }
            _ => return Vec::new(),
        };
        if self.auth().permits(caller, &request.path, access) {
            self.nodes_set_by(request)
        } else {
            Vec::new()
        }
    }

    fn nodes_set_by(&self, Request { path, change }: &Request) -> Vec<NodeGrowth> {
        let Change::Write(write) = change else { return Vec::new() };
        let path = match write.condition {
            Condition::CreateInOrder => path.child(&format!("{:020}", self.index + 1)),
            _ => path.clone(),
        };
        let before = self.node(&path);
        let is_futile = match write.condition {
            Condition::Create | Condition::CreateInOrder => before.is_some(),
            Condition::Update | Condition::CompareAndSwap(_) => before.is_none() || write.refresh,
            Condition::Set => write.refresh,
        };
        if is_futile {
            return Vec::new();
        }
        let sized = |path: NodePath, value_bytes: usize, replaced_bytes| {
            let bytes = NODE_BYTES + (path.as_str().len() + value_bytes) as u64;
            NodeGrowth { path, bytes, replaced_bytes }
        };
        let missing = path.parents().filter(|parent| self.node(parent).is_none());
        let mut nodes: Vec<NodeGrowth> = missing.map(|parent| sized(parent, 0, None)).collect();
        let replaced_bytes = before.map(|node| node.measure(&path.key()).bytes);
        nodes.push(sized(path, write.value.len(), replaced_bytes));
        nodes
    }
}
