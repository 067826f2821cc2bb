//! The clients of the stories. On a small machine, a client waits for the reply to each request. On the others, it puts
//! new keys that begin with the name of its tenant.

use super::accidents::PRODUCTION;
use super::stage::{Checked, Stage, TICK};
use crate::engine::clock::Nanos;
use crate::engine::randomness::Rng;
use crate::engine::text::about;
use crate::faults::inject::Script;
use crate::faults::scene::{Action, Scene};
use crate::member::event::{Answer, Event};
use crate::member::readiness::proposal;
use crate::member::volume::all_keys;
use crate::recording::words;
use bytes::Bytes;
use quorate_core::command::{Command, DeleteRange, Op, Put, Range, RequestError, Txn};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::{View, check_and_prepare};
use quorate_core::member::Body;
use quorate_core::types::{LeaseId, Revision};
use quorate_testkit::MemoryStore;
use rand_core::RngCore as _;
use std::collections::BTreeMap;

/// The lease of four fifths of the keys.
pub(super) const LEASE: LeaseId = LeaseId(1);
/// In how many of a thousand ticks an idle client sends a request.
const WRITE_PERMILLE: u64 = 500;
/// In how many of a thousand ticks a tenant sends a put to each of its members.
const PUT_PERMILLE: u64 = 60;
/// Clusters of one member have the addresses after this one.
const SINGLES: u64 = 10;
/// The operation of the order. That of another request is the time at which it was sent.
const ORDER: u64 = 0;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, derive_more::Display)]
pub(super) enum Load {
    #[default]
    #[display("no requests")]
    None,
    #[display("new keys")]
    Growth,
    #[display("new keys, and after every {_0} a delete of all keys")]
    Churn(u64),
    #[display("{_0} keys, and then txns that write all of them again with ignore_value")]
    Rewrites(u64),
    #[display("puts of one short key")]
    Probes,
}

#[derive(Debug, Default)]
pub(super) struct Writers {
    pub load: Load,
    pub key_bytes: usize,
    pub value_bytes: usize,
    /// The requests of the current load.
    sent: u64,
    /// A command of the operator, with the machine that gets it. It is repeated until it has a result.
    order: Option<(usize, Command)>,
    /// For each machine, the successes since its last failure.
    pub successes: BTreeMap<usize, u64>,
    /// Whether a write has failed for lack of space.
    pub is_full: bool,
    /// The operation for which the client of each machine waits.
    waiting: BTreeMap<usize, u64>,
    /// For each host, when its newest acknowledged put was sent, and when it has last acknowledged one.
    acknowledged: BTreeMap<usize, (Nanos, Nanos)>,
    puts: u64,
    singles: u64,
    /// The highest revision that a client of production has seen.
    pub highest: Revision,
}

/// Lets all clients work, once in each tick.
pub(super) fn begin(scene: &mut Scene) {
    for at in 0..scene.members.len() {
        scene.script::<Writers>().write(scene, at);
        if scene.members[at].hardware.is_none() && scene.rng.permille(PUT_PERMILLE) {
            put(scene, at);
        }
    }
    scene.after(TICK, begin);
}

pub(super) fn put(scene: &mut Scene, member: usize) {
    let (host, mut writers) = (&scene.world.members[member], scene.script::<Writers>());
    if host.process.as_ref().is_some_and(|process| process.is_ready) {
        writers.puts += 1;
        let key = format!("{}/{}", host.tenant, writers.puts).into();
        let body = proposal(&Command::Put(Put { key, ..Put::default() }));
        scene.act(Action::Request { member, op: scene.now, body });
    }
}

impl Stage {
    /// Repeats a command of the operator until it has a result.
    pub async fn order(&self, at: usize, command: Command) -> Checked {
        let what = words::command(&command);
        let wish = about!([at], "the command \"{what}\" succeeds at {at}");
        self.with(move |scene| {
            scene.log(|| about!([at], "{at} gets the command \"{what}\""));
            scene.script::<Writers>().order = Some((at, command));
        })
        .await;
        self.until(wish, |scene| scene.script::<Writers>().order.is_none()).await
    }
}

impl Script for Writers {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        match *event {
            Event::Died { .. } => drop(self.waiting.remove(&member)),
            Event::Answered { op: Some(op), answer, .. } if self.waiting.get(&member) == Some(&op) => {
                self.on_reply(member, op, answer)
            }
            Event::Answered { op: Some(op), .. } if event.acknowledges_put() => {
                let (sent, answered) = self.acknowledged.entry(member).or_default();
                (*sent, *answered) = (op.max(*sent), scene.now);
                if scene.members[member].tenant == PRODUCTION.tenant {
                    self.highest = self.highest.max(scene.members.process(member).view.revision());
                }
            }
            _ => {}
        }
    }
}

impl Writers {
    /// Whether the host has acknowledged a put that was sent after this time.
    pub fn has_served(&self, at: usize, since: Nanos) -> bool {
        self.acknowledged.get(&at).is_some_and(|(sent, _)| *sent > since)
    }

    pub fn has_acknowledged(&self, at: usize, since: Nanos) -> bool {
        self.acknowledged.get(&at).is_some_and(|(_, answered)| *answered > since)
    }

    pub const fn next_address(&mut self) -> u64 {
        self.singles += 1;
        SINGLES + self.singles
    }

    pub fn begin(&mut self, load: Load) {
        (self.load, self.sent, self.is_full) = (load, 0, false);
        self.successes.clear();
    }

    fn write(&mut self, scene: &mut Scene, at: usize) {
        let host = &scene.world.members[at];
        let Some(process) = host.process.as_ref().filter(|process| process.is_ready) else { return };
        let order = self.order.clone().filter(|(to, _)| *to == at).map(|(_, command)| command);
        let has_work = order.is_some() || host.hardware.is_some();
        if !has_work || self.waiting.contains_key(&at) || !scene.rng.permille(WRITE_PERMILLE) {
            return;
        }
        let op = if order.is_some() { ORDER } else { scene.now };
        let Some(command) = order.or_else(|| self.next_command(&process.view, scene.rng)) else { return };
        if let Ok(prepared) =
            check_and_prepare(&process.view, host.id, Caller::Anonymous, &command, 0, usize::MAX)
        {
            scene.act(Action::Request { member: at, op, body: Body::Propose(prepared) });
            self.waiting.insert(at, op);
        }
    }

    fn next_command(&mut self, view: &View<MemoryStore>, rng: &mut Rng) -> Option<Command> {
        self.sent += 1;
        Some(match self.load {
            Load::None => return None,
            Load::Probes => Command::Put(Put { key: "probe".into(), ..Put::default() }),
            Load::Churn(keys) if self.sent.is_multiple_of(keys + 1) => delete_all(),
            Load::Rewrites(keys) if view.key_count() >= keys => {
                let found = view.range(&Range { range: all_keys(), ..Range::default() }).ok()?.kvs;
                let keep =
                    |key| Op::Put(Put { key, ignore_value: true, ignore_lease: true, ..Put::default() });
                Command::Txn(Txn {
                    success: found.iter().map(|kv| keep(kv.key())).collect(),
                    ..Txn::default()
                })
            }
            Load::Growth | Load::Churn(_) | Load::Rewrites(_) => {
                let [key, value] = [self.key_bytes, self.value_bytes].map(|length| {
                    let mut bytes = vec![0; length];
                    rng.stream().fill_bytes(&mut bytes);
                    Bytes::from(bytes)
                });
                let lease = if self.sent.is_multiple_of(5) { LeaseId(0) } else { LEASE };
                Command::Put(Put { key, value, lease, ..Put::default() })
            }
        })
    }

    fn on_reply(&mut self, at: usize, op: u64, reply: &Answer) {
        self.waiting.remove(&at);
        if op == ORDER {
            // An earlier attempt may have had its effect.
            let is_done = matches!(
                reply,
                Ok(_)
                    | Err(RequestError::Compacted | RequestError::LeaseNotFound | RequestError::LeaseExists)
            );
            self.order.take_if(|_| is_done);
            return;
        }
        let successes = self.successes.entry(at).or_default();
        *successes = if reply.is_ok() { *successes + 1 } else { 0 };
        self.is_full |= matches!(reply, Err(RequestError::NoSpace));
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }
}

pub(super) fn delete_all() -> Command {
    Command::DeleteRange(DeleteRange { range: all_keys(), ..DeleteRange::default() })
}
