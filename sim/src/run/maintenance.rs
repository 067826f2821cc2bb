//! Routine maintenance of a healthy cluster. During faults, any request of an operator may time out, so no
//! check can require a result. Here, at the end of some runs, each request has exactly one correct response:
//! a rejection must arrive, and a valid change must be made.
//!
//! The added members never start. The strict check of membership changes follows etcd's
//! `--strict-reconfig-check`.

use crate::clients::operators::OrderOutcome;
use crate::clients::sessions::Sessions;
use crate::engine::checker::Checker;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::text::{Text, about};
use crate::member::members::{Members, peer_urls};
use crate::member::world::World;
use crate::recording::words;
use crate::setting::phase::Phase;
use quorate_checker::history::OpId;
use quorate_core::command::{AlarmKind, Command, Put, RequestError, prepare};
use quorate_core::consensus::MembershipChange::{self, Promote, Remove};
use quorate_core::kv::auth::Caller;
use quorate_core::member::Body;
use quorate_core::types::MemberId;
use quorate_core::types::entry::ChangeError;
use std::collections::VecDeque;

/// Client number of the maintenance. It is part of every operation id.
const CLIENT: u32 = 5_000;

/// Whether this operation belongs to the maintenance.
pub(crate) const fn is_op(op: OpId) -> bool {
    op / 1_000_000 == CLIENT as u64
}

#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// The first step is in progress. The number is at most proportional to that of the voters.
    steps: VecDeque<Step>,
    expects_alarm: bool,
}

#[derive(Debug)]
enum Step {
    /// Sends a request that has exactly one correct response.
    Ask { member: usize, text: String, body: Body, expected: Result<(), RequestError> },
    /// Pauses the process of a member.
    Pause(usize),
    /// Ends such a pause.
    Resume(usize),
    /// Lets two election timeouts pass, so that the leader knows which members answer.
    Wait,
}

impl Maintenance {
    /// Returns false if the run has no maintenance, has had it, or has members that are not healthy.
    pub fn begin(&mut self, world: &mut World) -> bool {
        let voters = world.members.voters();
        let is_healthy = |member: &usize| {
            let host = &world.members[*member];
            host.is_intact() && host.process.is_some() && voters.contains(member)
        };
        let is_due = world.outline.measures_latency
            && !world.is_maintained
            && voters.len() >= 3
            && world.members.len() + voters.len() < MEMBERS_MAX
            && world.members.current().iter().all(is_healthy);
        let Some(leader) = world.members.leader().filter(|_| is_due) else { return false };
        world.is_maintained = true;
        self.steps.push_back(Step::Wait);
        self.plan_announcements(world, &voters);
        self.plan_oversized_put(world, &voters);
        self.plan_learner(world, &voters);
        if world.parameters.strict_reconfig {
            self.plan_unstarted_voters(world, &voters);
        }
        let followers: Vec<usize> = voters.iter().copied().filter(|voter| *voter != leader).collect();
        let successor = *world.rng.pick(&followers);
        self.plan_transfer(world, leader, successor);
        if world.parameters.strict_reconfig && voters.len() % 2 == 1 && world.rng.permille(500) {
            self.plan_silent_minority(world, &voters, successor);
        } else {
            self.plan_change(world, &[leader], Remove(world.members[successor].id), Ok(()));
        }
        world.after(0, Phase::Maintaining);
        true
    }

    /// Corrects the listed address of each member that has moved without an announcement.
    fn plan_announcements(&mut self, world: &mut World, voters: &[usize]) {
        for voter in voters {
            let member = world.members[*voter].id;
            let peer_urls = peer_urls(member, world.members[*voter].moves);
            if world.members.configuration.peer_urls[&member] != peer_urls {
                self.plan_change(world, voters, MembershipChange::Update { member, peer_urls }, Ok(()));
            }
        }
    }

    fn plan_oversized_put(&mut self, world: &mut World, voters: &[usize]) {
        let Some(quota_bytes) = world.parameters.member.quota_bytes else { return };
        let put = Put { key: "large".into(), value: vec![0; quota_bytes as usize].into(), ..Put::default() };
        let body = Body::Propose(prepare(Caller::Anonymous, &Command::Put(put)));
        self.plan_request(world, voters, "put beyond the quota".into(), body, Err(RequestError::NoSpace));
        self.expects_alarm = true;
    }

    fn plan_learner(&mut self, world: &mut World, voters: &[usize]) {
        let learner = Self::add_absent_host(world);
        self.plan_change(world, voters, add(learner, true), Ok(()));
        self.plan_change(world, voters, add(learner, true), Err(ChangeError::MemberExists));
        self.plan_change(world, voters, Promote(learner), Err(ChangeError::LearnerNotReady));
        self.plan_change(world, voters, Remove(learner), Ok(()));
        self.plan_change(world, voters, add(learner, true), Err(ChangeError::MemberNotFound));
    }

    /// Adds voters until the running ones are the smallest majority. Then no change may shift the balance.
    fn plan_unstarted_voters(&mut self, world: &mut World, voters: &[usize]) {
        let added: Vec<MemberId> = (1..voters.len()).map(|_| Self::add_absent_host(world)).collect();
        for member in &added {
            self.plan_change(world, voters, add(*member, false), Ok(()));
        }
        let (surplus, running) = (Self::add_absent_host(world), world.members[voters[0]].id);
        self.plan_change(world, voters, add(surplus, false), Err(ChangeError::NotEnoughStarted));
        self.plan_change(world, voters, Remove(running), Err(ChangeError::NotEnoughStarted));
        for member in added {
            self.plan_change(world, voters, Remove(member), Ok(()));
        }
    }

    fn plan_transfer(&mut self, world: &mut World, leader: usize, successor: usize) {
        let (target, stranger) = (world.members[successor].id, MemberId(MEMBERS_MAX as u64 + 1));
        for (member, target, expected) in [
            (successor, target, Err(RequestError::NotLeader)),
            (leader, stranger, Err(RequestError::BadLeaderTransferee)),
            (leader, target, Ok(())),
        ] {
            let text = format!("transfer the leadership to n{target}");
            self.plan_request(world, &[member], text, Body::Transfer(target), expected);
        }
        self.steps.push_back(Step::Wait);
    }

    /// Only the smallest majority of an odd number of voters answers. So it can neither grow nor spare one.
    fn plan_silent_minority(&mut self, world: &mut World, voters: &[usize], leader: usize) {
        let followers = voters.iter().copied().filter(|voter| *voter != leader);
        let silent: Vec<usize> = followers.take(voters.len() / 2).collect();
        let answering: Vec<usize> = voters.iter().copied().filter(|voter| !silent.contains(voter)).collect();
        self.steps.extend(silent.iter().copied().map(Step::Pause).chain([Step::Wait]));
        let surplus = world.members.last().expect("the last absent host").id;
        self.plan_change(world, &answering, add(surplus, true), Err(ChangeError::Unhealthy));
        self.plan_change(world, &answering, Remove(world.members[leader].id), Err(ChangeError::Unhealthy));
        self.steps.extend(silent.into_iter().map(Step::Resume));
    }

    /// Adds a host on which no process ever starts.
    fn add_absent_host(world: &mut World) -> MemberId {
        let (member, _) = world.add_host();
        world.members.last_mut().expect("just added").has_run = true;
        member
    }

    fn plan_change(
        &mut self,
        world: &mut World,
        at: &[usize],
        change: MembershipChange,
        expected: Result<(), ChangeError>,
    ) {
        let text = change.to_string();
        self.plan_request(world, at, text, Body::Reconfigure(change), expected.map_err(Into::into));
    }

    /// Plans a request at a random one of the members `at`.
    fn plan_request(
        &mut self,
        world: &mut World,
        at: &[usize],
        text: String,
        body: Body,
        expected: Result<(), RequestError>,
    ) {
        let member = *world.rng.pick(at);
        self.steps.push_back(Step::Ask { member, text, body, expected });
    }

    /// Takes the next step. After the last one, the members must agree again. Returns the request to send, if any.
    pub fn maintain(&mut self, world: &mut World, sessions: &mut Sessions) -> Option<(usize, OpId, Body)> {
        let mut delay = 0;
        match self.steps.front() {
            None => {
                world.after(0, Phase::Stopping);
                return None;
            }
            Some(Step::Ask { member, text, body, .. }) => {
                let (member, body) = (*member, body.clone());
                world.log(|| about!([member], "the operator asks {member} to {text}"));
                return Some((member, sessions.next_world_op(CLIENT), body));
            }
            Some(&Step::Pause(member)) => world.members[member].paused += 1,
            Some(&Step::Resume(member)) => world.members[member].paused -= 1,
            Some(Step::Wait) => delay = 2 * world.parameters.election,
        }
        self.steps.pop_front();
        world.after(delay, Phase::Maintaining);
        None
    }

    pub fn on_outcome(&mut self, world: &mut World, outcome: &OrderOutcome) {
        let Some(Step::Ask { member, text, expected, .. }) = self.steps.pop_front() else {
            unreachable!("only a request has a response")
        };
        let answer = outcome.clone().map(drop);
        if answer != expected {
            let [answer, expected] = [answer, expected].map(|result| words::result(&result));
            let text = format!("was asked to {text}, and answers with {answer} instead of {expected}");
            world.verdict.blame(Checker::Maintenance, member, text);
        }
        world.after(0, Phase::Maintaining);
    }

    /// A write that exceeds the quota must raise the alarm NOSPACE.
    pub fn missing_alarm(&self, members: &Members) -> Option<Text> {
        let lacks_alarm = |member: &usize| {
            let view = &members.process(*member).view;
            view.alarms().iter().all(|alarm| alarm.kind != AlarmKind::NoSpace)
        };
        let member = members.alive().filter(|_| self.expects_alarm).find(lacks_alarm)?;
        Some(about!([member], "{member} lists no alarm, although a write has exceeded the quota"))
    }
}

fn add(member: MemberId, learner: bool) -> MembershipChange {
    MembershipChange::Add { member, peer_urls: peer_urls(member, 0), learner }
}
