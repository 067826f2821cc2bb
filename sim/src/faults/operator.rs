//! Simulates an operator who makes one membership change after another. The simulated hosts follow the list
//! of members: listed members run at their listed address, and removed members learn of their removal from
//! others.
//!
//! One operator task in the schedule consists of a few changes. Each change is requested until it is made, or
//! until it certainly cannot be made.

use crate::checks::invariants::Checker;
use crate::checks::situations::Situation;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::network::{MEMBERS_MAX, links};
use crate::engine::randomness::Rng;
use crate::engine::world::World;
use crate::faults::schedule::{Change, Fault, FaultClass};
use crate::member::host::Member;
use crate::member::joining::initial_cluster;
use crate::member::members::{index_of, peer_urls};
use quorate_checker::history::OpId;
use quorate_core::command::{Command, Member as Listed, MemberAttributes, Reply, RequestError, prepare};
use quorate_core::consensus::{Configuration, MembershipChange};
use quorate_core::kv::auth::Caller;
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
/// How often a removed member tries to reach others that know of its removal.
const REMOVAL_CHECK_PAUSE: Nanos = 200 * MILLISECOND;

/// Tenths of the log that a learner must have for its promotion, as in etcd.
const PROMOTION_TENTHS: u64 = 9;

/// Pause before a member publishes its name again.
const NAME_PAUSE: Nanos = SECOND;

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
    requested: Option<OpId>,
    /// The outcome of each change.
    outcomes: BTreeMap<OpId, ChangeOutcome>,
    ops: u64,
    certain_from: Nanos,
    /// The committed log has been processed through this index.
    known: LogIndex,
}

impl Operator {
    /// The operator knows the log through `known`, and has made `ops` requests.
    pub(crate) fn new(known: LogIndex, ops: u64) -> Self {
        Self { ops, known, ..Self::default() }
    }
}

impl World {
    pub(crate) fn order(&mut self, change: Change) {
        self.operator.orders.push_back(change);
        self.after(0, Event::Operate);
    }

    pub(crate) fn on_operate(&mut self) {
        if self.phase != Phase::Chaos || self.operator.requested.is_some() {
            return;
        }
        while self.operator.steps.is_empty() {
            let Some(order) = self.operator.orders.pop_front() else { return };
            self.operator.attempts = 0;
            self.operator.steps = self.plan(&order).into();
        }
        let Some(mut member) = self.pick_alive() else { return self.after(PAUSE, Event::Operate) };
        let change = self.operator.steps[0].clone();
        let other = self.concurrent_removal(&change);
        if let (MembershipChange::Remove(one), Some(MembershipChange::Remove(another))) = (&change, &other) {
            member = self.isolate_leader([*one, *another]).unwrap_or(member);
        }
        self.operator.requested = Some(self.request_change(member, change));
        if let Some(other) = other {
            // Nobody reads the response to this second change.
            self.operator.certain_from = self.now + UNCERTAIN_PAUSE;
            self.request_change(member, other);
        }
    }

    /// Sometimes a second operator removes another member at the same moment.
    fn concurrent_removal(&mut self, change: &MembershipChange) -> Option<MembershipChange> {
        let MembershipChange::Remove(removed) = change else { return None };
        let others: Vec<usize> =
            self.members.voters().into_iter().filter(|member| self.members[*member].id != *removed).collect();
        let also = others.len() > 2 && !self.members[index_of(*removed)].lost && self.rng.permille(500);
        also.then(|| MembershipChange::Remove(self.members[*self.rng.pick(&others)].id))
    }

    /// In a cluster of five or more voters, cuts the leader and one other voter off from the rest for a
    /// while. If the leader wrongly counted both removals as done, these two would be a majority of the three
    /// remaining voters, while the other side still has a majority of the original five.
    fn isolate_leader(&mut self, removed: [MemberId; 2]) -> Option<usize> {
        let voters = self.members.voters();
        let staying: Vec<usize> =
            voters.iter().copied().filter(|member| !removed.contains(&self.members[*member].id)).collect();
        let leader = staying.iter().copied().find(|member| self.members[*member].leads())?;
        let other = staying.into_iter().find(|member| *member != leader).filter(|_| voters.len() >= 5)?;
        let is_near = |member: usize| [leader, other].contains(&member);
        let links = links(self.members.len(), |a, b| is_near(a) != is_near(b));
        self.fault_counters.fired(FaultClass::Symmetric);
        self.network.cut_links(OPERATOR_CUT, FaultClass::Symmetric, links);
        self.after(OPERATOR_CUT_TIMEOUTS * self.parameters.election, Event::Rejoin);
        Some(leader)
    }

    /// Whether a second operator may remove a voter without endangering the quorum.
    pub(crate) fn may_remove_voter(&self) -> bool {
        self.schedule.reconfigures() && self.operator.steps.is_empty() && self.is_settled()
    }

    /// A second operator asks a running member to remove another, and does not read the response.
    pub(crate) fn request_removal(&mut self, member: usize, removed: usize) {
        self.operator.certain_from = self.now + UNCERTAIN_PAUSE;
        self.request_change(member, MembershipChange::Remove(self.members[removed].id));
    }

    fn request_change(&mut self, member: usize, change: MembershipChange) -> OpId {
        self.operator.ops += 1;
        let op = OPERATOR_CLIENT * 1_000_000 + self.operator.ops;
        self.trace.log(self.now, || format!("the operator asks member {member}, operation {op}: {change}"));
        self.submit(member, Some(op), None, Body::Reconfigure(change));
        op
    }

    fn pick_alive(&mut self) -> Option<usize> {
        let alive: Vec<usize> = self.members.alive().collect();
        (!alive.is_empty()).then(|| *self.rng.pick(&alive))
    }

    /// The membership changes for an order; none if it is impossible at the moment.
    fn plan(&mut self, order: &Change) -> Vec<MembershipChange> {
        let voters = self.members.voters();
        let pick = |number: u64| voters[number as usize % voters.len()];
        match *order {
            Change::Grow { learner } => {
                let Some(slot) = self.add_hosts(1).pop() else { return Vec::new() };
                let (member, peer_urls) = slot;
                let add = MembershipChange::Add { member, peer_urls, learner };
                if learner { vec![add, MembershipChange::Promote(member)] } else { vec![add] }
            }
            Change::Shrink { .. } | Change::Depose if voters.len() <= 2 => Vec::new(),
            Change::Shrink { voter } => vec![MembershipChange::Remove(self.members[pick(voter)].id)],
            Change::Depose => {
                let leader = voters.into_iter().find(|member| self.members[*member].leads());
                leader.map(|leader| MembershipChange::Remove(self.members[leader].id)).into_iter().collect()
            }
            Change::Move { voter } => {
                let host = &self.members[pick(voter)];
                vec![MembershipChange::Update {
                    member: host.id,
                    peer_urls: peer_urls(host.id, host.moves + 1),
                }]
            }
            Change::Swap { voter } => {
                let removed: BTreeSet<MemberId> =
                    [voter, voter + 1].map(|number| self.members[pick(number)].id).into();
                let added: BTreeMap<_, _> =
                    if voters.len() < 3 { BTreeMap::new() } else { self.add_hosts(2).into_iter().collect() };
                if added.is_empty() {
                    return Vec::new();
                }
                // The change cannot be committed before a new voter runs, so the operator starts the new
                // voters at once, with all old and new members in their flags.
                let all = self.members.configuration.peer_urls.clone().into_iter().chain(added.clone());
                let flags = initial_cluster(all);
                for member in added.keys() {
                    let member = index_of(*member);
                    self.members[member].initial_cluster = Some(flags.clone());
                    self.start_soon(member);
                }
                vec![MembershipChange::Replace { removed, added }]
            }
            Change::Replace { voter } => {
                let member = pick(voter);
                if voters.len() < 3 || !self.is_settled() {
                    return Vec::new();
                }
                let Some((anew, peer_urls)) = self.add_hosts(1).pop() else { return Vec::new() };
                self.trace.log(self.now, || format!("the disk of member {member} is replaced"));
                self.kill(member, None);
                self.members[member].lost = true;
                let add = MembershipChange::Add { member: anew, peer_urls, learner: false };
                vec![MembershipChange::Remove(self.members[member].id), add]
            }
        }
    }

    /// Whether all members run with the same configuration and no change is in progress. Only then may a
    /// member be lost for good.
    fn is_settled(&self) -> bool {
        let agrees = |member: usize| {
            let process = self.members[member].process.as_ref();
            process
                .is_some_and(|process| *process.log.consensus().configuration() == self.members.configuration)
        };
        self.now >= self.operator.certain_from
            && !self.members.configuration.is_joint()
            && self.members.current().into_iter().all(agrees)
    }

    /// Adds the given number of hosts, or none if the run would have too many members.
    fn add_hosts(&mut self, count: usize) -> Vec<(MemberId, Vec<String>)> {
        if self.members.len() + count > MEMBERS_MAX {
            return Vec::new();
        }
        (0..count).map(|_| self.add_host()).collect()
    }

    pub(crate) fn add_host(&mut self) -> (MemberId, Vec<String>) {
        let host = Member::new(self.schedule.seed, self.members.len());
        let slot = (host.id, peer_urls(host.id, 0));
        self.members.push(host);
        self.parked.push(VecDeque::new());
        self.checks.add_member();
        self.slots_for_clients.set(self.members.len());
        slot
    }

    fn start_soon(&mut self, member: usize) {
        let delay = self.members[member].rng.long_tail(20 * MILLISECOND, 3 * SECOND);
        self.restart_after(member, delay);
    }

    pub(crate) fn on_reconfigured(&mut self, op: OpId, answer: Result<MemberReply, RequestError>) {
        let outcome = match answer {
            Ok(MemberReply::Applied(Reply::Members(members))) => Ok(members),
            Ok(answer) => {
                return self.checks.report(Checker::Membership, || {
                    format!("a membership change got the response {answer:?}")
                });
            }
            Err(error) => Err(error),
        };
        self.trace.log(self.now, || format!("operation {op} ends: {outcome:?}"));
        let operator = &mut self.operator;
        if operator.requested != Some(op) {
            operator.outcomes.insert(op, outcome);
            return;
        }
        operator.requested = None;
        let is_done = match &outcome {
            Ok(_) => true,
            // An earlier attempt has made the change.
            Err(RequestError::MemberExists | RequestError::NotLearner | RequestError::MemberNotFound) => true,
            Err(RequestError::OutcomeUnknown { .. }) => {
                operator.certain_from = self.now + UNCERTAIN_PAUSE;
                false
            }
            Err(_) => false,
        };
        operator.outcomes.insert(op, outcome);
        operator.attempts += 1;
        if is_done {
            operator.steps.pop_front();
            operator.attempts = 0;
        } else if operator.attempts > ATTEMPTS_MAX {
            operator.steps.clear();
        }
        let pause = if is_done { self.rng.long_tail(MILLISECOND, SECOND) } else { PAUSE };
        self.after(pause, Event::Operate);
    }

    /// Starts, moves and stops hosts according to newly committed configurations.
    pub(crate) fn follow_members(&mut self) {
        while self.operator.known < self.checks.committed() {
            self.operator.known = self.operator.known.next();
            let Some(configuration) = self.checks.configuration_at(self.operator.known).cloned() else {
                continue;
            };
            let before = std::mem::replace(&mut self.members.configuration, configuration);
            self.note_change(&before);
            self.check_promotions(&before);
            for member in 0..self.members.len() {
                let listed = self.members.configuration.peer_urls.get(&self.members[member].id).cloned();
                let host = &mut self.members[member];
                let incarnation = host.incarnation;
                match &listed {
                    Some(urls) if !host.has_run => {
                        // The member starts at the address that the list has now.
                        host.moves += u64::from(*urls != peer_urls(host.id, host.moves));
                        self.start_soon(member);
                    }
                    Some(urls) if *urls != peer_urls(host.id, host.moves) => {
                        let (delay, moves) = (host.rng.long_tail(MILLISECOND, 2 * SECOND), host.moves + 1);
                        self.after(delay, Event::Move { member, moves });
                    }
                    None if host.process.is_some() => {
                        self.after(0, Event::CheckRemoval { member, incarnation })
                    }
                    _ => {}
                }
            }
        }
    }

    /// A learner may become a voter only once it has most of the log, so that commits need not wait for it.
    fn check_promotions(&mut self, before: &Configuration) {
        let entry = self.operator.known;
        for learner in before.learners.intersection(&self.members.configuration.voters) {
            let member = index_of(*learner);
            let has = self.checks.durable_committed(member);
            if has.0 * 10 < entry.previous().0 * PROMOTION_TENTHS {
                self.checks.report(Checker::Promotion, || {
                    format!(
                        "entry {entry} promotes member {member}, which has only the entries through {has}"
                    )
                });
            }
        }
    }

    fn note_change(&mut self, before: &Configuration) {
        let (now, removed) =
            (&self.members.configuration, |member: &Member| !self.members.configuration.contains(member.id));
        let class = if now.is_joint() {
            FaultClass::Swap
        } else if now.members() == before.members() && now.peer_urls != before.peer_urls {
            FaultClass::Move
        } else if self.members.iter().any(|host| host.lost && before.contains(host.id) && removed(host)) {
            FaultClass::Replace
        } else {
            FaultClass::Reconfigure
        };
        let is_cut = self
            .members
            .alive()
            .any(|a| self.members.alive().any(|b| a != b && self.network.cut(a, b).is_some()));
        if class != FaultClass::Reconfigure || is_cut {
            self.fault_counters.mattered(class);
        }
    }

    /// The member moves to another address.
    pub(crate) fn on_move(&mut self, member: usize, moves: u64) {
        if self.members[member].moves < moves {
            let down = self.members[member].rng.long_tail(20 * MILLISECOND, 2 * SECOND);
            self.members[member].moves = moves;
            if !self.kill(member, Some(down)) {
                self.trace.log(self.now, || format!("member {member} will be at address {moves}"));
            }
        }
    }

    /// As in production, a process connects to the members that it knows, even if it has nothing to send. So
    /// it learns that it was removed or left behind.
    pub(crate) fn on_removal_check(&mut self, member: usize) {
        if self.members.is_member(member) {
            return;
        }
        if let Some(rejection) = self.dismissal(member) {
            if self.members[member].left_behind && self.members[member].state_lost {
                self.fault_counters.reached(Situation::LeftBehindWithoutState);
            }
            return self.reject(member, &rejection);
        }
        // All members that the process knows have moved or left, so the operator must stop it.
        if self.phase != Phase::Chaos && !self.members.alive().any(|other| self.knows_address(member, other))
        {
            self.fault_counters.reached(Situation::RemovedMemberKnowsNobody);
            return self.on_removed(member);
        }
        let incarnation = self.members[member].incarnation;
        self.after(REMOVAL_CHECK_PAUSE, Event::CheckRemoval { member, incarnation });
    }

    /// A follower moves without an announcement. The others must learn its new address when it connects to
    /// them. This needs three voters: while one of two voters moves, the other has no quorum, and leases
    /// would expire late.
    pub(crate) fn move_without_announcement(&mut self) {
        let followers: Vec<usize> =
            self.members.alive().filter(|member| !self.members[*member].leads()).collect();
        if self.schedule.reconfigures()
            && !followers.is_empty()
            && self.is_settled()
            && self.members.voters().len() >= 3
            && self.rng.permille(500)
        {
            let member = *self.rng.pick(&followers);
            self.fault_counters.mattered(FaultClass::Move);
            self.on_move(member, self.members[member].moves + 1);
        }
    }

    /// A running member publishes its name until the cluster knows it. Then it confirms its log from time to
    /// time.
    pub(crate) fn on_publish_name(&mut self, member: usize) {
        let (id, incarnation) = (self.members[member].id, self.members[member].incarnation);
        let process = self.members.process(member);
        if process.view.members().iter().any(|listed| listed.id == id && !listed.name.is_empty()) {
            return self.confirm_log(member);
        }
        if process.connections.is_fresh() {
            // Others reject a member that has a name but starts without data.
            return self.after(REMOVAL_CHECK_PAUSE, Event::Publish { member, incarnation });
        }
        let command = Command::Publish(MemberAttributes {
            member: id,
            name: format!("m{id}"),
            client_urls: Vec::new(),
        });
        self.send_internal_request(member, Body::Propose(prepare(Caller::Anonymous, &command)));
        self.after(NAME_PAUSE, Event::Publish { member, incarnation });
    }

    fn confirm_log(&mut self, member: usize) {
        let incarnation = self.members[member].incarnation;
        let now = self.members[member].clock.now(self.now).monotonic;
        let process = self.members.process_mut(member);
        let durable = process.log.status().durable;
        if let Some(command) = process.connections.confirm_log(&process.view, durable, now) {
            let prepared = prepare(Caller::Anonymous, &command);
            self.send_internal_request(member, Body::Propose(prepared));
        }
        self.after(NAME_PAUSE, Event::Publish { member, incarnation });
    }

    /// A removed member stops itself. Sometimes its operator starts it again.
    pub(crate) fn on_removed(&mut self, member: usize) {
        if self.members.is_member(member) {
            return self.checks.report(Checker::Membership, || {
                format!("member {member} stops because it was removed, but it is a member")
            });
        }
        let host = &mut self.members[member];
        let again = host.rng.permille(300).then(|| host.rng.long_tail(50 * MILLISECOND, 3 * SECOND));
        self.kill(member, again.filter(|_| self.phase == Phase::Chaos));
    }

    /// Compares the responses to membership changes with the log: a successful change is in the log once,
    /// with the members that the response listed, and a rejected one is not in the log.
    pub(crate) fn check_membership_changes(&self) -> Result<(), String> {
        let mut logged = BTreeSet::new();
        for (index, (request, configuration)) in self.checks.configurations() {
            let Some(op) = request.as_ref().and_then(|request| self.sessions.proposed.get(request)) else {
                continue;
            };
            if !logged.insert(*op) {
                return Err(format!("change {op} is in the log twice, the second time at {index}"));
            }
            match self.operator.outcomes.get(op) {
                None | Some(Err(RequestError::OutcomeUnknown { .. })) => {}
                Some(Err(error)) => {
                    return Err(format!(
                        "change {op} was rejected with {error:?}, but is in the log at {index}"
                    ));
                }
                Some(Ok(listed)) => {
                    let of = |member: &Listed| (member.id, (member.peer_urls.clone(), member.is_learner));
                    let listed: BTreeMap<_, _> = listed.iter().map(of).collect();
                    let staying = configuration.without_outgoing();
                    let is_learner = |id: &MemberId| staying.learners.contains(id);
                    let expected = staying
                        .peer_urls
                        .iter()
                        .map(|(id, urls)| (*id, (urls.clone(), is_learner(id))))
                        .collect();
                    if listed != expected {
                        return Err(format!("change {op} returned {listed:?}, but the log has {expected:?}"));
                    }
                }
            }
        }
        let missing =
            self.operator.outcomes.iter().find(|(op, outcome)| outcome.is_ok() && !logged.contains(op));
        missing.map_or(Ok(()), |(op, _)| Err(format!("change {op} succeeded, but is not in the log")))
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
