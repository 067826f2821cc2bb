//! Processes that become members by themselves, with the decisions of [`quorate_core::cluster::auto_join`].
//!
//! A simulated host has one id and one URL. So each applicant gets a new host, which takes the *seat* of the
//! lost one. Sponsors see all hosts of a seat at the same URL.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase};
use crate::engine::network::MEMBERS_MAX;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::control::Control;
use crate::faults::schedule::{Arrival, Fault, FaultClass, Scenario, Schedule};
use crate::member::members::{index_of, peer_urls};
use crate::recording::text::{Text, about};
use quorate_core::cluster::auto_join::{
    Applicant, Application, Decision, JoinReply, Plan, graduation, id_to_keep, sponsor,
};
use quorate_core::cluster::joining::Place;
use quorate_core::member::Body;
use quorate_core::types::{ClusterId, MemberId, Monotonic};
use std::{collections::BTreeMap, time::Duration};

/// How many of a thousand suitable runs have arrivals instead of an operator.
const UNATTENDED_PERMILLE: u64 = 250;
/// How many of a thousand steps of an applicant end with a crash.
const CRASH_PERMILLE: u64 = 250;
const ROUND: Nanos = 300 * MILLISECOND;
const TWIN_LIFE: Nanos = 5 * SECOND;
const NEWCOMERS_MAX: usize = 3;

pub(crate) fn draw(schedule: &mut Schedule) {
    let mut rng = Rng::new(schedule.seed, Purpose::Schedule, 9);
    if !schedule.reconfigures() || schedule.lost_quorum_ms.is_some() || !rng.permille(UNATTENDED_PERMILLE) {
        return;
    }
    for item in &mut schedule.faults {
        // These faults remove members, or rely on the data of all others.
        if item.fault.may_lose_data()
            || matches!(item.fault, Fault::OldCopy { .. } | Fault::LoseStates { .. })
            || matches!(item.fault, Fault::Scenario(Scenario::RivalChanges { .. }))
        {
            let all = [Arrival::Wiped, Arrival::TwoWiped, Arrival::Damaged, Arrival::TwoNew, Arrival::Twin];
            item.fault = Fault::AutoJoin { arrival: *rng.pick(&all), voter: rng.below(60) as usize };
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    /// The host that answers at each seat.
    seats: Vec<usize>,
    /// The hosts that do not vote yet.
    newcomers: BTreeMap<usize, Newcomer>,
}

#[derive(Debug)]
struct Newcomer {
    seat: usize,
    /// The seats in its flags.
    listed: Vec<usize>,
    /// The member that it replaces or, for a new seat, any voter. The applicant shares its partitions.
    site: usize,
    replaces: bool,
    /// The id of the last application on its disk, and the owner of its damaged files.
    stored: Option<MemberId>,
    damaged: Option<MemberId>,
    until: Nanos,
    applicant: Option<Applicant>,
}

impl Arrivals {
    pub fn on_fault(&mut self, control: &mut Control, arrival: Arrival, voter: usize) {
        if self.seats.is_empty() {
            self.seats.extend(0..control.world.schedule.members);
            control.world.after(ROUND, Event::Apply);
        }
        let count = if matches!(arrival, Arrival::TwoWiped | Arrival::TwoNew) { 2 } else { 1 };
        if control.world.members.len() + count > MEMBERS_MAX || self.newcomers.len() + count > NEWCOMERS_MAX {
            return;
        }
        let free = self.seats.len();
        for _ in 0..count {
            let members = &control.world.members;
            let intact: Vec<usize> = members.voters().into_iter().filter(|of| !members[*of].lost).collect();
            let agrees = |of: &usize| members.agrees(*of);
            let may_lose = intact.iter().all(agrees) && (intact.len() - 1) * 2 > members.voters().len();
            let (site, host) = (intact[voter % intact.len()], members.len());
            let damaged = (arrival == Arrival::Damaged).then_some(members[site].id);
            let Some(mut seat) = self.seats.iter().position(|holder| *holder == site) else { return };
            let (mut listed, mut until) = (Vec::from_iter(0..free), Nanos::MAX);
            match arrival {
                Arrival::Twin => until = control.world.now + TWIN_LIFE,
                Arrival::TwoNew => {
                    listed = vec![seat, free, free + 1];
                    seat = self.seats.len();
                    self.seats.push(host);
                }
                _ if may_lose => {
                    control.kill(site, None);
                    control.world.lose(site, "a new process applies for its seat");
                    self.seats[seat] = host;
                }
                _ => return,
            }
            control.world.add_host();
            control.world.restart_after(host, MILLISECOND);
            let replaces = seat < free;
            let newcomer =
                Newcomer { seat, listed, site, replaces, stored: damaged, damaged, until, applicant: None };
            self.newcomers.insert(host, newcomer);
        }
    }

    /// A process starts without entries. Returns false if an operator has added its member.
    pub fn on_start(&mut self, world: &mut World, member: usize) -> bool {
        let Some(own) = self.newcomers.get_mut(&member) else { return false };
        let id = world.members[member].id;
        let (kept, stored) = (id_to_keep(own.stored, own.damaged), own.stored.replace(id));
        if kept != stored.filter(|stored| *stored == id) {
            let text = format!("must use one new id, but keeps {kept:?} of {stored:?}");
            world.checks.blame(Checker::Membership, member, text);
        }
        let cluster = ClusterId(own.listed.iter().map(|seat| 1_u64 << *seat).sum());
        let plan = own.damaged.is_none().then_some(Plan { cluster, restores: false });
        let others = own.listed.iter().filter(|seat| **seat != own.seat).map(|seat| vec![seat.to_string()]);
        let timeout = Duration::from_nanos(world.parameters.election);
        own.applicant = Some(Applicant::new(id, others.collect(), plan, timeout, now(world)));
        true
    }

    /// Lets each newcomer take one step. Returns those that start now.
    pub fn on_round(&mut self, world: &mut World) -> Vec<(usize, Place)> {
        let (voters, mut places) = (world.members.voters(), Vec::new());
        let is_gone = |of: &usize| !world.members.is_member(*of) && !self.newcomers.contains_key(of);
        if let Some(member) = self.seats.iter().copied().find(is_gone) {
            world.checks.blame(Checker::Membership, member, "has its data, but is removed");
        }
        for member in Vec::from_iter(self.newcomers.keys().copied()) {
            let own = &self.newcomers[&member];
            if voters.contains(&member) && own.applicant.is_some() {
                world.checks.blame(Checker::Promotion, member, "counts for the quorum, but has no data");
            } else if voters.contains(&member) {
                world.fault_counters.mattered(FaultClass::AutoJoin);
                self.newcomers.remove(&member);
            } else if world.now > own.until {
                self.newcomers.remove(&member);
            } else if let Some(process) = &world.members[member].process {
                let change = graduation(world.members[member].id, &process.view.members(), own.listed.len());
                if let Some(change) = change {
                    world.send_internal_request(member, Body::Reconfigure(change));
                }
            } else {
                places.extend(self.apply(world, member).map(|place| (member, place)));
            }
        }
        if world.phase == Phase::Chaos || !self.newcomers.is_empty() {
            world.after(ROUND, Event::Apply);
        }
        places
    }

    fn apply(&mut self, world: &mut World, member: usize) -> Option<Place> {
        let mut round = Vec::new();
        let contacts = self.newcomers[&member].applicant.as_ref()?.contacts();
        // The changes of all sponsors together could fill the leader's queue.
        let proposer = world.members[member].rng.pick(&contacts).clone();
        for urls in contacts {
            let holder = self.seats[urls[0].parse::<usize>().expect("a seat")];
            let reply = self.answer(world, member, holder, urls == proposer || world.phase != Phase::Chaos);
            round.push((urls, reply));
        }
        let own = self.newcomers.get_mut(&member)?;
        let decision = own.applicant.as_mut()?.decide(&round, now(world));
        world.log(|| about!([member], "{member} applies for seat {}: {decision:?}", own.seat));
        let rng = &mut world.members[member].rng;
        let crashes = world.phase == Phase::Chaos && rng.permille(CRASH_PERMILLE);
        let delay = rng.long_tail(MILLISECOND / 10, ROUND);
        match decision {
            Decision::Join(place) => {
                own.applicant = None;
                if crashes {
                    world.kill_after(member, delay, delay);
                }
                return Some(place);
            }
            // Other processes must live long enough to agree to a new cluster.
            Decision::Wait(_) if crashes && own.damaged.is_some() => world.restart_after(member, delay),
            Decision::Wait(_) => {}
            Decision::Found | Decision::ChangeId => {
                let text = format!("is new to a living cluster, but decides {decision:?}: {round:?}");
                world.checks.blame(Checker::Membership, member, text);
            }
        }
        None
    }

    fn answer(&self, world: &mut World, member: usize, holder: usize, proposes: bool) -> JoinReply {
        if let Some(other) = self.newcomers.get(&holder).and_then(|other| other.applicant.as_ref()) {
            return other.reply(now(world));
        }
        let (own, host) = (&self.newcomers[&member], &world.members[holder]);
        let is_cut = world.network.cut(own.site, holder).or(world.network.cut(holder, own.site)).is_some();
        // This replaces the linearizable read of a real sponsor.
        let is_current =
            host.process.as_ref().is_some_and(|run| *run.view.configuration() == world.members.configuration);
        if is_cut || host.paused > 0 || !is_current {
            return JoinReply::Wait("does not answer".into());
        }
        let id = world.members[member].id;
        let application = Application {
            member: id,
            name: format!("m{id}"),
            peer_urls: peer_urls(id, 0),
            ..Application::default()
        };
        let mut roster = world.roster(holder);
        for known in roster.members.iter_mut().filter(|known| own.replaces && index_of(known.id) == own.site)
        {
            known.name.clone_from(&application.name);
            known.peer_urls.clone_from(&application.peer_urls);
        }
        match sponsor(&application, (self.seats[own.seat] == member).then_some(id), world.cluster, &roster) {
            Ok(change) if proposes => world.send_internal_request(holder, Body::Reconfigure(change)),
            Ok(_) => {}
            Err(reply) => return reply,
        }
        JoinReply::Wait("asks the leader".into())
    }

    /// Why the cluster is not whole yet.
    pub fn unfinished(&self) -> Option<Text> {
        let (&member, own) = self.newcomers.first_key_value()?;
        Some(about!([member], "{member} has not become a voter by itself: {own:?}"))
    }
}

fn now(world: &World) -> Monotonic {
    Monotonic::default() + Duration::from_nanos(world.now)
}
