//! Values in words for people.

use super::{Lane, v2_words};
use crate::engine::clock::Nanos;
use quorate_core::cluster::lineage::LineageStep;
use quorate_core::command::{Checkpointed, Command};
use quorate_core::consensus::Configuration;
use quorate_core::kv::auth::{AuthChange, Permission};
use quorate_core::kv::mvcc::EncodedKeyValue;
use quorate_core::kv::quota::{Quota, QuotaChange};
use quorate_core::types::{KeyRange, LogId, MemberId};
use std::fmt::{Debug, Display};
use std::time::Duration;

pub const VALUE_LETTERS_MAX: usize = 24;

pub fn seconds(at: Nanos) -> String {
    format!("{:.4} s", at as f64 / 1e9)
}

pub fn duration(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1e3)
}

/// A key, a value or a name in quotation marks.
pub fn quoted(bytes: impl AsRef<[u8]>) -> String {
    format!("\"{}\"", bytes.as_ref().escape_ascii())
}

/// `key "k07"`. A report follows a key that a violation mentions in this form.
pub fn key(bytes: impl AsRef<[u8]>) -> String {
    format!("key {}", quoted(bytes))
}

pub fn or_none(value: Option<impl Display>) -> String {
    value.map_or_else(|| "none".into(), |value| value.to_string())
}

/// The name of a variant and of those in it, without fields: `Reject(LogTooShort)` is `reject: log too short`.
pub fn variant(value: impl Debug) -> String {
    let mut words = String::new();
    for letter in format!("{value:?}").chars() {
        match letter {
            '(' => words += ": ",
            'A'..='Z' if words.ends_with(char::is_alphanumeric) => words.extend([' ', letter]),
            _ if letter.is_alphanumeric() => words.push(letter),
            _ => break,
        }
    }
    words.trim_end_matches([':', ' ']).to_lowercase()
}

/// `success`, or `the error "no leader"`.
pub fn result<T>(result: &Result<T, impl Debug>) -> String {
    result.as_ref().map_or_else(|error| format!("the error \"{}\"", variant(error)), |_| "success".into())
}

/// `n2`, or `nobody`.
pub fn name(member: Option<MemberId>) -> String {
    member.map_or_else(|| "nobody".into(), |member| format!("n{member}"))
}

pub fn key_value(kv: &EncodedKeyValue) -> String {
    format!(
        "{}={} (created {}, modified {}, version {}, lease {})",
        quoted(kv.key()),
        shorten(&quoted(kv.value()), VALUE_LETTERS_MAX),
        kv.create_revision(),
        kv.mod_revision(),
        kv.version(),
        kv.lease()
    )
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
    format!("{} {}", variant(kind), keys(range))
}

fn keys(range: &KeyRange) -> String {
    let end = match &range.end[..] {
        [] => String::new(),
        [0] => "..".into(),
        end => format!("..{}", quoted(end)),
    };
    quoted(&range.key) + &end
}

fn quota(Quota { prefix, bytes, keys, written }: &Quota) -> String {
    let limits = [
        keys.map(|keys| format!("{keys} keys")),
        bytes.map(|bytes| format!("{bytes} bytes")),
        written.map(|rate| format!("{} written bytes in {} s", rate.bytes, rate.period_s)),
    ];
    format!("the quota of {} to {}", quoted(prefix), list(limits.into_iter().flatten()))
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
            format!("grant {} to role {}", permission(granted), quoted(role))
        }
        Command::Auth(AuthChange::RevokePermission { role, range }) => {
            format!("revoke {} of role {}", keys(range), quoted(role))
        }
        // Its `Debug` is a sentence, without the hashes of passwords.
        Command::Auth(change) => format!("{change:?}"),
        Command::Publish(attributes) => format!("n{} publishes its name", attributes.member),
        Command::Compact(compact) => format!("auto-compaction at revision {}", compact.revision),
        Command::Put(put) => format!("put {}", quoted(&put.key)),
        Command::DeleteRange(delete) => format!("delete {}", keys(&delete.range)),
        Command::LeaseGrant(grant) => format!("grant lease {} for {} s", grant.lease, grant.ttl_s),
        Command::LeaseRevoke(revoke) => format!("revoke lease {}", revoke.lease),
        Command::Alarm(change) => {
            let verb = if change.active { "raise" } else { "clear" };
            format!("{verb} the alarm \"{}\" of n{}", variant(change.alarm.kind), change.alarm.member)
        }
        Command::V2(request) => v2_words::request(request),
        Command::V2Guarded(guarded) => v2_words::guarded(guarded),
        Command::ConfirmLog(log) => {
            format!("n{} confirms its log through {}", log.member, position(log.last))
        }
        Command::Superseded(_) => "raise the alarm for newer data".into(),
        Command::AnnounceLevel(level) => format!("n{} supports feature level {}", level.member, level.newest),
        Command::FinalizeUpgrade(level) => format!("finalize the upgrade to feature level {level}"),
        Command::Quota(QuotaChange::Set(limits)) => format!("set {}", quota(limits)),
        Command::Quota(QuotaChange::Tick) => "begin and end the periods of quotas".into(),
        Command::BumpRevision(bump) => format!("raise the revision by {}", bump.revisions),
        Command::Import(_) => "a step of an import".into(),
        Command::Lineage(LineageStep::Draw(..)) => "begin a new lineage".into(),
        Command::Lineage(LineageStep::DrawAt(.., revision)) => {
            format!("begin a new lineage at revision {revision}")
        }
        Command::Lineage(LineageStep::Recover(..)) => "begin a new lineage after a recovery".into(),
        Command::Txn(_) => "a transaction".into(),
    }
}

pub fn shorten(text: &str, letters_max: usize) -> String {
    text.char_indices().nth(letters_max).map_or_else(|| text.into(), |(end, _)| format!("{}…", &text[..end]))
}
