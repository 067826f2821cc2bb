//! Searches for a linearization of each register: the search of Wing and Gong, with Lowe's cache of states.
//!
//! Three rules keep the search small, and lose no order:
//! - An operation that only observes is taken as soon as it fits.
//! - Operations with an unknown outcome and the same effect are taken in the order of their calls.
//! - A state is skipped if it was reached before with only a part of its unknown operations.

use super::{Budget, worst};
use crate::history::{Access, Outcome, Request, Response};
use crate::operation::{History, Operation, Place};
use crate::violation::{Failure, Property, Violation};
use std::collections::{BTreeMap, HashMap, VecDeque};

/// A violation names at most this many concurrent writes.
const CONCURRENT_SHOWN: usize = 4;
/// Copying or comparing this many numbers counts as one step.
const NUMBERS_PER_STEP: usize = 16;

/// The number of a value. All values that no operation looks for have the number 0.
type Content = usize;

/// The condition and the effect of an operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Step {
    /// A value, and whether the register must have it or must not.
    needs: Option<(Content, bool)>,
    writes: Option<Content>,
}

impl Step {
    fn fits(self, content: Content) -> bool {
        self.needs.is_none_or(|(value, is_equal)| (content == value) == is_equal)
    }
}

/// The result of ordering a part of the known operations.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Position {
    content: Content,
    /// The number of operations that are ordered or open.
    called: usize,
    /// The operations that can come next.
    open: Vec<usize>,
}

#[derive(Clone)]
struct State {
    position: Position,
    /// The number of ordered operations of each kind in [`Register::unknown`].
    used: Vec<u32>,
    /// The last known write of the order.
    writer: Option<usize>,
    /// The last step was an unknown operation. Only a step that depends on it makes it useful.
    is_unobserved: bool,
}

/// The searches for one register. Each has the whole budget.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// An unknown operation may take effect any number of times. This has few states, and proves most violations.
    Lenient,
    /// Finds an order quickly if there is one.
    DepthFirst,
    /// Visits no state that a later one makes needless, so it ends sooner if there is no order.
    FewestUnknownFirst,
}

struct Register<'a> {
    /// Operations with a response, in the order of their calls.
    known: Vec<(&'a Operation<'a>, Step)>,
    /// The calls of each kind of write with an unknown outcome.
    unknown: BTreeMap<Step, Vec<Place>>,
    initial: Content,
}

pub(super) fn check(history: &History<'_>, budget: Budget) -> Result<(), Failure> {
    let mut registers = BTreeMap::<_, Vec<_>>::new();
    for operation in &history.aside {
        if let Request::Register { name, access } = operation.request {
            registers.entry(name).or_default().push((operation, access));
        }
    }
    let check = |name, accesses| Register::new(accesses)?.check(name, budget);
    worst(registers.iter().filter_map(|(name, accesses)| check(name, accesses).err()))
}

impl<'a> Register<'a> {
    fn new(accesses: &[(&'a Operation<'a>, &'a Access)]) -> Result<Self, Violation> {
        let sought = accesses.iter().filter_map(|(operation, access)| match (access, operation.response()) {
            (Access::Swap { from: value, .. }, _) | (_, Some(Response::Read(value))) => Some(value),
            _ => None,
        });
        let numbers: HashMap<&Option<String>, Content> = sought.zip(1..).collect();
        let number = |value: &Option<String>| numbers.get(value).copied().unwrap_or(0);
        let mut register = Self { known: Vec::new(), unknown: BTreeMap::new(), initial: number(&None) };
        for &(operation, access) in accesses {
            let (needs, writes) = match (access, operation.response()) {
                _ if matches!(operation.outcome, Outcome::Refused(_)) => continue,
                (Access::Read, None) => continue,
                (Access::Read, Some(Response::Read(value))) => (Some((value, true)), None),
                (Access::Write(to), None | Some(Response::Written(true))) => (None, Some(to)),
                (Access::Swap { from, to }, None | Some(Response::Written(true))) => {
                    (Some((from, true)), Some(to))
                }
                (Access::Swap { from, .. }, Some(Response::Written(false))) => (Some((from, false)), None),
                _ => {
                    let text = format!("{operation} has the response of another kind of request");
                    return Err(Violation::new(Property::WellFormed, [operation.id], None, text));
                }
            };
            let step = Step {
                needs: needs.map(|(value, is_equal)| (number(value), is_equal)),
                writes: writes.map(number),
            };
            match operation.response() {
                Some(_) => register.known.push((operation, step)),
                None => register.unknown.entry(step).or_default().push(operation.called),
            }
        }
        Ok(register)
    }

    fn check(&self, name: &str, budget: Budget) -> Result<(), Failure> {
        if let violation @ Err(Failure::Violation(_)) = self.search(Pass::Lenient, name, budget) {
            return violation;
        }
        match self.search(Pass::DepthFirst, name, budget) {
            Err(Failure::Undecided(_)) => self.search(Pass::FewestUnknownFirst, name, budget),
            decided => decided,
        }
    }

    fn search(&self, pass: Pass, name: &str, mut budget: Budget) -> Result<(), Failure> {
        let position = Position { content: self.initial, called: 0, open: Vec::new() };
        let start = State { position, used: vec![0; self.unknown.len()], writer: None, is_unobserved: false };
        let (mut stack, mut visited) = (VecDeque::from([start]), HashMap::<_, Vec<Vec<u32>>>::new());
        let mut furthest = (0, 0, None);
        while let Some(mut state) = stack.pop_back() {
            budget.require(|| format!("an order of the operations on {name}"))?;
            let Some(due) = self.observe(&mut state) else { return Ok(()) };
            let deadline = self.known[due].0.returned;
            if deadline > furthest.0 {
                furthest = (deadline, due, state.writer);
            }
            let earlier = visited.entry((state.position.clone(), state.is_unobserved)).or_default();
            budget.spend(earlier.len() / NUMBERS_PER_STEP);
            if earlier.iter().any(|used| is_part(used, &state.used)) {
                continue;
            }
            earlier.retain(|used| !is_part(&state.used, used));
            earlier.push(state.used.clone());
            let next = self.successors(&state, deadline);
            budget
                .spend(next.len() * (1 + (state.used.len() + state.position.open.len()) / NUMBERS_PER_STEP));
            for mut next in next {
                if pass == Pass::Lenient {
                    next.used.fill(0);
                }
                if pass == Pass::FewestUnknownFirst && next.is_unobserved {
                    stack.push_front(next);
                } else {
                    stack.push_back(next);
                }
            }
        }
        Err(self.violation(furthest.1, furthest.2).into())
    }

    /// Orders all observations that fit. Returns the open operation that returns first, or `None` at the end.
    fn observe(&self, state: &mut State) -> Option<usize> {
        let Position { content, called, open } = &mut state.position;
        loop {
            let count = open.len();
            open.retain(|index| {
                self.known[*index].1.writes.is_some() || !self.known[*index].1.fits(*content)
            });
            state.is_unobserved &= open.len() == count;
            let due = open.iter().copied().min_by_key(|index| self.known[*index].0.returned);
            let deadline = due.map_or(Place::MAX, |due| self.known[due].0.returned);
            if self.known.get(*called).is_none_or(|(next, _)| next.called > deadline) {
                return due;
            }
            open.push(*called);
            *called += 1;
        }
    }

    /// The states after one more write, the most likely last.
    fn successors(&self, state: &State, deadline: Place) -> Vec<State> {
        let after = |step: Step, is_unobserved| {
            let is_useful =
                step.fits(state.position.content) && !(state.is_unobserved && step.needs.is_none());
            let content = step.writes.filter(|_| is_useful)?;
            let mut next = state.clone();
            (next.position.content, next.is_unobserved) = (content, is_unobserved);
            Some(next)
        };
        let unknown = self.unknown.iter().enumerate().filter_map(|(kind, (step, calls))| {
            calls.get(state.used[kind] as usize).filter(|called| **called < deadline)?;
            let mut next = after(*step, true)?;
            next.used[kind] += 1;
            Some(next)
        });
        let mut open = state.position.open.clone();
        open.sort_by_key(|index| self.known[*index].0.returned);
        let known = open.into_iter().rev().filter_map(|index| {
            let mut next = State { writer: Some(index), ..after(self.known[index].1, false)? };
            next.position.open.retain(|other| *other != index);
            Some(next)
        });
        unknown.chain(known).collect()
    }

    /// No order gets past the operation `stuck`.
    fn violation(&self, stuck: usize, writer: Option<usize>) -> Violation {
        let (stuck, writer) = (self.known[stuck].0, writer.map(|writer| self.known[writer].0));
        let mut ids = Vec::from_iter([stuck].into_iter().chain(writer).map(|operation| operation.id));
        let concurrent = self.known.iter().filter(|(other, step)| {
            step.writes.is_some()
                && other.called < stuck.returned
                && stuck.called < other.returned
                && !ids.contains(&other.id)
        });
        let concurrent: Vec<_> = concurrent.map(|(other, _)| other.id).take(CONCURRENT_SHOWN).collect();
        ids.extend(concurrent);
        let before = writer.map_or_else(|| "the empty register".into(), ToString::to_string);
        let text = format!(
            "{stuck} cannot follow {before}, and neither another order nor a write with an unknown outcome explains it"
        );
        Violation::new(Property::Register, ids, None, text)
    }
}

fn is_part(part: &[u32], whole: &[u32]) -> bool {
    part.iter().zip(whole).all(|(part, whole)| part <= whole)
}
