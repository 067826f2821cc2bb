//! Turns the texts of checks and the `Debug` output of types into text for people.

use super::Lane;
use crate::engine::clock::Nanos;
use quorate_core::command::{Checkpointed, Command};
use quorate_core::consensus::Configuration;
use quorate_core::kv::auth::{AuthChange, Permission};
use quorate_core::types::{LogId, MemberId};
use std::fmt::{Debug, Display};

/// Types whose `Debug` output is clearer without their name.
const WRAPPERS: [&str; 14] = [
    "Some",
    "Ok",
    "LogIndex",
    "Term",
    "Revision",
    "NodePath",
    "WallMs",
    "StateNumber",
    "SegmentId",
    "UserId",
    "Incarnation",
    "ClusterId",
    "Auth",
    "Change",
];

#[must_use]
pub fn seconds(at: Nanos) -> String {
    format!("{:.4} s", at as f64 / 1e9)
}

/// `entry 7`, or `entries 7 to 9`.
#[must_use]
pub fn entries(first: u64, last: u64) -> String {
    if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") }
}

/// `n1 n2 n3`, or `none`.
#[must_use]
pub fn names(members: impl IntoIterator<Item = usize>) -> String {
    let names: Vec<String> = members.into_iter().map(|member| Lane::Member(member).to_string()).collect();
    if names.is_empty() { "none".into() } else { names.join(" ") }
}

/// `[a, b]`.
#[must_use]
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", "))
}

/// The number by which the simulator knows a member.
#[must_use]
pub const fn index(member: MemberId) -> usize {
    member.0.saturating_sub(1) as usize
}

#[must_use]
pub fn position(id: LogId) -> String {
    format!("index {} of term {}", id.index, id.term)
}

#[must_use]
pub fn configuration(configuration: &Configuration) -> String {
    let Configuration { voters, outgoing, learners, .. } = configuration;
    let groups = [("voters", voters), ("jointly with", outgoing), ("learners", learners)];
    let filled = groups.into_iter().filter(|(noun, ids)| *noun == "voters" || !ids.is_empty());
    let texts = filled.map(|(noun, ids)| format!("{noun} {}", names(ids.iter().copied().map(index))));
    texts.collect::<Vec<_>>().join(", ")
}

#[must_use]
pub fn permission(Permission { kind, range }: &Permission) -> String {
    let end = match &range.end[..] {
        [] => String::new(),
        [0] => "..".into(),
        end => format!("..'{}'", end.escape_ascii()),
    };
    format!("{kind:?} '{}'{end}", range.key.escape_ascii())
}

/// A command that is no operation of a client.
#[must_use]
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
        other => debug(other),
    }
}

/// The members that a text names.
pub fn members(text: &str) -> impl Iterator<Item = usize> {
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    words.filter_map(|word| usize::from_str_radix(word.strip_prefix('n')?, 16).ok()?.checked_sub(1))
}

/// The names in double quotes: keys, v2 paths, users and roles.
pub fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2).filter(|name| !name.is_empty())
}

#[must_use]
pub fn shorten(text: &str, letters_max: usize) -> String {
    text.char_indices().nth(letters_max).map_or_else(|| text.into(), |(end, _)| format!("{}…", &text[..end]))
}

/// The `Debug` output of a value, without its noise.
#[must_use]
pub fn debug(value: &impl Debug) -> String {
    tidy(&format!("{value:?}"))
}

/// A text of the simulator, with one name for each member and without the noise of `Debug` output.
///
/// The simulator counts members from 0, and the actors use ids, which begin at 1. A text such as "member 0
/// stops: member 1 was wiped" has both: after a colon, it quotes an actor.
#[must_use]
pub fn plain(text: &str) -> String {
    let (own, quoted) = text.split_at(text.find(": ").unwrap_or(text.len()));
    tidy(&(rename(own, 0) + &rename(quoted, 1)))
}

/// Replaces `member 0`, `leader 0` and `members 0 and 1` by names. `first`: the number of the first member.
fn rename(text: &str, first: usize) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let (digits, rest) = word.split_at(word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len()));
        let member = digits.parse::<usize>().ok().and_then(|number| number.checked_sub(first));
        let is_member = match &words[..] {
            [.., noun] if ["member", "members", "leader"].contains(&noun.as_str()) => true,
            [.., name, and] => and == "and" && members(name).next().is_some(),
            _ => false,
        };
        match member.filter(|_| is_member) {
            Some(member) => {
                words.pop_if(|noun| noun.starts_with("member"));
                words.push(format!("{}{rest}", Lane::Member(member)));
            }
            None => words.push(word.into()),
        }
    }
    words.join(" ")
}

fn tidy(text: &str) -> String {
    let mut text = text.to_owned();
    for name in WRAPPERS {
        text = unwrap(&text, name, str::to_owned);
    }
    let hex = |number: &str| number.parse::<i64>().map_or_else(|_| number.into(), |id| format!("{id:x}"));
    text = unwrap(&text, "MemberId", |id| format!("n{}", hex(id)));
    text = unwrap(&text, "LeaseId", |id| format!("lease {}", hex(id)));
    for unset in [": None", ": false", ": {}", ": lease 0", ": b\"\""] {
        text = drop_fields(&text, unset);
    }
    if let Some((before, urls)) = text.split_once(", peer_urls: {") {
        text = tidy(&format!("{before}{}", urls.split_once('}').map_or("", |(_, after)| after)));
    }
    text.replace(" b\"", " \"").replace("lease: lease", "lease").replace(": true", "")
}

/// Replaces each `name(inner)` by `with(inner)`.
fn unwrap(text: &str, name: &str, with: impl Fn(&str) -> String) -> String {
    let mut text = text.to_owned();
    let pattern = format!("{name}(");
    let starts: Vec<usize> = text.match_indices(&pattern).map(|(start, _)| start).collect();
    for start in starts.into_iter().rev() {
        let inner = start + pattern.len();
        let mut depth = 1;
        let length = text[inner..].find(|letter| {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            depth == 0
        });
        if let Some(length) = length.filter(|_| !text[..start].ends_with(char::is_alphanumeric)) {
            let replacement = with(&text[inner..inner + length]);
            text.replace_range(start..=inner + length, &replacement);
        }
    }
    text
}

/// Removes the fields of structs that have this value.
fn drop_fields(text: &str, value: &str) -> String {
    let mut text = text.to_owned();
    let ends: Vec<usize> = text.match_indices(value).map(|(end, _)| end).collect();
    for end in ends.into_iter().rev() {
        let start =
            text[..end].trim_end_matches(|letter: char| letter.is_alphanumeric() || letter == '_').len();
        let after = end + value.len();
        if text[after..].starts_with(", ") {
            text.replace_range(start..after + 2, "");
        } else if text[after..].starts_with(" }") && text[..start].ends_with(", ") {
            text.replace_range(start - 2..after, "");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_one_name() {
        assert_eq!(plain("members 0 and 2 differ from leader 1"), "n1 and n3 differ from leader n2");
        assert_eq!(plain("member 0 stops: member 1 was wiped"), "n1 stops: n1 was wiped");
        assert_eq!(plain("durable on [MemberId(1), MemberId(10)]"), "durable on [n1, na]");
        assert_eq!(members("n1 → na, not none").collect::<Vec<_>>(), [0, 9]);
    }

    #[test]
    fn debug_output_loses_wrappers_and_unset_fields() {
        let text = r#"Put { a: None, key: b"k", at: Some(Revision(4)), lease: LeaseId(31), b: false }"#;
        assert_eq!(plain(text), r#"Put { key: "k", at: 4, lease 1f }"#);
        assert_eq!(plain("Some(cut off"), "Some(cut off");
    }
}
