//! Tests the reads of the web console against plain ranges.

use crate::machine::auth::guarded;
use crate::machine::member::{Member, delete, put, then};
use crate::seeds::seeds;
use bytes::Bytes;
use quorate_core::command::{Command, Compact, LeaseGrant, Op, Put, Range, RequestError};
use quorate_core::kv::auth::{AuthError, Caller};
use quorate_core::kv::browse::{Child, PAGE_ENTRIES_MAX, PAGE_KEY_BYTES, Past, SearchCursor, Size};
use quorate_core::types::{KeyRange, LeaseId, Revision};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore as _, SeedableRng as _};
use std::collections::BTreeSet;

const ANYONE: Caller = Caller::Anonymous;

fn write(member: &mut Member, caller: Caller, keys: impl IntoIterator<Item = (String, String)>) {
    let puts: Vec<_> = keys.into_iter().map(|(key, value)| Op::Put(put(&key, &value))).collect();
    for part in puts.chunks(100) {
        member.apply_for(caller, &Command::Txn(then(part.into()))).unwrap();
    }
}

fn named(keys: &[&str]) -> Vec<(String, String)> {
    keys.iter().map(|key| ((*key).into(), "value".into())).collect()
}

fn compact(member: &mut Member, revision: Revision) {
    member.apply(&Command::Compact(Compact { revision, physical: false })).unwrap();
    member.persist();
}

/// All pages of a folder: keys by their names, and folders with their numbers of keys.
fn children(member: &Member, caller: Caller, prefix: &'static str, separator: Option<u8>) -> Vec<String> {
    let view = member.machine.view();
    let scope = view.scope(caller, prefix.into()).unwrap();
    let mut next = Some(Bytes::new());
    let mut all = Vec::new();
    while let Some(from) = next {
        let page = view.folder(&scope, separator, from);
        assert!(page.children.len() <= PAGE_ENTRIES_MAX);
        all.extend(page.children.iter().map(|child| match child {
            Child::Key { key, .. } => key.escape_ascii().to_string(),
            Child::Folder { prefix, size } => format!("{} {}", prefix.escape_ascii(), size.keys),
        }));
        next = page.next;
    }
    all
}

fn search_slice(
    member: &Member,
    caller: Caller,
    text: &str,
    in_values: bool,
    cursor: Option<SearchCursor>,
) -> Result<(Vec<Bytes>, Option<SearchCursor>), RequestError> {
    let view = member.machine.view();
    let mut find = |bytes: &[u8]| bytes.windows(text.len()).position(|part| part == text.as_bytes());
    let slice = view.search(&view.scope(caller, Bytes::new())?, in_values, cursor, &mut find)?;
    assert!(slice.matches.len() <= PAGE_ENTRIES_MAX);
    Ok((slice.matches.into_iter().map(|found| found.key).collect(), slice.next))
}

/// Searches to the end, and calls `between` after each slice.
fn search(
    member: &mut Member,
    caller: Caller,
    text: &str,
    in_values: bool,
    mut between: impl FnMut(&mut Member),
) -> BTreeSet<Bytes> {
    let mut found = BTreeSet::new();
    let mut cursor = None;
    loop {
        let (keys, next) = search_slice(member, caller, text, in_values, cursor).unwrap();
        found.extend(keys);
        if next.is_none() {
            return found;
        }
        cursor = next;
        between(member);
    }
}

#[test]
fn a_folder_lists_one_level_without_deleted_keys() {
    let mut member = Member::new(10);
    write(&mut member, ANYONE, named(&["/", "/a", "/a/", "/a/x", "/a/y/z", "/a0", "/b/gone", "c"]));
    member.apply(&Command::DeleteRange(delete("/b/gone"))).unwrap();
    assert_eq!(children(&member, ANYONE, "", Some(b'/')), ["/ 6", "c"]);
    assert_eq!(children(&member, ANYONE, "/", Some(b'/')), ["/", "/a", "/a/ 3", "/a0"]);
    assert_eq!(children(&member, ANYONE, "/a/", None), ["/a/", "/a/x", "/a/y/z"]);
    let view = member.machine.view();
    let all = view.folder(&view.scope(ANYONE, Bytes::new()).unwrap(), None, Bytes::new());
    assert_eq!(all.size, Size { keys: view.key_count(), bytes: view.live_bytes() });
}

#[test]
fn slices_of_an_earlier_folder_are_bounded_and_miss_nothing() {
    let mut member = Member::new(10);
    write(&mut member, ANYONE, (0..250).map(|number| (format!("{number:03}/key"), String::new())));
    for number in 0..45 {
        write(&mut member, ANYONE, [(format!("z/{number}{}", "k".repeat(100_000)), String::new())]);
    }
    let past = Past::At(member.machine.view().revision());
    member.apply(&Command::DeleteRange(delete("000/key"))).unwrap();
    write(&mut member, ANYONE, named(&["later"]));
    let view = member.machine.view();
    let scope = view.scope(ANYONE, Bytes::new()).unwrap();
    let mut next = Some(Bytes::new());
    let mut slices = Vec::new();
    while let Some(from) = next {
        let slice = view.past(&scope, past, Some(b'/'), from).unwrap();
        slices.push((slice.children.len(), slice.children.iter().map(|child| child.size.keys).sum::<u64>()));
        next = slice.next;
    }
    assert_eq!(slices, [(PAGE_ENTRIES_MAX, 200), (51, 92), (1, 3)]);
}

#[test]
fn pages_of_a_folder_are_bounded_and_miss_nothing() {
    let mut member = Member::new(10);
    write(&mut member, ANYONE, (0..450).map(|number| (format!("{number:03}/key"), String::new())));
    let expected: Vec<_> = (0..450).map(|number| format!("{number:03}/ 1")).collect();
    assert_eq!(children(&member, ANYONE, "", Some(b'/')), expected);
    write(
        &mut member,
        ANYONE,
        (0..3).map(|number| (format!("z{number}{}", "k".repeat(PAGE_KEY_BYTES)), String::new())),
    );
    let view = member.machine.view();
    assert_eq!(view.folder(&view.scope(ANYONE, "z".into()).unwrap(), None, Bytes::new()).children.len(), 1);
}

#[test]
fn a_user_neither_sees_nor_counts_nor_finds_keys_without_permission() {
    let (mut member, root, alice) = guarded();
    write(&mut member, root, named(&["0", "a/1", "a/2", "b", "b/secret", "c"]));
    assert_eq!(children(&member, alice, "", Some(b'/')), ["a/ 2", "b"]);
    for (text, in_values, expected) in [("value", true, &["a/1", "a/2", "b"][..]), ("secret", false, &[])] {
        assert_eq!(Vec::from_iter(search(&mut member, alice, text, in_values, |_| {})), expected);
    }
    let view = member.machine.view();
    let denied = Some(RequestError::Auth(AuthError::PermissionDenied));
    assert_eq!(view.scope(alice, "b/".into()).err(), denied);
    assert_eq!(view.history(alice, &"c".into(), view.revision()).err(), denied);
    assert_eq!(view.scope(ANYONE, Bytes::new()).err(), Some(AuthError::UserNameEmpty.into()));
    assert!(view.scope(alice, "a/".into()).unwrap().is_complete());
    assert!(!view.scope(alice, "b".into()).unwrap().is_complete());
}

/// Covers both orders of a search: one revision for each put makes the history too long for a scan.
#[test]
fn a_search_finds_the_keys_of_its_revision_while_keys_change_and_rows_move() {
    for (seed, rewrites) in seeds(6).zip([0, 0, 0, 0, 2_500, 2_500]) {
        let mut member = Member::new(40);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut draw = move |below: u32| random.next_u32() % below;
        write(
            &mut member,
            ANYONE,
            (0..500).map(|number| (format!("k{}", number * 7 % 500), format!("v1{number}"))),
        );
        let mut change = |member: &mut Member| {
            let key = format!("k{}", draw(500));
            let command = match draw(8) {
                0 => Command::DeleteRange(delete(&key)),
                // Most values match, so that the result has more than one page.
                _ => Command::Put(put(&key, &format!("v{}", 10 + draw(13)))),
            };
            member.apply(&command).unwrap();
        };
        (0..100 + rewrites).for_each(|_| change(&mut member));
        member.persist();
        let revision = member.machine.view().revision();
        let all = Range { range: KeyRange { key: "k".into(), end: "l".into() }, ..Range::default() };
        let kvs = member.machine.view().range(&all).unwrap().kvs;
        let expected: BTreeSet<_> =
            kvs.iter().filter(|kv| kv.value().starts_with(b"v1")).map(|kv| kv.key()).collect();
        let mut slices = 0;
        let found = search(&mut member, ANYONE, "v1", true, |member| {
            (0..20).for_each(|_| change(member));
            slices += 1;
            if slices == 1 && seed % 2 == 1 {
                compact(member, revision);
                member.compact_all();
            }
            member.persist();
        });
        assert!(slices > 0, "seed {seed}: no key has changed during the search");
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[test]
fn a_search_ends_with_an_error_once_its_revision_is_compacted() {
    let mut member = Member::new(10);
    write(&mut member, ANYONE, (0..300).map(|number| (format!("k{number}"), String::new())));
    let (_, cursor) = search_slice(&member, ANYONE, "k", false, None).unwrap();
    write(&mut member, ANYONE, named(&["later"]));
    let newest = member.machine.view().revision();
    compact(&mut member, newest);
    assert_eq!(search_slice(&member, ANYONE, "k", false, cursor), Err(RequestError::Compacted));
}

#[test]
fn a_slice_without_a_match_ends_after_bounded_work() {
    let mut member = Member::new(10);
    write(&mut member, ANYONE, (0..6).map(|number| (format!("k{number}"), "v".repeat(1 << 20))));
    let (found, cursor) = search_slice(&member, ANYONE, "x", true, None).unwrap();
    let remaining = search_slice(&member, ANYONE, "k", true, cursor).unwrap().0;
    assert_eq!((found.len(), remaining.len()), (0, 2));
}

#[test]
fn a_history_has_the_readable_versions_before_and_after_the_rows_are_compacted() {
    let mut member = Member::new(10);
    let set = Command::Put(put("a", "1"));
    let remove = Command::DeleteRange(delete("a"));
    for command in [&set, &set, &Command::Put(put("b", "1")), &remove, &Command::Put(put("b", "2")), &set] {
        member.apply(command).unwrap();
    }
    let versions = |member: &Member| {
        let history = member.machine.view().history(ANYONE, &"a".into(), Revision(i64::MAX)).unwrap();
        history.changes.iter().map(|change| (change.revision.0, change.version)).collect::<Vec<_>>()
    };
    assert_eq!(versions(&member), [(7, 1), (5, 0), (3, 2), (2, 1)]);
    for (revision, expected) in [(4, &[(7, 1), (5, 0), (3, 2)][..]), (6, &[(7, 1)])] {
        compact(&mut member, Revision(revision));
        assert_eq!(versions(&member), expected);
        member.compact_all();
        assert_eq!(versions(&member), expected);
    }
}

#[test]
fn a_long_history_has_pages() {
    let mut member = Member::new(10);
    (0..=PAGE_ENTRIES_MAX).for_each(|_| drop(member.apply(&Command::Put(put("a", "1")))));
    let view = member.machine.view();
    let first = view.history(ANYONE, &"a".into(), view.revision()).unwrap();
    let second = view.history(ANYONE, &"a".into(), first.next.unwrap()).unwrap();
    assert_eq!((first.changes.len(), second.changes[0].version, second.next), (PAGE_ENTRIES_MAX, 1, None));
}

#[test]
fn leases_and_lock_queues_show_only_readable_keys_in_the_order_of_arrival() {
    let (mut member, root, alice) = guarded();
    for lease in [0x1a, 0x2b, 0x3c, 0x4d] {
        member.apply_for(root, &Command::LeaseGrant(LeaseGrant { lease: LeaseId(lease), ttl_s: 9 })).unwrap();
    }
    for (key, value, lease) in
        [("a/2b", "", 0x2b), ("a/1a", "", 0x1a), ("a/other", "", 0x1a), ("z/3c", "me", 0x3c)]
    {
        member.apply_for(root, &Command::Put(Put { lease: LeaseId(lease), ..put(key, value) })).unwrap();
    }
    let view = member.machine.view();
    let leases = |caller| {
        Vec::from_iter(view.lease_page(caller, LeaseId(0)).unwrap().leases.iter().map(|lease| lease.id.0))
    };
    assert_eq!((leases(root), leases(alice)), (vec![0x1a, 0x2b, 0x3c, 0x4d], vec![0x1a, 0x2b]));
    let queues = |caller| {
        let queues = view.lock_queues(&view.scope(caller, Bytes::new()).unwrap()).queues;
        Vec::from_iter(
            queues.into_iter().flat_map(|queue| queue.keys).map(|key| (key.lease.0, key.has_value)),
        )
    };
    assert_eq!(queues(root), [(0x2b, false), (0x1a, false), (0x3c, true)]);
    assert_eq!(queues(alice), [(0x2b, false), (0x1a, false)]);

    for number in (0..300).rev() {
        let queued = Put { lease: LeaseId(0x4d), ..put(&format!("m{number:03}/4d"), "") };
        member.apply_for(root, &Command::Put(queued)).unwrap();
    }
    let view = member.machine.view();
    let page = view.lock_queues(&view.scope(root, Bytes::new()).unwrap());
    assert!(page.is_cut);
    assert_eq!((page.queues[0].key_count, &page.queues[PAGE_ENTRIES_MAX - 1].name[..]), (2, &b"m198"[..]));
}
