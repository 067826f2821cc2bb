//! Scenarios. Random faults rarely create them, because several things must happen in the right order
//! within milliseconds. A scenario waits for a leader and then follows a script that reacts to elections,
//! messages and syncs. Only one scenario is active at a time; all other faults continue.

use self::Scenario::{DeposedRead, LateAcks, LateForwards, OldReplies, RivalChanges, TwoVotes};
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::network::links;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::inject::{Inject, Script};
use crate::faults::operator::{Change, Operator, Reconfigure};
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::ScheduledFault;
use crate::member::event::Event;
use crate::recording::words::names;
use crate::setting::phase::Phase;
use quorate_core::consensus::{Envelope, ForwardMessage, LeaseMessage, Message, RaftMessage, ReadMessage};
use quorate_core::member::Body;
use quorate_core::types::{ReadId, WriteNumber};
use serde::{Deserialize, Serialize};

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

/// A scenario, from the next moment at which there is a leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Scenario {
    /// Two leaders in a row are each cut off and asked to remove a member. With four voters, the quorums of
    /// the two results do not overlap. `removes_itself`: the first leader is asked to remove itself.
    #[display("two leaders in a row are cut off, and asked to remove a member")]
    RivalChanges { removes_itself: bool },
    /// A member votes again while the sync of its first vote stalls, and dies before the second is durable.
    #[display("a member votes again while its first vote is not synced")]
    TwoVotes,
    /// A leader loses its uncommitted entries, leads again, and gets the acknowledgements of its earlier
    /// term.
    #[display("a leader gets the acknowledgements of its earlier term")]
    LateAcks,
    /// Copies of forwarded requests arrive seconds later.
    #[display("copies of forwarded requests arrive late")]
    LateForwards,
    /// A follower restarts twice, and gets the replies to its earlier process when it uses their numbers
    /// again.
    #[display("a follower gets the replies to its earlier process")]
    OldReplies,
    /// A leader begins a round of reads and is replaced without knowing it. It gets another read, and then
    /// the responses to the round.
    #[display("a deposed leader gets a read")]
    DeposedRead,
}

impl Inject for Scenario {
    const CLASS: FaultClass = FaultClass::RivalChanges;

    fn describe(&self) -> Text {
        format!("a scenario waits for a leader: {self}").into()
    }

    fn begin(&self, scene: &mut Scene) {
        let scenario = *self;
        if scene.phase == Phase::Chaos && !scene.script::<Scenarios>().begin(scene, scenario) {
            scene.after(RETRY_PAUSE, move |scene| scenario.begin(scene));
        }
    }

    fn class(&self) -> FaultClass {
        match self {
            RivalChanges { .. } => FaultClass::RivalChanges,
            TwoVotes => FaultClass::TwoVotes,
            LateAcks => FaultClass::LateAcks,
            LateForwards => FaultClass::LateForwards,
            OldReplies => FaultClass::OldReplies,
            DeposedRead => FaultClass::DeposedRead,
        }
    }
}

/// A step of a scenario that happens at a planned time.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// The leader and its companions are cut off from the other members.
    Isolate,
    /// The leader is connected again, but not its companions.
    Reconnect,
    /// The old leader gets its leadership back.
    Transfer,
    /// The connections of the leader break, so the others elect a new one at once.
    Depose,
    Read,
    KillFollower,
    End,
}

fn plan(scene: &mut Scene, delay: Nanos, step: Step) {
    scene.after(delay, move |scene| scene.script::<Scenarios>().on_step(scene, step));
}

#[derive(Debug, Default)]
struct Scenarios {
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
        add(1_500, Fault::Reconfigure(Reconfigure(to_four)));
        let at_ms = rng.between(3_000, 6_000);
        add(at_ms, Fault::Scenario(RivalChanges { removes_itself: rng.permille(400) }));
    }
    for _ in 0..rng.between(1, 4) {
        let at_ms = rng.between(SCENARIOS_MS.0, SCENARIOS_MS.1);
        let scenario = *rng.pick(&[TwoVotes, LateAcks, LateForwards, OldReplies, DeposedRead]);
        if scenario == DeposedRead && reconfigures {
            add(
                at_ms - rng.below(20),
                Fault::Reconfigure(Reconfigure(Change::Swap { voter: rng.below(60) })),
            );
        }
        add(at_ms, Fault::Scenario(scenario));
    }
}

impl Script for Scenarios {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        let Some(active) = &self.active else { return };
        scene.item = active.item;
        match event {
            _ if event.is_election() => self.on_elected(scene, member),
            Event::Leaving { to, envelope } if self.on_message(scene, member, *to, envelope) => {
                scene.act(Action::Intercept(None))
            }
            Event::Syncing => {
                let stall = self.on_sync(scene, member);
                scene.change(member, move |host| host.stall += stall);
            }
            _ => {}
        }
    }

    fn on_healed(&mut self) {
        self.active = None;
    }
}

impl Scenarios {
    fn on_step(&mut self, scene: &mut Scene, step: Step) {
        let Some(active) = self.active.as_ref().filter(|active| active.item == scene.item) else { return };
        let (leader, follower, companions) =
            (active.leader, active.followers[0], active.companions().to_vec());
        match step {
            Step::Isolate => {
                Self::isolate(scene, &[&[leader][..], &companions].concat());
                scene.act(Action::Put { member: leader, key: b"probe".to_vec() });
            }
            Step::Reconnect => Self::isolate(scene, &companions),
            Step::Transfer => {
                if let Some(current) = scene.members.leader() {
                    let body = Body::Transfer(scene.members[leader].id);
                    scene.submit(current, body);
                }
            }
            Step::Depose => {
                scene.act(Action::CloseConnections(leader));
                Self::isolate(scene, &[leader]);
            }
            Step::Read => {
                let is_deposed = active.is_replaced && scene.members[leader].leads();
                scene.mattered_if(FaultClass::DeposedRead, is_deposed);
                scene.act(Action::Read(leader));
            }
            Step::KillFollower => scene.kill(follower, MOMENT),
            Step::End => self.end(scene),
        }
    }

    /// Returns false if the cluster is not in the starting position.
    fn begin(&mut self, scene: &mut Scene, scenario: Scenario) -> bool {
        let Some(leader) = scene.members.leader().filter(|_| self.active.is_none()) else { return false };
        let follows = |voter: &usize| *voter != leader && scene.members[*voter].process.is_some();
        let mut followers: Vec<usize> = scene.members.voters().into_iter().filter(follows).collect();
        let may_begin = match scenario {
            RivalChanges { .. } => followers.len() >= 3 && scene.script::<Operator>().may_remove_voter(scene),
            _ => followers.len() >= 2,
        };
        if !may_begin {
            return false;
        }
        let first = scene.rng.below(followers.len() as u64) as usize;
        followers.rotate_left(first);
        scene.log(|| {
            about!(
                [leader],
                "the scenario begins at leader {leader}, followers {}",
                names(followers.iter().copied())
            )
        });
        let timeout = scene.parameters.election;
        let mut steps = vec![(SCENARIO_TIMEOUTS * timeout, Step::End)];
        match scenario {
            RivalChanges { removes_itself } => {
                Self::isolate(scene, &[leader]);
                let removed = if removes_itself { leader } else { followers[0] };
                scene.script::<Operator>().request_removal(scene, leader, removed);
            }
            // A member grants no pre-vote while it writes a vote. So the others must be able to begin two terms alone.
            TwoVotes => scene.kill(leader, MOMENT),
            LateAcks => steps.push((5 * MOMENT, Step::Isolate)),
            LateForwards => {}
            OldReplies => {
                steps.extend([0, SCENARIO_TIMEOUTS / 2].map(|at| (at * timeout, Step::KillFollower)))
            }
            // The leader steps down after one election timeout without responses.
            DeposedRead => {
                scene.act(Action::Read(leader));
                let late = timeout * 2 / 3;
                steps = vec![(MOMENT, Step::Depose), (late, Step::Read), (late + MOMENT, Step::End)];
            }
        }
        for (delay, step) in steps {
            plan(scene, delay, step);
        }
        let kept = Vec::new();
        self.active = Some(Active {
            item: scene.item,
            scenario,
            leader,
            followers,
            is_replaced: false,
            stalled: None,
            kept,
        });
        true
    }

    /// Heals the cut of the scenario, and delivers the messages that it has kept.
    fn end(&mut self, scene: &mut Scene) {
        let Active { scenario, kept, .. } = self.active.take().expect("a scenario is active");
        scene.reconnect();
        let is_late = scenario == LateForwards && !kept.is_empty();
        scene.mattered_if(FaultClass::LateForwards, is_late);
        Self::deliver_late(scene, kept);
    }

    fn on_elected(&mut self, scene: &mut Scene, member: usize) {
        let Some(active) = &mut self.active else { return };
        let leader = active.leader;
        let timeout = scene.parameters.election;
        let is_second = member != leader && !std::mem::replace(&mut active.is_replaced, true);
        match active.scenario {
            // The companion is the member that the first leader removes, or any other if that one leads.
            RivalChanges { .. } if is_second => {
                let companion =
                    *active.followers.iter().find(|other| **other != member).expect("three followers");
                Self::isolate(scene, &[member, companion]);
                scene.script::<Operator>().request_removal(scene, member, leader);
                scene.fault_counters.mattered(FaultClass::RivalChanges);
            }
            TwoVotes if is_second || member == leader => scene.kill_after(member, MOMENT, MOMENT),
            LateAcks if is_second => {
                plan(scene, timeout / 2, Step::Reconnect);
                plan(scene, timeout, Step::Transfer);
            }
            LateAcks if member == leader && !active.kept.is_empty() => {
                scene.fault_counters.mattered(FaultClass::LateAcks);
                self.end(scene);
            }
            _ => {}
        }
    }

    /// Keeps a message that the scenario needs. Returns true if the message must not be sent now.
    fn on_message(&mut self, scene: &mut Scene, from: usize, to: usize, envelope: &Envelope) -> bool {
        let Some(active) = self.active.as_mut().filter(|_| scene.network.cut(from, to).is_none()) else {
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
            scene.mattered_if(FaultClass::OldReplies, !old.is_empty());
            Self::deliver_late(scene, old);
        }
        is_held
    }

    /// The extra time for the sync that a member begins now.
    fn on_sync(&mut self, scene: &mut Scene, member: usize) -> Nanos {
        let host = &scene.world.members[member];
        let write = host.process.as_ref().and_then(|process| process.writes.front()).expect("it writes");
        let is_voter = |active: &&mut Active| active.scenario == TwoVotes && active.followers[0] == member;
        let Some(active) = self.active.as_mut().filter(is_voter).filter(|_| write.carries.hard_state) else {
            return 0;
        };
        match active.stalled.replace(write.number) {
            None => 3 * scene.parameters.election,
            Some(first) if first != write.number && write.begun + MOMENT < scene.now => {
                scene.fault_counters.mattered(FaultClass::TwoVotes);
                scene.kill_after(member, MOMENT / 2, MOMENT);
                self.active = None;
                MOMENT
            }
            Some(_) => 0,
        }
    }

    /// Replaces the cut of the scenario by one between these members and all others.
    fn isolate(scene: &mut Scene, side: &[usize]) {
        scene.log(|| format!("cut off: {}", names(side.iter().copied())));

        let links = links(scene.members.len(), |a, b| side.contains(&a) != side.contains(&b));
        scene.fault_counters.fired(FaultClass::Symmetric);
        scene.reconnect();
        scene.cut(FaultClass::Symmetric, links);
    }

    fn deliver_late(scene: &mut Scene, envelopes: Vec<Envelope>) {
        for envelope in envelopes {
            scene.act(Action::Deliver(envelope));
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
