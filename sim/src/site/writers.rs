//! The clients of small machines. Each machine has one, which waits for the reply to each request.

use super::machine::{Machine, all_keys};
use super::process::View;
use crate::engine::randomness::Rng;
use bytes::Bytes;
use quorate_core::command::{Command, DeleteRange, Op, Put, Range, RequestError, Txn};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::check_and_prepare;
use quorate_core::member::Body;
use quorate_core::types::{LeaseId, LocalRequestId};
use rand_core::RngCore as _;
use std::collections::BTreeMap;

/// The lease of four fifths of the keys.
pub(super) const LEASE: LeaseId = LeaseId(1);
/// In how many of a thousand ticks an idle client sends a request.
const WRITE_PERMILLE: u64 = 500;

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
    pub order: Option<(usize, Command)>,
    /// For each machine, the successes since its last failure.
    pub successes: BTreeMap<usize, u64>,
    /// Whether a write has failed for lack of space.
    pub is_full: bool,
    /// The request of each machine, and whether it is the order.
    waiting: BTreeMap<usize, (LocalRequestId, bool)>,
}

impl Writers {
    pub fn begin(&mut self, load: Load) {
        (self.load, self.sent, self.is_full) = (load, 0, false);
        self.successes.clear();
    }

    pub fn write(&mut self, at: usize, machine: &mut Machine, rng: &mut Rng) {
        let Some(process) = machine.process() else {
            self.waiting.remove(&at);
            return;
        };
        if !process.is_ready || self.waiting.contains_key(&at) || !rng.permille(WRITE_PERMILLE) {
            return;
        }
        let order = self.order.clone().filter(|(to, _)| *to == at).map(|(_, command)| command);
        let is_order = order.is_some();
        let Some(command) = order.or_else(|| self.next_command(&process.view, rng)) else { return };
        let member = process.log.status().member;
        if let Ok(prepared) =
            check_and_prepare(&process.view, member, Caller::Anonymous, &command, 0, usize::MAX)
        {
            process.request(Body::Propose(prepared));
            self.waiting.insert(at, (process.last_request(), is_order));
        }
    }

    fn next_command(&mut self, view: &View, rng: &mut Rng) -> Option<Command> {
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

    pub fn on_replies(&mut self, at: usize, replies: &[(LocalRequestId, Result<(), RequestError>)]) {
        let Some(&(waiting, is_order)) = self.waiting.get(&at) else { return };
        let Some((_, reply)) = replies.iter().find(|(id, _)| *id == waiting) else { return };
        self.waiting.remove(&at);
        if is_order {
            // An earlier attempt may have had its effect.
            let is_done = matches!(
                reply,
                Ok(())
                    | Err(RequestError::Compacted | RequestError::LeaseNotFound | RequestError::LeaseExists)
            );
            self.order.take_if(|_| is_done);
            return;
        }
        let successes = self.successes.entry(at).or_default();
        *successes = if reply.is_ok() { *successes + 1 } else { 0 };
        self.is_full |= *reply == Err(RequestError::NoSpace);
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }
}

pub(super) fn delete_all() -> Command {
    Command::DeleteRange(DeleteRange { range: all_keys(), ..DeleteRange::default() })
}
