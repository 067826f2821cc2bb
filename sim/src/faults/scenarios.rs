//! Scenarios. Random faults rarely create them, because several things must happen in the right order
//! within milliseconds. A scenario waits for a leader and then follows a script that reacts to elections,
//! messages and syncs. Only one scenario is active at a time; all other faults continue.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Phase, Step};
use crate::engine::network::links;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::control::Control;
use crate::faults::operator::Operator;
use crate::faults::schedule::Scenario::{
    DeposedRead, LateAcks, LateForwards, OldReplies, RivalChanges, TwoVotes,
};
use crate::faults::schedule::{Change, Fault, FaultClass, Scenario, ScheduledFault};
use crate::member::members::index_of;
use crate::recording::text::about;
use crate::recording::words::names;
use quorate_core::consensus::{Envelope, ForwardMessage, LeaseMessage, Message, RaftMessage, ReadMessage};
use quorate_core::member::Body;
use quorate_core::types::{ReadId, WriteNumber};

/// How many of a thousand runs have scenarios.
const SCENARIO_PERMILLE: u64 = 600;
const SCENARIOS_MS: (u64, u64) = (3_000, 38_000);
/// A scenario ends after this many election timeouts.
const SCENARIO_TIMEOUTS: Nanos = 8;
/// Pause before a scenario looks again for its starting position.
const RETRY_PAUSE: Nanos = 300 * MILLISECOND;
/// Longer than a round trip with a sync in a healthy cluster.
const MOMENT: Nanos = 20 * MILLISECOND;
/// The maximum number of messages that a scenario keeps.
const KEPT_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Scenarios {
    active: Option<Active>,
}

/// The active scenario.
#[derive(Debug)]
struct Active {
    item: usize,
    scenario: Scenario,
    /// The leader at the beginning, and the other running voters in random order.
    leader: usize,
    followers: Vec<usize>,
    /// Whether another leader was elected since.
    is_replaced: bool,
    /// The write whose sync was stalled.
    stalled: Option<WriteNumber>,
    /// Messages that will arrive later.
    kept: Vec<Envelope>,
}

impl Active {
    /// The followers that are a minority together with the leader.
    fn companions(&self) -> &[usize] {
        &self.followers[..self.followers.len() / 2 - 1]
    }
}

/// Adds scenarios to some runs, with a random stream of their own.
pub(crate) fn draw(seed: u64, members: usize, faults: &mut Vec<ScheduledFault>) {
    let mut rng = Rng::new(seed, Purpose::Scenario, 0);
    if !rng.permille(SCENARIO_PERMILLE) {
        return;
    }
    let reconfigures = faults.iter().any(|item| matches!(item.fault, Fault::Reconfigure(_)));
    let mut add = |at_ms, fault| faults.push(ScheduledFault { at_ms, fault });
    if reconfigures {
        let to_four = if members < 4 { Change::Grow { learner: false } } else { Change::Shrink { voter: 0 } };
        add(1_500, Fault::Reconfigure(to_four));
        let at_ms = rng.between(3_000, 6_000);
        add(at_ms, Fault::Scenario(RivalChanges { removes_itself: rng.permille(400) }));
    }
    for _ in 0..rng.between(1, 4) {
        let at_ms = rng.between(SCENARIOS_MS.0, SCENARIOS_MS.1);
        let scenario = *rng.pick(&[TwoVotes, LateAcks, LateForwards, OldReplies, DeposedRead]);
        if scenario == DeposedRead && reconfigures {
            add(at_ms - rng.below(20), Fault::Reconfigure(Change::Swap { voter: rng.below(60) }));
        }
        add(at_ms, Fault::Scenario(scenario));
    }
}

impl Scenarios {
    pub fn on_healed(&mut self) {
        self.active = None;
    }

    pub fn on_step(&mut self, control: &mut Control, item: usize, step: Step) {
        let Some(active) = self.active.as_ref().filter(|active| active.item == item) else {
            let is_due = matches!(step, Step::Begin) && control.world.phase == Phase::Chaos;
            if is_due && !self.begin(control, item) {
                control.world.after(RETRY_PAUSE, Event::Scenario { item, step });
            }
            return;
        };
        let (leader, follower, companions) =
            (active.leader, active.followers[0], active.companions().to_vec());
        match step {
            Step::Begin => unreachable!("a scenario begins once"),
            Step::Isolate => {
                Self::isolate(control.world, item, &[&[leader][..], &companions].concat());
                control.sessions.probe(control.world, leader);
            }
            Step::Reconnect => Self::isolate(control.world, item, &companions),
            Step::Transfer => {
                if let Some(current) = control.world.members.leader() {
                    let body = Body::Transfer(control.world.members[leader].id);
                    control.world.send_internal_request(current, body);
                }
            }
            Step::Depose => {
                control.world.close_connections(leader);
                Self::isolate(control.world, item, &[leader]);
            }
            Step::Read => {
                let is_deposed = active.is_replaced && control.world.members[leader].leads();
                control.world.fault_counters.mattered_if(FaultClass::DeposedRead, is_deposed);
                control.sessions.read_as_world(control.world, leader);
            }
            Step::KillFollower => drop(control.kill(follower, Some(MOMENT))),
            Step::End => self.end(control.world),
        }
    }

    /// Returns false if the cluster is not in the starting position.
    fn begin(&mut self, control: &mut Control, item: usize) -> bool {
        let world = &mut *control.world;
        let Fault::Scenario(scenario) = world.schedule.faults[item].fault else {
            unreachable!("no scenario")
        };
        let Some(leader) = world.members.leader().filter(|_| self.active.is_none()) else { return false };
        let follows = |voter: &usize| *voter != leader && world.members[*voter].process.is_some();
        let mut followers: Vec<usize> = world.members.voters().into_iter().filter(follows).collect();
        let may_begin = match scenario {
            RivalChanges { .. } => followers.len() >= 3 && control.operator.may_remove_voter(world),
            _ => followers.len() >= 2,
        };
        if !may_begin {
            return false;
        }
        let first = world.rng.below(followers.len() as u64) as usize;
        followers.rotate_left(first);
        world.log(|| {
            about!(
                [leader],
                "{scenario:?} begins at leader {leader}, followers {}",
                names(followers.iter().copied())
            )
        });
        let timeout = world.parameters.election;
        let mut steps = vec![(SCENARIO_TIMEOUTS * timeout, Step::End)];
        match scenario {
            RivalChanges { removes_itself } => {
                Self::isolate(control.world, item, &[leader]);
                let removed = if removes_itself { leader } else { followers[0] };
                control.operator.request_removal(control.world, leader, removed);
            }
            // Leaves a bare majority, so that every candidate needs the vote of the first follower.
            TwoVotes => {
                for member in
                    followers.iter().skip(control.world.members.voters().len() / 2 + 1).chain([&leader])
                {
                    control.kill(*member, Some(SCENARIO_TIMEOUTS / 2 * timeout));
                }
            }
            LateAcks => steps.push((5 * MOMENT, Step::Isolate)),
            LateForwards => {}
            OldReplies => {
                steps.extend([0, SCENARIO_TIMEOUTS / 2].map(|at| (at * timeout, Step::KillFollower)))
            }
            // The leader steps down after one election timeout without responses.
            DeposedRead => {
                control.sessions.read_as_world(control.world, leader);
                let late = timeout * 2 / 3;
                steps = vec![(MOMENT, Step::Depose), (late, Step::Read), (late + MOMENT, Step::End)];
            }
        }
        for (delay, step) in steps {
            control.world.after(delay, Event::Scenario { item, step });
        }
        let kept = Vec::new();
        self.active =
            Some(Active { item, scenario, leader, followers, is_replaced: false, stalled: None, kept });
        true
    }

    /// Heals the cut of the scenario, and delivers the messages that it has kept.
    fn end(&mut self, world: &mut World) {
        let Active { item, scenario, kept, .. } = self.active.take().expect("a scenario is active");
        world.network.remove_disturbance(item as u64);
        let is_late = scenario == LateForwards && !kept.is_empty();
        world.fault_counters.mattered_if(FaultClass::LateForwards, is_late);
        Self::deliver_late(world, kept);
    }

    pub fn on_elected(&mut self, world: &mut World, operator: &mut Operator, member: usize) {
        let Some(active) = &mut self.active else { return };
        let (item, leader, timeout) = (active.item, active.leader, world.parameters.election);
        let is_second = member != leader && !std::mem::replace(&mut active.is_replaced, true);
        match active.scenario {
            // The companion is the member that the first leader removes, or any other if that one leads.
            RivalChanges { .. } if is_second => {
                let companion =
                    *active.followers.iter().find(|other| **other != member).expect("three followers");
                Self::isolate(world, item, &[member, companion]);
                operator.request_removal(world, member, leader);
                world.fault_counters.mattered(FaultClass::RivalChanges);
            }
            LateAcks if is_second => {
                world.after(timeout / 2, Event::Scenario { item, step: Step::Reconnect });
                world.after(timeout, Event::Scenario { item, step: Step::Transfer });
            }
            LateAcks if member == leader && !active.kept.is_empty() => {
                world.fault_counters.mattered(FaultClass::LateAcks);
                self.end(world);
            }
            _ => {}
        }
    }

    /// Keeps a message that the scenario needs. Returns true if the message must not be sent now.
    pub fn on_message(&mut self, world: &mut World, from: usize, to: usize, envelope: &Envelope) -> bool {
        let Some(active) = self.active.as_mut().filter(|_| world.network.cut(from, to).is_none()) else {
            return false;
        };
        let is_kept = match (active.scenario, &envelope.message) {
            (LateAcks, Message::Raft(RaftMessage::Appended { .. })) | (DeposedRead, _) => to == active.leader,
            (LateForwards, Message::Forward(ForwardMessage::Request(_) | ForwardMessage::Change(_))) => true,
            (OldReplies, message) => to == active.followers[0] && !answered(message).is_empty(),
            _ => false,
        };
        if is_kept && active.kept.len() < KEPT_MAX {
            active.kept.push(envelope.clone());
        }
        let is_held = is_kept && active.scenario == DeposedRead;
        if active.scenario == OldReplies {
            let reuses = |old: &ReadId| {
                let is_like = |new: &ReadId| (new.member, new.sequence) == (old.member, old.sequence);
                asked(&envelope.message).iter().any(|new| is_like(new) && new != old)
            };
            let old: Vec<Envelope> =
                active.kept.extract_if(.., |reply| answered(&reply.message).iter().any(reuses)).collect();
            world.fault_counters.mattered_if(FaultClass::OldReplies, !old.is_empty());
            Self::deliver_late(world, old);
        }
        is_held
    }

    /// The extra time for the sync that a member begins now.
    pub fn on_sync(&mut self, world: &mut World, member: usize) -> Nanos {
        let host = &world.members[member];
        let write = host.process.as_ref().and_then(|process| process.writes.front()).expect("it writes");
        let is_voter = |active: &&mut Active| active.scenario == TwoVotes && active.followers[0] == member;
        let Some(active) = self.active.as_mut().filter(is_voter).filter(|_| write.carries.hard_state) else {
            return 0;
        };
        match active.stalled.replace(write.number) {
            None => 2 * world.parameters.election,
            Some(first) if first != write.number && write.begun + MOMENT < world.now => {
                world.fault_counters.mattered(FaultClass::TwoVotes);
                world.kill_after(member, MOMENT / 2, MOMENT);
                self.active = None;
                MOMENT
            }
            Some(_) => 0,
        }
    }

    /// Replaces the cut of the scenario by one between these members and all others.
    fn isolate(world: &mut World, item: usize, side: &[usize]) {
        world.log(|| format!("cut off: {}", names(side.iter().copied())));
        let (id, class) = (item as u64, FaultClass::Symmetric);
        let links = links(world.members.len(), |a, b| side.contains(&a) != side.contains(&b));
        world.fault_counters.fired(class);
        world.network.remove_disturbance(id);
        world.network.cut_links(id, class, links);
    }

    fn deliver_late(world: &mut World, envelopes: Vec<Envelope>) {
        for envelope in envelopes {
            let to = index_of(envelope.to);
            world.after(0, Event::Arrive { to, envelope });
        }
    }
}

/// The reads and lease calls that a message asks for.
fn asked(message: &Message) -> Vec<ReadId> {
    match message {
        Message::Read(ReadMessage::Request(reads)) => reads.clone(),
        Message::Lease(LeaseMessage::Request(calls)) => calls.iter().map(|(id, _)| *id).collect(),
        _ => Vec::new(),
    }
}

/// The reads and lease calls that a message answers.
fn answered(message: &Message) -> Vec<ReadId> {
    match message {
        Message::Read(ReadMessage::Reply { reads, .. }) => reads.clone(),
        Message::Lease(LeaseMessage::Reply(answers)) => answers.iter().map(|(id, _)| *id).collect(),
        _ => Vec::new(),
    }
}
