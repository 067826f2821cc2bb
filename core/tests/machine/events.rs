//! Tests the events that views return for watches.

use crate::machine::member::{Member, delete, key, previous, put, then};
use quorate_core::command::{BumpRevision, Command, Compact, DeleteRange, Op};
use quorate_core::consensus::Payload;
use quorate_core::kv::mvcc::{Event, EventKind};
use quorate_core::types::{KeyRange, Now, Revision, StreamId};
use quorate_core::v2;
use quorate_core::watch::{Canceled, Hub, HubInput, HubLimits, WatchRequest};

#[test]
fn a_watch_from_the_compact_revision_receives_a_delete_there() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    member.apply(&Command::DeleteRange(delete("a"))).unwrap();
    member.apply(&Command::Put(put("b", "1"))).unwrap();
    member.apply(&Command::Compact(Compact { revision: Revision(3), physical: false })).unwrap();
    member.persist();
    member.compact_all();
    member.persist();
    let view = member.machine.view();
    let events = view.events(Revision(2), 10, usize::MAX).unwrap();
    assert_eq!(events.iter().map(|event| event.id.main.0).collect::<Vec<_>>(), [3, 4]);
    assert_eq!(
        previous(&view, b"a", 2),
        Ok(None),
        "the previous value of an event at the compact revision is absent"
    );
}

/// The recovery from a lost quorum skips revisions, and no log entry belongs to the skipped ones.
#[test]
fn watches_receive_events_after_a_raised_revision() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    let mut hub = Hub::new(HubLimits::default(), member.machine.view(), Now::default());
    let mut published = |member: &Member, create: bool| {
        let mut effects = vec![];
        let stream = StreamId(1);
        hub.step(Now::default(), HubInput::Open(stream), &mut effects);
        hub.step(Now::default(), HubInput::Published(member.machine.view()), &mut effects);
        if create {
            let request = WatchRequest { range: key("a"), ..WatchRequest::default() };
            hub.step(Now::default(), HubInput::Create(stream, request), &mut effects);
        }
        hub.flush(Now::default(), &mut effects);
        effects.into_iter().map(|effect| effect.response).collect::<Vec<_>>()
    };
    assert!(published(&member, true)[0].created);
    member.apply(&Command::BumpRevision(BumpRevision { revisions: 1_000 })).unwrap();
    let ended = published(&member, true);
    assert!(ended[0].canceled == Some(Canceled::Compacted(Revision(1_002))) && ended[1].created, "{ended:?}");
    member.apply(&Command::Put(put("a", "2"))).unwrap();
    let events = published(&member, false);
    assert_eq!(events.iter().map(|response| response.events.len()).collect::<Vec<_>>(), [1], "{events:?}");
}

#[test]
fn a_bump_skips_v2_indexes_and_ends_their_history_unless_the_first_candidate_may_have_applied_it() {
    for (is_chained, is_used, skipped) in [(true, true, 1_000), (true, false, 1_000), (false, true, 0)] {
        let mut member = Member::new(100);
        if is_chained {
            member.apply_payload(Payload::Begin(1));
        }
        let point = v2::WatchPoint { path: v2::NodePath::parse("/a").unwrap(), recursive: false };
        if is_used {
            let condition = v2::Condition::Set;
            let write =
                v2::Write { value: "v".into(), is_directory: false, ttl_s: None, refresh: false, condition };
            let request = v2::Request { path: point.path.clone(), change: v2::Change::Write(write) };
            member.apply(&Command::V2(request)).unwrap();
        }
        let before = member.machine.view().v2_index();
        member.apply(&Command::BumpRevision(BumpRevision { revisions: 1_000 })).unwrap();
        let view = member.machine.view();
        assert_eq!(view.v2_index(), before + skipped);
        let waited = view.v2_next_event(&point, &mut (before + 5)).map_err(|error| error.code);
        assert_eq!(waited, if skipped > 0 { Err(v2::ErrorCode::EventIndexCleared) } else { Ok(None) });
        assert_eq!(view.v2_get(&point.path, false, u64::MAX).is_ok(), is_used);
    }
}

#[test]
fn events_own_their_bytes() {
    let mut member = Member::new(100);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    member.apply(&Command::Put(put("a", "2"))).unwrap();
    member.persist();
    let view = member.machine.view();
    let events = view.events(Revision(1), 10, 1_000).unwrap();
    assert_eq!(events.len(), 2);
    for Event { key, kv, .. } in events {
        drop(key);
        assert!(kv.into_plain().unwrap().0.is_unique(), "the event shares its bytes with the store");
    }
    assert!(
        previous(&view, b"a", 2).unwrap().unwrap().0.is_unique(),
        "the previous value shares its bytes with the store"
    );
}

#[test]
fn a_put_that_creates_its_key_has_no_previous_version_in_its_event() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    let mut hub = Hub::new(HubLimits::default(), member.machine.view(), Now::default());
    let watched = WatchRequest { range: key("a"), prev_kv: true, ..WatchRequest::default() };
    let whole = DeleteRange { range: KeyRange { end: "\0".into(), ..key("a") }, prev_kv: false };
    member.apply(&Command::Txn(then(vec![Op::DeleteRange(whole), Op::Put(put("a", "2"))]))).unwrap();
    let mut effects = vec![];
    for input in [
        HubInput::Open(StreamId(1)),
        HubInput::Create(StreamId(1), watched),
        HubInput::Published(member.machine.view()),
    ] {
        hub.step(Now::default(), input, &mut effects);
    }
    let events = &effects.last().unwrap().response.events;
    let events: Vec<_> = events.iter().map(|event| (event.kind, event.prev_kv.is_some())).collect();
    assert_eq!(events, [(EventKind::Delete, true), (EventKind::Put, false)]);
}
