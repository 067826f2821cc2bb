//! Names the prefix and the client that have filled a store.

use super::evidence::Evidence;
use crate::{api::console::size::size_text, observe::load::stored::Fullest};
use std::collections::BTreeMap;

/// Sentences for the finding about NOSPACE; empty if nothing is known.
pub(super) fn sentences(evidence: &Evidence<'_>) -> String {
    if !evidence.is_root {
        return " Root can see the prefix and the user that have filled the store.".into();
    }
    let Some(Fullest { prefix, bytes, all_bytes, other_bytes }) = evidence.fullest else {
        return String::new();
    };
    let all = size_text(*all_bytes);
    if other_bytes > bytes {
        return format!(" Leases, v2 keys, users and roles take {} of {all}.", size_text(*other_bytes));
    }
    let mut text =
        format!(" The prefix \"{prefix}\" takes {} of {all}, with its history.", size_text(*bytes));
    let mut by_client = BTreeMap::<&str, u64>::new();
    let writers = evidence.answers().flat_map(|(_, report)| &report.symptoms.writers);
    for writer in writers.filter(|writer| writer.prefix.starts_with(prefix)) {
        *by_client.entry(&writer.client).or_default() += writer.bytes;
    }
    if let Some((client, written)) = by_client.into_iter().max_by_key(|(_, written)| *written) {
        text +=
            &format!(" Since the members started, {client} has written most there: {}.", size_text(written));
    }
    text + " `quorate quota set` limits a prefix."
}
