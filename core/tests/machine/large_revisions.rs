//! Tests revisions that are far larger than their requests: their pieces in the store, and their unread events.

use crate::machine::member::{Member, all, key, limits, put, settings, then};
use quorate_core::command::{
    Command, Compact, Compare, CompareResult, CompareTarget, DeleteRange, LeaseGrant, LeaseRevoke, Op, Put,
    Reply, RequestError, Txn,
};
use quorate_core::kv::mvcc::{Meter, at_once};
use quorate_core::machine::{Machine, MachineLimits, View};
use quorate_core::storage::{Table, revision_key};
use quorate_core::types::{KeyRange, LeaseId, Now, Revision, RevisionId, StreamId};
use quorate_core::watch::{Canceled, Hub, HubInput, HubLimits, WatchEvent, WatchRequest, WatchResponse};
use quorate_testkit::MemoryStore;
use std::ops::ControlFlow;

const KEYS: usize = 5_000;

fn between(key: &'static str, end: &'static str) -> KeyRange {
    KeyRange { key: key.into(), end: end.into() }
}

/// Puts at revision 2, the end of a lease with every second key at 3, deletes among puts at 4, and a put at 5.
fn history(tombstone_bytes: usize) -> Member {
    let mut member = Member::with(MachineLimits { tombstone_bytes, checkpoint_bytes: 0, ..limits(10) });
    member.apply(&Command::LeaseGrant(LeaseGrant { lease: LeaseId(1), ttl_s: 60 })).unwrap();
    let first =
        |number| Op::Put(Put { lease: LeaseId(number as i64 % 2), ..put(&format!("k{number:04}"), "v") });
    member.apply(&Command::Txn(then((0..KEYS).map(first).collect()))).unwrap();
    member.apply(&Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(1) })).unwrap();
    let delete = |range| Op::DeleteRange(DeleteRange { range, prev_kv: false });
    let ops = vec![delete(between("k4", "k49")), Op::Put(put("a", "1")), delete(between("k0002", "k3"))];
    member.apply(&Command::Txn(then(ops))).unwrap();
    member.apply(&Command::Put(put("k0100", "again"))).unwrap();
    member
}

fn compact(member: &mut Member, revision: i64) {
    member.apply(&Command::Compact(Compact { revision: Revision(revision), physical: false })).unwrap();
    member.compact_all();
}

/// Everything that clients, backups and other members see of the history. The export pauses after each change.
fn seen(view: &View<MemoryStore>) -> impl PartialEq + use<> {
    let events = view.events(Revision(view.compact_revision().0.max(2) - 1), usize::MAX, usize::MAX).unwrap();
    let mut exported = Vec::new();
    let mut next = Some(RevisionId::default());
    while let Some(from) = next {
        let visit = |id, is_tombstone, kv: &[u8]| {
            exported.push((id, is_tombstone, kv.to_vec()));
            if exported.len() % 300 == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        next = view.export(from, visit).unwrap();
    }
    (events, exported, view.hash_kv(Revision(0)).unwrap(), view.digest(), view.size_bytes())
}

#[test]
fn tombstones_in_pieces_look_like_others_through_restarts_and_compactions() {
    let mut alone = history(usize::MAX);
    let mut pieces = history(1_000);
    assert!(seen(&alone.machine.view()) == seen(&pieces.machine.view()), "from memory");
    for member in [&mut alone, &mut pieces] {
        member.persist();
    }
    let rows = |member: &Member| member.store.keys(Table::Revisions).count() - KEYS;
    assert_eq!([rows(&alone), rows(&pieces)], [4_451, 16]);
    for revision in [2, 3, 4, 5] {
        let reopened = Machine::open(settings(limits(10)), pieces.store.clone()).unwrap();
        reopened.check();
        let expected = seen(&alone.machine.view());
        assert!(seen(&pieces.machine.view()) == expected && seen(&reopened.view()) == expected, "{revision}");
        assert_eq!(
            reopened.view().state_size().snapshot_bytes,
            pieces.machine.view().state_size().snapshot_bytes
        );
        compact(&mut alone, revision);
        compact(&mut pieces, revision);
    }
    assert!(
        alone.store.keys(Table::Revisions).eq(pieces.store.keys(Table::Revisions)),
        "pieces stay as garbage"
    );
}

fn responses(member: &Member, large_bytes: usize, request: &WatchRequest) -> Vec<WatchResponse> {
    let limits =
        HubLimits { large_bytes, catch_up_revisions: 1, fragment_bytes: 20_000, ..HubLimits::default() };
    let mut hub = Hub::new(limits, member.machine.view(), Now::default());
    let mut effects = Vec::new();
    for input in [HubInput::Open(StreamId(1)), HubInput::Create(StreamId(1), request.clone())] {
        hub.step(Now::default(), input, &mut effects);
    }
    while hub.behind() > 0 {
        hub.flush(Now::default(), &mut effects);
    }
    effects.into_iter().map(|effect| effect.response).collect()
}

/// Whether the response is a fragment, its budget, and its events.
fn read(view: &View<MemoryStore>, response: WatchResponse) -> (bool, usize, Vec<WatchEvent>) {
    let bytes = response.bytes();
    let mut events = response.events.to_vec();
    if let Some(mut unread) = response.unread {
        let announced = unread.bytes();
        while unread.bytes() > 0 {
            events.extend(at_once(view.read_events(&mut unread, 3_000, &mut Meter::unlimited())).unwrap());
        }
        assert_eq!(events.iter().map(WatchEvent::encoded_bytes).sum::<u64>(), announced);
    }
    (response.fragment, bytes, events)
}

#[test]
fn unread_events_equal_those_that_a_hub_holds_even_after_a_compaction() {
    let mut member = history(1_000);
    let watch = WatchRequest { range: all(), start_revision: Revision(2), ..WatchRequest::default() };
    let requests = [
        WatchRequest { prev_kv: true, fragment: true, ..watch.clone() },
        WatchRequest { range: between("k2", "k45"), no_put: true, prev_kv: true, ..watch.clone() },
        WatchRequest { range: key("k2222"), ..watch.clone() },
        WatchRequest { no_delete: true, ..watch },
    ];
    let sent = requests.map(|request| [usize::MAX, 1_000].map(|bytes| responses(&member, bytes, &request)));
    compact(&mut member, 5);
    let view = member.machine.view();
    for [held, unread] in sent {
        assert!(unread.iter().all(|response| response.events.len() <= 1), "the hub holds a large revision");
        let [held, unread] =
            [held, unread].map(|all| Vec::from_iter(all.into_iter().map(|of| read(&view, of))));
        assert!(held.len() > 2 && held == unread);
    }
}

/// The cache still has the large revision, but not the keys of the delete after it. So the hub sees no gap before it
/// reads to the end of this revision.
#[test]
fn a_compaction_of_an_unsent_large_revision_cancels_only_its_watches() {
    let mut member =
        Member::with(MachineLimits { tombstone_bytes: 100, cached_bytes: 1 << 20, ..limits(10) });
    let limits = HubLimits { large_bytes: 1_000, ..HubLimits::default() };
    let mut hub = Hub::new(limits, member.machine.view(), Now::default());
    let mut effects = Vec::new();
    let mut step = |input| {
        hub.step(Now::default(), input, &mut effects);
        hub.flush(Now::default(), &mut effects);
    };
    let create = || HubInput::Create(StreamId(1), WatchRequest { range: all(), ..WatchRequest::default() });
    step(HubInput::Open(StreamId(1)));
    step(create());
    let puts = (0..200).map(|number| Op::Put(put(&format!("k{number:04}"), "v")));
    member.apply(&Command::Txn(then(puts.collect()))).unwrap();
    member.apply(&Command::DeleteRange(DeleteRange { range: all(), prev_kv: false })).unwrap();
    member.apply(&Command::Put(put("a", "v"))).unwrap();
    compact(&mut member, 4);
    step(HubInput::Published(member.machine.view()));
    step(create());
    member.apply(&Command::Put(put("later", "v"))).unwrap();
    step(HubInput::Published(member.machine.view()));

    let responses = effects.into_iter().map(|effect| effect.response).filter(|response| !response.created);
    let seen = Vec::from_iter(responses.map(|of| (of.watch.0, of.canceled, of.events.len())));
    assert_eq!(seen, [(0, Some(Canceled::Compacted(Revision(4))), 0), (1, None, 1)]);
}

#[test]
fn a_small_revision_with_large_previous_values_stays_unread() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", &"v".repeat(2_000)))).unwrap();
    member.apply(&Command::Put(put("a", "v"))).unwrap();
    let is_unread = |prev_kv| {
        let request =
            WatchRequest { range: all(), start_revision: Revision(3), prev_kv, ..Default::default() };
        responses(&member, 1_000, &request)[1].unread.is_some()
    };
    assert_eq!([false, true].map(is_unread), [false, true]);
}

#[test]
fn streams_that_nobody_reads_hold_no_more_than_the_budget_of_their_hub() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", &"v".repeat(100_000)))).unwrap();
    let limits = HubLimits { hub_bytes: 1_000_000, ..HubLimits::default() };
    let mut hub = Hub::new(limits, member.machine.view(), Now::default());
    let mut effects = Vec::new();
    for stream in (0..100).map(StreamId) {
        let request = WatchRequest { range: all(), start_revision: Revision(2), ..WatchRequest::default() };
        hub.step(Now::default(), HubInput::Open(stream), &mut effects);
        hub.step(Now::default(), HubInput::Create(stream, request), &mut effects);
        hub.flush(Now::default(), &mut effects);
    }
    let held = effects.iter().filter(|effect| !effect.response.events.is_empty()).count();
    assert_eq!((held, effects.len()), (5, 200));
}

#[test]
fn a_txn_whose_kept_values_have_grown_since_its_proposal_changes_nothing() {
    let mut member = Member::new(10);
    let value = "v".repeat(33 << 20);
    let keep = |name| Op::Put(Put { ignore_value: true, ..put(name, "") });
    for name in ["a", "b"] {
        member.apply(&Command::Put(put(name, &value))).unwrap();
    }
    let rejected = member.apply(&Command::Txn(then(vec![keep("a"), keep("b")])));
    assert!(matches!(rejected, Err(RequestError::TooLarge(_))));
    assert_eq!(member.machine.view().revision(), Revision(3));
}

/// Keys `a` and `b` at revisions 2 and 3. The row of `a` is lost.
fn member_without_a_row() -> Member {
    let mut member = Member::new(10);
    for name in ["a", "b"] {
        member.apply(&Command::Put(put(name, "1"))).unwrap();
    }
    member.persist();
    let lost = revision_key(RevisionId { main: Revision(2), sub: 0 });
    member.store.delete(&[(Table::Revisions, lost.to_vec().into())]);
    member.persist();
    member
}

#[test]
fn a_compare_with_another_value_reads_no_row() {
    let compare = Compare {
        range: key("a"),
        result: CompareResult::NotEqual,
        target: CompareTarget::Value("2".into()),
    };
    let txn = Txn { compare: vec![compare], ..then(vec![Op::Put(put("c", "1"))]) };
    assert!(
        matches!(member_without_a_row().apply(&Command::Txn(txn)), Ok(Reply::Txn(reply)) if reply.succeeded)
    );
}

#[test]
fn a_salvage_lists_the_lost_keys_and_keeps_the_others() {
    let store = member_without_a_row().store;
    assert!(Machine::open(settings(limits(10)), store.clone()).is_err());
    let (view, lost) = Machine::salvage(settings(limits(10)), store, &[]).unwrap();
    let mut exported = Vec::new();
    let visit = |id: RevisionId, _, _: &[u8]| {
        exported.push(id.main);
        ControlFlow::Continue(())
    };
    view.export(RevisionId::default(), visit).unwrap();
    assert_eq!((lost, exported, view.compact_revision()), (vec!["a".into()], vec![Revision(3)], Revision(5)));
}
