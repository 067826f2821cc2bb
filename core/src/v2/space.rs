//! The v2 tree: reading one state of it, and applying changes.

use super::auth::{Access, Auth, Caller};
use super::counts::Counts;
use super::error::{Error, ErrorCode};
use super::etcd_store::NodeChanges;
use super::event::{Action, Event, HISTORY_BYTES, HISTORY_EVENTS, NodeImage, WatchPoint};
use super::node::Node;
use super::path::{NodePath, keys_below};
use super::request::{Change, Compare, Condition, Delete, EXPIRED_MAX, Request, Write};
use super::rows;
use crate::kv::mvcc::hash::RunningHash;
use crate::kv::mvcc::tree::{Measure as _, Sum, Tree};
use crate::storage::{ReadFailed, StateReader, WriteBatch};
use crate::types::WallMs;
use alloc::{collections::BTreeSet, format, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;

/// The end of the year 9999. Later expiry times are reduced to it, because clients could not parse their
/// dates.
const EXPIRES_MAX: WallMs = WallMs(253_402_300_799_000);

/// For directories with more nodes than this, the listing size is estimated.
const MEASURED_MAX: usize = 1_000;

/// One state of the tree. Cloning takes constant time, and a clone never changes.
#[derive(Clone, Debug, Default)]
pub struct Space {
    /// Nodes by [`NodePath::key`]. Has every directory above a node except the root.
    pub(super) nodes: Tree<Bytes, Node>,
    /// The last [`HISTORY_EVENTS`] events by index.
    pub(super) history: Tree<u64, Arc<Event>>,
    /// The index of the last change; 0 before the first.
    pub(super) index: u64,
    /// The cluster's time of the last command.
    pub(super) time: WallMs,
    pub(super) counts: Counts,
}

/// A node with the descendants that were requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing {
    /// The node itself, without its children.
    pub node: NodeImage,
    /// `None` for a file, and for a directory that was not listed.
    pub children: Option<Vec<Listing>>,
}

impl Space {
    /// The index of the last change, or `fresh` before the first one.
    #[must_use]
    pub const fn index(&self, fresh: u64) -> u64 {
        if self.index == 0 { fresh } else { self.index }
    }

    /// The cluster's time of the last command.
    #[must_use]
    pub const fn time(&self) -> WallMs {
        self.time
    }

    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Users, roles and permissions.
    #[must_use]
    pub const fn auth(&self) -> Auth<'_> {
        Auth(self)
    }

    pub(super) fn node(&self, path: &NodePath) -> Option<&Node> {
        self.nodes.get(&path.key()[..])
    }

    /// Adds all nodes.
    pub(crate) fn hash_into(&self, hash: &mut RunningHash) {
        self.nodes.range::<[u8]>(None, None).for_each(|node| hash.encoded(&node));
    }

    /// Bytes of all nodes. Takes constant time.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.nodes.sum().bytes
    }

    /// Number and bytes of the nodes at and below a path. Takes logarithmic time.
    #[must_use]
    pub fn measure(&self, path: &NodePath) -> Sum {
        let key = path.key();
        self.nodes.measure(Some(&key[..]), Some(&keys_below(&key).1[..]))
    }

    /// An upper bound for the bytes that [`Self::get`] returns. For a directory with more than
    /// [`MEASURED_MAX`] nodes, it includes everything below.
    #[must_use]
    pub fn listing_bytes(&self, path: &NodePath, recursive: bool) -> u64 {
        if !recursive {
            let key = path.key();
            let own = self.nodes.get_entry(&key[..]).into_iter();
            let mut shown = own.chain(self.nodes_in(&key)).map(|(key, node)| node.measure(key).bytes);
            let bytes = shown.by_ref().take(knob!(MEASURED_MAX, 2)).sum();
            if shown.next().is_none() {
                return bytes;
            }
        }
        self.measure(path).bytes
    }

    /// A node. A directory includes its direct children, or all descendants if `recursive`. Hidden nodes are
    /// left out.
    ///
    /// # Errors
    /// [`ErrorCode::KeyNotFound`], [`ErrorCode::NotADirectory`], or [`ErrorCode::RaftInternal`] if the
    /// descendants exceed `bytes_max`.
    pub fn get(
        &self,
        path: &NodePath,
        recursive: bool,
        bytes_max: u64,
        fresh: u64,
    ) -> Result<Listing, Error> {
        let error = |(code, cause)| Error { code, cause, index: self.index(fresh) };
        let node = self.find(path).map_err(error)?;
        let too_large = || {
            error((
                ErrorCode::RaftInternal,
                format!(
                    "the response would exceed {bytes_max} bytes: list a directory below {path}/ instead"
                ),
            ))
        };
        let children = if node.is_directory() {
            Some(self.children(&path.key(), recursive, &mut { bytes_max }).ok_or_else(too_large)?)
        } else {
            None
        };
        Ok(Listing { node: NodeImage::of(path, &node), children })
    }

    /// Returns `None` if the nodes exceed `bytes_left`. The recursion is at most [`super::DEPTH_MAX`] plus
    /// one deep.
    fn children(&self, directory: &[u8], recursive: bool, bytes_left: &mut u64) -> Option<Vec<Listing>> {
        let mut children = Vec::new();
        for (key, node) in self.nodes_in(directory) {
            let path = NodePath::from_key(key).expect("keys are valid paths");
            if path.is_hidden() {
                continue;
            }
            *bytes_left = bytes_left.checked_sub(node.measure(key).bytes)?;
            let below = if recursive && node.is_directory() {
                Some(self.children(key, true, bytes_left)?)
            } else {
                None
            };
            children.push(Listing { node: NodeImage::of(&path, node), children: below });
        }
        Some(children)
    }

    /// The direct children of a directory, ordered by name.
    fn nodes_in(&self, directory: &[u8]) -> impl Iterator<Item = (&Bytes, &Node)> {
        let (mut from, end) = keys_below(directory);
        core::iter::from_fn(move || {
            let next = self
                .nodes
                .range::<[u8]>(Some(&from[..]), None)
                .next()
                .filter(|(key, _)| key[..] < end[..])?;
            from = keys_below(next.0).1;
            Some(next)
        })
    }

    /// The first matching event at or after index `from`, or `None` if there is none yet. Moves `from` past
    /// the checked events. So a watcher of a quiet node stays within the history, even if many other nodes
    /// change.
    ///
    /// # Errors
    /// [`ErrorCode::EventIndexCleared`] if the history no longer has all events from `from` on.
    pub fn next_event(
        &self,
        point: &WatchPoint,
        from: &mut u64,
        fresh: u64,
    ) -> Result<Option<Arc<Event>>, Error> {
        // An imported tree has no events.
        let oldest = self.history.first().map_or(self.index + 1, |(index, _)| *index);
        if *from < oldest && oldest > fresh + 1 {
            let cause = format!("the requested history has been cleared [{oldest}/{from}]");
            return Err(Error { code: ErrorCode::EventIndexCleared, cause, index: self.index(fresh) });
        }
        let found = self
            .history
            .range(Some(&*from), None)
            .find(|(_, event)| point.matches(event))
            .map(|(_, event)| Arc::clone(event));
        *from = found.as_ref().map_or(self.index, |event| event.index).saturating_add(1).max(*from);
        Ok(found)
    }

    /// The node at a path, or the first component that is missing or not a directory.
    fn find(&self, path: &NodePath) -> Result<Node, (ErrorCode, String)> {
        if path.is_root() {
            return Ok(Node { value: None, created: 0, modified: 0, expires: None });
        }
        if let Some(node) = self.node(path) {
            return Ok(node.clone());
        }
        let missing = path.parents().find_map(|parent| match self.node(&parent) {
            Some(node) if node.is_directory() => None,
            Some(_) => Some((ErrorCode::NotADirectory, String::from(parent.as_str()))),
            None => Some((ErrorCode::KeyNotFound, String::from(parent.as_str()))),
        });
        Err(missing.unwrap_or_else(|| (ErrorCode::KeyNotFound, String::from(path.as_str()))))
    }
}

/// The tree that apply changes.
#[derive(Debug, Default)]
pub struct SpaceWriter {
    pub(super) space: Space,
    /// Nodes that expire, ordered by time.
    expiries: BTreeSet<(WallMs, Bytes)>,
}

/// The event of a change, unless it was rejected.
type Done = Result<Arc<Event>, Rejected>;

/// A rejected request, before the tree's index is added to the error.
pub(super) type Rejected = (ErrorCode, String);

impl SpaceWriter {
    /// Loads the tree.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn open<R: StateReader>(reader: &R) -> Result<Self, ReadFailed> {
        let space = rows::load(reader)?;
        let expiries = space
            .nodes
            .range::<[u8]>(None, None)
            .filter_map(|(key, node)| Some((node.expires?, key.clone())))
            .collect();
        Ok(Self { space, expiries })
    }

    /// A tree without events. `index` is that of the last change.
    pub(crate) fn imported(index: u64, nodes: &NodeChanges) -> Self {
        let mut tree = Self::default();
        let mut batch = WriteBatch::default();
        tree.import(nodes, &mut batch);
        tree.import_index(index, &mut batch);
        tree
    }

    /// Puts and deletes nodes as etcd has, without events.
    pub(crate) fn import(&mut self, nodes: &NodeChanges, batch: &mut WriteBatch) {
        for (path, node) in nodes {
            match node {
                Some(node) => self.put(path.key(), node.clone(), batch),
                None => self.remove_node(&path.key(), batch),
            }
        }
    }

    /// Raises the index to that of etcd's store.
    pub(crate) fn import_index(&mut self, index: u64, batch: &mut WriteBatch) {
        if index > self.space.index && self.space.history.last().is_none() {
            self.space.index = index;
            self.end(batch);
        }
    }

    /// Leaves out indexes that clients may have seen from lost members, and drops the events. So no fencing token
    /// repeats, and a client that waits for an earlier index learns of the gap.
    pub(crate) fn skip(&mut self, indexes: u64, fresh: u64, batch: &mut WriteBatch) {
        self.space.index = self.space.index(fresh);
        let events = core::mem::take(&mut self.space.history);
        events.range::<u64>(None, None).for_each(|(index, _)| rows::delete_event(*index, batch));
        self.space.index += indexes;
        self.end(batch);
    }

    #[must_use]
    pub const fn space(&self) -> &Space {
        &self.space
    }

    /// The cluster's time at which the next node expires.
    #[must_use]
    pub fn next_expiry(&self) -> Option<WallMs> {
        self.expiries.first().map(|(at, _)| *at)
    }

    /// Applies a request at the time that the leader assigned. `fresh` is the index before the first change.
    /// An expiry without expired nodes returns no event. The request has no caller, so it needs the
    /// permissions of a guest if authentication was enabled after it was proposed.
    ///
    /// # Errors
    /// If the request is rejected. Then only the time has changed.
    pub fn apply(
        &mut self,
        at: WallMs,
        fresh: u64,
        request: &Request,
        batch: &mut WriteBatch,
    ) -> Result<Option<Arc<Event>>, Error> {
        let access = Access { writes: true, ..Access::default() };
        self.apply_for(&Caller::Guest, access, at, fresh, request, batch)
    }

    /// Like [`Self::apply`], for a caller that needs the given access.
    ///
    /// # Errors
    /// If the request is rejected or the caller lacks permission.
    pub fn apply_for(
        &mut self,
        caller: &Caller,
        access: Access,
        at: WallMs,
        fresh: u64,
        request: &Request,
        batch: &mut WriteBatch,
    ) -> Result<Option<Arc<Event>>, Error> {
        self.begin(at, fresh);
        let is_allowed =
            request.change == Change::Expire || self.space.auth().permits(caller, &request.path, access);
        let done = if is_allowed { self.carry_out(request, batch) } else { Err(Error::unauthorized()) };
        self.end(batch);
        done
    }

    pub(super) fn begin(&mut self, at: WallMs, fresh: u64) {
        self.space.time = self.space.time.max(at);
        self.space.index = self.space.index(fresh);
    }

    pub(super) fn end(&self, batch: &mut WriteBatch) {
        rows::put_mark(self.space.index, self.space.time, batch);
        self.check_invariants();
    }

    pub(super) const fn next_index(&self) -> u64 {
        self.space.index + 1
    }

    fn carry_out(&mut self, request: &Request, batch: &mut WriteBatch) -> Result<Option<Arc<Event>>, Error> {
        let path = &request.path;
        let before = self.space.index;
        let done = match &request.change {
            Change::Write(write) => self.write(path, write, batch).map(Some),
            Change::Delete(delete) => self.delete(path, delete, batch).map(Some),
            Change::Expire => Ok(self.expire(batch)),
        };
        self.space.counts.add(&request.change, done.is_ok().then_some(self.space.index - before));
        done.map_err(|(code, cause)| Error { code, cause, index: self.space.index })
    }

    pub(super) fn write(&mut self, path: &NodePath, write: &Write, batch: &mut WriteBatch) -> Done {
        match &write.condition {
            Condition::Set => {
                let before = match self.space.find(path) {
                    Err((ErrorCode::KeyNotFound, _)) if !write.refresh => None,
                    found => Some(found?),
                };
                let value = before
                    .as_ref()
                    .filter(|_| write.refresh)
                    .map_or_else(|| write.value.clone(), |node| node.value.clone().unwrap_or_default());
                self.make(Action::Set, path, before, value, write, batch)
            }
            Condition::Create => self.create(path, write, batch),
            Condition::CreateInOrder => {
                let number = self.space.index + 1;
                // With the generated name, the path may exceed its limits.
                let path = NodePath::parse(path.child(&format!("{number:020}")).as_str())
                    .map_err(|error| (error.code, error.cause))?;
                self.create(&path, write, batch)
            }
            Condition::Update => self.change(Action::Update, path, None, write, batch),
            Condition::CompareAndSwap(compare) => {
                self.change(Action::CompareAndSwap, path, Some(compare), write, batch)
            }
        }
    }

    fn create(&mut self, path: &NodePath, write: &Write, batch: &mut WriteBatch) -> Done {
        let before = self.space.find(path).ok();
        if before.is_some() && !path.is_root() {
            return Err((ErrorCode::KeyExists, path.as_str().into()));
        }
        self.make(Action::Create, path, before, write.value.clone(), write, batch)
    }

    /// Creates a node, or replaces a file, and creates all missing directories above it.
    fn make(
        &mut self,
        action: Action,
        path: &NodePath,
        before: Option<Node>,
        value: Bytes,
        write: &Write,
        batch: &mut WriteBatch,
    ) -> Done {
        if path.is_root() {
            return Err((ErrorCode::RootReadOnly, "/".into()));
        }
        if before.as_ref().is_some_and(Node::is_directory) {
            return Err((ErrorCode::NotAFile, path.as_str().into()));
        }
        let index = self.space.index + 1;
        // If the node exists, so do the directories above it.
        if before.is_none() {
            self.make_parents(path, index, batch)?;
        }
        let node = Node {
            value: (!write.is_directory).then_some(value),
            created: index,
            modified: index,
            expires: self.expiry_of(write),
        };
        let image = NodeImage::of(path, &node);
        self.put(path.key(), node, batch);
        let previous = before.map(|node| NodeImage::of(path, &node));
        let is_refresh = write.refresh && action == Action::Set;
        Ok(self.record(action, image, previous, is_refresh, batch))
    }

    fn make_parents(&mut self, path: &NodePath, index: u64, batch: &mut WriteBatch) -> Result<(), Rejected> {
        let mut missing = Vec::new();
        for parent in path.parents() {
            let key = parent.key();
            match self.space.nodes.get(&key[..]) {
                Some(node) if node.is_directory() => {}
                Some(_) => return Err((ErrorCode::NotADirectory, parent.as_str().into())),
                None => missing.push(key),
            }
        }
        for key in missing {
            self.put(key, Node { value: None, created: index, modified: index, expires: None }, batch);
        }
        Ok(())
    }

    /// Changes an existing node.
    fn change(
        &mut self,
        action: Action,
        path: &NodePath,
        compare: Option<&Compare>,
        write: &Write,
        batch: &mut WriteBatch,
    ) -> Done {
        if path.is_root() {
            return Err((ErrorCode::RootReadOnly, "/".into()));
        }
        let before = self.space.find(path)?;
        let new_value = !write.value.is_empty() && !write.refresh;
        if before.is_directory() && (compare.is_some() || new_value) {
            return Err((ErrorCode::NotAFile, path.as_str().into()));
        }
        if let Some(compare) = compare {
            check(compare, &before)?;
        }
        let index = self.space.index + 1;
        let value = if write.refresh {
            before.value.clone()
        } else {
            before.value.as_ref().map(|_| write.value.clone())
        };
        let shown = Node { value, created: before.created, modified: index, expires: self.expiry_of(write) };
        // As in etcd, a directory itself keeps its index, because only its expiry changes.
        let modified = if before.is_directory() { before.modified } else { index };
        self.put(path.key(), Node { modified, ..shown.clone() }, batch);
        let previous = Some(NodeImage::of(path, &before));
        Ok(self.record(action, NodeImage::of(path, &shown), previous, write.refresh, batch))
    }

    pub(super) fn delete(&mut self, path: &NodePath, delete: &Delete, batch: &mut WriteBatch) -> Done {
        if path.is_root() && delete.compare.is_none() {
            return Err((ErrorCode::RootReadOnly, "/".into()));
        }
        let before = self.space.find(path)?;
        let action = match &delete.compare {
            Some(_) if before.is_directory() => return Err((ErrorCode::NotAFile, path.as_str().into())),
            Some(compare) => {
                check(compare, &before)?;
                Action::CompareAndDelete
            }
            None => Action::Delete,
        };
        if before.is_directory() && !delete.recursive {
            if !delete.directory {
                return Err((ErrorCode::NotAFile, path.as_str().into()));
            }
            if self.space.measure(path).count > 1 {
                return Err((ErrorCode::DirectoryNotEmpty, path.as_str().into()));
            }
        }
        Ok(self.delete_all(action, path, &before, batch))
    }

    fn expire(&mut self, batch: &mut WriteBatch) -> Option<Arc<Event>> {
        let mut last = None;
        for _ in 0..EXPIRED_MAX {
            let Some((at, key)) = self.expiries.first().filter(|(at, _)| *at <= self.space.time) else {
                break;
            };
            let path = NodePath::from_key(key).expect("keys are valid paths");
            let node = self.space.nodes.get(&key[..]).cloned();
            let node = node.unwrap_or_else(|| panic!("{path} expires at {} but does not exist", at.0));
            last = Some(self.delete_all(Action::Expire, &path, &node, batch));
        }
        last
    }

    /// Deletes a node and everything below it.
    fn delete_all(
        &mut self,
        action: Action,
        path: &NodePath,
        node: &Node,
        batch: &mut WriteBatch,
    ) -> Arc<Event> {
        let key = path.key();
        let (from, end) = keys_below(&key);
        let below: Vec<Bytes> =
            self.space.nodes.range(Some(&from[..]), Some(&end[..])).map(|(key, _)| key.clone()).collect();
        for key in below.iter().chain([&key]) {
            self.remove_node(key, batch);
        }
        let index = self.space.index + 1;
        let gone = NodeImage { value: None, modified: index, expires: None, ..NodeImage::of(path, node) };
        self.record(action, gone, Some(NodeImage::of(path, node)), false, batch)
    }

    fn remove_node(&mut self, key: &Bytes, batch: &mut WriteBatch) {
        if let Some(node) = self.space.nodes.remove(&key[..]) {
            self.forget_expiry(key, &node);
        }
        rows::delete_node(key, batch);
    }

    fn put(&mut self, key: Bytes, node: Node, batch: &mut WriteBatch) {
        rows::put_node(&key, &node, batch);
        if let Some(expires) = node.expires {
            self.expiries.insert((expires, key.clone()));
        }
        let expires = node.expires;
        if let Some(before) = self.space.nodes.insert(key.clone(), node)
            && before.expires != expires
        {
            self.forget_expiry(&key, &before);
        }
    }

    fn forget_expiry(&mut self, key: &Bytes, node: &Node) {
        if let Some(expires) = node.expires {
            self.expiries.remove(&(expires, key.clone()));
        }
    }

    fn expiry_of(&self, write: &Write) -> Option<WallMs> {
        let end = |ttl_s: u64| {
            WallMs(self.space.time.0.saturating_add(ttl_s.saturating_mul(1_000))).min(EXPIRES_MAX)
        };
        write.ttl_s.map(end)
    }

    /// Increments the index and adds the event to the history.
    fn record(
        &mut self,
        action: Action,
        node: NodeImage,
        previous: Option<NodeImage>,
        is_refresh: bool,
        batch: &mut WriteBatch,
    ) -> Arc<Event> {
        let index = self.space.index + 1;
        let event = Arc::new(Event { action, index, at: self.space.time, node, previous, is_refresh });
        rows::put_event(&event, batch);
        self.space.index = index;
        self.space.history.insert(index, Arc::clone(&event));
        while let Some(oldest) = self.space.history.first().map(|(oldest, _)| *oldest)
            && oldest < index
            && (oldest + knob!(HISTORY_EVENTS, 8) <= index || self.space.history.sum().bytes > HISTORY_BYTES)
        {
            self.space.history.remove(&oldest);
            rows::delete_event(oldest, batch);
        }
        event
    }

    fn check_invariants(&self) {
        let kept = self.space.history.sum().count;
        assert!(kept <= HISTORY_EVENTS, "{kept} events are kept");
        let newest = self.space.history.last().map_or(0, |(index, _)| *index);
        assert!(
            newest == 0 || newest == self.space.index,
            "the newest event is {newest}, the index {}",
            self.space.index
        );
    }

    /// Panics if the state contradicts itself. Visits everything, so it is for tests and the simulator.
    pub fn check(&self) {
        self.check_invariants();
        self.space.nodes.check_invariants();
        let mut expiries = BTreeSet::new();
        for (key, node) in self.space.nodes.range::<[u8]>(None, None) {
            let path = NodePath::from_key(key).expect("keys are valid paths");
            expiries.extend(node.expires.map(|expires| (expires, key.clone())));
            for parent in path.parents() {
                let parent = self.space.nodes.get(&parent.key()[..]);
                assert!(parent.is_some_and(Node::is_directory), "{path} has no parent directory");
            }
        }
        assert!(expiries == self.expiries, "the expiries do not match the nodes");
    }
}

/// Compares a file with its expected state.
fn check(compare: &Compare, node: &Node) -> Result<(), Rejected> {
    let stored = node.value.clone().unwrap_or_default();
    let by_value = compare.value.as_ref().filter(|value| **value != stored);
    let by_index = compare.modified.filter(|modified| *modified != node.modified);
    let text = String::from_utf8_lossy;
    let values = by_value.map(|value| format!("[{} != {}]", text(value), text(&stored)));
    let indexes = by_index.map(|modified| format!("[{modified} != {}]", node.modified));
    let causes: Vec<String> = values.into_iter().chain(indexes).collect();
    if causes.is_empty() { Ok(()) } else { Err((ErrorCode::CompareFailed, causes.join(" "))) }
}
