//! New members ask the running cluster for their id, as in production. Their operator only writes their
//! flags, and corrects the flags if the process ends with an error.

use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::member::event::Answer;
use crate::member::flags::{InitialCluster, initial_cluster};
use crate::member::handshake::roster;
use crate::member::hosts::Hosts;
use crate::member::inquiry::logged_roster;
use crate::member::members::Members;
use crate::member::start::{Question, Start};
use crate::member::timer::Job;
use crate::recording::words;
use crate::setting::phase::Phase;
use quorate_checker::history::OpId;
use quorate_core::cluster::admission::Roster;
use quorate_core::cluster::auto_join::JoinReply;
use quorate_core::cluster::joining::{
    ASK_AGAIN_AFTER, CONFIRM_TIMEOUT, JOIN_TIMEOUT, JoinError, Joining, Place,
};
use quorate_core::cluster::start::Step;
use quorate_core::member::Body;
use quorate_core::wal::Identity;

/// Client number of new members. Each operation id also has the numbers of the new member and of the member
/// it asks.
const JOINING_CLIENT: u64 = 4_000;

/// Whether a new member sent this operation.
pub(crate) const fn is_op(op: OpId) -> bool {
    op / 1_000_000 == JOINING_CLIENT
}

impl Hosts<'_> {
    /// Asks all listed members for the *place* of a new one: its id, and the list of members. `known`: the identity in
    /// the log of an earlier start.
    pub fn ask_for_place(&mut self, member: usize, known: Option<Identity>) -> Question {
        if self.world.members[member].flags.listed.is_empty() {
            self.world.members[member].flags.listed = self.world.members.listed_with(member);
        }
        let flags = &self.world.members[member].flags;
        let joining = Joining::new(flags.listed.clone(), flags.name.clone()).known_as(known);
        for (name, _) in joining.others() {
            let (latency, of) = (self.world.client_latency(), self.world.members.named(name));
            self.world.plan(member, latency, Job::RequestPlace { of });
        }
        self.world.plan(member, JOIN_TIMEOUT.as_nanos() as Nanos, Job::GiveUpJoining);
        Question::Place(joining)
    }

    fn joining(&mut self, member: usize) -> Option<&mut Joining> {
        match self.world.members[member].starting.as_deref_mut() {
            Some((_, Question::Place(joining))) => Some(joining),
            _ => None,
        }
    }

    pub fn on_give_up_joining(&mut self, member: usize) {
        if let Some((start, Question::Place(joining))) =
            self.world.members[member].starting.take().map(|own| *own)
        {
            self.end_joining(member, start, Err(joining.give_up()));
        }
    }

    /// Handles a new member's request for its place.
    pub fn on_place_request(&mut self, member: usize, of: usize) {
        if self.joining(member).is_none() {
            return;
        }
        self.world.plan(member, ASK_AGAIN_AFTER.as_nanos() as Nanos, Job::RequestPlace { of });
        // A process whose membership change was lost would ask for ever, so the members would never become idle.
        if self.world.phase == Phase::Converging && !self.world.members.is_member(member) {
            return;
        }
        let (host, other) = (&self.world.members[member], &self.world.members[of]);
        if self.world.reach(member, &host.flags.listed[&other.flags.name]) != Some(of) || !other.is_open() {
            return self.on_place_answer(member, of, JoinReply::Wait("it does not answer".into()));
        }
        let roster = logged_roster(self.world, of);
        let has_leader = self.world.members.process(of).log.status().leader.is_some();
        if roster.needs_no_quorum(has_leader) {
            return self.on_place_answer(member, of, self.world.members.describe(of, &roster));
        }
        let deadline = Some(self.world.members[of].clock.now(self.world.now).monotonic + CONFIRM_TIMEOUT);
        let op = JOINING_CLIENT * 1_000_000 + (member * 1_000 + of) as u64;
        self.world.submit(of, Some(op), deadline, Body::Read);
    }

    pub fn on_roster_read(&mut self, op: OpId, answer: Answer) {
        let other = (op % 1_000_000) as usize;
        let (member, of) = (other / 1_000, other % 1_000);
        let logged = logged_roster(self.world, of);
        let answer = match answer {
            Ok(_) => self.world.members.describe(of, &roster(self.world, of)),
            Err(_) if logged.has_newcomers() => self.world.members.describe(of, &logged),
            Err(error) => JoinReply::Wait(words::variant(error)),
        };
        self.on_place_answer(member, of, answer);
    }

    fn on_place_answer(&mut self, member: usize, of: usize, answer: JoinReply) {
        let name = self.world.members[of].flags.name.clone();
        if let Some(end) =
            self.joining(member).and_then(|joining| joining.on_answer(&name, answer).transpose())
        {
            let (start, _) = *self.world.members[member].starting.take().expect("it joins");
            self.end_joining(member, start, end);
        }
    }

    fn end_joining(&mut self, member: usize, start: Start, place: Result<Place, JoinError>) {
        let step = start.starter.on_place(place.clone().map_err(|error| error.to_string()));
        match (place, &step) {
            (Err(error), Step::Refuse(_)) => self.on_cannot_join(member, &error),
            _ => self.follow(member, start, step),
        }
    }

    /// The process ends. Its operator restarts it with the members that it printed, or with the current
    /// members' list.
    fn on_cannot_join(&mut self, member: usize, error: &JoinError) {
        self.world.log(|| about!([member], "{member} cannot join: {error}"));
        let flags = &mut self.world.members[member].flags;
        flags.listed.clear();
        match error {
            JoinError::Differs { running, .. } => {
                let printed = running.members.iter().map(|member| (member.member, member.peer_urls.clone()));
                let printed =
                    Some(initial_cluster(printed)).filter(|listed| listed.contains_key(&flags.name));
                flags.listed = printed.unwrap_or_default();
            }
            JoinError::Wiped(_) => {
                let text = format!("never had data, but cannot join: {error}");
                return self.world.verdict.blame(Checker::Membership, member, text);
            }
            JoinError::Alone | JoinError::Unanswered(_) => {}
        }
        self.restart_soon(member);
    }
}

impl Members {
    /// The flags that an operator writes for a new member: all current members and the new one.
    fn listed_with(&self, member: usize) -> InitialCluster {
        let listed = self.configuration.peer_urls.clone();
        initial_cluster(listed.into_iter().chain([(self[member].id, self[member].urls())]))
    }

    fn named(&self, name: &str) -> usize {
        self.iter().position(|host| host.flags.name == name).expect("on the members' list")
    }

    fn describe(&self, member: usize, roster: &Roster) -> JoinReply {
        JoinReply::Accepted(roster.describe(self.process(member).connections.identity.cluster))
    }
}
