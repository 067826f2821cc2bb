//! Requests and responses of the v2 API in words for people.

use super::words::{VALUE_LETTERS_MAX, list, quoted, shorten, variant};
use quorate_core::v2::{Caller, Change, Event, Guarded, GuardedChange, Listing, NodeImage, Request};

pub fn request(Request { path, change }: &Request) -> String {
    let path = quoted(path.or_slash());
    match change {
        Change::Write(write) => {
            let condition = variant(&write.condition);
            let verb = condition.split(':').next().unwrap_or_default();
            let value = if write.is_directory { " as a directory".into() } else { value(&write.value) };
            let ttl = write.ttl_s.map_or_else(String::new, |ttl_s| format!(" for {ttl_s} s"));
            format!("v2 {verb} {path}{value}{ttl}{}", if write.refresh { ", as a refresh" } else { "" })
        }
        Change::Delete(delete) => {
            let verb = if delete.compare.is_some() { "compare and delete" } else { "delete" };
            format!("v2 {verb} {path}{}", if delete.recursive { " recursively" } else { "" })
        }
        Change::Expire => "v2 nodes expire".into(),
    }
}

pub fn guarded(Guarded { caller, change }: &Guarded) -> String {
    let change = match change {
        GuardedChange::Key { request: key, .. } => request(key),
        GuardedChange::Auth(change) => format!("v2 authentication ({})", variant(change)),
    };
    match caller {
        Caller::Guest => format!("{change}, as a guest"),
        Caller::User { name, .. } => format!("{change}, as user {}", quoted(name)),
    }
}

pub fn event(event: &Event) -> String {
    let verb = if event.is_refresh { "refresh".into() } else { variant(event.action) };
    let previous = event.previous.as_ref().map_or_else(String::new, |of| format!(", before {}", node(of)));
    format!("{verb} of {} at index {} and {} ms{previous}", node(&event.node), event.index, event.at.0)
}

pub fn listing(of: &Listing) -> String {
    let children =
        of.children.as_ref().map(|children| format!(" with {}", list(children.iter().map(listing))));
    node(&of.node) + &children.unwrap_or_default()
}

fn node(node: &NodeImage) -> String {
    let NodeImage { path, created, modified, .. } = node;
    let kind = if node.is_directory { "directory " } else { "" };
    let value = node.value.as_ref().map_or_else(String::new, |bytes| value(bytes));
    let expiry = node.expires.map_or_else(String::new, |at| format!(", expires at {} ms", at.0));
    format!("{kind}{}{value} (created {created}, modified {modified}{expiry})", quoted(path.or_slash()))
}

fn value(bytes: &[u8]) -> String {
    format!("={}", shorten(&quoted(bytes), VALUE_LETTERS_MAX))
}
