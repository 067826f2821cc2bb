//! An operator browses a member as the console does, and restores a backup of it. The results are compared
//! with a range and with the events of the same view, because the history of the clients checks those reads.

use crate::engine::checker::Checker;
use crate::engine::counters::FaultClass;
use crate::engine::text::about;
use crate::member::backup::through_snapshot;
use crate::member::world::World;
use crate::recording::words;
use bytes::Bytes;
use quorate_core::command::Range;
use quorate_core::kv::auth::Caller;
use quorate_core::kv::browse::{Child, PAGE_ENTRIES_MAX, Past, Scope};
use quorate_core::kv::mvcc::{EncodedKeyValue, EventKind};
use quorate_core::machine::{self, Machine, MachineLimits, MachineSettings, verify};
use quorate_core::types::{Incarnation, KeyRange, LeaseId, MemberId, Revision};
use quorate_etcd::Destination;
use quorate_testkit::MemoryStore;
use std::collections::BTreeMap;
use std::fmt::Display;

/// More pages than any listing of a run has.
const PAGES_MAX: usize = 1_000;
const SEARCHED_BYTE: u8 = b'7';

type View = machine::View<MemoryStore>;
type Checked<T = ()> = Result<T, Failure>;

/// A difference, or the error of a read.
struct Failure(String);

impl<E: Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(format!("a read fails with \"{error}\""))
    }
}

pub(crate) fn inspect(cluster: &World, member: usize) {
    let Some(view) = cluster.members[member].process.as_ref().map(|process| &*process.view) else { return };
    if cluster.members.may_be_rotten(member) || view.check_not_diverged().is_err() || view.key_count() == 0 {
        return;
    }
    cluster.fault_counters.mattered(FaultClass::Inspect);
    let check = || browse(view).and_then(|()| restore(view));
    // A planned read error may end the first attempt.
    if let Err(Failure(error)) = check().or_else(|_| check()) {
        let text = about!([member], "an operator inspects {member} at revision {}: {error}", view.revision());
        cluster.verdict.report(Checker::Digests, text);
    }
}

fn browse(view: &View) -> Checked {
    let all = all_at(view, view.revision())?;
    let users = view.auth().users().filter(|_| view.auth().is_enabled());
    for caller in users.map(|(_, user)| Caller::User(user.id)).chain([Caller::Anonymous]) {
        let may_read = |key| view.auth().check_read(caller, &KeyRange { key, end: Bytes::new() }).is_ok();
        for prefix in ["", "k"] {
            let is_shown = |key: Bytes| key.starts_with(prefix.as_bytes()) && may_read(key);
            let shown: Vec<_> = all.iter().filter(|kv| is_shown(kv.key())).collect();
            let scope = view.scope(caller, prefix.into());
            if scope.is_ok() || !shown.is_empty() {
                browse_scope(view, &scope.map_err(words::variant)?, &shown).map_err(|Failure(error)| {
                    Failure(format!("as {} below \"{prefix}\", {error}", words::variant(caller)))
                })?;
            }
        }
        if let Ok(page) = view.lease_page(caller, LeaseId(i64::MIN)) {
            let count = |id| all.iter().filter(|kv| kv.lease() == id).count() as u64;
            let listed = page.leases.iter().map(|lease| (lease.id, lease.key_count));
            compare(
                "the page of leases",
                listed.clone(),
                listed.map(|(id, _)| (id, count(id))),
                |(id, keys)| format!("lease {id} with {keys} keys"),
            )?;
        }
        if let Ok(scope) = view.scope(caller, Bytes::new())
            && scope.is_complete()
        {
            browse_history(view, caller, &scope)?;
        }
    }
    Ok(())
}

fn browse_scope(view: &View, scope: &Scope, shown: &[&EncodedKeyValue]) -> Checked {
    let mut expected = BTreeMap::<Bytes, u64>::new();
    for key in shown.iter().map(|kv| kv.key()) {
        let end = key.iter().position(|byte| *byte == b'/').map_or(key.len(), |at| at + 1);
        *expected.entry(key.slice(..end)).or_default() += 1;
    }
    let children = pages(|from: Option<Bytes>| {
        let page = view.folder(scope, Some(b'/'), from.unwrap_or_default());
        Ok((page.children, page.next))
    })?;
    let counted = children.into_iter().map(|child| match child {
        Child::Key { key, .. } => (key, 1),
        Child::Folder { prefix, size } => (prefix, size.keys),
    });
    compare("the folder", counted, expected, |(name, keys)| {
        format!("{} with {keys} keys", words::quoted(name))
    })?;

    let mut find = |text: &[u8]| text.iter().position(|byte| *byte == SEARCHED_BYTE);
    for in_values in [false, true] {
        let found = pages(|cursor| {
            let slice = view.search(scope, in_values, cursor, &mut find).map_err(words::variant)?;
            Ok((slice.matches, slice.next))
        })?;
        let expected = shown.iter().filter(|kv| {
            kv.key().contains(&SEARCHED_BYTE) || (in_values && kv.value().contains(&SEARCHED_BYTE))
        });
        let mut found: Vec<_> = found.into_iter().map(|found| found.key).collect();
        found.sort();
        compare("the search", found, expected.map(|kv| kv.key()), key)?;
    }

    let leased = shown.iter().filter(|kv| kv.lease() != LeaseId(0) && kv.key().starts_with(b"l/"));
    let owner = leased.min_by_key(|kv| kv.create_revision()).map(|kv| kv.key());
    let queue = view.lock_queues(scope).queues.into_iter().find(|queue| queue.name == "l");
    compare("the front of the lock queue", queue.map(|queue| queue.keys[0].key.clone()), owner, key)
}

fn browse_history(view: &View, caller: Caller, scope: &Scope) -> Checked {
    let oldest = view.compact_revision().max(Revision(1));
    let mut changes = BTreeMap::<Bytes, BTreeMap<Revision, EventKind>>::new();
    for event in view.events(oldest, usize::MAX, usize::MAX).map_err(words::variant)? {
        changes.entry(event.key).or_default().insert(event.id.main, event.kind);
    }
    for (name, changes) in &changes {
        let listed = view.history(caller, name, view.revision()).map_err(words::variant)?.changes.into_iter();
        let listed = listed.map(|change| change.revision).filter(|revision| *revision > oldest);
        compare(
            &format!("the history of {}", key(name)),
            listed,
            changes.keys().rev().take(PAGE_ENTRIES_MAX).copied(),
            |at| format!("revision {at}"),
        )?;
    }
    changes.retain(|_, changes| changes.values().next_back() == Some(&EventKind::Delete));
    let then: Vec<Bytes> = all_at(view, oldest)?.iter().map(|kv| kv.key()).collect();
    for (past, expected) in [(Past::At(oldest), then), (Past::Deleted, changes.into_keys().collect())] {
        let children = pages(|from: Option<Bytes>| {
            let slice = view.past(scope, past, None, from.unwrap_or_default()).map_err(words::variant)?;
            Ok((slice.children, slice.next))
        })?;
        let list = if let Past::At(at) = past {
            format!("the list of keys at revision {at}")
        } else {
            "the list of deleted keys".into()
        };
        compare(&list, children.into_iter().map(|child| child.path), expected, key)?;
    }
    Ok(())
}

fn restore(view: &View) -> Checked {
    let to = Destination {
        applied: view.applied(),
        configuration: view.configuration().clone(),
        attributes: view.attributes().clone(),
        removed: view.removed().clone(),
        forks: Vec::new(),
        bump_revision: 0,
        mark_compacted: false,
    };
    let store = through_snapshot(view, &to)?;
    verify(&store, &mut |_| {})?;
    let (member, incarnation, limits) = (MemberId(1), Incarnation(1), MachineLimits::default());
    let restored = Machine::open(MachineSettings { member, incarnation, limits }, store)?.view();
    for revision in [view.compact_revision().max(Revision(1)), view.revision()] {
        compare(
            "the restored backup",
            all_at(&restored, revision)?,
            all_at(view, revision)?,
            words::key_value,
        )?;
    }
    compare("the restored list of users and roles", accounts(&restored), accounts(view), Clone::clone)?;
    let leases = |view: &View| Vec::from_iter(view.leases().map(|(id, lease)| (id, lease.ttl_s)));
    compare("the restored list of leases", leases(&restored), leases(view), |(id, ttl_s)| {
        format!("lease {id} of {ttl_s} s")
    })
}

/// The log names a caller by its id, so each id must lead back to its user.
fn accounts(view: &View) -> Vec<String> {
    let auth = view.auth();
    let users = auth.users().map(|(name, user)| {
        let (found, hash) =
            (words::or_none(auth.name_of(user.id)), words::or_none(user.password_hash.as_ref()));
        format!(
            "user {name}, found by its id as {found}, with the hash {hash} and the roles {}",
            words::list(&user.roles)
        )
    });
    let roles = auth.roles().map(|(name, granted)| {
        format!("role {name} with {}", words::list(granted.iter().map(words::permission)))
    });
    users.chain(roles).chain(auth.is_enabled().then(|| "enabled authentication".into())).collect()
}

fn all_at(view: &View, revision: Revision) -> Checked<Vec<EncodedKeyValue>> {
    let range = KeyRange { key: "\0".into(), end: "\0".into() };
    Ok(view.range(&Range { range, revision, ..Range::default() }).map_err(words::variant)?.kvs)
}

/// Collects all pages. `read` returns one page and the start of the next.
fn pages<T, C>(mut read: impl FnMut(Option<C>) -> Checked<(Vec<T>, Option<C>)>) -> Checked<Vec<T>> {
    let (mut all, mut start) = (Vec::new(), None);
    for _ in 0..PAGES_MAX {
        let (page, next) = read(start)?;
        all.extend(page);
        if next.is_none() {
            return Ok(all);
        }
        start = next;
    }
    Err(Failure(format!("a listing has more than {PAGES_MAX} pages")))
}

fn key(key: &Bytes) -> String {
    words::key(key)
}

fn compare<T: PartialEq>(
    subject: &str,
    found: impl IntoIterator<Item = T>,
    expected: impl IntoIterator<Item = T>,
    describe: impl Fn(&T) -> String,
) -> Checked {
    let (found, expected) = (Vec::from_iter(found), Vec::from_iter(expected));
    match (0..=found.len()).map(|at| (found.get(at), expected.get(at))).find(|(a, b)| a != b) {
        Some((found, expected)) => {
            let [found, expected] =
                [found, expected].map(|item| item.map_or_else(|| "nothing".into(), &describe));
            Err(Failure(format!("{subject} has {found} instead of {expected}")))
        }
        None => Ok(()),
    }
}
