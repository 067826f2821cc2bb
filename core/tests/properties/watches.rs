//! Many overlapping watches on a slow stream miss no event of a history.

use crate::properties::parts::{events_of, key_range, states, writes};
use bytes::Bytes;
use proptest::{collection::vec, prelude::*, sample::Index};
use quorate_core::types::{KeyRange, Monotonic, Now, Revision, StreamId, WatchId};
use quorate_core::watch::{Canceled, Hub, HubEffect, HubInput, HubLimits, WatchRequest};
use quorate_testkit::MemoryStore;

const STREAM: StreamId = StreamId(1);
/// More turns than all watches together have events.
const TURNS_MAX: usize = 50_000;

proptest! {
    #[test]
    fn overlapping_watches_get_each_event_once(
        writes in writes(),
        limits in limits(),
        turns in vec(vec(action(), 0..3), 1..30),
    ) {
        let states = states(&writes);
        let hub = Hub::new(limits, states[0].clone(), Now::default());
        let mut client = Client { hub, limits, watches: Vec::new(), effects: Vec::new(), undrained_bytes: 0 };
        client.step(HubInput::Open(STREAM));
        for (state, actions) in states.iter().zip(turns.iter().cycle()) {
            client.step(HubInput::Published(state.clone()));
            client.receive();
            actions.iter().for_each(|action| client.act(action, state.revision()));
        }
        client.catch_up();
        for watch in client.watches {
            let mut events = events_of(&watch.request, states.last().unwrap());
            if watch.is_cancelled {
                events.truncate(watch.received.len());
            }
            let expected: Vec<_> = events.into_iter().map(|event| (event.id.main, event.key)).collect();
            prop_assert_eq!(watch.received, expected, "{:?}", watch.request);
        }
    }
}

#[derive(Clone, Debug)]
enum Action {
    Create { range: KeyRange, start: Index },
    Cancel(Index),
    Drain,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => (key_range(), any::<Index>()).prop_map(|(range, start)| Action::Create { range, start }),
        1 => any::<Index>().prop_map(Action::Cancel),
        5 => Just(Action::Drain),
    ]
}

prop_compose! {
    fn limits()(
        slice_events in 3..30_usize,
        stream_bytes in 2_000..20_000_usize,
        hub_bytes in 4_000..40_000_usize,
        stalled_responses in 3..20_usize,
    ) -> HubLimits {
        HubLimits { slice_events, stream_bytes, hub_bytes, stalled_responses, ..HubLimits::default() }
    }
}

struct Watch {
    request: WatchRequest,
    received: Vec<(Revision, Bytes)>,
    is_cancelled: bool,
}

struct Client {
    hub: Hub<MemoryStore>,
    limits: HubLimits,
    /// The position of a watch is its id.
    watches: Vec<Watch>,
    effects: Vec<HubEffect>,
    undrained_bytes: usize,
}

impl Client {
    fn step(&mut self, input: HubInput<MemoryStore>) {
        self.hub.step(Now::default(), input, &mut self.effects);
    }

    fn act(&mut self, action: &Action, newest: Revision) {
        match action {
            Action::Create { range, start } => {
                const FUTURE_REVISIONS: usize = 2;
                let start_revision = Revision(1 + start.index(newest.0 as usize + FUTURE_REVISIONS) as i64);
                let request =
                    WatchRequest { range: range.clone(), start_revision, ..WatchRequest::default() };
                self.step(HubInput::Create(STREAM, request.clone()));
                self.watches.push(Watch { request, received: Vec::new(), is_cancelled: false });
            }
            Action::Cancel(choice) => {
                let id = WatchId(choice.index(self.watches.len() + 1) as i64);
                self.step(HubInput::Cancel(STREAM, id));
            }
            Action::Drain => self.drain(),
        }
    }

    fn drain(&mut self) {
        let bytes = std::mem::take(&mut self.undrained_bytes);
        self.step(HubInput::Drained(STREAM, bytes));
    }

    fn receive(&mut self) {
        self.hub.flush(Now::default(), &mut self.effects);
        for HubEffect { response, .. } in self.effects.drain(..) {
            let has_room = self.undrained_bytes < self.limits.stream_bytes.min(self.limits.hub_bytes);
            assert!(has_room || response.events.is_empty(), "a full stream gets events");
            self.undrained_bytes += response.bytes();
            let watch = &mut self.watches[response.watch.0 as usize];
            watch
                .received
                .extend(response.events.iter().map(|event| (event.kv.mod_revision(), event.kv.key())));
            watch.is_cancelled |= response.canceled == Some(Canceled::Requested);
        }
    }

    fn catch_up(&mut self) {
        for _ in 0..TURNS_MAX {
            self.drain();
            self.receive();
            if self.hub.behind() == 0 && self.hub.deadline() == Monotonic::NEVER {
                return;
            }
        }
        panic!("the watches never catch up");
    }
}
