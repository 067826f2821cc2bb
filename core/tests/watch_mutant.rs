//! Checks that [`Mutant::ProgressWhileUnsynced`] has its effect. The test needs its own process, because a
//! mutant is planted for all threads.
#![cfg(feature = "mutants")]

use bytes::Bytes;
use quorate_core::command::{KeyRange, RequestError};
use quorate_core::mutant::{Mutant, plant};
use quorate_core::mvcc::{EncodedKeyValue, Event, EventKind};
use quorate_core::types::{Now, Revision, RevisionId, StreamId, WatchId};
use quorate_core::watch::{History, HubEffect, HubLimits, WatchHub, WatchInput, WatchRequest};
use std::sync::Arc;

/// A store with a single put, at revision 2.
#[derive(Debug)]
struct OnePut;

impl History for OnePut {
    fn revision(&self) -> Revision {
        Revision(2)
    }
    fn compact_revision(&self) -> Revision {
        Revision(-1)
    }
    fn events(&self, after: Revision, _limit: usize, _: usize) -> Result<Vec<Event>, RequestError> {
        let id = RevisionId { main: Revision(2), sub: 0 };
        let event = Event {
            id,
            kind: EventKind::Put,
            kv: EncodedKeyValue::default().into(),
            key: Bytes::from_static(b"a"),
        };
        Ok(Vec::from_iter((after < id.main).then_some(event)))
    }
    fn before(&self, events: &[&Event], _bytes: usize) -> Result<Vec<Option<EncodedKeyValue>>, RequestError> {
        Ok(vec![None; events.len()])
    }
}

/// Requests progress before the watch has caught up. Returns the revision, watch and number of events of each
/// response.
fn responses() -> Vec<(Revision, WatchId, usize)> {
    let stream = StreamId(1);
    let range = KeyRange { key: Bytes::from_static(b"a"), end: Bytes::new() };
    let request = WatchRequest { range, start_revision: Revision(2), ..WatchRequest::default() };
    let mut hub = WatchHub::new(HubLimits::default(), Arc::new(OnePut), Now::default());
    let mut out: Vec<HubEffect> = Vec::new();
    for input in [WatchInput::Open(stream), WatchInput::Create(stream, request), WatchInput::Progress(stream)]
    {
        hub.step(Now::default(), input, &mut out);
    }
    hub.flush(Now::default(), &mut out);
    out.iter()
        .skip(1)
        .map(|effect| (effect.response.revision, effect.response.watch, effect.response.events.len()))
        .collect()
}

#[test]
fn progress_while_unsynced_reports_progress_to_a_lagging_watch() {
    plant(None);
    assert_eq!(responses(), [(Revision(2), WatchId(0), 1)]);
    plant(Some(Mutant::ProgressWhileUnsynced));
    assert_eq!(
        responses(),
        [(Revision(2), WatchId(-1), 0), (Revision(2), WatchId(0), 1)],
        "progress of revision 2 must arrive before its event"
    );
}
