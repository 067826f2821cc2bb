//! Both sides of `--auto-join`: a process without usable data applies in rounds, and the running members sponsor it.

use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::member::hosts::Hosts;
use crate::member::start::{Question, Start};
use crate::member::timer::Job;
use crate::recording::words;
use quorate_core::cluster::auto_join::{
    Applicant, Application, Decision, JoinReply, id_to_keep, seat, sponsor,
};
use quorate_core::cluster::start::{Data, Step};
use quorate_core::member::Body;
use quorate_core::types::MemberId;
use std::time::Duration;

/// How often per election timeout an applicant asks its contacts.
const ROUNDS_PER_TIMEOUT: Nanos = 5;

/// A process that waits until a cluster accepts it.
#[derive(Debug)]
pub struct Applying {
    pub applicant: Applicant,
    application: Application,
    may_found: bool,
}

impl Hosts<'_> {
    pub(super) fn begin_application(&mut self, member: usize, start: &Start, may_found: bool) -> Question {
        let has_data = !matches!(start.starter.data(), Data::Empty | Data::Joining(_));
        let host = &mut self.world.members[member];
        let kept = id_to_keep(host.marks.applicant, host.marks.owner.filter(|_| has_data));
        let id = *host.marks.applicant.insert(kept.unwrap_or_else(|| {
            self.world.newest_applicant.0 += 1;
            self.world.newest_applicant
        }));
        let flags = &host.flags;
        let application = Application {
            member: id,
            name: flags.name.clone(),
            peer_urls: host.urls(),
            token: flags.token.to_string(),
            planned: flags.plan().cluster,
            listed: flags.others().map(|(name, urls)| seat(name, &urls[0])).collect(),
            lineage: start.found.lineage().filter(|_| has_data),
        };
        let applicant = Applicant::new(
            id,
            flags.others().map(|(_, urls)| urls.clone()).collect(),
            may_found.then(|| flags.plan()),
            Duration::from_nanos(self.world.parameters.election),
            host.clock.now(self.world.now).monotonic,
        );
        self.plan_round(member);
        Question::Application(Applying { applicant, application, may_found })
    }

    fn plan_round(&mut self, member: usize) {
        let delay = self.world.parameters.election / ROUNDS_PER_TIMEOUT + self.world.client_latency();
        self.world.plan(member, delay, Job::Apply);
    }

    /// One round of an applicant.
    pub fn apply(&mut self, member: usize) {
        let Some((start, Question::Application(mut own))) =
            self.world.members[member].starting.take().map(|own| *own)
        else {
            unreachable!("only the end of the process ends an application early")
        };
        let ask = |urls: Vec<String>| {
            let asked = self.world.reach(member, &urls);
            let reply = asked.and_then(|asked| self.answer(member, asked, &own.application));
            (urls, reply.unwrap_or(JoinReply::Wait("does not answer".into())))
        };
        let round = Vec::from_iter(own.applicant.contacts().into_iter().map(ask));
        let host = &mut self.world.members[member];
        let step = match own.applicant.decide(&round, host.clock.now(self.world.now).monotonic) {
            Decision::Wait(why) => {
                host.starting = Some(Box::new((start, Question::Application(own))));
                self.world.log(|| about!([member], "{member} waits: {why}"));
                return self.plan_round(member);
            }
            Decision::ChangeId => {
                host.marks.applicant = None;
                Step::Apply { may_found: own.may_found }
            }
            Decision::Join(place) => start.starter.on_application(Some(place)),
            Decision::Found => start.starter.on_application(None),
        };
        self.follow(member, start, step);
    }

    fn answer(&mut self, member: usize, asked: usize, application: &Application) -> Option<JoinReply> {
        let host = &self.world.members[asked];
        if let Some((_, question)) = host.starting.as_deref() {
            return Some(question.lobby()?.reply(host.clock.now(self.world.now).monotonic));
        }
        let (flags, process) = (&host.flags, host.process.as_ref()?);
        let (roster, status) = (process.roster(), process.log.status());
        let (token, cluster) = (flags.token.to_string(), process.connections.identity.cluster);
        let is_founder = status.member == flags.identity().member && application.token == token;
        if is_founder && flags.plan().is_open(status.term, roster.is_imported) {
            return Some(JoinReply::Founded(flags.plan()));
        }
        if let Err(reply) = application.check(&token, cluster, &roster) {
            return Some(reply);
        }
        // A leader that has applied an entry of its term stands for the linearizable read of a real sponsor.
        if status.leader == Some(status.member) && process.view.applied().term == status.term {
            match sponsor(application, Some(application.member), cluster, &roster) {
                Ok(change) => self.world.send_internal_request(asked, Body::Reconfigure(change)),
                Err(reply) => {
                    let lost = self.world.members[member].keys.difference(&host.keys).next();
                    if let (JoinReply::Accepted(_), Some(key)) = (&reply, lost) {
                        let text =
                            format!("gives up its disk for a cluster that lacks the {}", words::key(key));
                        self.world.verdict.blame(Checker::LastCopy, member, text);
                    }
                    return Some(reply);
                }
            }
        }
        Some(JoinReply::Wait("asks the leader".into()))
    }
}

/// Applicants get the ids after this one, which no founder has.
pub(super) const APPLICANTS: MemberId = MemberId(0x1000);
