//! Simulates an operator who makes one membership change after another. The simulated hosts follow the list
//! of members: listed members run at their listed address, and removed members learn of their removal from
//! others.
//!
//! One operator task in the schedule consists of a few changes. Each change is requested until it is made, or
//! until it certainly cannot be made.

use crate::checks::ensure::ensure;
use crate::checks::invariants::Checker;
use crate::clients::sessions::Sessions;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Job};
use crate::engine::network::{MEMBERS_MAX, links};
use crate::engine::randomness::Rng;
use crate::engine::world::World;
use crate::faults::schedule::{Change, Fault, FaultClass};
use crate::member::host::Member;
use crate::member::members::{index_of, initial_cluster, peer_urls};
use crate::recording::text::{Text, about};
use quorate_checker::history::OpId;
use quorate_core::command::{Member as Listed, Reply, RequestError};
use quorate_core::consensus::{Configuration, MembershipChange};
use quorate_core::member::{Body, MemberReply};
use quorate_core::types::{LogIndex, MemberId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Client number of the operator. It is part of every operation id.
const OPERATOR_CLIENT: u64 = 3_000;
/// A rejected change is requested again at most this many times.
const ATTEMPTS_MAX: u32 = 40;
const PAUSE: Nanos = 300 * MILLISECOND;
/// After an unknown outcome, the operator makes no irreversible change for this long.
const UNCERTAIN_PAUSE: Nanos = 12 * SECOND;
/// A member that moves to another address is down for at most this long.
pub(super) const MOVE_DOWN_MAX: Nanos = 2 * SECOND;

/// Tenths of the log that a learner must have for its promotion, as in etcd.
const PROMOTION_TENTHS: u64 = 9;

/// Id of the operator's network cut among the disturbances.
pub(crate) const OPERATOR_CUT: u64 = u64::MAX - 1;
/// Duration of this cut in election timeouts.
const OPERATOR_CUT_TIMEOUTS: Nanos = 5;

/// Whether the operator sent this operation.
pub(crate) const fn is_op(op: OpId) -> bool {
    op / 1_000_000 == OPERATOR_CLIENT
}

type ChangeOutcome = Result<Vec<Listed>, RequestError>;

#[derive(Debug, Default)]
pub(crate) struct Operator {
    orders: VecDeque<Change>,
    /// The remaining changes of the current order, and the attempts for the first of them.
    steps: VecDeque<MembershipChange>,
    attempts: u32,
    pub(crate) requested: Option<OpId>,
    /// The outcome of each change.
    outcomes: BTreeMap<OpId, ChangeOutcome>,
    ops: u64,
    certain_from: Nanos,
    /// By this time, each member whose new address is committed runs there.
    pub(crate) moves_end: Nanos,
    /// The committed log has been processed through this index.
    known: LogIndex,
}

impl Operator {
    /// The operator knows the log through `known`, and has made `ops` requests.
    pub fn new(known: LogIndex, ops: u64) -> Self {
        Self { ops, known, ..Self::default() }
    }

    pub fn order(&mut self, world: &mut World, change: Change) {
        self.orders.push_back(change);
        world.after(0, Event::Operate);
    }

    /// Plans the next possible order if the last one is done. Returns the member whose disk it replaces.
    pub fn plan_next(&mut self, world: &mut World) -> Option<usize> {
        while self.steps.is_empty() {
            let order = self.orders.pop_front()?;
            self.attempts = 0;
            self.steps = self.plan(world, &order).into();
            if let (Change::Replace { .. }, Some(MembershipChange::Remove(id))) = (order, self.steps.front())
            {
                return Some(index_of(*id));
            }
        }
        None
    }

    pub fn request_next(&mut self, world: &mut World) {
        let Some(change) = self.steps.front().cloned() else { return };
        let Some(mut member) = world.members.pick_alive(&mut world.rng) else {
            return world.after(PAUSE, Event::Operate);
        };
        let other = Self::concurrent_removal(world, &change);
        if let (MembershipChange::Remove(one), Some(MembershipChange::Remove(another))) = (&change, &other) {
            member = Self::isolate_leader(world, [*one, *another]).unwrap_or(member);
        }
        self.requested = Some(self.request_change(world, member, change));
        if let Some(other) = other {
            // Nobody reads the response to this second change.
            self.certain_from = world.now + UNCERTAIN_PAUSE;
            self.request_change(world, member, other);
        }
    }

    /// Sometimes a second operator removes another member at the same moment.
    fn concurrent_removal(world: &mut World, change: &MembershipChange) -> Option<MembershipChange> {
        let MembershipChange::Remove(removed) = change else { return None };
        let mut others = world.members.voters();
        others.retain(|member| world.members[*member].id != *removed);
        let also = others.len() > 2 && !world.members[index_of(*removed)].lost && world.rng.permille(500);
        also.then(|| MembershipChange::Remove(world.members[*world.rng.pick(&others)].id))
    }

    /// In a cluster of five or more voters, cuts the leader and one other voter off from the rest for a
    /// while. If the leader wrongly counted both removals as done, these two would be a majority of the three
    /// remaining voters, while the other side still has a majority of the original five.
    fn isolate_leader(world: &mut World, removed: [MemberId; 2]) -> Option<usize> {
        let voters = world.members.voters();
        let staying: Vec<usize> =
            voters.iter().copied().filter(|member| !removed.contains(&world.members[*member].id)).collect();
        let leader = staying.iter().copied().find(|member| world.members[*member].leads())?;
        let other = staying.into_iter().find(|member| *member != leader).filter(|_| voters.len() >= 5)?;
        let is_near = |member: usize| [leader, other].contains(&member);
        let links = links(world.members.len(), |a, b| is_near(a) != is_near(b));
        world.fault_counters.fired(FaultClass::Symmetric);
        world.network.cut_links(OPERATOR_CUT, FaultClass::Symmetric, links);
        world.after(OPERATOR_CUT_TIMEOUTS * world.parameters.election, Event::Rejoin);
        Some(leader)
    }

    /// Whether a second operator may remove a voter without endangering the quorum.
    pub fn may_remove_voter(&self, world: &World) -> bool {
        world.schedule.reconfigures() && self.steps.is_empty() && self.is_settled(world)
    }

    /// A second operator asks a running member to remove another, and does not read the response.
    pub fn request_removal(&mut self, world: &mut World, member: usize, removed: usize) {
        self.certain_from = world.now + UNCERTAIN_PAUSE;
        self.request_change(world, member, MembershipChange::Remove(world.members[removed].id));
    }

    fn request_change(&mut self, world: &mut World, member: usize, change: MembershipChange) -> OpId {
        self.ops += 1;
        let op = OPERATOR_CLIENT * 1_000_000 + self.ops;
        world.log(|| about!([member, op], "the operator asks {member}, operation {op}: {change}"));
        world.submit(member, Some(op), None, Body::Reconfigure(change));
        op
    }

    /// The membership changes for an order; none if it is impossible at the moment.
    fn plan(&mut self, world: &mut World, order: &Change) -> Vec<MembershipChange> {
        let voters = world.members.voters();
        let pick = |number: u64| voters[number as usize % voters.len()];
        match *order {
            Change::Grow { learner } => {
                let Some((member, peer_urls)) = Self::add_hosts(world, 1).pop() else { return Vec::new() };
                let add = MembershipChange::Add { member, peer_urls, learner };
                if learner { vec![add, MembershipChange::Promote(member)] } else { vec![add] }
            }
            Change::Shrink { .. } | Change::Depose if voters.len() <= 2 => Vec::new(),
            Change::Shrink { voter } => vec![MembershipChange::Remove(world.members[pick(voter)].id)],
            Change::Depose => {
                let leader = voters.into_iter().find(|member| world.members[*member].leads());
                leader.map(|leader| MembershipChange::Remove(world.members[leader].id)).into_iter().collect()
            }
            Change::Move { voter } => {
                let host = &world.members[pick(voter)];
                let peer_urls = peer_urls(host.id, host.moves + 1);
                vec![MembershipChange::Update { member: host.id, peer_urls }]
            }
            Change::Swap { voter } => {
                let removed = BTreeSet::from([voter, voter + 1].map(|number| world.members[pick(number)].id));
                let count = if voters.len() < 3 { 0 } else { 2 };
                let added: BTreeMap<_, _> = Self::add_hosts(world, count).into_iter().collect();
                if added.is_empty() {
                    return Vec::new();
                }
                // The change cannot be committed before a new voter runs, so the operator starts the new
                // voters at once, with all old and new members in their flags.
                let all = world.members.configuration.peer_urls.clone().into_iter().chain(added.clone());
                let flags = initial_cluster(all);
                for member in added.keys() {
                    let member = index_of(*member);
                    world.members[member].initial_cluster = Some(flags.clone());
                    Self::start_soon(world, member);
                }
                vec![MembershipChange::Replace { removed, added }]
            }
            Change::Replace { voter } => {
                let member = pick(voter);
                if voters.len() < 3 || !self.is_settled(world) {
                    return Vec::new();
                }
                let Some((anew, peer_urls)) = Self::add_hosts(world, 1).pop() else { return Vec::new() };
                world.log(|| about!([member], "the disk of {member} is replaced"));
                let add = MembershipChange::Add { member: anew, peer_urls, learner: false };
                vec![MembershipChange::Remove(world.members[member].id), add]
            }
        }
    }

    /// Whether all members run with the same configuration and no change is in progress. Only then may a
    /// member be lost for good.
    pub fn is_settled(&self, world: &World) -> bool {
        world.now >= self.certain_from
            && !world.members.configuration.is_joint()
            && world.members.current().into_iter().all(|member| world.members.agrees(member))
    }

    /// Adds the given number of hosts, or none if the run would have too many members.
    fn add_hosts(world: &mut World, count: usize) -> Vec<(MemberId, Vec<String>)> {
        if world.members.len() + count > MEMBERS_MAX {
            return Vec::new();
        }
        (0..count).map(|_| world.add_host()).collect()
    }

    fn start_soon(world: &mut World, member: usize) {
        let delay = world.members[member].rng.long_tail(20 * MILLISECOND, 3 * SECOND);
        world.restart_after(member, delay);
    }

    pub fn on_answer(&mut self, world: &mut World, op: OpId, answer: Result<MemberReply, RequestError>) {
        let outcome = match answer {
            Ok(MemberReply::Applied(Reply::Members(members))) => Ok(members),
            Ok(answer) => {
                let text = format!("a membership change got the response {answer:?}");
                return world.checks.report(Checker::Membership, text);
            }
            Err(error) => Err(error),
        };
        world.log(|| about!([op], "operation {op} ends: {outcome:?}"));
        if self.requested != Some(op) {
            self.outcomes.insert(op, outcome);
            return;
        }
        self.requested = None;
        let is_done = match &outcome {
            Ok(_) => true,
            // An earlier attempt has made the change.
            Err(RequestError::MemberExists | RequestError::NotLearner | RequestError::MemberNotFound) => true,
            Err(RequestError::OutcomeUnknown { .. }) => {
                self.certain_from = world.now + UNCERTAIN_PAUSE;
                false
            }
            Err(_) => false,
        };
        self.outcomes.insert(op, outcome);
        self.attempts += 1;
        if is_done {
            self.steps.pop_front();
            self.attempts = 0;
        } else if self.attempts > ATTEMPTS_MAX {
            self.steps.clear();
        }
        let pause = if is_done { world.rng.long_tail(MILLISECOND, SECOND) } else { PAUSE };
        world.after(pause, Event::Operate);
    }

    /// Starts, moves and stops hosts according to newly committed configurations.
    pub fn follow_members(&mut self, world: &mut World) {
        while self.known < world.checks.committed() {
            self.known = self.known.next();
            let Some(configuration) = world.checks.configuration_at(self.known).cloned() else { continue };
            let before = std::mem::replace(&mut world.members.configuration, configuration);
            Self::note_change(world, &before);
            self.check_promotions(world, &before);
            for member in 0..world.members.len() {
                let listed = world.members.configuration.peer_urls.get(&world.members[member].id).cloned();
                let host = &mut world.members[member];
                match &listed {
                    Some(urls) if !host.has_run => {
                        // The member starts at the address that the list has now.
                        host.moves += u64::from(*urls != peer_urls(host.id, host.moves));
                        Self::start_soon(world, member);
                    }
                    Some(urls) if *urls != peer_urls(host.id, host.moves) => {
                        let (delay, moves) = (host.rng.long_tail(MILLISECOND, 2 * SECOND), host.moves + 1);
                        world.after(delay, Event::Move { member, moves });
                        self.moves_end = self.moves_end.max(world.now + delay + MOVE_DOWN_MAX);
                    }
                    None if host.process.is_some() => world.plan(member, 0, Job::CheckRemoval),
                    _ => {}
                }
            }
        }
    }

    /// A learner may become a voter only once it has most of the log, so that commits need not wait for it.
    fn check_promotions(&mut self, world: &mut World, before: &Configuration) {
        let entry = self.known;
        for learner in before.learners.intersection(&world.members.configuration.voters) {
            let member = index_of(*learner);
            let has = world.checks.durable_committed(member);
            if has.0 * 10 < entry.previous().0 * PROMOTION_TENTHS {
                let text = about!(
                    [member, entry],
                    "entry {entry} promotes {member}, which has only the entries through {has}"
                );
                world.checks.report(Checker::Promotion, text);
            }
        }
    }

    fn note_change(world: &mut World, before: &Configuration) {
        let now = &world.members.configuration;
        let removed = |member: &Member| !now.contains(member.id);
        let class = if now.is_joint() {
            FaultClass::Swap
        } else if now.members() == before.members() && now.peer_urls != before.peer_urls {
            FaultClass::Move
        } else if world.members.iter().any(|host| host.lost && before.contains(host.id) && removed(host)) {
            FaultClass::Replace
        } else {
            FaultClass::Reconfigure
        };
        let members = &world.members;
        let is_cut =
            members.alive().any(|a| members.alive().any(|b| a != b && world.network.cut(a, b).is_some()));
        world.fault_counters.mattered_if(class, class != FaultClass::Reconfigure || is_cut);
    }

    /// Compares the responses to membership changes with the log: a successful change is in the log once,
    /// with the members that the response listed, and a rejected one is not in the log.
    pub fn check_membership_changes(&self, world: &World, sessions: &Sessions) -> Result<(), Text> {
        let mut logged = BTreeSet::new();
        for (index, (request, configuration)) in world.checks.configurations() {
            let Some(op) = request.as_ref().and_then(|request| sessions.proposed.get(request)) else {
                continue;
            };
            ensure!(logged.insert(*op), [op], "change {op} is in the log twice, the second time at {index}");
            let listed = match self.outcomes.get(op) {
                None | Some(Err(RequestError::OutcomeUnknown { .. })) => continue,
                Some(outcome) => outcome.as_ref().map_err(|error| {
                    about!([op], "change {op} was rejected with {error:?}, but is in the log at {index}")
                })?,
            };
            let of = |member: &Listed| (member.id, (member.peer_urls.clone(), member.is_learner));
            let listed: BTreeMap<_, _> = listed.iter().map(of).collect();
            let staying = configuration.without_outgoing();
            let is_learner = |id: &MemberId| staying.learners.contains(id);
            let urls = staying.peer_urls.iter();
            let expected: BTreeMap<_, _> =
                urls.map(|(id, urls)| (*id, (urls.clone(), is_learner(id)))).collect();
            ensure!(
                listed == expected,
                [op],
                "change {op} returned {listed:?}, but the log has {expected:?}"
            );
        }
        let missing = self.outcomes.iter().find(|(op, outcome)| outcome.is_ok() && !logged.contains(op));
        missing.map_or(Ok(()), |(op, _)| Err(about!([op], "change {op} succeeded, but is not in the log")))
    }
}

/// Draws an order for the operator.
pub(crate) fn change(rng: &mut Rng) -> Fault {
    let voter = rng.below(60);
    Fault::Reconfigure(match rng.below(12) {
        0..=2 => Change::Grow { learner: rng.permille(500) },
        3..=5 => Change::Shrink { voter },
        6 | 7 => Change::Depose,
        8 => Change::Move { voter },
        9 | 10 => Change::Swap { voter },
        _ => Change::Replace { voter },
    })
}
