//! The different states of single members, and the steps between them.
//!
//! Many states of the cluster share the state of one member, so the actor runs only once for each state and
//! step. The actor cannot be cloned. Instead, a state is rebuilt from the steps that first led to it.

use super::host::{Event, Host, MEMBERS, Output, Pace};
use super::network::{MessageId, Messages, Network};
use super::properties::{Broken, Facts};
use super::scope::Scope;
use crate::engine::checker::Checker;
use std::collections::{BTreeMap, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The number of different states of single members. Each takes a few kilobytes.
const MEMBER_STATES_MAX: usize = 1_000_000;

/// The number of a state in [`MemberStates`].
pub type StateId = u32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Step {
    pub event: Event,
    pub pace: Pace,
}

impl Step {
    pub const fn synced(event: Event) -> Self {
        Self { event, pace: Pace::Synced }
    }
}

/// Why an exploration ends early.
#[derive(Debug)]
pub enum Stop {
    Broken(Broken),
    /// The scope has too many of the named things.
    TooMany(&'static str),
}

#[derive(Debug)]
pub struct MemberState {
    /// The state and step that first led here; `None` for the start of a member.
    origin: Option<(StateId, Step)>,
    /// The result of each step that was tried: the next state, and the messages sent.
    next: BTreeMap<Step, (StateId, Vec<MessageId>)>,
    pub leads: bool,
    pub has_pending_write: bool,
    pub facts: Facts,
}

#[derive(Debug)]
pub struct MemberStates {
    scope: Scope,
    /// The first states are the starts of the members, in order.
    states: Vec<MemberState>,
    by_fingerprint: HashMap<u128, StateId>,
    pub messages: Messages,
}

impl MemberStates {
    pub fn new(scope: Scope) -> Self {
        let mut states =
            Self { scope, states: Vec::new(), by_fingerprint: HashMap::new(), messages: Messages::default() };
        for member in 0..MEMBERS {
            states.add(&Host::new(member, scope), None);
        }
        states
    }

    pub fn count(&self) -> usize {
        self.states.len()
    }

    pub fn get(&self, id: StateId) -> &MemberState {
        &self.states[id as usize]
    }

    /// The state after a step, and the messages that the step sends.
    pub fn next(&mut self, from: StateId, step: Step) -> Result<(StateId, Network), Stop> {
        if let Some((to, ids)) = self.get(from).next.get(&step) {
            let mut sent = Network::default();
            ids.iter().for_each(|id| sent.insert(*id));
            return Ok((*to, sent));
        }
        if self.count() >= MEMBER_STATES_MAX {
            return Err(Stop::TooMany("states of single members"));
        }
        let (mut host, mut output) = (self.rebuild(from), Output::default());
        self.run(&mut host, step, &mut output).map_err(Stop::Broken)?;
        let ids: Option<Vec<_>> = output.sent.into_iter().map(|sent| self.messages.id(sent)).collect();
        let result = (self.add(&host, Some((from, step))), ids.ok_or(Stop::TooMany("different messages"))?);
        self.states[from as usize].next.insert(step, result);
        self.next(from, step)
    }

    /// The steps that the search has tried in a state, each with the next state.
    #[cfg(test)]
    pub fn tried(&self, from: StateId) -> impl Iterator<Item = (Step, StateId)> {
        self.get(from).next.iter().map(|(step, (to, _))| (*step, *to))
    }

    pub fn rebuild(&self, id: StateId) -> Host {
        let Some((before, step)) = self.get(id).origin else { return Host::new(id as usize, self.scope) };
        let mut host = self.rebuild(before);
        self.run(&mut host, step, &mut Output::default()).expect("this step has passed before");
        host
    }

    /// Runs one step. An assertion of the actor or a report of an invalid message is a violation.
    pub fn run(&self, host: &mut Host, step: Step, output: &mut Output) -> Result<(), Broken> {
        let run = AssertUnwindSafe(|| host.step(step.event, step.pace, &self.messages, output));
        catch_unwind(run).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
            (Checker::Assertion, text.unwrap_or("the actor panicked").to_owned())
        })?;
        output.invalid.take().map_or(Ok(()), |report| Err((Checker::Health, report)))
    }

    fn add(&mut self, host: &Host, origin: Option<(StateId, Step)>) -> StateId {
        *self.by_fingerprint.entry(host.fingerprint()).or_insert_with(|| {
            self.states.push(MemberState {
                origin,
                next: BTreeMap::new(),
                leads: host.leads(),
                has_pending_write: host.has_pending_write(),
                facts: host.facts(),
            });
            (self.states.len() - 1) as StateId
        })
    }
}
