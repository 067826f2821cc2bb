//! Counts which parts of the API the workload reaches. A *cell* is an option of a request, a pair of its
//! options, or a relation between a request and the state that it meets, such as a read exactly at the
//! compact revision. A long campaign fails if a cell stays empty.

use crate::clients::convert;
use crate::member::host::Member;
use quorate_checker::history::{
    Compare, DeleteRange, KeyValue, Keys, Put, Range, Request, Target, Txn, Watch,
};
use quorate_core::watch::WatchRequest;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

/// A campaign with at least this many seeds must reach every cell.
pub const SEEDS_FOR_ALL_CELLS: u64 = 250;

/// A kind of request, and one or two of its options.
type Cell = (&'static str, &'static str, Option<&'static str>);

/// Options that exclude each other, and the position of the chosen one.
type Choice = (&'static [&'static str], Option<usize>);

/// The kinds of callers while authentication is enabled.
#[derive(Clone, Copy, Debug)]
pub enum CallerKind {
    Root,
    User,
    OldToken,
    /// The token is from before the user was deleted and added again.
    FormerUser,
    InvalidToken,
    Anonymous,
}

/// The cells that one run has reached.
#[derive(Debug, Default)]
pub struct Cells(BTreeSet<Cell>);

impl Cells {
    /// Records a request that has arrived at a running member.
    pub fn on_request(&mut self, request: &Request, host: &Member, in_txn: bool) {
        match request {
            Request::Range(range) => {
                self.add("range", &range_options(range, in_txn));
                let kind = if in_txn { "range in a txn" } else { "range" };
                self.add(kind, &[revision_relation(range.revision, Some(host))]);
                self.add(kind, &[limit_relation(range, Some(host))]);
            }
            Request::Put(put) => self.add("put", &put_options(put, in_txn)),
            Request::DeleteRange(delete) => self.add("delete", &delete_options(delete, in_txn)),
            Request::Txn(txn) => {
                self.add("txn", &txn_options(txn, in_txn));
                for compare in &txn.compare {
                    self.add(compare_kind(&compare.target), &compare_relations(Some((compare, host))));
                }
                txn.success.iter().chain(&txn.failure).for_each(|op| self.on_request(op, host, true));
            }
            _ => {}
        }
    }

    pub fn on_compaction(&mut self, revision: i64, physical: bool, host: &Member) {
        self.add("compact", &compact_options(revision, physical, Some(host)));
    }

    /// `sent` has the options that do not concern the checker. `is_shared`: the stream has other watches.
    pub fn on_watch(&mut self, watch: &Watch, sent: &WatchRequest, is_shared: bool, host: &Member) {
        self.add("watch", &watch_options(watch, sent, is_shared, Some(host)));
    }

    pub fn on_caller(&mut self, request: &Request, caller: CallerKind) {
        self.add("caller", &caller_options(Some((request, caller))));
    }

    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    fn add(&mut self, kind: &'static str, choices: &[Choice]) {
        let chosen = |(names, chosen): &Choice| chosen.map_or(&names[..0], |at| &names[at..=at]);
        self.add_all(kind, &choices.iter().map(chosen).collect::<Vec<_>>());
    }

    /// Adds each option, and each pair of options from different groups.
    fn add_all(&mut self, kind: &'static str, groups: &[&'static [&'static str]]) {
        for (at, group) in groups.iter().enumerate() {
            for first in *group {
                let seconds = groups[at + 1..].iter().copied().flatten().copied().map(Some);
                self.0.extend(seconds.chain([None]).map(|second| (kind, *first, second)));
            }
        }
    }

    /// Every cell of the API.
    fn all() -> Self {
        let mut all = Self::default();
        let mut add = |kind, choices: &[Choice]| {
            all.add_all(kind, &choices.iter().map(|(names, _)| *names).collect::<Vec<_>>());
        };
        add("range", &range_options(&Range::default(), false));
        for kind in ["range", "range in a txn"] {
            add(kind, &[revision_relation(0, None)]);
            add(kind, &[limit_relation(&Range::default(), None)]);
        }
        add("put", &put_options(&Put::default(), false));
        add("delete", &delete_options(&DeleteRange::default(), false));
        add("txn", &txn_options(&Txn::default(), false));
        use Target::{Create, Lease, Mod, Value, Version};
        for target in [Version(0), Create(0), Mod(0), Lease(0), Value(Vec::new())] {
            add(compare_kind(&target), &compare_relations(None));
        }
        add("compact", &compact_options(0, false, None));
        add("watch", &watch_options(&Watch::default(), &WatchRequest::default(), false, None));
        add("caller", &caller_options(None));
        all
    }
}

/// For each cell, the number of seeds that have reached it.
#[derive(Debug)]
pub struct Coverage(BTreeMap<Cell, u64>);

impl Default for Coverage {
    fn default() -> Self {
        Self(Cells::all().0.into_iter().map(|cell| (cell, 0)).collect())
    }
}

impl Coverage {
    pub fn add(&mut self, cells: &Cells) {
        for cell in &cells.0 {
            *self.0.get_mut(cell).expect("`Cells::all` lists every kind of request") += 1;
        }
    }

    /// The names of the cells that no seed has reached.
    #[must_use]
    pub fn empty(&self) -> Vec<String> {
        self.0.iter().filter(|(_, seeds)| **seeds == 0).map(|(cell, _)| name(cell)).collect()
    }

    /// One line.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = format!("{} cells of the API, {} never drawn", self.0.len(), self.empty().len());
        let reached = self.0.iter().filter(|(_, seeds)| **seeds > 0);
        if let Some((cell, seeds)) = reached.min_by_key(|(_, seeds)| **seeds) {
            let _ = write!(text, "; the rarest was drawn in {seeds} seeds ({})", name(cell));
        }
        text
    }
}

fn name((kind, first, second): &Cell) -> String {
    second.map_or_else(|| format!("{kind}: {first}"), |second| format!("{kind}: {first} and {second}"))
}

fn flag(name: &'static [&'static str; 1], is_set: bool) -> Choice {
    (name, is_set.then_some(0))
}

/// The first option that is set.
fn one_of<const N: usize>(names: &'static [&'static str; N], set: [bool; N]) -> Choice {
    (names, set.iter().position(|is_set| *is_set))
}

fn keys_option(keys: &Keys) -> Choice {
    let end = keys.end.as_ref();
    one_of(&["one key", "open end", "interval"], [end.is_none(), end.is_some_and(Vec::is_empty), true])
}

fn range_options(range: &Range, in_txn: bool) -> [Choice; 12] {
    let (target, order) = range.sorting();
    [
        keys_option(&range.keys),
        flag(&["revision"], range.revision != 0),
        flag(&["limit"], range.limit != 0),
        one_of(&["in a txn", "serializable"], [in_txn, range.serializable]),
        flag(&["keys_only"], range.keys_only),
        flag(&["count_only"], range.count_only),
        (&["by key", "by version", "by create", "by mod", "by value"], Some(target as usize)),
        (&["no sort order", "ascending", "descending"], Some(order as usize)),
        flag(&["min_create_revision"], range.min_create_revision != 0),
        flag(&["max_create_revision"], range.max_create_revision != 0),
        flag(&["min_mod_revision"], range.min_mod_revision != 0),
        flag(&["max_mod_revision"], range.max_mod_revision != 0),
    ]
}

fn put_options(put: &Put, in_txn: bool) -> [Choice; 4] {
    [
        flag(&["prev_kv"], put.prev_kv),
        flag(&["ignore_value"], put.ignore_value),
        one_of(&["lease", "ignore_lease"], [put.lease != 0, put.ignore_lease]),
        flag(&["in a txn"], in_txn),
    ]
}

fn delete_options(delete: &DeleteRange, in_txn: bool) -> [Choice; 3] {
    [keys_option(&delete.keys), flag(&["prev_kv"], delete.prev_kv), flag(&["in a txn"], in_txn)]
}

fn txn_options(txn: &Txn, in_txn: bool) -> [Choice; 5] {
    let has = |is: fn(&Request) -> bool| txn.success.iter().chain(&txn.failure).any(is);
    let has_interval = txn.compare.iter().any(|compare| compare.keys.end.is_some());
    [
        one_of(
            &["compare of an interval", "several compares", "one compare", "no compare"],
            [has_interval, txn.compare.len() > 1, txn.compare.len() == 1, true],
        ),
        flag(&["a range"], has(|op| matches!(op, Request::Range(_)))),
        flag(&["a put"], has(|op| matches!(op, Request::Put(_)))),
        flag(&["a delete"], has(|op| matches!(op, Request::DeleteRange(_)))),
        one_of(&["in a txn", "a nested txn"], [in_txn, has(|op| matches!(op, Request::Txn(_)))]),
    ]
}

fn compact_options(revision: i64, physical: bool, host: Option<&Member>) -> [Choice; 2] {
    [revision_relation(revision, host), flag(&["physical"], physical)]
}

fn watch_options(watch: &Watch, sent: &WatchRequest, is_shared: bool, host: Option<&Member>) -> [Choice; 8] {
    [
        keys_option(&watch.keys),
        revision_relation(watch.start_revision, host),
        flag(&["prev_kv"], watch.prev_kv),
        flag(&["no_put"], watch.no_put),
        flag(&["no_delete"], watch.no_delete),
        flag(&["progress_notify"], sent.progress_notify),
        flag(&["fragment"], sent.fragment),
        flag(&["on a stream with others"], is_shared),
    ]
}

fn caller_options(call: Option<(&Request, CallerKind)>) -> [Choice; 2] {
    let kind = call.and_then(|(request, _)| match request {
        Request::Range(_) => Some(0),
        Request::Put(_) => Some(1),
        Request::DeleteRange(_) => Some(2),
        Request::Txn(_) => Some(3),
        Request::Watch(_) => Some(4),
        Request::LeaseGrant { .. } => Some(5),
        Request::LeaseRevoke { .. } => Some(6),
        _ => None,
    });
    [
        (&["range", "put", "delete", "txn", "watch", "lease grant", "lease revoke"], kind),
        (
            &["root", "user", "old token", "token of a former user", "invalid token", "anonymous"],
            call.map(|(_, caller)| caller as usize),
        ),
    ]
}

fn revision_relation(revision: i64, host: Option<&Member>) -> Choice {
    let view = host.and_then(|host| host.process.as_ref()).map(|process| &process.view);
    let bounds = view.filter(|_| revision > 0).map(|view| (view.compact_revision().0, view.revision().0));
    one_of(
        &["compacted revision", "compact revision", "old revision", "newest revision", "future revision"],
        bounds.map_or([false; 5], |(compacted, newest)| {
            [revision < compacted, revision == compacted, revision < newest, revision == newest, true]
        }),
    )
}

fn limit_relation(range: &Range, host: Option<&Member>) -> Choice {
    let count = || Range { count_only: true, ..range.clone() };
    let reply = host.filter(|_| range.limit > 0).and_then(|host| host.peek(&convert::range(&count())));
    let surplus = reply.map(|reply| range.limit - reply.count);
    one_of(
        &["limit one below the count", "limit equal to the count", "limit one above the count"],
        [-1, 0, 1].map(|wanted| surplus == Some(wanted)),
    )
}

const fn compare_kind(target: &Target) -> &'static str {
    match target {
        Target::Version(_) => "compare of the version",
        Target::Create(_) => "compare of the create revision",
        Target::Mod(_) => "compare of the mod revision",
        Target::Lease(_) => "compare of the lease",
        Target::Value(_) => "compare of the value",
    }
}

/// The operator of a compare, and the relation of the first stored key to its operand.
fn compare_relations(met: Option<(&Compare, &Member)>) -> [Choice; 2] {
    let stored = met.and_then(|(compare, host)| {
        let first = Range { keys: compare.keys.clone(), limit: 1, ..Range::default() };
        let reply = host.peek(&convert::range(&first))?;
        let Some(kv) = reply.kvs.first() else { return Some(3) };
        let KeyValue { version, create_revision, mod_revision, lease, value, .. } = convert::key_value(kv);
        let order = match &compare.target {
            Target::Version(given) => version.cmp(given),
            Target::Create(given) => create_revision.cmp(given),
            Target::Mod(given) => mod_revision.cmp(given),
            Target::Lease(given) => lease.cmp(given),
            Target::Value(given) => value.cmp(given),
        };
        Some((order as isize + 1) as usize)
    });
    [
        (&["=", "!=", ">", "<"], met.map(|(compare, _)| compare.relation as usize)),
        (&["a lower key", "an equal key", "a higher key", "no key"], stored),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_fills_the_cells_of_its_options_and_their_pairs() {
        let mut cells = Cells::default();
        let put = Put { prev_kv: true, ignore_lease: true, ..Put::default() };
        cells.on_request(&Request::Put(put), &Member::new(0, 0), false);
        let names: Vec<String> = cells.0.iter().map(name).collect();
        assert_eq!(names, ["put: ignore_lease", "put: prev_kv", "put: prev_kv and ignore_lease"]);
        let mut coverage = Coverage::default();
        let before = coverage.empty().len();
        coverage.add(&cells);
        assert_eq!(coverage.empty().len(), before - 3);
        assert!(coverage.empty().contains(&"put: prev_kv and ignore_value".to_owned()));
    }
}
