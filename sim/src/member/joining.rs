//! New members ask the running cluster for their id, as in production. Their operator gives them the current
//! list of members.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::world::{Event, World};
use crate::faults::operator::peer_urls;
use quorate_checker::history::OpId;
use quorate_core::admission::Roster;
use quorate_core::command::RequestError;
use quorate_core::joining::{
    ASK_AGAIN_AFTER, CONFIRM_TIMEOUT, ClusterReply, JOIN_TIMEOUT, JoinError, Joining, Place,
};
use quorate_core::member::{Answer, Body, LogInput, Request};
use std::collections::BTreeMap;

/// Client number of new members. Each operation id also has the numbers of the new member and of the member
/// it asks.
const JOINING_CLIENT: u64 = 4_000;
/// The minimum pause before a process that could not join is restarted.
const PAUSE: Nanos = 300 * MILLISECOND;

/// Whether a new member sent this operation.
pub(crate) const fn is_op(op: OpId) -> bool {
    op / 1_000_000 == JOINING_CLIENT
}

impl World {
    /// A member without entries asks all others for its *place* (its id and the list of members), and starts
    /// once it has an answer.
    pub(crate) fn begin_joining(&mut self, member: usize) {
        let (id, incarnation) = (self.members[member].id, self.members[member].incarnation);
        let listed = self.operator.members.without_outgoing();
        if !listed.contains(id) {
            return self
                .trace
                .log(self.now, || format!("member {member} is on no list, and nobody starts it"));
        }
        let listed = || listed.peer_urls.iter().map(|(id, urls)| (id.to_string(), urls.clone())).collect();
        let flags: BTreeMap<String, Vec<String>> =
            self.members[member].printed_members.take().unwrap_or_else(listed);
        let joining = Joining::new(flags, id.to_string());
        let others: Vec<usize> = joining.others().map(|(name, _)| self.named(name)).collect();
        self.members[member].joining = Some(joining);
        for of in others {
            let latency = self.client_latency();
            self.after(latency, Event::RequestPlace { member, incarnation, of });
        }
        self.after(JOIN_TIMEOUT.as_nanos() as Nanos, Event::GiveUpJoining { member, incarnation });
    }

    fn named(&self, name: &str) -> usize {
        (0..self.members.len())
            .find(|member| self.members[*member].id.to_string() == name)
            .expect("on the members' list")
    }

    /// Handles a new member's request for its place.
    pub(crate) fn on_place_request(&mut self, member: usize, of: usize) {
        let (host, other) = (&self.members[member], &self.members[of]);
        let Some(joining) = &host.joining else { return };
        let urls_of_other = peer_urls(other.id, other.moves);
        let is_listed = joining.others().any(|(name, urls)| {
            *name == other.id.to_string() && urls.iter().any(|url| urls_of_other.contains(url))
        });
        let is_cut = self.network.cut(member, of).or(self.network.cut(of, member)).is_some();
        let answers = is_listed && !is_cut && other.process.is_some() && other.paused == 0;
        let incarnation = host.incarnation;
        self.after(ASK_AGAIN_AFTER.as_nanos() as Nanos, Event::RequestPlace { member, incarnation, of });
        if !answers {
            return self.on_place_answer(member, of, Err("it does not answer".into()));
        }
        let roster = self.logged_roster(of);
        let has_leader =
            self.members[of].process.as_ref().is_some_and(|process| process.log.status().leader.is_some());
        if roster.needs_no_quorum(has_leader) {
            return self.on_place_answer(
                member,
                of,
                Ok(ClusterReply::Members(roster.describe(self.cluster))),
            );
        }
        let committed = self.checks.committed();
        let deadline = Some(self.members[of].clock.now(self.now).monotonic + CONFIRM_TIMEOUT);
        let process = self.members[of].process.as_mut().expect("it answers");
        let local_id = process.open_ticket(
            Some(JOINING_CLIENT * 1_000_000 + (member * 1_000 + of) as u64),
            None,
            committed,
        );
        self.send_to_log_half(
            of,
            LogInput::Client(Request { local_id, deadline, require_leader: false, body: Body::Read }),
        );
    }

    pub(crate) fn on_roster_read(&mut self, op: OpId, answer: Result<Answer, RequestError>) {
        let other = (op % 1_000_000) as usize;
        let (member, of) = (other / 1_000, other % 1_000);
        let logged = self.logged_roster(of);
        let answer = match answer {
            Ok(_) => ClusterReply::Members(self.roster(of).describe(self.cluster)),
            Err(_) if logged.has_newcomers() => ClusterReply::Members(logged.describe(self.cluster)),
            Err(error) => ClusterReply::Unknown(format!("{error:?}")),
        };
        self.on_place_answer(member, of, Ok(answer));
    }

    fn logged_roster(&self, member: usize) -> Roster {
        let process = self.members[member].process.as_ref().expect("only while it runs");
        self.roster(member).as_logged(process.log.consensus().configuration())
    }

    fn on_place_answer(&mut self, member: usize, of: usize, answer: Result<ClusterReply, String>) {
        let name = self.members[of].id.to_string();
        let Some(joining) = self.members[member].joining.as_mut() else { return };
        match joining.on_answer(&name, answer) {
            Ok(None) => {}
            Ok(Some(place)) => self.use_place(member, place),
            Err(error) => self.on_cannot_join(member, &error),
        }
    }

    fn use_place(&mut self, member: usize, place: Place) {
        let host = &mut self.members[member];
        host.joining = None;
        if place.identity.member != host.id {
            let id = place.identity.member;
            return self.checks.report(Checker::Membership, || format!("member {member} joins as n{id}"));
        }
        host.place_from_members = Some((host.incarnation, place.configuration));
        self.start(member);
    }

    pub(crate) fn on_give_up_joining(&mut self, member: usize) {
        if let Some(joining) = self.members[member].joining.take() {
            self.on_cannot_join(member, &joining.give_up());
        }
    }

    /// The process ends. Its operator restarts it with the members that it printed, or with the current
    /// members' list.
    fn on_cannot_join(&mut self, member: usize, error: &JoinError) {
        self.trace.log(self.now, || format!("member {member} cannot join: {error}"));
        let host = &mut self.members[member];
        host.joining = None;
        if let JoinError::Differs { running, .. } = error {
            let members =
                running.members.iter().map(|member| (member.member.to_string(), member.peer_urls.clone()));
            host.printed_members = Some(members.collect())
                .filter(|members: &BTreeMap<_, _>| members.contains_key(&host.id.to_string()));
        }
        if let JoinError::Wiped(_) = error {
            return self.checks.report(Checker::Membership, || {
                format!("member {member} never had data, but cannot join: {error}")
            });
        }
        // Events for the ended process are ignored.
        host.incarnation += 1;
        let (delay, incarnation) = (host.rng.long_tail(PAUSE, SECOND), host.incarnation);
        self.after(delay, Event::Restart { member, incarnation });
    }
}
