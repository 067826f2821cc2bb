//! Hosts the actors of each member. Unlike the production host, it flushes after each input, so that each
//! effect follows its cause in the trace.

use super::{Cluster, Member};
use crate::MemoryStore;
use alloc::{format, sync::Arc, vec::Vec};
use core::time::Duration;
use quorate_core::machine::stored_applied;
use quorate_core::member::{LogEffect, LogInput, StateEffect, StateInput, StoreWork, WalDone, WalWork};
use quorate_core::storage::WalOp;
use quorate_core::types::WriteNumber;
use quorate_core::watch::{Hub, HubInput};

#[derive(Debug)]
pub(super) enum Event {
    Log(LogInput),
    State(StateInput<MemoryStore>),
    Write(WriteNumber, Vec<WalOp>),
    Store(StoreWork),
}

impl Cluster {
    /// Starts a member on its disk, which is empty at the first start.
    pub fn start(&mut self, id: u64) {
        let (now, disk) = (self.agenda.now(), self.disks.entry(id).or_default());
        let applied =
            stored_applied(&disk.stores.current).expect("the store is readable").unwrap_or_default();
        let recovered = self.setup.recover(id, &disk.wal, applied.index);
        if let Some(torn_tail) = &recovered.torn_tail {
            self.trace.note(&format!("n{id} starts: {torn_tail}"));
        }
        let machine = self.setup.open_machine(&recovered, &disk.stores.current);
        let (log, state) = self.setup.open(recovered, machine, now);
        let hub = Hub::new(self.setup.hub, state.view(), now);
        self.members.insert(id, Member { view: state.view(), log, state, hub });
        self.flush_log(id, Vec::new());
        self.flush_state(id, Vec::new());
    }

    /// Passes an input to the log half of a member.
    pub fn step_log(&mut self, id: u64, input: LogInput) {
        let (now, mut effects) = (self.agenda.now(), Vec::new());
        let is_from_itself = matches!(input, LogInput::State(_) | LogInput::Wal(_));
        let line = self.trace.input(now, id, "log", &input);
        self.member_mut(id).log.step(now, input, &mut effects);
        self.flush_log(id, effects);
        if is_from_itself {
            self.trace.remove_if_last(line);
        }
    }

    /// Passes an input to the state half of a member.
    pub fn step_state(&mut self, id: u64, input: StateInput<MemoryStore>) {
        let (now, mut effects) = (self.agenda.now(), Vec::new());
        let line = self.trace.input(now, id, "state", &input);
        self.member_mut(id).state.step(now, input, &mut effects);
        self.flush_state(id, effects);
        self.trace.remove_if_last(line);
    }

    /// Passes an input to the watch hub of a member, and lets its watchers catch up.
    pub fn step_hub(&mut self, id: u64, input: HubInput<MemoryStore>) {
        let (now, mut effects) = (self.agenda.now(), Vec::new());
        let is_from_itself = matches!(input, HubInput::<MemoryStore>::Published(_));
        let line = self.trace.input(now, id, "hub", if is_from_itself { &"published" } else { &input });
        let hub = &mut self.member_mut(id).hub;
        hub.step(now, input, &mut effects);
        hub.flush(now, &mut effects);
        while hub.deadline() <= now.monotonic {
            hub.flush(now, &mut effects);
        }
        effects.iter().for_each(|effect| self.trace.effect(id, effect));
        self.watch_responses.extend(effects);
        if is_from_itself {
            self.trace.remove_if_last(line);
        }
    }

    /// Returns whether an event was pending.
    pub(super) fn deliver_next(&mut self) -> bool {
        let Some((id, event)) = self.agenda.pop() else { return false };
        match event {
            Event::Log(input) => self.step_log(id, input),
            Event::State(input) => self.step_state(id, input),
            Event::Write(number, ops) => {
                let disk = self.disk_mut(id);
                if let Some(waiting) = &mut disk.stalled {
                    waiting.push(ops);
                } else {
                    ops.iter().for_each(|op| disk.wal.apply(op).expect("a valid write"));
                    self.step_log(id, LogInput::Wal(WalDone::Durable(number)));
                }
            }
            Event::Store(work) => {
                if let Some(done) = self.disk_mut(id).stores.execute(work) {
                    self.step_state(id, StateInput::Store(done));
                }
            }
        }
        true
    }

    fn flush_log(&mut self, id: u64, mut effects: Vec<LogEffect>) {
        let (now, delays) = (self.agenda.now(), self.delays);
        self.member_mut(id).log.flush(now, &mut effects);
        for effect in effects {
            if !matches!(effect, LogEffect::Wal(WalWork::Prepare { .. })) {
                self.trace.effect(id, &effect);
            }
            match effect {
                LogEffect::Wal(WalWork::Write { number, ops }) => {
                    self.schedule(delays.fsync, id, Event::Write(number, ops))
                }
                LogEffect::Wal(WalWork::Read { segment, offset, length }) => {
                    let bytes = self.disks[&id].wal.read(segment, offset, length);
                    let done = WalDone::Read { segment, offset, bytes };
                    self.schedule(delays.store, id, Event::Log(LogInput::Wal(done)));
                }
                LogEffect::Send(envelope) => {
                    let to = envelope.to.0;
                    if self.reaches(id, to) {
                        self.schedule(delays.message, to, Event::Log(LogInput::Peer(envelope)));
                    }
                }
                LogEffect::State(message) => {
                    self.schedule(Duration::ZERO, id, Event::State(StateInput::Log(message)))
                }
                LogEffect::Reply(request, reply, _) => drop(self.replies.insert(request, reply)),
                LogEffect::Wal(WalWork::Prepare { .. }) | LogEffect::Connect(_) | LogEffect::Event(_) => {}
                LogEffect::Fatal(reason) => panic!("{reason}"),
            }
        }
    }

    fn flush_state(&mut self, id: u64, mut effects: Vec<StateEffect<MemoryStore>>) {
        let (now, delays) = (self.agenda.now(), self.delays);
        self.member_mut(id).state.flush(now, &mut effects);
        for effect in effects {
            self.trace.effect(id, &effect);
            match effect {
                StateEffect::Store(work) => self.schedule(delays.store, id, Event::Store(work)),
                StateEffect::ReadChunk(read) => {
                    self.schedule(delays.store, id, Event::State(StateInput::ChunkRead(read.run())))
                }
                StateEffect::Publish(view) => {
                    self.member_mut(id).view = Arc::clone(&view);
                    self.step_hub(id, HubInput::<MemoryStore>::Published(view));
                }
                StateEffect::Log(message) => {
                    self.schedule(Duration::ZERO, id, Event::Log(LogInput::State(message)))
                }
                StateEffect::Reply(request, reply, _) => drop(self.replies.insert(request, reply)),
                StateEffect::Snapshot(_) | StateEffect::Digest(_) => {}
                StateEffect::Fatal(reason) => panic!("{reason}"),
            }
        }
    }

    fn reaches(&self, from: u64, to: u64) -> bool {
        self.members.contains_key(&to) && !self.isolated.contains(&from) && !self.isolated.contains(&to)
    }

    fn schedule(&mut self, delay: Duration, id: u64, event: Event) {
        self.agenda.schedule(delay, (id, event));
    }
}
