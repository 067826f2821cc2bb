//! Routine maintenance of a healthy cluster. During faults, any request of an operator may time out, so no
//! check can require a result. Here, at the end of some runs, each request has exactly one correct response:
//! a rejection must arrive, and a valid change must be made.
//!
//! The added members never start. The strict check of membership changes follows etcd's
//! `--strict-reconfig-check`.

use crate::checks::invariants::Checker;
use crate::engine::event::{Event, Phase};
use crate::engine::network::MEMBERS_MAX;
use crate::engine::world::World;
use crate::member::members::peer_urls;
use quorate_checker::history::OpId;
use quorate_core::command::{AlarmKind, Command, Put, RequestError, prepare};
use quorate_core::consensus::MembershipChange::{self, Promote, Remove};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{Body, MemberReply};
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
    pub(crate) has_begun: bool,
    /// The first step is in progress. The number is at most proportional to that of the voters.
    steps: VecDeque<Step>,
    expects_alarm: bool,
}

#[derive(Debug)]
enum Step {
    Ask {
        member: usize,
        text: String,
        body: Body,
        expected: Result<(), RequestError>,
    },
    Pause(usize),
    Resume(usize),
    /// Lets two election timeouts pass, so that the leader knows which members answer.
    Wait,
}

impl World {
    /// Returns false if the run has no maintenance, has had it, or has members that are not healthy.
    pub(crate) fn begin_maintenance(&mut self) -> bool {
        let voters = self.members.voters();
        let is_healthy = |member: &usize| {
            let host = &self.members[*member];
            host.is_intact() && host.process.is_some() && voters.contains(member)
        };
        let is_due = self.schedule.measures_latency
            && !self.maintenance.has_begun
            && voters.len() >= 3
            && self.members.len() + voters.len() < MEMBERS_MAX
            && self.members.current().iter().all(is_healthy);
        let Some(leader) = self.members.leader().filter(|_| is_due) else { return false };
        self.maintenance.has_begun = true;
        self.maintenance.steps.push_back(Step::Wait);
        self.plan_announcements(&voters);
        self.plan_oversized_put(&voters);
        self.plan_learner(&voters);
        if self.parameters.strict_reconfig {
            self.plan_unstarted_voters(&voters);
        }
        let followers: Vec<usize> = voters.iter().copied().filter(|voter| *voter != leader).collect();
        let successor = *self.rng.pick(&followers);
        self.plan_transfer(leader, successor);
        if self.parameters.strict_reconfig && voters.len() % 2 == 1 && self.rng.permille(500) {
            self.plan_silent_minority(&voters, successor);
        } else {
            self.plan_change(&[leader], Remove(self.members[successor].id), Ok(()));
        }
        self.after(0, Event::Phase(Phase::Maintaining));
        true
    }

    /// Corrects the listed address of each member that has moved without an announcement.
    fn plan_announcements(&mut self, voters: &[usize]) {
        for voter in voters {
            let member = self.members[*voter].id;
            let peer_urls = peer_urls(member, self.members[*voter].moves);
            if self.members.configuration.peer_urls[&member] != peer_urls {
                self.plan_change(voters, MembershipChange::Update { member, peer_urls }, Ok(()));
            }
        }
    }

    fn plan_oversized_put(&mut self, voters: &[usize]) {
        let Some(quota_bytes) = self.parameters.member.quota_bytes else { return };
        let put = Put { key: "large".into(), value: vec![0; quota_bytes as usize].into(), ..Put::default() };
        let body = Body::Propose(prepare(Caller::Anonymous, &Command::Put(put)));
        self.plan_request(voters, "put beyond the quota".into(), body, Err(RequestError::NoSpace));
        self.maintenance.expects_alarm = true;
    }

    fn plan_learner(&mut self, voters: &[usize]) {
        let learner = self.add_absent_host();
        self.plan_change(voters, add(learner, true), Ok(()));
        self.plan_change(voters, add(learner, true), Err(ChangeError::MemberExists));
        self.plan_change(voters, Promote(learner), Err(ChangeError::LearnerNotReady));
        self.plan_change(voters, Remove(learner), Ok(()));
        self.plan_change(voters, add(learner, true), Err(ChangeError::MemberNotFound));
    }

    /// Adds voters until the running ones are the smallest majority. Then no change may shift the balance.
    fn plan_unstarted_voters(&mut self, voters: &[usize]) {
        let added: Vec<MemberId> = (1..voters.len()).map(|_| self.add_absent_host()).collect();
        for member in &added {
            self.plan_change(voters, add(*member, false), Ok(()));
        }
        let (surplus, running) = (self.add_absent_host(), self.members[voters[0]].id);
        self.plan_change(voters, add(surplus, false), Err(ChangeError::NotEnoughStarted));
        self.plan_change(voters, Remove(running), Err(ChangeError::NotEnoughStarted));
        for member in added {
            self.plan_change(voters, Remove(member), Ok(()));
        }
    }

    fn plan_transfer(&mut self, leader: usize, successor: usize) {
        let (target, stranger) = (self.members[successor].id, MemberId(MEMBERS_MAX as u64 + 1));
        for (member, target, expected) in [
            (successor, target, Err(RequestError::NotLeader)),
            (leader, stranger, Err(RequestError::BadLeaderTransferee)),
            (leader, target, Ok(())),
        ] {
            let text = format!("transfer the leadership to n{target}");
            self.plan_request(&[member], text, Body::Transfer(target), expected);
        }
        self.maintenance.steps.push_back(Step::Wait);
    }

    /// Only the smallest majority of an odd number of voters answers. So it can neither grow nor spare one.
    fn plan_silent_minority(&mut self, voters: &[usize], leader: usize) {
        let followers = voters.iter().copied().filter(|voter| *voter != leader);
        let silent: Vec<usize> = followers.take(voters.len() / 2).collect();
        let answering: Vec<usize> = voters.iter().copied().filter(|voter| !silent.contains(voter)).collect();
        self.maintenance.steps.extend(silent.iter().copied().map(Step::Pause).chain([Step::Wait]));
        let surplus = self.members.last().expect("the last absent host").id;
        self.plan_change(&answering, add(surplus, true), Err(ChangeError::Unhealthy));
        self.plan_change(&answering, Remove(self.members[leader].id), Err(ChangeError::Unhealthy));
        self.maintenance.steps.extend(silent.into_iter().map(Step::Resume));
    }

    /// Adds a host on which no process ever starts.
    fn add_absent_host(&mut self) -> MemberId {
        let (member, _) = self.add_host();
        self.members.last_mut().expect("just added").has_run = true;
        member
    }

    fn plan_change(&mut self, at: &[usize], change: MembershipChange, expected: Result<(), ChangeError>) {
        self.plan_request(at, change.to_string(), Body::Reconfigure(change), expected.map_err(Into::into));
    }

    /// Plans a request at a random one of the members `at`.
    fn plan_request(&mut self, at: &[usize], text: String, body: Body, expected: Result<(), RequestError>) {
        let member = *self.rng.pick(at);
        self.maintenance.steps.push_back(Step::Ask { member, text, body, expected });
    }

    /// Takes the next step. After the last one, the members must agree again.
    pub(crate) fn maintain(&mut self) {
        let mut delay = 0;
        match self.maintenance.steps.front() {
            None => return self.after(0, Event::Phase(Phase::Stopping)),
            Some(Step::Ask { member, text, body, .. }) => {
                let (member, body) = (*member, body.clone());
                self.trace.log(self.now, || format!("the operator asks member {member} to {text}"));
                let op = self.next_world_op(CLIENT);
                if self.members[member].process.is_none() {
                    return self.on_maintenance_answer(Err(RequestError::Stopped));
                }
                return self.submit(member, Some(op), None, body);
            }
            Some(&Step::Pause(member)) => self.members[member].paused += 1,
            Some(&Step::Resume(member)) => {
                self.members[member].paused -= 1;
                self.unpark(member);
            }
            Some(Step::Wait) => delay = 2 * self.parameters.election,
        }
        self.maintenance.steps.pop_front();
        self.after(delay, Event::Phase(Phase::Maintaining));
    }

    pub(crate) fn on_maintenance_answer(&mut self, answer: Result<MemberReply, RequestError>) {
        let Some(Step::Ask { member, text, expected, .. }) = self.maintenance.steps.pop_front() else {
            unreachable!("only a request has a response")
        };
        let answer = answer.map(drop);
        if answer != expected {
            self.checks.report(Checker::Maintenance, || {
                let [answer, expected] = [answer, expected]
                    .map(|result| result.map_or_else(|error| format!("{error:?}"), |()| "success".into()));
                format!(
                    "member {member} was asked to {text}, and answers with {answer} instead of {expected}"
                )
            });
        }
        self.after(0, Event::Phase(Phase::Maintaining));
    }

    /// A write that exceeds the quota must raise the alarm NOSPACE.
    pub(crate) fn missing_alarm(&self) -> Option<String> {
        let lacks_alarm = |member: &usize| {
            let view = &self.members.process(*member).view;
            view.alarms().iter().all(|alarm| alarm.kind != AlarmKind::NoSpace)
        };
        let member = self.members.alive().filter(|_| self.maintenance.expects_alarm).find(lacks_alarm)?;
        Some(format!("member {member} lists no alarm, although a write has exceeded the quota"))
    }
}

fn add(member: MemberId, learner: bool) -> MembershipChange {
    MembershipChange::Add { member, peer_urls: peer_urls(member, 0), learner }
}
