//! A sole voter rejects puts exactly while its disk is low, recovers by itself, and ignores stray messages.

use crate::properties::parts::{MEMBER, put, sole_voter};
use proptest::{collection::vec, prelude::*, sample::select};
use quorate_core::command::{RequestError, prepare};
use quorate_core::consensus::{Envelope, RaftMessage};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{
    Body, DISK_INTERVAL, DiskSpace, FileSystem, LogEffect, LogHalf, LogInput, Request, StateEffect,
    StateHalf, StateInput, StoreWork, WalDone, WalWork,
};
use quorate_core::types::{LocalRequestId, MemberId, Now, Term};
use quorate_testkit::MemoryStore;

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 1_024 * MIB;
/// See docs/reference/limits.md.
const RESERVE: u64 = 256 * MIB;
const EXHAUSTED: u64 = MIB;
const LOW: u64 = RESERVE - MIB;
/// This much raises no alarm. It must not clear one either, or the next few writes would raise it again.
const BARELY_ENOUGH: u64 = RESERVE + MIB;
const PLENTY: u64 = 2 * RESERVE;
/// Enough measurements of the disk for an election, an alarm or a write.
const TURNS: usize = 50;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn puts_are_rejected_until_the_disk_has_room(
        phases in vec(select(&[EXHAUSTED, LOW, BARELY_ENOUGH, PLENTY]), 1..10),
    ) {
        let mut host = Host::elected();
        let mut is_low = false;
        for (number, free_bytes) in (0..).zip(phases) {
            if free_bytes != BARELY_ENOUGH {
                is_low = free_bytes < RESERVE;
            }
            host.run(free_bytes);
            prop_assert_eq!(!host.state.view().alarms().is_empty(), is_low);
            host.send_put(LocalRequestId(number));
            host.run(free_bytes);
            let expected = if is_low { Err(RequestError::NoSpace) } else { Ok(()) };
            prop_assert_eq!(host.reply.take(), Some(expected));
        }
    }
}

#[test]
fn a_sole_voter_ignores_stray_messages() {
    let stranger = MemberId(2);
    let term = Term(99);
    let mut host = Host::elected();
    for from in [MEMBER, stranger] {
        for to in [MEMBER, stranger] {
            let message = RaftMessage::TimeoutNow.into();
            host.inbox.push(LogInput::Peer(Envelope { from, to, term, message }));
            host.run(PLENTY);
            assert!(host.log.status().term < term, "the member accepts a message from {from} to {to}");
        }
    }
}

struct Host {
    log: LogHalf,
    state: StateHalf<MemoryStore>,
    now: Now,
    inbox: Vec<LogInput>,
    reply: Option<Result<(), RequestError>>,
}

impl Host {
    fn elected() -> Self {
        let (log, state) = sole_voter();
        let mut host = Self { log, state, now: Now::default(), inbox: Vec::new(), reply: None };
        host.run(PLENTY);
        host
    }

    fn send_put(&mut self, local_id: LocalRequestId) {
        let body = Body::Propose(prepare(Caller::Anonymous, &put(0, "")));
        self.inbox.push(LogInput::Client(Request { local_id, deadline: None, require_leader: false, body }));
    }

    fn run(&mut self, free_bytes: u64) {
        let disk = FileSystem { total_bytes: DISK_BYTES, free_bytes };
        for _ in 0..TURNS {
            self.now.monotonic = self.now.monotonic + DISK_INTERVAL;
            self.inbox.extend([LogInput::Wake, LogInput::Disk(DiskSpace { state: disk, wal: disk })]);
            for effect in self.turn() {
                match effect {
                    StateEffect::Log(message) => self.inbox.push(LogInput::State(message)),
                    StateEffect::Reply(_, reply, _) => self.reply = Some(reply.map(drop)),
                    StateEffect::Store(StoreWork::Persist { .. }) => {
                        assert!(free_bytes > EXHAUSTED, "the member writes rows to an exhausted disk");
                    }
                    _ => {}
                }
            }
        }
    }

    /// Runs both halves once, and returns the effects of the state half.
    fn turn(&mut self) -> Vec<StateEffect<MemoryStore>> {
        let mut of_log = Vec::new();
        self.inbox.drain(..).for_each(|input| self.log.step(self.now, input, &mut of_log));
        self.log.flush(self.now, &mut of_log);
        let mut of_state = Vec::new();
        for effect in of_log {
            match effect {
                LogEffect::Wal(WalWork::Write { number, .. }) => {
                    self.inbox.push(LogInput::Wal(WalDone::Durable(number)))
                }
                LogEffect::State(message) => {
                    self.state.step(self.now, StateInput::Log(message), &mut of_state)
                }
                LogEffect::Reply(_, reply, _) => self.reply = Some(reply.map(drop)),
                _ => {}
            }
        }
        self.state.flush(self.now, &mut of_state);
        of_state
    }
}
