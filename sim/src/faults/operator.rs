//! Simulates an operator who makes one membership change after another. The simulated hosts follow the list
//! of members: listed members run at their listed address, and removed members learn of their removal from
//! others.
//!
//! One operator task in the schedule consists of a few changes. Each change is requested until it is made, or
//! until it certainly cannot be made.

use crate::clients::operators::{
    MEMBER_EXISTS, MEMBER_NOT_FOUND, NOT_LEARNER, Order, OrderError, OrderOutcome,
};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::network::{MEMBERS_MAX, links};
use crate::engine::randomness::Rng;
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::member::event::Event;
use crate::member::flags::initial_cluster;
use crate::member::host::Member;
use crate::member::members::{index_of, peer_urls};
use crate::member::timer::Job;
use crate::setting::outline::Outline;
use crate::setting::phase::Phase;
use quorate_checker::history::OpId;
use quorate_core::consensus::{Configuration, MembershipChange};
use quorate_core::types::MemberId;
use serde::{Deserialize, Serialize};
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

/// The number of the operator's network cut, in place of that of a fault.
const OPERATOR_CUT: usize = usize::MAX - 1;
/// Duration of this cut in election timeouts.
const OPERATOR_CUT_TIMEOUTS: Nanos = 5;

/// An operator changes the members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reconfigure(pub Change);

impl Inject for Reconfigure {
    const CLASS: FaultClass = FaultClass::Reconfigure;

    fn describe(&self) -> Text {
        format!("an operator will {}", self.0).into()
    }

    fn begin(&self, scene: &mut Scene) {
        scene.script::<Operator>().orders.push_back(self.0);
        operate_after(scene, 0);
    }

    fn class(&self) -> FaultClass {
        match self.0 {
            Change::Move { .. } => FaultClass::Move,
            Change::Swap { .. } => FaultClass::Swap,
            Change::Replace { .. } => FaultClass::Replace,
            _ => Self::CLASS,
        }
    }

    fn outline(&self, outline: &mut Outline) {
        outline.reconfigures = true;
    }
}

/// An order for the operator. `voter` selects one of the current voters, modulo their number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Change {
    /// Adds a member; `learner`: as a learner, to be promoted later.
    #[display("add a member")]
    Grow { learner: bool },
    /// Removes a voter.
    #[display("remove a voter")]
    Shrink { voter: u64 },
    /// Removes the leader.
    #[display("remove the leader")]
    Depose,
    /// Moves a member to another address.
    #[display("move a member")]
    Move { voter: u64 },
    /// Replaces two voters by two new ones in one change.
    #[display("swap two voters")]
    Swap { voter: u64 },
    /// A member loses its disk for good and is replaced by a new member.
    #[display("replace a member and its disk")]
    Replace { voter: u64 },
}

#[derive(Debug, Default)]
pub(crate) struct Operator {
    orders: VecDeque<Change>,
    /// The remaining changes of the current order, and the attempts for the first of them.
    steps: VecDeque<MembershipChange>,
    attempts: u32,
    requested: Option<OpId>,

    pub(crate) ops: u64,
    certain_from: Nanos,
    /// By this time, each member whose new address is committed runs there.
    pub(crate) moves_end: Nanos,
}

impl Script for Operator {
    /// Starts, moves and stops hosts according to a newly committed configuration.
    fn on_event(&mut self, scene: &mut Scene, _: usize, event: &Event) {
        let Event::Reconfigured { before, .. } = event else { return };
        Self::note_change(scene, before);
        for (member, host) in scene.world.members.iter().enumerate() {
            let listed = scene.world.members.configuration.peer_urls.get(&host.id);
            let moves =
                host.moves + u64::from(listed.is_some_and(|urls| *urls != peer_urls(host.id, host.moves)));
            match listed {
                Some(_) if !host.has_run => {
                    // The member starts at the address that the list has now.
                    scene.change(member, move |host| host.moves = moves);
                    Self::start_soon(scene, member);
                }
                Some(_) if moves > host.moves => {
                    let delay = scene.rng.long_tail(MILLISECOND, 2 * SECOND);
                    scene.after(delay, move |scene| move_member(scene, member, moves));
                    self.moves_end = self.moves_end.max(scene.now + delay + MOVE_DOWN_MAX);
                }
                None if host.process.is_some() => scene.act(Action::Plan(member, Job::CheckRemoval)),
                _ => {}
            }
        }
    }
}

impl Operator {
    /// Plans the next possible order if the last one is done. Returns the member whose disk it replaces.
    fn plan_next(&mut self, scene: &mut Scene) -> Option<usize> {
        while self.steps.is_empty() {
            let order = self.orders.pop_front()?;
            self.attempts = 0;
            self.steps = self.plan(scene, &order).into();
            if let (Change::Replace { .. }, Some(MembershipChange::Remove(id))) = (order, self.steps.front())
            {
                return Some(index_of(*id));
            }
        }
        None
    }

    fn request_next(&mut self, scene: &mut Scene) {
        let Some(change) = self.steps.front().cloned() else { return };
        let Some(mut member) = scene.world.members.pick_alive(scene.rng) else {
            return operate_after(scene, PAUSE);
        };
        let other = Self::concurrent_removal(scene, &change);
        if let (MembershipChange::Remove(one), Some(MembershipChange::Remove(another))) = (&change, &other) {
            member = Self::isolate_leader(scene, [*one, *another]).unwrap_or(member);
        }
        self.requested = Some(self.request_change(scene, member, change));
        if let Some(other) = other {
            // Nobody reads the response to this second change.
            self.certain_from = scene.now + UNCERTAIN_PAUSE;
            self.request_change(scene, member, other);
        }
    }

    /// Sometimes a second operator removes another member at the same moment.
    fn concurrent_removal(scene: &mut Scene, change: &MembershipChange) -> Option<MembershipChange> {
        let MembershipChange::Remove(removed) = change else { return None };
        let mut others = scene.members.voters();
        others.retain(|member| scene.members[*member].id != *removed);
        let also = others.len() > 2 && !scene.members[index_of(*removed)].lost && scene.rng.permille(500);
        also.then(|| MembershipChange::Remove(scene.world.members[*scene.rng.pick(&others)].id))
    }

    /// In a cluster of five or more voters, cuts the leader and one other voter off from the rest for a
    /// while. If the leader wrongly counted both removals as done, these two would be a majority of the three
    /// remaining voters, while the other side still has a majority of the original five.
    fn isolate_leader(scene: &mut Scene, removed: [MemberId; 2]) -> Option<usize> {
        let voters = scene.members.voters();
        let staying: Vec<usize> =
            voters.iter().copied().filter(|member| !removed.contains(&scene.members[*member].id)).collect();
        let leader = staying.iter().copied().find(|member| scene.members[*member].leads())?;
        let other = staying.into_iter().find(|member| *member != leader).filter(|_| voters.len() >= 5)?;
        let is_near = |member: usize| [leader, other].contains(&member);
        let links = links(scene.members.len(), |a, b| is_near(a) != is_near(b));
        scene.fault_counters.fired(FaultClass::Symmetric);
        scene.item = OPERATOR_CUT;
        scene.cut(FaultClass::Symmetric, links);
        scene.reconnect_after(OPERATOR_CUT_TIMEOUTS * scene.parameters.election / MILLISECOND);
        Some(leader)
    }

    /// Whether a second operator may remove a voter without endangering the quorum.
    pub fn may_remove_voter(&self, scene: &Scene) -> bool {
        scene.outline.reconfigures && self.steps.is_empty() && self.is_settled(scene)
    }

    /// A second operator asks a running member to remove another, and does not read the response.
    pub fn request_removal(&mut self, scene: &mut Scene, member: usize, removed: usize) {
        self.certain_from = scene.now + UNCERTAIN_PAUSE;
        self.request_change(scene, member, MembershipChange::Remove(scene.members[removed].id));
    }

    fn request_change(&mut self, scene: &mut Scene, member: usize, change: MembershipChange) -> OpId {
        self.ops += 1;
        let op = OPERATOR_CLIENT * 1_000_000 + self.ops;
        scene.log(|| about!([member, op], "the operator asks {member}, operation {op}: {change}"));
        scene.act(Action::Order { member, op, order: Order::Change(change) });
        op
    }

    /// The membership changes for an order; none if it is impossible at the moment.
    fn plan(&mut self, scene: &mut Scene, order: &Change) -> Vec<MembershipChange> {
        let voters = scene.members.voters();
        let pick = |number: u64| voters[number as usize % voters.len()];
        match *order {
            Change::Grow { learner } => {
                let Some((member, peer_urls)) = Self::add_hosts(scene, 1).pop() else { return Vec::new() };
                let add = MembershipChange::Add { member, peer_urls, learner };
                if learner { vec![add, MembershipChange::Promote(member)] } else { vec![add] }
            }
            Change::Shrink { .. } | Change::Depose if voters.len() <= 2 => Vec::new(),
            Change::Shrink { voter } => vec![MembershipChange::Remove(scene.members[pick(voter)].id)],
            Change::Depose => {
                let leader = voters.into_iter().find(|member| scene.members[*member].leads());
                leader.map(|leader| MembershipChange::Remove(scene.members[leader].id)).into_iter().collect()
            }
            Change::Move { voter } => {
                let host = &scene.members[pick(voter)];
                let peer_urls = peer_urls(host.id, host.moves + 1);
                vec![MembershipChange::Update { member: host.id, peer_urls }]
            }
            Change::Swap { voter } => {
                let removed = BTreeSet::from([voter, voter + 1].map(|number| scene.members[pick(number)].id));
                let count = if voters.len() < 3 { 0 } else { 2 };
                let added: BTreeMap<_, _> = Self::add_hosts(scene, count).into_iter().collect();
                if added.is_empty() {
                    return Vec::new();
                }
                // The change cannot be committed before a new voter runs, so the operator starts the new
                // voters at once, with all old and new members in their flags.
                let all = scene.members.configuration.peer_urls.clone().into_iter().chain(added.clone());
                let flags = initial_cluster(all);
                for member in added.keys() {
                    let member = index_of(*member);
                    let flags = flags.clone();
                    scene.change(member, |host| host.flags.listed = flags);
                    Self::start_soon(scene, member);
                }
                vec![MembershipChange::Replace { removed, added }]
            }
            Change::Replace { voter } => {
                let member = pick(voter);
                if voters.len() < 3 || !self.is_settled(scene) {
                    return Vec::new();
                }
                let Some((anew, peer_urls)) = Self::add_hosts(scene, 1).pop() else { return Vec::new() };

                let add = MembershipChange::Add { member: anew, peer_urls, learner: false };
                vec![MembershipChange::Remove(scene.members[member].id), add]
            }
        }
    }

    /// Whether all members run with the same configuration and no change is in progress. Only then may a
    /// member be lost for good.
    pub fn is_settled(&self, scene: &Scene) -> bool {
        scene.now >= self.certain_from
            && !scene.members.configuration.is_joint()
            && scene.members.current().into_iter().all(|member| scene.members.agrees(member))
    }

    /// Adds the given number of hosts, or none if the run would have too many members.
    fn add_hosts(scene: &mut Scene, count: usize) -> Vec<(MemberId, Vec<String>)> {
        if scene.members.len() + count > MEMBERS_MAX {
            return Vec::new();
        }
        (0..count).map(|_| scene.add_host()).collect()
    }

    fn start_soon(scene: &mut Scene, member: usize) {
        let delay = scene.rng.long_tail(20 * MILLISECOND, 3 * SECOND);
        scene.start_after(member, delay);
    }

    pub fn on_outcome(&mut self, scene: &mut Scene, op: OpId, outcome: &OrderOutcome) {
        if self.requested.take_if(|requested| *requested == op).is_none() {
            return;
        }
        let is_done = match outcome {
            Ok(_) => true,
            // An earlier attempt has made the change.
            Err(OrderError::Rejected(text)) => {
                [MEMBER_EXISTS, NOT_LEARNER, MEMBER_NOT_FOUND].contains(&text.as_str())
            }
            Err(OrderError::Unknown) => {
                self.certain_from = scene.now + UNCERTAIN_PAUSE;
                false
            }
        };

        self.attempts += 1;
        if is_done {
            self.steps.pop_front();
            self.attempts = 0;
        } else if self.attempts > ATTEMPTS_MAX {
            self.steps.clear();
        }
        let pause = if is_done { scene.rng.long_tail(MILLISECOND, SECOND) } else { PAUSE };
        operate_after(scene, pause);
    }

    fn note_change(scene: &Scene, before: &Configuration) {
        let now = &scene.members.configuration;
        let removed = |member: &Member| !now.contains(member.id);
        let class = if now.is_joint() {
            FaultClass::Swap
        } else if now.members() == before.members() && now.peer_urls != before.peer_urls {
            FaultClass::Move
        } else if scene.members.iter().any(|host| host.lost && before.contains(host.id) && removed(host)) {
            FaultClass::Replace
        } else {
            FaultClass::Reconfigure
        };
        let members = &scene.members;
        let is_cut =
            members.alive().any(|a| members.alive().any(|b| a != b && scene.network.cut(a, b).is_some()));
        scene.mattered_if(class, class != FaultClass::Reconfigure || is_cut);
    }
}

fn operate_after(scene: &mut Scene, delay: Nanos) {
    scene.after(delay, |scene| {
        let mut operator = scene.script::<Operator>();
        if scene.phase != Phase::Chaos || operator.requested.is_some() {
            return;
        }
        if let Some(member) = operator.plan_next(scene) {
            scene.act(Action::Lose { member, why: "its disk is replaced" });
        }
        scene.then(|scene| scene.script::<Operator>().request_next(scene));
    });
}

/// The member moves to its address with this number.
fn move_member(scene: &mut Scene, member: usize, moves: u64) {
    if scene.members[member].moves < moves {
        scene.log(|| about!([member], "{member} moves to address {moves}"));
        scene.change(member, move |host| host.moves = moves);
        let down = scene.rng.long_tail(20 * MILLISECOND, MOVE_DOWN_MAX);
        scene.kill(member, down);
    }
}

/// Sometimes, a follower moves without an announcement. The others must learn its new address when it connects to
/// them. This needs three voters: while one of two voters moves, the other has no quorum, and leases would expire late.
pub(crate) fn move_without_announcement(scene: &mut Scene) {
    let followers: Vec<usize> =
        scene.members.alive().filter(|member| !scene.members[*member].leads()).collect();
    if scene.outline.reconfigures
        && !followers.is_empty()
        && scene.script::<Operator>().is_settled(scene)
        && scene.members.voters().len() >= 3
        && scene.rng.permille(500)
    {
        let member = *scene.rng.pick(&followers);
        scene.fault_counters.mattered(FaultClass::Move);
        move_member(scene, member, scene.members[member].moves + 1);
    }
}

/// Draws an order for the operator.
pub(crate) fn change(rng: &mut Rng) -> Fault {
    let voter = rng.below(60);
    Fault::Reconfigure(Reconfigure(match rng.below(12) {
        0..=2 => Change::Grow { learner: rng.permille(500) },
        3..=5 => Change::Shrink { voter },
        6 | 7 => Change::Depose,
        8 => Change::Move { voter },
        9 | 10 => Change::Swap { voter },
        _ => Change::Replace { voter },
    }))
}
