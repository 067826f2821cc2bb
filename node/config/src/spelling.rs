//! Finds the flag that an operator meant by a setting or a variable that has a wrong name or is in a wrong place.

use crate::flags;
use std::{cmp::Reverse, sync::LazyLock};

/// Further names that people write, by the end of the flag's name. etcd had `ca-file` until 3.3.
const OTHER_NAMES: [(&str, &[&str]); 6] = [
    ("cert-allowed-cn", &["cert-allowed-cn", "allowed-cn"]),
    ("cert-allowed-hostname", &["cert-allowed-hostname", "allowed-hostname"]),
    ("crl-file", &["crl-file"]),
    ("trusted-ca-file", &["ca-file"]),
    ("encryption-key-file", &["encryption-key", "encryption-keys"]),
    ("audit-log", &["audit-log-file", "audit-log-path"]),
];
/// A name may have two typos from this length on, and otherwise one.
const LONG_NAME: usize = 12;

/// Each name as [`letters`], with its flag.
static NAMES: LazyLock<Vec<(String, &'static str)>> = LazyLock::new(|| {
    let mut names = Vec::new();
    for flag in flags::all().map(|flag| flag.name) {
        let others = OTHER_NAMES.iter().filter(|(end, _)| flag.ends_with(end)).flat_map(|(_, names)| *names);
        let all = [flag].into_iter().chain(flag.strip_prefix("peer-")).chain(others.copied());
        names.extend(all.map(|name| (letters(name), flag)));
    }
    names
});

/// The flags with the most similar name. `blocks` are the blocks around `name` in a file, from the outside in.
///
/// The TLS settings of clients and of peers share their names, so both flags are returned unless the place tells.
pub(super) fn flags_meant_by(blocks: &[String], name: &str) -> Vec<&'static str> {
    let parts = Vec::from_iter(blocks.iter().map(String::as_str).chain(name.split('.')).map(letters));
    let mut found = Vec::new();
    // A block may be the first word of the flag, as in `backup: {to: DIRECTORY}`.
    for first in parts.len().saturating_sub(2)..parts.len() {
        let joined = parts[first..].concat();
        let whole = without(&joined, &["etcd", "quorate", "experimental"]);
        for written in [whole, without(whole, &["peer", "client"])] {
            let typos = if written.len() < LONG_NAME { 1 } else { 2 };
            let similar = NAMES.iter().filter(|(known, _)| known.len().abs_diff(written.len()) <= typos);
            let ranked = similar.map(|(known, flag)| (strsim::osa_distance(written, known), *flag));
            let near = ranked.filter(|(distance, _)| *distance <= typos);
            found.extend(near.map(|(distance, flag)| ((distance, Reverse(written.len())), flag)));
        }
    }
    let best = found.iter().map(|(rank, _)| *rank).min();
    let mut meant =
        Vec::from_iter(found.iter().filter(|(rank, _)| Some(*rank) == best).map(|(_, flag)| *flag));
    let outer = &parts[..parts.len() - 1];
    if parts.iter().any(|part| part.contains("peer")) {
        prefer(&mut meant, is_for_peers);
    } else if outer.is_empty() || outer.iter().any(|block| block.contains("client")) {
        prefer(&mut meant, |flag| !is_for_peers(flag));
    }
    meant
}

pub(super) fn is_for_peers(flag: &str) -> bool {
    flag.starts_with("peer-")
}

/// Keeps only the preferred flags, if there are any.
pub(super) fn prefer(flags: &mut Vec<&str>, is_preferred: impl Fn(&str) -> bool) {
    if flags.iter().any(|flag| is_preferred(flag)) {
        flags.retain(|flag| is_preferred(flag));
    }
}

/// A name without its case and its separators.
fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase()).collect()
}

fn without<'a>(name: &'a str, prefixes: &[&str]) -> &'a str {
    prefixes.iter().fold(name, |name, prefix| name.strip_prefix(prefix).unwrap_or(name))
}
