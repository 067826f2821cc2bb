//! Tests the transfer of a snapshot from one member's state half to another's, and the switch to the received
//! state.

use bytes::Bytes;
use quorate_core::command::{Command, LeaseGrant, Put, RequestError, encode_command};
use quorate_core::consensus::{Chunk, DigestMessage, Entry, Installable, Payload, SnapshotMessage};
use quorate_core::kv::lease::LeaseChange;
use quorate_core::machine::MachineLimits;
use quorate_core::member::{
    LocalRequestId, MemberReply, PendingReply, SnapshotEvent, SnapshotLimits, StateEffect, StateHalf,
    StateInput, StoreDone, StoreWork, ToLogHalf, ToStateHalf,
};
use quorate_core::types::timeline::Timeline;
use quorate_core::types::{
    BatchNumber, Incarnation, LeaseId, LogId, LogIndex, MemberId, Monotonic, Now, RequestId, Revision,
    SnapshotId, Term, WallMs, WriteNumber,
};
use quorate_core::wal::bootstrap_entries;
use quorate_testkit::{MemoryStore, Setup, Stores};
use std::{collections::VecDeque, time::Duration};

const SENDER: MemberId = MemberId(1);
const RECEIVER: MemberId = MemberId(2);
const LIMITS: SnapshotLimits = SnapshotLimits {
    chunk_bytes: 150,
    window_bytes: 800,
    pause: Duration::ZERO,
    retry: Duration::from_millis(100),
    idle: Duration::from_secs(2),
    stall: Duration::from_secs(5),
};

/// The state half of one member, with its state store and its effects.
struct State {
    id: MemberId,
    half: StateHalf<MemoryStore>,
    now: Duration,
    stores: Stores,
    /// The store does not complete any more work.
    is_stalled: bool,
    /// A result that the old store reports just before it switches to the received state.
    late: Option<StoreDone<MemoryStore>>,
    outbox: Vec<SnapshotMessage>,
    installable: Option<Installable>,
    ended: usize,
    answers: Vec<(LocalRequestId, Result<MemberReply, RequestError>)>,
    notices: Vec<SnapshotEvent>,
    leases: Vec<LeaseChange>,
    digests: Vec<DigestMessage>,
}

impl State {
    fn new(id: MemberId, machine: MachineLimits) -> Self {
        Self::on(id, machine, MemoryStore::default(), MemoryStore::default())
    }

    fn on(id: MemberId, machine: MachineLimits, store: MemoryStore, received: MemoryStore) -> Self {
        let mut setup = Setup { machine, ..Setup::of_voters(2) };
        setup.member.batch.persist_delay = Duration::ZERO;
        setup.member.snapshot = LIMITS;
        let log = setup.bootstrap(id.0);
        let machine = setup.open_machine(&log, &store);
        let (_, half) = setup.open(log, machine, Now::default());
        let mut state = Self {
            id,
            half,
            now: Duration::ZERO,
            stores: Stores::new(store, received),
            is_stalled: false,
            late: None,
            outbox: Vec::new(),
            installable: None,
            ended: 0,
            answers: Vec::new(),
            notices: Vec::new(),
            leases: Vec::new(),
            digests: Vec::new(),
        };
        state.on_log(ToStateHalf::Durable { log: LogIndex(10), write: WriteNumber(1) });
        state
    }

    fn on_log(&mut self, message: ToStateHalf) {
        self.step(StateInput::Log(message));
    }

    /// Applies an entry that grants a lease.
    fn grant(&mut self, index: u64, id: i64) {
        let request = RequestId { member: self.id, incarnation: Incarnation(1), sequence: index };
        let command = encode_command(&Command::LeaseGrant(LeaseGrant { lease: LeaseId(id), ttl_s: 60 }));
        let entry = Entry {
            id: LogId { term: Term(2), index: LogIndex(index) },
            payload: Payload::Command { request, command },
        };
        self.on_log(ToStateHalf::Apply { entries: [entry].into(), replies: Vec::new() });
    }

    /// Applies entries with one put each. If `needs_reply`, this member must reply to them.
    fn apply(&mut self, indexes: std::ops::RangeInclusive<u64>, needs_reply: bool) {
        for index in indexes {
            let request = RequestId { member: self.id, incarnation: Incarnation(1), sequence: index };
            let put =
                Put { key: format!("key{index:03}").into(), value: vec![b'v'; 100].into(), ..Put::default() };
            let payload = Payload::Command { request, command: encode_command(&Command::Put(put)) };
            let entries = [Entry { id: LogId { term: Term(2), index: LogIndex(index) }, payload }].into();
            let reply = needs_reply.then_some(PendingReply {
                sequence: index,
                local_id: LocalRequestId(index),
                deadline: Monotonic(Duration::from_secs(60)),
                timeline: Timeline::default(),
            });
            self.on_log(ToStateHalf::Apply { entries, replies: reply.into_iter().collect() });
        }
    }

    fn read(&mut self, local_id: u64, index: u64) {
        let deadline = Monotonic(Duration::from_secs(60));
        self.on_log(ToStateHalf::Serve {
            local_id: LocalRequestId(local_id),
            deadline,
            index: LogIndex(index),
            timeline: Timeline::default(),
        });
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.step(StateInput::Wake);
    }

    fn step(&mut self, input: StateInput<MemoryStore>) {
        let now = Now { monotonic: Monotonic(self.now), wall: WallMs(0) };
        let mut effects = Vec::new();
        self.half.step(now, input, &mut effects);
        self.half.flush(now, &mut effects);
        for effect in effects {
            match effect {
                StateEffect::Store(work) => {
                    if let Some(done) = self.work(work) {
                        self.step(StateInput::Store(done));
                    }
                }
                StateEffect::ReadChunk(read) => self.step(StateInput::ChunkRead(read.run())),
                StateEffect::Log(ToLogHalf::Send { message, .. }) => self.outbox.push(message),
                StateEffect::Log(ToLogHalf::Installable(installable)) => {
                    self.installable = Some(*installable)
                }
                StateEffect::Log(ToLogHalf::SnapshotEnded(_)) => self.ended += 1,
                StateEffect::Reply(local_id, answer, _) => self.answers.push((local_id, answer)),
                StateEffect::Snapshot(notice) => self.notices.push(notice),
                StateEffect::Digest(notice) => panic!("{notice}"),
                StateEffect::Fatal(reason) => panic!("{reason}"),
                StateEffect::Log(ToLogHalf::Leases(changes)) => self.leases.extend(changes),
                StateEffect::Log(ToLogHalf::Digest(message)) => self.digests.push(message),
                StateEffect::Publish(_) | StateEffect::Log(_) => {}
            }
        }
    }

    fn work(&mut self, work: StoreWork) -> Option<StoreDone<MemoryStore>> {
        match work {
            StoreWork::Persist { .. } if self.is_stalled => None,
            StoreWork::Sync | StoreWork::Clean(_) => None,
            StoreWork::SwitchState { .. } => {
                if let Some(done) = self.late.take() {
                    self.step(StateInput::Store(done));
                }
                self.stores.execute(work)
            }
            _ => self.stores.execute(work),
        }
    }

    fn receive(&mut self, from: MemberId, message: SnapshotMessage) {
        self.on_log(ToStateHalf::Snapshot { from, message });
    }

    fn chunks_received(&self) -> usize {
        self.notices.iter().filter(|notice| matches!(notice, SnapshotEvent::ReceivedChunk { .. })).count()
    }
}

/// Exchanges messages until neither side has any left, or until `stop` returns true.
fn exchange(sender: &mut State, receiver: &mut State, mut stop: impl FnMut(&mut SnapshotMessage) -> bool) {
    loop {
        let to_receiver = std::mem::take(&mut sender.outbox);
        let to_sender = std::mem::take(&mut receiver.outbox);
        if to_receiver.is_empty() && to_sender.is_empty() {
            return;
        }
        for mut message in to_receiver {
            if stop(&mut message) {
                return;
            }
            receiver.receive(SENDER, message);
        }
        to_sender.into_iter().for_each(|message| sender.receive(RECEIVER, message));
    }
}

/// Stops after a number of chunks.
fn after_chunks(most: usize) -> impl FnMut(&mut SnapshotMessage) -> bool {
    let mut chunks = 0;
    move |message| {
        chunks += usize::from(matches!(message, SnapshotMessage::Chunk { .. }));
        chunks > most
    }
}

fn sender() -> State {
    let mut sender = State::new(SENDER, MachineLimits::default());
    sender.apply(1..=10, false);
    sender.on_log(ToStateHalf::SendSnapshot { to: RECEIVER, first: LogIndex(5) });
    sender
}

fn install(receiver: &mut State) {
    let last = receiver.installable.take().expect("a complete snapshot").last.id();
    receiver.on_log(ToStateHalf::Durable { log: LogIndex(1), write: WriteNumber(2) });
    receiver.on_log(ToStateHalf::Install { last, write: WriteNumber(3) });
    receiver.on_log(ToStateHalf::Durable { log: last.index, write: WriteNumber(3) });
}

#[test]
fn requests_pending_at_a_state_switch_get_one_reply() {
    let mut sender = sender();
    let mut receiver =
        State::new(RECEIVER, MachineLimits { unpersisted_bytes: 0, ..MachineLimits::default() });
    receiver.is_stalled = true;
    receiver.apply(1..=3, true);
    assert_eq!(receiver.answers.len(), 1, "nothing more is applied while the store is stalled");
    receiver.read(100, 7);
    receiver.read(101, 12);
    exchange(&mut sender, &mut receiver, |_| false);
    assert!(receiver.chunks_received() > 3, "{} chunks", receiver.chunks_received());
    let last = receiver.installable.as_ref().expect("a complete snapshot").last.id();
    assert_eq!(last, LogId { term: Term(2), index: LogIndex(10) });
    receiver.on_log(ToStateHalf::Durable { log: LogIndex(1), write: WriteNumber(2) });
    receiver.on_log(ToStateHalf::Install { last, write: WriteNumber(3) });
    receiver.apply(11..=12, true);
    assert_eq!(receiver.half.applied(), LogIndex(1), "entries after the snapshot must wait for it");
    receiver.is_stalled = false;
    receiver.on_log(ToStateHalf::Durable { log: LogIndex(12), write: WriteNumber(3) });
    receiver.step(StateInput::Wake);
    assert_eq!(receiver.half.applied(), LogIndex(12));
    receiver.half.check();
    let mut answered: Vec<(u64, bool)> =
        receiver.answers.iter().map(|(local_id, answer)| (local_id.0, answer.is_ok())).collect();
    answered.sort_unstable();
    assert_eq!(
        answered,
        [(1, true), (2, false), (3, false), (11, true), (12, true), (100, true), (101, true)]
    );
    let unknown = receiver
        .answers
        .iter()
        .filter(|(_, answer)| *answer == Err(RequestError::outcome_unknown(false)))
        .count();
    assert_eq!(unknown, 2);
    assert_eq!(receiver.half.view().revision(), Revision(13));
    exchange(&mut sender, &mut receiver, |_| false);
    assert_eq!(sender.ended, 1, "the sender must release the state");
}

#[test]
fn a_state_switch_reports_changed_leases_to_the_log_half() {
    let mut sender = State::new(SENDER, MachineLimits::default());
    sender.apply(1..=9, false);
    sender.grant(10, 7);
    sender.on_log(ToStateHalf::SendSnapshot { to: RECEIVER, first: LogIndex(5) });
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    receiver.grant(1, 5);
    exchange(&mut sender, &mut receiver, |_| false);
    receiver.leases.clear();
    install(&mut receiver);
    let lease = sender.half.view().lease(LeaseId(7)).expect("granted");
    assert_eq!(receiver.leases, [LeaseChange::Ended(LeaseId(5)), LeaseChange::Is(LeaseId(7), lease)]);
}

#[test]
fn a_late_result_of_the_old_store_does_not_count_for_the_new_state() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    receiver.is_stalled = true;
    receiver.apply(1..=3, false);
    exchange(&mut sender, &mut receiver, |_| false);
    receiver.late =
        Some(StoreDone::Persisted { number: BatchNumber(3), reader: receiver.stores.current.clone() });
    install(&mut receiver);
    let [sent, installed] = [sender, receiver].map(|mut state| {
        // Publishes a view with the current reader.
        state.apply(11..=11, false);
        state.half.view().hash_kv(Revision(0)).unwrap().hash
    });
    assert_eq!(installed, sent);
}

#[test]
fn a_disputed_state_is_not_offered_until_a_quorum_has_it() {
    let third = MemberId(3);
    let mut sender = State::new(SENDER, MachineLimits { digest_entries: 1, ..MachineLimits::default() });
    let (entries, _) = bootstrap_entries(&[SENDER, RECEIVER, third].map(|id| (id, Vec::new())));
    sender.on_log(ToStateHalf::Apply { entries: entries.into(), replies: Vec::new() });
    sender.apply(4..=10, false);
    let Some(DigestMessage::Is { of, digest }) = sender.digests.pop() else { panic!("a digest") };
    for (from, digest, is_offered) in [(RECEIVER, digest ^ 1, false), (third, digest, true)] {
        sender.on_log(ToStateHalf::Digest { from, message: DigestMessage::Is { of, digest } });
        sender.on_log(ToStateHalf::SendSnapshot { to: RECEIVER, first: LogIndex(5) });
        assert_eq!(matches!(sender.outbox.pop(), Some(SnapshotMessage::Offer(_))), is_offered);
    }
}

#[test]
fn a_restarted_receiver_resumes_after_its_last_row() {
    let mut sender = sender();
    let mut first = State::new(RECEIVER, MachineLimits::default());
    exchange(&mut sender, &mut first, after_chunks(3));
    let received = first.chunks_received();
    let mut second =
        State::on(RECEIVER, MachineLimits::default(), MemoryStore::default(), first.stores.received);
    sender.outbox.clear();
    sender.pass(3 * LIMITS.retry);
    exchange(&mut sender, &mut second, |_| false);
    assert!(second.notices.contains(&SnapshotEvent::Receiving {
        from: SENDER,
        last: LogId { term: Term(2), index: LogIndex(10) },
        resumed: true
    }));
    let mut whole = State::new(RECEIVER, MachineLimits::default());
    sender.on_log(ToStateHalf::SendSnapshot { to: RECEIVER, first: LogIndex(5) });
    exchange(&mut sender, &mut whole, |_| false);
    assert_eq!(received + second.chunks_received(), whole.chunks_received());
    install(&mut second);
    assert_eq!(second.half.view().digest(), sender.half.view().digest());
}

#[test]
fn a_corrupt_chunk_is_detected_and_requested_again() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    let mut chunks = 0;
    exchange(&mut sender, &mut receiver, |message| {
        if let SnapshotMessage::Chunk { chunk: Chunk { body, .. }, .. } = message {
            chunks += 1;
            if chunks == 3 {
                let mut flipped = body.to_vec();
                flipped[20] ^= 1;
                *body = Bytes::from(flipped);
            }
        }
        false
    });
    let bad =
        receiver.notices.iter().filter(|notice| matches!(notice, SnapshotEvent::ReceivedBad { .. })).count();
    assert_eq!(bad, 1);
    install(&mut receiver);
    assert_eq!(receiver.half.view().digest(), sender.half.view().digest());
}

#[test]
fn a_state_that_cannot_be_stored_is_retried_with_a_later_offer() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    exchange(&mut sender, &mut receiver, after_chunks(1));
    receiver.outbox.clear();
    receiver.step(StateInput::Store(StoreDone::StateFailed("No space left on device".into())));
    assert!(
        receiver.notices.contains(&SnapshotEvent::NotStored { reason: "No space left on device".into() })
    );
    sender.outbox.clear();
    sender.pass(3 * LIMITS.retry);
    exchange(&mut sender, &mut receiver, |_| false);
    assert!(receiver.installable.is_none(), "the retry must wait");
    receiver.pass(Duration::from_secs(1));
    sender.pass(3 * LIMITS.retry);
    exchange(&mut sender, &mut receiver, |_| false);
    install(&mut receiver);
    assert_eq!(receiver.half.view().digest(), sender.half.view().digest());
}

#[test]
fn a_damaged_state_is_not_fetched_again_and_its_sender_must_check_its_keys() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    let mut loops = after_chunks(1_000);
    exchange(&mut sender, &mut receiver, |message| {
        if let SnapshotMessage::Offer(snapshot) = message {
            snapshot.digest ^= 1;
        }
        loops(message)
    });
    assert_eq!((sender.ended, receiver.installable.is_some()), (1, false));
    assert_eq!(sender.digests[0], DigestMessage::Take { revision: sender.half.view().revision() });
    receiver.pass(Duration::from_secs(1));
    sender.on_log(ToStateHalf::SendSnapshot { to: RECEIVER, first: LogIndex(5) });
    exchange(&mut sender, &mut receiver, |_| false);
    install(&mut receiver);
}

fn chunk_bytes(outbox: &[SnapshotMessage]) -> usize {
    let bytes = outbox.iter().map(|message| match message {
        SnapshotMessage::Chunk { chunk, .. } => chunk.body.len(),
        _ => 0,
    });
    bytes.sum()
}

fn deliver(state: &mut State, from: MemberId, outbox: Vec<SnapshotMessage>) {
    outbox.into_iter().for_each(|message| state.receive(from, message));
}

#[test]
fn the_sender_fills_its_window_and_repeats_no_chunk_in_flight() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    deliver(&mut receiver, SENDER, std::mem::take(&mut sender.outbox));
    deliver(&mut sender, RECEIVER, std::mem::take(&mut receiver.outbox));
    let mut in_flight = std::mem::take(&mut sender.outbox);
    assert!((300..=LIMITS.window_bytes).contains(&chunk_bytes(&in_flight)), "{in_flight:?}");
    // The receiver repeats its request for chunks. Each repetition may add a small message to the bytes in
    // flight, but no chunk is sent again.
    for _ in 0..10 {
        receiver.pass(LIMITS.retry);
        sender.now = receiver.now;
        deliver(&mut sender, RECEIVER, std::mem::take(&mut receiver.outbox));
        in_flight.append(&mut sender.outbox);
    }
    assert!(chunk_bytes(&in_flight) < LIMITS.window_bytes + 10 * 40, "{} bytes", chunk_bytes(&in_flight));
    deliver(&mut receiver, SENDER, in_flight);
    exchange(&mut sender, &mut receiver, |_| false);
    install(&mut receiver);
    let sent = |notice: &SnapshotEvent| matches!(notice, SnapshotEvent::SentChunk { .. });
    assert_eq!(
        sender.notices.iter().filter(|notice| sent(notice)).count(),
        receiver.chunks_received(),
        "a chunk was sent twice"
    );
}

#[test]
fn lost_chunks_are_sent_again_from_the_last_stored_one() {
    for lost in 1..8 {
        let mut sender = sender();
        let mut receiver = State::new(RECEIVER, MachineLimits::default());
        let mut chunks = 0;
        while receiver.installable.is_none() {
            receiver.pass(LIMITS.retry);
            sender.pass(LIMITS.retry);
            let outbox = std::mem::take(&mut sender.outbox);
            let arrives = |message: &SnapshotMessage| {
                chunks += usize::from(matches!(message, SnapshotMessage::Chunk { .. }));
                chunks != lost || !matches!(message, SnapshotMessage::Chunk { .. })
            };
            deliver(&mut receiver, SENDER, outbox.into_iter().filter(arrives).collect());
            deliver(&mut sender, RECEIVER, std::mem::take(&mut receiver.outbox));
            assert!(chunks < 40, "chunk {lost} is lost and not repeated");
        }
        install(&mut receiver);
        assert_eq!(receiver.half.view().digest(), sender.half.view().digest());
    }
}

/// The transfer continues as long as chunks are stored, however slow the link is.
#[test]
fn the_transfer_timeout_starts_at_the_last_stored_chunk() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    let mut in_flight = VecDeque::from(std::mem::take(&mut sender.outbox));
    while receiver.installable.is_none() {
        let stored = receiver.chunks_received();
        while receiver.chunks_received() == stored
            && let Some(message) = in_flight.pop_front()
        {
            receiver.receive(SENDER, message);
        }
        for _ in 0..3 {
            deliver(&mut sender, RECEIVER, std::mem::take(&mut receiver.outbox));
            sender.pass(LIMITS.idle / 2);
            receiver.pass(LIMITS.idle / 2);
            let outbox = std::mem::take(&mut sender.outbox).into_iter();
            let (offers, chunks): (Vec<_>, Vec<_>) =
                outbox.partition(|message| matches!(message, SnapshotMessage::Offer(_)));
            deliver(&mut receiver, SENDER, offers);
            in_flight.extend(chunks);
        }
        assert_eq!(sender.ended, 0, "the snapshot was dropped after {:?}", sender.now);
    }
    assert!(sender.now > 2 * LIMITS.stall, "{:?}", sender.now);
    while sender.ended == 0 {
        // The receiver requests chunks but stores none.
        let snapshot = offered(&mut sender);
        sender.receive(RECEIVER, SnapshotMessage::Fetch { snapshot, run: 9, after: None });
        sender.pass(LIMITS.idle / 2);
        assert!(sender.now < 100 * LIMITS.stall, "the snapshot is never dropped");
    }
}

fn offered(sender: &mut State) -> SnapshotId {
    loop {
        match sender.outbox.pop() {
            Some(SnapshotMessage::Offer(offer)) => return offer.id,
            Some(_) => {}
            None => sender.pass(LIMITS.retry),
        }
    }
}

#[test]
fn a_sender_drops_a_snapshot_that_is_not_requested() {
    let mut sender = sender();
    for _ in 0..3 {
        sender.pass(LIMITS.retry);
    }
    let offers = sender.outbox.iter().filter(|message| matches!(message, SnapshotMessage::Offer(_))).count();
    assert_eq!(offers, 4, "the offer is repeated until it is requested");
    let Some(SnapshotMessage::Offer(offer)) = sender.outbox.pop() else { panic!("an offer") };
    sender.outbox.clear();
    sender.pass(LIMITS.idle);
    assert_eq!(sender.ended, 1);
    sender.receive(RECEIVER, SnapshotMessage::Fetch { snapshot: offer.id, run: 1, after: None });
    assert_eq!(sender.outbox, [SnapshotMessage::Gone { snapshot: offer.id }]);
}

#[test]
fn an_unneeded_snapshot_is_dropped_and_its_transfer_ended() {
    let mut sender = sender();
    let mut receiver = State::new(RECEIVER, MachineLimits::default());
    exchange(&mut sender, &mut receiver, |_| false);
    assert!(!receiver.stores.received.is_empty() && receiver.installable.is_some());
    receiver.on_log(ToStateHalf::NotInstalled);
    assert!(receiver.stores.received.is_empty());
    exchange(&mut sender, &mut receiver, |_| false);
    assert_eq!(sender.ended, 1);
}

#[test]
fn a_partial_snapshot_is_dropped_unless_it_is_offered_again() {
    let left = sender().stores.current;
    let mut receiver = State::on(RECEIVER, MachineLimits::default(), MemoryStore::default(), left);
    receiver.pass(LIMITS.idle / 2);
    assert!(!receiver.stores.received.is_empty());
    receiver.pass(LIMITS.idle);
    assert!(receiver.stores.received.is_empty());
}
