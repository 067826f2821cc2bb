//! Finds the subjects that the sentence of a violation mentions, so that a check need not list them again.

use crate::engine::subject::Subject;
use quorate_core::types::{LeaseId, LogIndex, MemberId, Revision, Term};
use std::collections::BTreeSet;

/// A sentence with more members lists a configuration, and does not accuse them.
const MEMBERS_MAX: usize = 2;

/// The members, entries, terms, revisions, leases and keys in the first line.
pub(super) fn of(text: &str) -> BTreeSet<Subject> {
    let line = text.lines().next().unwrap_or_default();
    let words: Vec<&str> =
        line.split(' ').map(|word| word.trim_matches([',', ';', ':', '(', ')', '[', ']', '.'])).collect();
    let member = |word: &&str| Some(MemberId(u64::from_str_radix(word.strip_prefix('n')?, 16).ok()?).into());
    let mut subjects: BTreeSet<Subject> = words.iter().filter_map(member).collect();
    if subjects.len() > MEMBERS_MAX {
        subjects.clear();
    }
    subjects.extend(words.windows(2).filter_map(|pair| numbered(pair[0], pair[1])));
    subjects.extend(line.split("key \"").skip(1).filter_map(unquoted).map(Subject::from));
    subjects
}

/// The bytes before the closing quotation mark, without the escapes of [`crate::recording::words::quoted`].
fn unquoted(text: &str) -> Option<Vec<u8>> {
    let (mut bytes, mut key) = (text.bytes(), Vec::new());
    loop {
        key.push(match bytes.next()? {
            b'"' => return Some(key),
            b'\\' => match bytes.next()? {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'x' => u8::from_str_radix(str::from_utf8(&[bytes.next()?, bytes.next()?]).ok()?, 16).ok()?,
                other => other,
            },
            other => other,
        });
    }
}

fn numbered(noun: &str, number: &str) -> Option<Subject> {
    Some(match noun {
        "entry" | "index" | "through" => LogIndex(number.parse().ok()?).into(),
        "term" => Term(number.parse().ok()?).into(),
        "revision" => Revision(number.parse().ok()?).into(),
        "lease" => LeaseId(i64::from_str_radix(number, 16).ok()?).into(),
        _ => return None,
    })
}
