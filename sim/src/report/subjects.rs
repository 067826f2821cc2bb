//! The things that a text names: entries, revisions, terms, operations, leases, keys and requests.
//!
//! They are read from the words, so a new check needs no code here if its verdict uses the same nouns.

use super::properties::Focus;
use crate::recording::words;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Subject {
    /// The first and the last.
    Entries(u64, u64),
    Revisions(u64, u64),
    Term(u64),
    Operation(u64),
    Lease(String),
    /// A key, a v2 path, a user or a role.
    Name(String),
    /// The id of a request or a read: member, incarnation and number.
    Request(String),
}

impl Subject {
    pub(super) const fn entry(&self) -> Option<u64> {
        if let Self::Entries(_, last) = self { Some(*last) } else { None }
    }

    pub(super) const fn revision(&self) -> Option<u64> {
        if let Self::Revisions(_, last) = self { Some(*last) } else { None }
    }

    pub(super) const fn operation(&self) -> Option<u64> {
        if let Self::Operation(op) = self { Some(*op) } else { None }
    }

    pub(super) fn is_in(&self, text: &str) -> bool {
        named(text).iter().any(|other| match (self, other) {
            (Self::Entries(first, last), Self::Entries(from, to))
            | (Self::Revisions(first, last), Self::Revisions(from, to)) => first <= to && from <= last,
            _ => self == other,
        })
    }
}

pub(super) fn named(text: &str) -> Vec<Subject> {
    read(text, |_| None)
}

/// A verdict also has numbers without a noun, as in "durable through 7". The focus gives their meaning.
pub(super) fn of_verdict(text: &str, focus: Focus) -> Vec<Subject> {
    read(text, |number| match focus {
        Focus::Log | Focus::Storage | Focus::Request => Some(Subject::Entries(number, number)),
        Focus::Revisions => Some(Subject::Revisions(number, number)),
        Focus::State | Focus::Auth | Focus::Cluster => None,
    })
}

fn read(text: &str, bare: impl Fn(u64) -> Option<Subject>) -> Vec<Subject> {
    let is_punctuation = |letter: char| !letter.is_alphanumeric();
    let words: Vec<&str> = text.split_whitespace().map(|word| word.trim_matches(is_punctuation)).collect();
    let mut subjects = Vec::new();
    for (place, pair) in words.windows(2).enumerate() {
        let (noun, word) = (pair[0], pair[1]);
        // An entry may be written as TERM/INDEX, and a revision as MAIN.SUB.
        let digits = if noun == "revision" { word.split('.').next() } else { word.rsplit('/').next() };
        let number = digits.and_then(|digits| digits.parse::<u64>().ok());
        let last = words.get(place + 3).and_then(|last| last.parse().ok()).or(number).unwrap_or_default();
        subjects.extend(match (noun, number) {
            ("lease", _) if u64::from_str_radix(word, 16).is_ok() => Some(Subject::Lease(word.into())),
            (_, None) => is_request(word).then(|| Subject::Request(word.into())),
            ("entry", Some(index)) => Some(Subject::Entries(index, index)),
            ("entries", Some(first)) => Some(Subject::Entries(first, last)),
            ("revision", Some(revision)) => Some(Subject::Revisions(revision, revision)),
            ("revisions", Some(first)) => Some(Subject::Revisions(first, last)),
            // In "index 7 of term 2", the term only identifies an entry.
            ("term", _) if place >= 3 && words[place - 3] == "index" => None,
            ("term", Some(term)) => Some(Subject::Term(term)),
            ("operation" | "watch" | "read", Some(op)) => Some(Subject::Operation(op)),
            ("at" | "through" | "and" | "but" | "index" | "state" | "from", Some(number)) => bare(number),
            _ => None,
        });
    }
    subjects.extend(words::quoted(text).map(|name| Subject::Name(name.into())));
    let mut unique = Vec::new();
    for subject in subjects {
        if !unique.contains(&subject) {
            unique.push(subject);
        }
    }
    unique
}

fn is_request(word: &str) -> bool {
    word.split(':').count() == 3 && word.split(':').all(|part| u64::from_str_radix(part, 16).is_ok())
}

#[cfg(test)]
mod tests {
    use super::Subject::{Entries, Lease, Name, Operation, Request, Term};
    use super::*;

    #[test]
    fn nouns_name_the_subjects_of_a_text() {
        let text =
            "n1 appends entries 7 to 9 in term 2: put \"k\" with lease 1f (operation 5, request 1:2:3)";
        let (lease, request, key) = (Lease("1f".into()), Request("1:2:3".into()), Name("k".into()));
        assert_eq!(named(text), [Entries(7, 9), Term(2), lease, Operation(5), request, key]);
        assert!(Entries(8, 8).is_in(text) && !Entries(10, 10).is_in(text));
    }

    #[test]
    fn the_focus_explains_numbers_without_a_noun() {
        let text = "n1 stores its state at 2/9, but its log is durable only through 7";
        assert_eq!(of_verdict(text, Focus::Storage), [Entries(9, 9), Entries(7, 7)]);
        assert_eq!(of_verdict(text, Focus::Cluster), []);
    }
}
