//! New members ask the running cluster for their id, as in production. Their operator only writes their
//! flags, and corrects the flags if the process ends with an error.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::text::about;
use crate::member::event::Answer;
use crate::member::handshake::roster;
use crate::member::host::InitialCluster;
use crate::member::hosts::Hosts;
use crate::member::members::{Members, initial_cluster, peer_urls};
use crate::member::timer::Job;
use crate::recording::words;
use quorate_checker::history::OpId;
use quorate_core::cluster::admission::Roster;
use quorate_core::cluster::auto_join::JoinReply;
use quorate_core::cluster::joining::{
    ASK_AGAIN_AFTER, CONFIRM_TIMEOUT, JOIN_TIMEOUT, JoinError, Joining, Place,
};
use quorate_core::member::Body;
use quorate_core::wal::Identity;

/// Client number of new members. Each operation id also has the numbers of the new member and of the member
/// it asks.
const JOINING_CLIENT: u64 = 4_000;
/// The minimum pause before a process that could not join is restarted.
const PAUSE: Nanos = 300 * MILLISECOND;

/// Whether a new member sent this operation.
pub(crate) const fn is_op(op: OpId) -> bool {
    op / 1_000_000 == JOINING_CLIENT
}

impl Hosts<'_> {
    /// A member without entries asks all others for its *place* (its id and the list of members), and starts
    /// once it has an answer. `known`: the identity in the log of an earlier start.
    pub fn begin_joining(&mut self, member: usize, known: Option<Identity>) {
        let listed = self.world.members.listed_with(member);
        let host = &mut self.world.members[member];
        let flags = host.initial_cluster.get_or_insert(listed).clone();
        let joining = Joining::new(flags, host.id.to_string()).known_as(known);
        let others: Vec<usize> = joining.others().map(|(name, _)| self.world.members.named(name)).collect();
        self.world.members[member].joining = Some(joining);
        for of in others {
            let latency = self.world.client_latency();
            self.world.plan(member, latency, Job::RequestPlace { of });
        }
        self.world.plan(member, JOIN_TIMEOUT.as_nanos() as Nanos, Job::GiveUpJoining);
    }

    fn logged_roster(&self, member: usize) -> Roster {
        let process = self.world.members.process(member);
        roster(self.world, member).as_logged(process.log.consensus().configuration())
    }

    pub fn on_give_up_joining(&mut self, member: usize) {
        if let Some(joining) = self.world.members[member].joining.take() {
            self.on_cannot_join(member, &joining.give_up());
        }
    }

    /// The process ends. Its operator restarts it with the members that it printed, or with the current
    /// members' list.
    fn on_cannot_join(&mut self, member: usize, error: &JoinError) {
        self.world.trace.log(self.world.now, || about!([member], "{member} cannot join: {error}"));
        let host = &mut self.world.members[member];
        host.joining = None;
        host.initial_cluster = match error {
            JoinError::Differs { running, .. } => {
                let printed = running.members.iter().map(|member| (member.member, member.peer_urls.clone()));
                Some(initial_cluster(printed)).filter(|flags| flags.contains_key(&host.id.to_string()))
            }
            _ => None,
        };
        if let JoinError::Wiped(_) = error {
            let text = format!("never had data, but cannot join: {error}");
            return self.world.verdict.blame(Checker::Membership, member, text);
        }
        // Events for the ended process are ignored.
        host.incarnation += 1;
        let delay = host.rng.long_tail(PAUSE, SECOND);
        self.world.restart_after(member, delay);
    }
}

impl Members {
    /// The flags that an operator writes for a new member: all current members and the new one.
    fn listed_with(&self, member: usize) -> InitialCluster {
        let host = &self[member];
        let listed = self.configuration.peer_urls.clone();
        initial_cluster(listed.into_iter().chain([(host.id, peer_urls(host.id, host.moves))]))
    }

    fn named(&self, name: &str) -> usize {
        (0..self.len()).find(|member| self[*member].id.to_string() == name).expect("on the members' list")
    }

    fn describe(&self, member: usize, roster: &Roster) -> JoinReply {
        JoinReply::Accepted(roster.describe(self.process(member).connections.identity.cluster))
    }
}

impl Hosts<'_> {
    /// Handles a new member's request for its place.
    pub fn on_place_request(&mut self, member: usize, of: usize) {
        let (host, other) = (&self.world.members[member], &self.world.members[of]);
        let Some(joining) = &host.joining else { return };
        let urls_of_other = peer_urls(other.id, other.moves);
        let is_listed = joining.others().any(|(name, urls)| {
            *name == other.id.to_string() && urls.iter().any(|url| urls_of_other.contains(url))
        });
        let is_cut = self.world.network.cut(member, of).or(self.world.network.cut(of, member)).is_some();
        let answers = is_listed && !is_cut && other.process.is_some() && other.paused == 0;
        self.world.plan(member, ASK_AGAIN_AFTER.as_nanos() as Nanos, Job::RequestPlace { of });
        if !answers {
            return self.on_place_answer(member, of, JoinReply::Wait("it does not answer".into()));
        }
        let roster = self.logged_roster(of);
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
        let logged = self.logged_roster(of);
        let answer = match answer {
            Ok(_) => self.world.members.describe(of, &roster(self.world, of)),
            Err(_) if logged.has_newcomers() => self.world.members.describe(of, &logged),
            Err(error) => JoinReply::Wait(words::variant(error)),
        };
        self.on_place_answer(member, of, answer);
    }

    fn on_place_answer(&mut self, member: usize, of: usize, answer: JoinReply) {
        let name = self.world.members[of].id.to_string();
        let Some(joining) = self.world.members[member].joining.as_mut() else { return };
        match joining.on_answer(&name, answer) {
            Ok(None) => {}
            Ok(Some(place)) => self.use_place(member, place),
            Err(error) => self.on_cannot_join(member, &error),
        }
    }

    fn use_place(&mut self, member: usize, place: Place) {
        let host = &mut self.world.members[member];
        host.joining = None;
        if place.identity != (Identity { cluster: self.world.cluster, member: host.id }) {
            let text = format!(
                "belongs to cluster {}, but joins cluster {} as n{}",
                self.world.cluster, place.identity.cluster, place.identity.member
            );
            return self.world.verdict.blame(Checker::Membership, member, text);
        }
        self.start(member, Some(place));
    }
}
