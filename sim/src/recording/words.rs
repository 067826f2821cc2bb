//! Values in words for people.

use super::Lane;
use crate::engine::clock::Nanos;
use quorate_core::command::{Checkpointed, Command};
use quorate_core::consensus::Configuration;
use quorate_core::kv::auth::{AuthChange, Permission};
use quorate_core::types::{LogId, MemberId};
use std::fmt::Display;

pub fn seconds(at: Nanos) -> String {
    format!("{:.4} s", at as f64 / 1e9)
}

/// `entry 7`, or `entries 7 to 9`.
pub fn entries(first: u64, last: u64) -> String {
    if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") }
}

/// `n1 n2 n3`, or `none`.
pub fn names(members: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<String> = members.into_iter().map(|member| Lane::Member(member).to_string()).collect();
    if names.is_empty() { "none".into() } else { names.join(" ") }
}

/// `[a, b]`.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", "))
}

/// The number by which the simulator knows a member.
pub const fn index(member: MemberId) -> usize {
    member.0.saturating_sub(1) as usize
}

pub fn position(id: LogId) -> String {
    format!("index {} of term {}", id.index, id.term)
}

pub fn configuration(configuration: &Configuration) -> String {
    let Configuration { voters, outgoing, learners, .. } = configuration;
    let groups = [("voters", voters), ("jointly with", outgoing), ("learners", learners)];
    let filled = groups.into_iter().filter(|(noun, ids)| *noun == "voters" || !ids.is_empty());
    let texts = filled.map(|(noun, ids)| format!("{noun} {}", names(ids.iter().copied().map(index))));
    texts.collect::<Vec<_>>().join(", ")
}

pub fn permission(Permission { kind, range }: &Permission) -> String {
    let end = match &range.end[..] {
        [] => String::new(),
        [0] => "..".into(),
        end => format!("..'{}'", end.escape_ascii()),
    };
    format!("{kind:?} '{}'{end}", range.key.escape_ascii())
}

/// A command that is no operation of a client.
pub fn command(command: &Command) -> String {
    match command {
        Command::LeaseExpire(expire) => {
            format!("lease {} expires, decided in term {}", expire.lease, expire.term)
        }
        Command::LeaseCheckpoint(checkpoint) => {
            let left = |of: &Checkpointed| match of.remaining_s {
                Some(left_s) => format!("lease {} has {left_s} s left", of.lease),
                None => format!("lease {} is renewed", of.lease),
            };
            format!("checkpoint {}", list(checkpoint.leases.iter().map(left)))
        }
        Command::Auth(AuthChange::GrantPermission { role, permission: granted }) => {
            format!("grant {} to role {role:?}", permission(granted))
        }
        Command::Auth(change) => format!("{change:?}"),
        Command::Publish(attributes) => format!("n{} publishes its name", attributes.member),
        Command::Compact(compact) => format!("auto-compaction at revision {}", compact.revision),
        other => format!("{other:?}"),
    }
}

pub fn shorten(text: &str, letters_max: usize) -> String {
    text.char_indices().nth(letters_max).map_or_else(|| text.into(), |(end, _)| format!("{}…", &text[..end]))
}
