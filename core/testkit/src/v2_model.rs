//! A simple, slow model of the v2 tree, with nested directories. Tests and the simulator compare the real
//! tree with it.

use alloc::{
    boxed::Box,
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec::Vec,
};
use bytes::Bytes;
use quorate_core::types::WallMs;
use quorate_core::v2::{
    Action, Change, Compare, Condition, Delete, ErrorCode, Event, Listing, NodeImage, NodePath, Request,
    Write,
};

#[derive(Clone, Debug)]
struct Tree {
    created: u64,
    modified: u64,
    expires: Option<WallMs>,
    kind: Kind,
}

#[derive(Clone, Debug)]
enum Kind {
    File(Bytes),
    Directory(BTreeMap<String, Box<Tree>>),
}

/// One state of the model.
#[derive(Debug)]
pub struct Model {
    root: Tree,
    pub(super) index: u64,
    pub(super) now: u64,
    /// Events since [`Self::take_events`] was last called.
    events: Vec<Event>,
}

/// A rejected request: the error code and its cause.
type Rejected = (ErrorCode, String);
type Done = Result<Event, Rejected>;

impl Tree {
    fn directory(index: u64) -> Self {
        Self { created: index, modified: index, expires: None, kind: Kind::Directory(BTreeMap::new()) }
    }

    fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    fn image(&self, at: &str) -> NodeImage {
        let value = match &self.kind {
            Kind::File(value) => Some(value.clone()),
            Kind::Directory(_) => None,
        };
        NodeImage {
            path: NodePath::parse(at).unwrap(),
            is_directory: value.is_none(),
            value,
            created: self.created,
            modified: self.modified,
            expires: self.expires,
        }
    }

    fn list(&self, at: &str, recursive: bool, is_asked: bool) -> Listing {
        let children = match &self.kind {
            Kind::Directory(children) if recursive || is_asked => {
                let shown = children.iter().filter(|(name, _)| !name.starts_with('_'));
                Some(
                    shown
                        .map(|(name, child)| child.list(&format!("{at}/{name}"), recursive, false))
                        .collect(),
                )
            }
            _ => None,
        };
        Listing { node: self.image(at), children }
    }

    fn ends(&self, at: &str, into: &mut Vec<(u64, String)>) {
        into.extend(self.expires.map(|expires| (expires.0, at.to_string())));
        if let Kind::Directory(children) = &self.kind {
            children.iter().for_each(|(name, child)| child.ends(&format!("{at}/{name}"), into));
        }
    }

    fn matches(&self, compare: &Compare) -> Result<(), Rejected> {
        let Kind::File(value) = &self.kind else { unreachable!("only files can be compared") };
        let mut causes = Vec::new();
        if let Some(expected) = &compare.value
            && expected != value
        {
            causes.push(format!(
                "[{} != {}]",
                String::from_utf8_lossy(expected),
                String::from_utf8_lossy(value)
            ));
        }
        if let Some(expected) = compare.modified
            && expected != self.modified
        {
            causes.push(format!("[{expected} != {}]", self.modified));
        }
        if causes.is_empty() { Ok(()) } else { Err((ErrorCode::CompareFailed, causes.join(" "))) }
    }
}

fn names(at: &str) -> Vec<&str> {
    at.split('/').filter(|name| !name.is_empty()).collect()
}

impl Model {
    /// An empty tree. The next change gets the index after `index`.
    #[must_use]
    pub fn new(index: u64) -> Self {
        Self { root: Tree::directory(0), index, now: 0, events: Vec::new() }
    }

    /// The index of the last change.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.index
    }

    /// Leaves out indexes, as a recovery does.
    pub const fn skip(&mut self, indexes: u64) {
        self.index += indexes;
    }

    /// Returns the events since the last call.
    pub fn take_events(&mut self) -> Vec<Event> {
        core::mem::take(&mut self.events)
    }

    /// Like [`quorate_core::machine::View::v2_get`].
    ///
    /// # Errors
    /// The same errors, without the index.
    pub fn get(&self, path: &NodePath, recursive: bool) -> Result<Listing, Rejected> {
        let mut tree = &self.root;
        let mut here = String::new();
        for name in names(path.as_str()) {
            let Kind::Directory(children) = &tree.kind else { return Err((ErrorCode::NotADirectory, here)) };
            here = format!("{here}/{name}");
            tree = children.get(name).ok_or_else(|| (ErrorCode::KeyNotFound, here.clone()))?;
        }
        Ok(tree.list(&here, recursive, true))
    }

    /// The node at a path, or the component that is missing or not a directory.
    fn find(&mut self, at: &str) -> Result<&mut Tree, Rejected> {
        let mut tree = &mut self.root;
        let mut here = String::new();
        for name in names(at) {
            let Kind::Directory(children) = &mut tree.kind else {
                return Err((ErrorCode::NotADirectory, here));
            };
            here = format!("{here}/{name}");
            tree = children.get_mut(name).ok_or_else(|| (ErrorCode::KeyNotFound, here.clone()))?;
        }
        Ok(tree)
    }

    fn remove(&mut self, at: &str) {
        let (above, name) = at.rsplit_once('/').unwrap();
        let Kind::Directory(children) = &mut self.find(above).unwrap().kind else {
            unreachable!("a parent is a directory")
        };
        children.remove(name);
    }

    fn insert(&mut self, at: &str, node: Tree) -> Result<(), Rejected> {
        let index = node.created;
        let names = names(at);
        let (last, above) = names.split_last().unwrap();
        let mut tree = &mut self.root;
        let mut here = String::new();
        for name in above {
            let Kind::Directory(children) = &mut tree.kind else {
                return Err((ErrorCode::NotADirectory, here));
            };
            here = format!("{here}/{name}");
            tree = children.entry((*name).to_string()).or_insert_with(|| Box::new(Tree::directory(index)));
        }
        let Kind::Directory(children) = &mut tree.kind else { return Err((ErrorCode::NotADirectory, here)) };
        children.insert((*last).to_string(), Box::new(node));
        Ok(())
    }

    fn event(
        &mut self,
        action: Action,
        node: NodeImage,
        previous: Option<NodeImage>,
        is_refresh: bool,
    ) -> Event {
        self.index += 1;
        let event = Event { action, index: self.index, at: WallMs(self.now), node, previous, is_refresh };
        self.events.push(event.clone());
        event
    }

    /// Applies a request at a time in milliseconds. An expiry without expired nodes returns no event.
    ///
    /// # Errors
    /// The code and the cause that the client receives.
    pub fn apply(&mut self, now: u64, request: &Request) -> Result<Option<Event>, Rejected> {
        self.now = self.now.max(now);
        let at = request.path.as_str();
        match &request.change {
            Change::Write(write) => self.write(at, write).map(Some),
            Change::Delete(delete) => self.delete(at, delete).map(Some),
            Change::Expire => Ok(self.expire()),
        }
    }

    fn write(&mut self, at: &str, write: &Write) -> Done {
        let expires = write.ttl_s.map(|ttl_s| WallMs(self.now + 1_000 * ttl_s));
        let index = self.index + 1;
        let root = || Err((ErrorCode::RootReadOnly, "/".to_string()));
        let found = self.find(at).cloned();
        match &write.condition {
            Condition::Set | Condition::Create | Condition::CreateInOrder => {
                let in_order = write.condition == Condition::CreateInOrder;
                let sets = write.condition == Condition::Set;
                let at = if in_order { format!("{at}/{index:020}") } else { at.to_string() };
                let found = if in_order { self.find(&at).cloned() } else { found };
                let before = match found {
                    Ok(before) => Some(before),
                    Err(error @ (ErrorCode::NotADirectory, _)) if sets => return Err(error),
                    Err(error) if sets && write.refresh => return Err(error),
                    Err(_) => None,
                };
                if at.is_empty() {
                    return root();
                }
                match &before {
                    Some(_) if !sets => return Err((ErrorCode::KeyExists, at)),
                    Some(before) if before.is_directory() => return Err((ErrorCode::NotAFile, at)),
                    _ => {}
                }
                let value = match before.as_ref().map(|before| &before.kind) {
                    Some(Kind::File(value)) if write.refresh => value.clone(),
                    _ => write.value.clone(),
                };
                let kind =
                    if write.is_directory { Kind::Directory(BTreeMap::new()) } else { Kind::File(value) };
                let node = Tree { created: index, modified: index, expires, kind };
                let image = node.image(&at);
                self.insert(&at, node)?;
                let previous = before.map(|before| before.image(&at));
                Ok(self.event(
                    if sets { Action::Set } else { Action::Create },
                    image,
                    previous,
                    sets && write.refresh,
                ))
            }
            Condition::Update => self.change(Action::Update, at, None, write, expires),
            Condition::CompareAndSwap(compare) => {
                self.change(Action::CompareAndSwap, at, Some(compare), write, expires)
            }
        }
    }

    fn change(
        &mut self,
        action: Action,
        at: &str,
        compare: Option<&Compare>,
        write: &Write,
        expires: Option<WallMs>,
    ) -> Done {
        if at.is_empty() {
            return Err((ErrorCode::RootReadOnly, "/".to_string()));
        }
        let index = self.index + 1;
        let node = self.find(at)?;
        let previous = node.image(at);
        if node.is_directory() && (compare.is_some() || !write.value.is_empty()) {
            return Err((ErrorCode::NotAFile, at.to_string()));
        }
        if let Some(compare) = compare {
            node.matches(compare)?;
        }
        node.expires = expires;
        if let Kind::File(value) = &mut node.kind {
            if !write.refresh {
                *value = write.value.clone();
            }
            node.modified = index;
        }
        let shown = NodeImage { modified: index, ..node.image(at) };
        Ok(self.event(action, shown, Some(previous), write.refresh))
    }

    fn delete(&mut self, at: &str, delete: &Delete) -> Done {
        if at.is_empty() && delete.compare.is_none() {
            return Err((ErrorCode::RootReadOnly, "/".to_string()));
        }
        let node = self.find(at)?;
        let rejected = |code| Err((code, at.to_string()));
        let action = match (&delete.compare, &node.kind) {
            (Some(_), Kind::Directory(_)) => return rejected(ErrorCode::NotAFile),
            (Some(compare), Kind::File(_)) => {
                node.matches(compare)?;
                Action::CompareAndDelete
            }
            (None, Kind::Directory(_)) if !delete.directory && !delete.recursive => {
                return rejected(ErrorCode::NotAFile);
            }
            (None, Kind::Directory(children)) if !children.is_empty() && !delete.recursive => {
                return rejected(ErrorCode::DirectoryNotEmpty);
            }
            (None, _) => Action::Delete,
        };
        Ok(self.delete_all(action, at))
    }

    fn delete_all(&mut self, action: Action, at: &str) -> Event {
        let previous = self.find(at).unwrap().image(at);
        self.remove(at);
        let node = NodeImage { value: None, modified: self.index + 1, expires: None, ..previous.clone() };
        self.event(action, node, Some(previous), false)
    }

    fn expire(&mut self) -> Option<Event> {
        let mut last = None;
        loop {
            let mut ends = Vec::new();
            self.root.ends("", &mut ends);
            // Nodes that expire at the same time are deleted in the order of a walk through the tree.
            ends.sort_by_key(|(at, path)| (*at, path.replace('/', "\0")));
            let Some((_, path)) = ends.into_iter().find(|(at, _)| *at <= self.now) else { return last };
            last = Some(self.delete_all(Action::Expire, &path));
        }
    }
}
