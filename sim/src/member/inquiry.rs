//! A starting process asks other members about themselves, for the guards of [`quorate_core::cluster::start`].

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::member::handshake::roster;
use crate::member::hosts::Hosts;
use crate::member::start::Question;
use crate::member::timer::Job;
use crate::member::world::World;
use crate::setting::phase::Phase;
use quorate_core::cluster::admission::Roster;
use quorate_core::cluster::auto_join::Applicant;
use quorate_core::cluster::start::{Answer, Data, Founder, Presence};
use quorate_core::types::{MemberId, Monotonic};
use std::time::Duration;

/// A running member dials an absent peer at least every 200 ms.
const LISTEN_TIME: Nanos = 300 * MILLISECOND;
/// In how many of a thousand inquiries during the faults no member answers. The admission must then stop a wrong founder.
const SILENT_PERMILLE: u64 = 500;

/// One question to several members at once.
#[derive(Debug)]
pub struct Inquiry {
    /// Its contacts are the listed members, and then those that have called.
    pub lobby: Applicant,
    listed: usize,
    listens: bool,
}

impl Hosts<'_> {
    /// `listed`: the peer URLs of each member. `listens`: the members that call are asked, too.
    pub fn inquire(&mut self, member: usize, listed: Vec<Vec<String>>, listens: bool) -> Question {
        let time = if listens { LISTEN_TIME } else { self.world.client_latency() };
        self.world.plan(member, time, Job::EndInquiry);
        let count = listed.len();
        let lobby = Applicant::new(MemberId::default(), listed, None, Duration::ZERO, Monotonic::default());
        Question::Inquiry(Inquiry { lobby, listed: count, listens })
    }

    pub fn end_inquiry(&mut self, member: usize) {
        let may_be_silent = self.world.phase == Phase::Chaos && !self.world.has_stories();
        let host = &mut self.world.members[member];
        let is_silent = may_be_silent && host.rng.permille(SILENT_PERMILLE);
        let Some((start, Question::Inquiry(inquiry))) = host.starting.take().map(|asking| *asking) else {
            unreachable!("only the end of the process ends an inquiry early")
        };
        let contacts = inquiry.lobby.contacts().into_iter().enumerate();
        let asked = contacts.filter(|(at, _)| !is_silent && (*at < inquiry.listed || inquiry.listens));
        let answers = Vec::from_iter(asked.filter_map(|(at, urls)| {
            let presence = Ok(presence(self.world, member, &urls)?);
            Some(Answer { address: urls.join(","), is_listed: at < inquiry.listed, presence })
        }));
        let host = &self.world.members[member];
        let step = if let Data::Member(_) = start.starter.data() {
            start.starter.on_members(&answers)
        } else {
            start
                .starter
                .on_founders(&Founder { identity: host.flags.identity(), peer_urls: host.urls() }, &answers)
        };
        self.follow(member, start, step);
    }
}

/// The report of the member at these URLs, if `member` gets one.
pub(super) fn presence(world: &World, member: usize, urls: &[String]) -> Option<Presence> {
    let asked = world.reach(member, urls).filter(|asked| world.members[*asked].is_open())?;
    let process = world.members.process(asked);
    let own = process.identity();
    Some(Presence {
        member: own.member,
        running: logged_roster(world, asked).describe(own.cluster),
        has_leader: own.has_leader,
        has_same_token: world.members[asked].flags.token == world.members[member].flags.token,
        awaits_backup: process.readiness.awaits_backup(),
    })
}

/// The members according to the log of a running member, with its uncommitted changes.
pub(super) fn logged_roster(world: &World, member: usize) -> Roster {
    roster(world, member).as_logged(world.members.process(member).log.consensus().configuration())
}
