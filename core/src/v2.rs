//! The v2 key space: a tree of directories and files. It is separate from the v3 key-values, but uses the
//! same log and state store.
//!
//! Requests behave as in etcd 3.4's v2 store. The whole tree has one index, which every change increments.
//! Each node has the indexes of its creation and of its last change. The last [`HISTORY_EVENTS`] events are
//! kept for watchers.
//!
//! The tree is stored flat, in one ordered map from path keys to nodes (see [`path`]): the nodes below a
//! directory are one interval, in listing order. The map is copy-on-write like the v3 index, so a reader's
//! copy costs nothing.
//!
//! Users, roles and permissions are part of the tree: see [`auth`].
//!
//! All times are cluster time: the leader adds a timestamp to each command, and applying a command never
//! moves the tree's time backwards. Expired nodes are deleted by a command too, so all members delete them at
//! the same index.

mod auth;
mod counts;
mod error;
mod etcd_store;
pub(crate) mod event;
mod growth;
mod node;
pub mod path;
pub(crate) mod request;
mod rows;
mod space;

pub use auth::{
    Access, Auth, AuthChange, AuthError, Caller, Changed, GUEST, Guarded, GuardedChange, Names, Permissions,
    ROOT, RoleChange, User, UserChange, encoded as encoded_auth,
};
pub use counts::Counts;
pub use error::{Error, ErrorCode};
pub use etcd_store::{EtcdStore, NodeChanges};
pub use event::{Action, Event, HISTORY_EVENTS, NodeImage, WatchPoint};
pub(crate) use growth::NodeGrowth;
pub(crate) use node::NODE_BYTES;
pub use node::Node;
pub use path::{DEPTH_MAX, NodePath, PATH_BYTES_MAX};
pub use request::{Change, Compare, Condition, Delete, EXPIRED_MAX, Request, Write};
pub use rows::is_node_row;
pub(crate) use rows::stored as stored_rows;
pub use space::Listing;
pub(crate) use space::{Space, SpaceWriter};

#[cfg(test)]
mod tests;
