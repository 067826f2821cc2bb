//! Tests the replies of the log half: each request gets one, and a reported outcome is true.

use quorate_core::command::limit::Limit;
use quorate_core::command::{Command, Put, RequestError, encode_command, prepare};
use quorate_core::consensus::{Entry, Envelope, ForwardMessage, Message, Payload, RaftMessage, ReadMessage};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::MachineInput;
use quorate_core::member::{
    self, Body, LocalRequestId, LogEffect, LogHalf, LogInput, MemberEvent, MemberLimits, MemberSettings,
    Request, ToLogHalf, WalDone, WalWork,
};
use quorate_core::types::{
    Incarnation, LogId, LogIndex, MemberId, Monotonic, Now, ReadId, RequestId, Revision, Term, WallMs,
    WriteNumber,
};
use quorate_testkit::{MemoryStore, Setup};
use std::time::Duration;

pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Member 1, usually of three. The test sends it messages as member 2.
pub(crate) struct Member {
    pub(crate) half: LogHalf,
    pub(crate) now: Duration,
    newest_write: WriteNumber,
    next_local_id: u64,
    /// All effects since the last [`Self::look`].
    effects: Vec<LogEffect>,
}

impl Member {
    pub(crate) fn starting(settings: MemberSettings) -> Self {
        Self::starting_among(3, settings)
    }

    pub(crate) fn starting_among(voters: u64, settings: MemberSettings) -> Self {
        Self::starting_with(voters, settings, &[])
    }

    /// Its state has the result of these commands.
    fn starting_with(voters: u64, settings: MemberSettings, commands: &[Command]) -> Self {
        let setup =
            Setup { member: settings, election_timeout: ELECTION_TIMEOUT, ..Setup::of_voters(voters) };
        let log = setup.bootstrap(1);
        let mut machine = setup.open_machine(&log, &MemoryStore::default());
        for command in commands {
            let id = LogId { term: Term(1), index: machine.applied().index.next() };
            let request = RequestId { member: MemberId(2), incarnation: Incarnation(1), sequence: 1 };
            let payload = Payload::Command { request, command: encode_command(command) };
            machine.step(MachineInput::Apply([Entry { id, payload }].into()), &mut Vec::new());
            machine.flush(&mut Vec::new());
        }
        let (half, _) = setup.open(log, machine, Now::default());
        let mut member = Self {
            half,
            now: Duration::ZERO,
            newest_write: WriteNumber(0),
            next_local_id: 0,
            effects: Vec::new(),
        };
        member.flush();
        member
    }

    /// A member that follows member 2. Its new incarnation is already durable.
    pub(crate) fn following(settings: MemberSettings) -> Self {
        let mut member = Self::starting(settings);
        member.durable();
        member.receive_heartbeat();
        member.take_effects();
        member
    }

    pub(crate) fn receive_heartbeat(&mut self) {
        let heartbeat = RaftMessage::Heartbeat {
            commit: Default::default(),
            receipts: Default::default(),
            round: 0,
            replicated: LogIndex(0),
        };
        self.receive(Message::Raft(heartbeat));
    }

    pub(crate) fn receive(&mut self, message: Message) {
        self.step(LogInput::Peer(Envelope { from: MemberId(2), to: MemberId(1), term: Term(2), message }));
    }

    fn now(&self) -> Now {
        Now { monotonic: Monotonic(self.now), wall: WallMs(0) }
    }

    pub(crate) fn step(&mut self, input: LogInput) {
        self.half.step(self.now(), input, &mut self.effects);
        self.flush();
    }

    fn flush(&mut self) {
        self.half.flush(self.now(), &mut self.effects);
        for effect in &self.effects {
            if let LogEffect::Wal(WalWork::Write { number, .. }) = effect {
                self.newest_write = self.newest_write.max(*number);
            }
        }
    }

    pub(crate) fn durable(&mut self) {
        self.step(LogInput::Wal(WalDone::Durable(self.newest_write)));
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now += time;
        self.step(LogInput::Wake);
    }

    pub(crate) fn request(&mut self, body: Body, deadline: Option<Duration>) -> LocalRequestId {
        self.next_local_id += 1;
        let local_id = LocalRequestId(self.next_local_id);
        let deadline = deadline.map(|after| self.now().monotonic + after);
        self.step(LogInput::Client(Request { local_id, deadline, require_leader: false, body }));
        local_id
    }

    pub(crate) fn take_effects(&mut self) -> Vec<LogEffect> {
        std::mem::take(&mut self.effects)
    }
}

pub(crate) fn put() -> Body {
    let put = Put { key: "k".into(), value: "v".into(), ..Put::default() };
    Body::Propose(prepare(Caller::Anonymous, &Command::Put(put)))
}

pub(crate) fn errors(effects: &[LogEffect]) -> Vec<(LocalRequestId, RequestError)> {
    let error = |effect: &LogEffect| match effect {
        LogEffect::Reply(local_id, Err(error), _) => Some((*local_id, error.clone())),
        _ => None,
    };
    effects.iter().filter_map(error).collect()
}

pub(crate) fn forwards(effects: &[LogEffect]) -> usize {
    let is_forward = |effect: &&LogEffect| {
        matches!(
            effect,
            LogEffect::Send(Envelope { message: Message::Forward(ForwardMessage::Request(_)), .. })
        )
    };
    effects.iter().filter(is_forward).count()
}

fn sent_reads(effects: &[LogEffect]) -> Vec<ReadId> {
    let reads = |effect: &LogEffect| match effect {
        LogEffect::Send(Envelope { message: Message::Read(ReadMessage::Request(reads)), .. }) => {
            Some(reads.clone())
        }
        _ => None,
    };
    effects.iter().filter_map(reads).flatten().collect()
}

#[test]
fn a_member_is_silent_until_its_start_is_durable() {
    let mut member = Member::starting(MemberSettings::default());
    let local_id = member.request(put(), None);
    member.receive_heartbeat();
    member.pass(ELECTION_TIMEOUT / 2);
    let effects = member.take_effects();
    let sent = effects
        .iter()
        .filter(|effect| matches!(effect, LogEffect::Send(_) | LogEffect::Reply(..) | LogEffect::Connect(_)));
    assert_eq!(sent.count(), 0, "{effects:?}");
    assert_eq!(member.half.status().term, Term(1), "messages of term 2 must wait for the opening");
    member.durable();
    member.receive_heartbeat();
    member.durable();
    let effects = member.take_effects();
    assert!(effects.contains(&LogEffect::Event(MemberEvent::Opened)));
    assert_eq!(forwards(&effects), 1, "{local_id} must be forwarded after the opening");
}

#[test]
fn a_member_is_fresh_until_an_entry_from_a_leader_is_durable() {
    let mut member = Member::following(MemberSettings::default());
    let previous = member.half.consensus().last();
    let entry = Entry { id: LogId { term: Term(2), index: previous.index.next() }, payload: Payload::Empty };
    member.receive(Message::Raft(RaftMessage::Append {
        previous: previous.into(),
        entries: vec![entry],
        commit: LogIndex(0),
        round: 0,
    }));
    let is_reported =
        |member: &mut Member| member.take_effects().contains(&LogEffect::Event(MemberEvent::NoLongerFresh));
    assert!(!is_reported(&mut member), "the entry is not durable yet");
    member.durable();
    assert!(is_reported(&mut member));
}

#[test]
fn pending_requests_are_limited_and_get_one_reply_each() {
    let limits = MemberLimits { waiting_requests: 3, ..MemberLimits::default() };
    let mut member = Member::starting(MemberSettings { limits, ..MemberSettings::default() });
    for _ in 0..5 {
        member.request(Body::Read, Some(ELECTION_TIMEOUT / 10));
    }
    assert_eq!(
        errors(&member.take_effects()),
        [
            (LocalRequestId(4), RequestError::TooManyRequests(Limit::WaitingRequests)),
            (LocalRequestId(5), RequestError::TooManyRequests(Limit::WaitingRequests))
        ]
    );
    member.pass(ELECTION_TIMEOUT / 5);
    let timed_out = [1, 2, 3].map(|local_id| (LocalRequestId(local_id), RequestError::timed_out()));
    assert_eq!(errors(&member.take_effects()), timed_out);
    member.durable();
    member.pass(ELECTION_TIMEOUT / 5);
    assert_eq!(errors(&member.take_effects()), []);
}

#[test]
fn a_proposal_that_times_out_while_waiting_is_never_proposed() {
    let mut member = Member::starting(MemberSettings::default());
    member.durable();
    let local_id = member.request(put(), Some(ELECTION_TIMEOUT / 10));
    member.pass(ELECTION_TIMEOUT / 5);
    let effects = member.take_effects();
    assert_eq!(errors(&effects), [(local_id, RequestError::timed_out())], "no leader can have the request");
    member.receive_heartbeat();
    member.durable();
    assert_eq!(forwards(&member.take_effects()), 0, "a rejected request must not be forwarded");
}

#[test]
fn a_forwarded_proposal_that_times_out_has_an_unknown_outcome() {
    let mut member = Member::following(MemberSettings::default());
    let local_id = member.request(put(), Some(ELECTION_TIMEOUT / 10));
    assert_eq!(forwards(&member.take_effects()), 1);
    member.pass(ELECTION_TIMEOUT / 5);
    assert_eq!(errors(&member.take_effects()), [(local_id, RequestError::outcome_unknown(false))]);
}

#[test]
fn a_read_without_a_reply_is_retried_with_a_new_id() {
    let mut member = Member::following(MemberSettings::default());
    member.request(Body::Read, None);
    let first = sent_reads(&member.take_effects());
    member.pass(MemberLimits::default().read_retry);
    member.receive_heartbeat();
    let second = sent_reads(&member.take_effects());
    assert_eq!((first.len(), second.len()), (1, 1));
    assert_ne!(first, second);
    // The first attempt also began after the read had arrived, so its late reply counts.
    member.receive(Message::Read(ReadMessage::Reply { reads: first, index: LogIndex(0) }));
    assert_eq!(
        member.take_effects().iter().filter(|effect| matches!(effect, LogEffect::Reply(_, Ok(_), _))).count(),
        1
    );
    // A later read must not take the other reply.
    member.request(Body::Read, None);
    member.receive(Message::Read(ReadMessage::Reply { reads: second, index: LogIndex(0) }));
    assert!(!member.take_effects().iter().any(|effect| matches!(effect, LogEffect::Reply(..))));
}

#[test]
fn a_put_over_the_quota_is_rejected_and_raises_the_alarm_once() {
    let mut member =
        Member::following(MemberSettings { quota_bytes: Some(1_000), ..MemberSettings::default() });
    member.step(LogInput::State(ToLogHalf::Applied {
        index: LogIndex(3),
        revision: Revision(0),
        compacted: Revision(0),
        size: quorate_core::machine::StateSize { stored_bytes: 990, ..Default::default() },
        alarms: member::SpaceAlarms::default(),
    }));
    member.take_effects();
    let local_ids = [member.request(put(), None), member.request(put(), None)];
    let effects = member.take_effects();
    assert_eq!(errors(&effects), local_ids.map(|local_id| (local_id, RequestError::NoSpace)));
    assert_eq!(forwards(&effects), 1, "only the request that raises the alarm");
    assert_eq!(member.half.consensus().last(), LogId { term: Term(1), index: LogIndex(3) });
}

#[test]
fn the_quota_holds_before_the_first_report_of_the_state_half() {
    let stored = Put { key: "a".into(), value: vec![1; 1_000].into(), ..Put::default() };
    let settings = MemberSettings { quota_bytes: Some(1_000), ..MemberSettings::default() };
    let mut member = Member::starting_with(3, settings, &[Command::Put(stored)]);
    member.durable();
    let local_id = member.request(put(), None);
    assert_eq!(errors(&member.take_effects()), [(local_id, RequestError::NoSpace)]);
}

#[test]
fn a_read_with_an_applied_index_is_served_at_once() {
    let mut member = Member::following(MemberSettings::default());
    let local_id = member.request(Body::Read, None);
    let reads = sent_reads(&member.take_effects());
    member.receive(Message::Read(ReadMessage::Reply { reads, index: LogIndex(0) }));
    assert!(
        member
            .take_effects()
            .iter()
            .any(|effect| matches!(effect, LogEffect::Reply(answered, Ok(_), _) if *answered == local_id))
    );
}
