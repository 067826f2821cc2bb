//! The contents of a member's state as named items, so that two states can be compared.

use super::words;
use crate::engine::text::{Text, about};
use quorate_core::command::Range;
use quorate_core::machine::View;
use quorate_core::types::KeyRange;
use quorate_core::v2::{Listing, NodePath, WatchPoint};
use quorate_testkit::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};

/// A difference lists at most this many items.
pub const ITEMS_SHOWN_MAX: usize = 5;

/// The description of each item by its name, such as `key "k03"`.
pub type Contents = BTreeMap<Text, String>;

/// Reads only memory. A read of the state store could use up a read error that a fault has planned.
pub fn of(view: &View<MemoryStore>) -> Contents {
    let auth = view.auth();
    let mut items = Contents::from([
        ("the revision".into(), view.revision().to_string()),
        ("the compact revision".into(), view.compact_revision().to_string()),
        ("the membership".into(), words::configuration(view.configuration())),
        ("authentication".into(), if auth.is_enabled() { "enabled" } else { "disabled" }.into()),
        ("the v2 index".into(), view.v2_index().to_string()),
        ("the digest of all changes".into(), format!("{:08x}", view.digest() as u32)),
    ]);
    let all = KeyRange { key: b"\0"[..].into(), end: b"\0"[..].into() };
    let keys = view.range(&Range { range: all, keys_only: true, ..Range::default() });
    for kv in keys.iter().flat_map(|reply| &reply.kvs).filter_map(|kv| kv.decode()) {
        let text =
            format!("created {}, modified {}, version {}", kv.create_revision, kv.mod_revision, kv.version);
        items.insert(Text::from(words::key(&kv.key)).with(kv.key.to_vec()), text);
    }
    for (id, lease) in view.leases() {
        let keys = words::list(view.lease_keys(id).map(words::quoted));
        let left = lease.remaining_s.map_or_else(String::new, |left| format!(", {left} s left"));
        items.insert(about!([id], "lease {id}"), format!("{} s{left}, keys {keys}", lease.ttl_s));
    }
    for (name, user) in auth.users() {
        let roles = words::list(user.roles.iter().map(words::quoted));
        items.insert(about!([name], "user \"{name}\""), format!("id {}, roles {roles}", user.id.0));
    }
    for (name, permissions) in auth.roles() {
        items.insert(
            about!([name], "role \"{name}\""),
            words::list(permissions.iter().map(words::permission)),
        );
    }
    if let Ok(root) = view.v2_get(&NodePath::default(), true, u64::MAX) {
        add_v2_nodes(&root, &mut items);
    }
    let oldest = view.v2_next_event(&WatchPoint { path: NodePath::default(), recursive: true }, &mut 1);
    let oldest =
        oldest.map_or_else(|error| error.to_string(), |event| words::or_none(event.map(|of| of.index)));
    items.insert("the oldest v2 event".into(), oldest);
    items
}

fn add_v2_nodes(listing: &Listing, items: &mut Contents) {
    let node = &listing.node;
    let expiry = node.expires.map_or_else(|| "no expiry".into(), |at| format!("expires at {} ms", at.0));
    let text = format!("created {}, modified {}, {expiry}", node.created, node.modified);
    items.insert(
        Text::from(format!("v2 node {}", words::quoted(node.path.or_slash()))).with(node.path.clone()),
        text,
    );
    listing.children.iter().flatten().for_each(|child| add_v2_nodes(child, items));
}

/// The names of the items that differ.
pub fn differing(ours: &Contents, theirs: &Contents) -> BTreeSet<Text> {
    ours.keys().chain(theirs.keys()).filter(|name| ours.get(*name) != theirs.get(*name)).cloned().collect()
}

/// One line for each of the first items, with both of its descriptions.
pub fn compare(names: &BTreeSet<Text>, states: [(&str, &Contents); 2]) -> String {
    let line = |name: &Text| {
        let [ours, theirs] = states.map(|(owner, contents)| {
            format!("{owner}: {}", contents.get(name).map_or("missing", String::as_str))
        });
        format!("\n{name} | {ours} | {theirs}")
    };
    let more = names.len().checked_sub(ITEMS_SHOWN_MAX).filter(|more| *more > 0);
    let more = more.map(|more| format!("\nand {more} more items"));
    names.iter().take(ITEMS_SHOWN_MAX).map(line).chain(more).collect()
}
