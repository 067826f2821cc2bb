//! Processes that become members by themselves, with the decisions of [`quorate_core::cluster::auto_join`].
//!
//! A simulated host has one id and one URL. So each applicant gets a new host, which takes the *seat* of the
//! lost one. Sponsors see all hosts of a seat at the same URL.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::inject::{Inject, Script};
use crate::faults::scenarios::Scenario;
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::Schedule;
use crate::member::event::Event;
use crate::member::flags::{initial_cluster, name_of};
use crate::member::handshake::roster;
use crate::member::members::{index_of, peer_urls};
use crate::recording::words;
use crate::setting::outline::Outline;
use crate::setting::phase::Phase;
use quorate_core::cluster::auto_join::{
    Applicant, Application, Decision, JoinReply, Plan, id_to_keep, sponsor,
};
use quorate_core::member::Body;
use quorate_core::types::{ClusterId, MemberId, Monotonic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How many of a thousand suitable runs have arrivals instead of an operator.
const UNATTENDED_PERMILLE: u64 = 250;
/// How many of a thousand steps of an applicant end with a crash.
const CRASH_PERMILLE: u64 = 250;
const ROUND: Nanos = 300 * MILLISECOND;
const TWIN_LIFE: Nanos = 5 * SECOND;
const NEWCOMERS_MAX: usize = 3;

/// Processes join by themselves. `voter` selects one of the current voters, modulo their number.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AutoJoin {
    pub arrival: Arrival,
    pub voter: usize,
}

impl Inject for AutoJoin {
    const CLASS: FaultClass = FaultClass::AutoJoin;

    fn describe(&self) -> Text {
        let Self { arrival, .. } = *self;
        format!("{arrival}").into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { arrival, .. } = *self;
        scene.script::<Arrivals>().arrive(
            scene,
            *self,
            if matches!(arrival, Arrival::TwoWiped | Arrival::TwoNew) { 2 } else { 1 },
        );
    }

    fn outline(&self, outline: &mut Outline) {
        outline.reconfigures = true;
    }
}

/// The processes of [`AutoJoin`]. A disk is lost only if a quorum remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Arrival {
    #[display("a member returns with an empty disk")]
    Wiped,
    #[display("two members return with empty disks")]
    TwoWiped,
    #[display("a member returns with damaged files")]
    Damaged,
    /// Their flags list only themselves and the voter.
    #[display("two new processes join by themselves")]
    TwoNew,
    /// An empty process has the flags of the voter, which keeps running.
    #[display("a second process has the flags of a running member")]
    Twin,
}

pub(crate) fn draw(schedule: &mut Schedule) {
    let mut rng = Rng::new(schedule.seed, Purpose::Schedule, 9);
    if !schedule.reconfigures() || schedule.lost_quorum_ms.is_some() || !rng.permille(UNATTENDED_PERMILLE) {
        return;
    }
    for item in &mut schedule.faults {
        // These faults remove members, or rely on the data of all others.
        if item.fault.may_lose_data()
            || matches!(item.fault, Fault::OldCopy(_) | Fault::LoseStates(_))
            || matches!(item.fault, Fault::Scenario(Scenario::RivalChanges { .. }))
        {
            let all = [Arrival::Wiped, Arrival::TwoWiped, Arrival::Damaged, Arrival::TwoNew, Arrival::Twin];
            item.fault =
                Fault::AutoJoin(AutoJoin { arrival: *rng.pick(&all), voter: rng.below(60) as usize });
        }
    }
}

#[derive(Debug, Default)]
struct Arrivals {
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

impl Script for Arrivals {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        if let Event::Applies = event {
            self.on_start(scene, member);
        }
    }

    fn unfinished(&self) -> Option<Text> {
        let (&member, own) = self.newcomers.first_key_value()?;
        Some(about!([member], "{member} has not become a voter by itself, at seat {}", own.seat))
    }
}

impl Arrivals {
    fn arrive(&mut self, scene: &mut Scene, fault: AutoJoin, count: usize) {
        if self.seats.is_empty() {
            self.seats.extend(0..scene.outline.members);
            plan_round(scene);
        }
        if scene.members.len() + count <= MEMBERS_MAX && self.newcomers.len() + count <= NEWCOMERS_MAX {
            let free = self.seats.len();
            (0..count).for_each(|_| {
                scene.then(move |scene| scene.script::<Self>().add_newcomer(scene, fault, free))
            });
        }
    }

    /// `free`: the first seat that no member had when the fault began.
    fn add_newcomer(&mut self, scene: &mut Scene, AutoJoin { arrival, voter }: AutoJoin, free: usize) {
        let members = &scene.world.members;
        let intact: Vec<usize> = members.voters().into_iter().filter(|of| !members[*of].lost).collect();
        let may_lose =
            intact.iter().all(|of| members.agrees(*of)) && (intact.len() - 1) * 2 > members.voters().len();
        let site = intact[voter % intact.len()];
        let host = members.len();
        let damaged = (arrival == Arrival::Damaged).then_some(members[site].id);
        let Some(mut seat) = self.seats.iter().position(|holder| *holder == site) else { return };
        let mut listed = Vec::from_iter(0..free);
        let mut until = Nanos::MAX;
        match arrival {
            Arrival::Twin => until = scene.now + TWIN_LIFE,
            Arrival::TwoNew => {
                listed = vec![seat, free, free + 1];
                seat = self.seats.len();
                self.seats.push(host);
            }
            _ if may_lose => {
                scene.act(Action::Lose { member: site, why: "a new process applies for its seat" });
                self.seats[seat] = host;
            }
            _ => return,
        }
        scene.add_host();
        // Only the length of the list counts, for the graduation.
        let flags = initial_cluster(listed.iter().map(|seat| (MemberId(*seat as u64), Vec::new())));
        scene.change(host, |host| (host.flags.auto_join, host.flags.listed) = (true, flags));
        scene.start_after(host, MILLISECOND);
        let replaces = seat < free;
        self.newcomers.insert(
            host,
            Newcomer { seat, listed, site, replaces, stored: damaged, damaged, until, applicant: None },
        );
    }

    /// A process starts without entries.
    fn on_start(&mut self, scene: &Scene, member: usize) {
        let Some(own) = self.newcomers.get_mut(&member) else { return };
        let id = scene.members[member].id;
        let (kept, stored) = (id_to_keep(own.stored, own.damaged), own.stored.replace(id));
        if kept != stored.filter(|stored| *stored == id) {
            let text = format!(
                "must use one new id, but has stored the id of {} and keeps that of {}",
                words::name(stored),
                words::name(kept)
            );
            scene.verdict.blame(Checker::Membership, member, text);
        }
        let cluster = ClusterId(own.listed.iter().map(|seat| 1_u64 << *seat).sum());
        let plan = own.damaged.is_none().then_some(Plan { cluster, restores: false });
        let others = own.listed.iter().filter(|seat| **seat != own.seat).map(|seat| vec![seat.to_string()]);
        let timeout = Duration::from_nanos(scene.parameters.election);
        own.applicant = Some(Applicant::new(id, others.collect(), plan, timeout, now(scene)));
    }

    /// Lets each newcomer take one step.
    fn on_round(&mut self, scene: &mut Scene) {
        let voters = scene.members.voters();
        let is_gone = |of: &usize| !scene.members.is_member(*of) && !self.newcomers.contains_key(of);
        if let Some(member) = self.seats.iter().copied().find(is_gone) {
            scene.verdict.blame(Checker::Membership, member, "has its data, but is removed");
        }
        for member in Vec::from_iter(self.newcomers.keys().copied()) {
            let own = &self.newcomers[&member];
            if voters.contains(&member) && own.applicant.is_some() {
                scene.verdict.blame(Checker::Promotion, member, "counts for the quorum, but has no data");
            } else if voters.contains(&member) {
                scene.fault_counters.mattered(FaultClass::AutoJoin);
                self.newcomers.remove(&member);
            } else if scene.now > own.until {
                self.newcomers.remove(&member);
            } else if scene.members[member].starting.is_some() {
                self.apply(scene, member);
            }
        }
        if scene.phase == Phase::Chaos || !self.newcomers.is_empty() {
            plan_round(scene);
        }
    }

    fn apply(&mut self, scene: &mut Scene, member: usize) {
        let mut round = Vec::new();
        let Some(contacts) = self.newcomers[&member].applicant.as_ref().map(Applicant::contacts) else {
            return;
        };
        // The changes of all sponsors together could fill the leader's queue.
        let proposer = scene.rng.pick(&contacts).clone();
        for urls in contacts {
            let holder = self.seats[urls[0].parse::<usize>().expect("a seat")];
            let reply = self.answer(scene, member, holder, urls == proposer || scene.phase != Phase::Chaos);
            round.push((urls, reply));
        }
        let own = self.newcomers.get_mut(&member).expect("just seen");
        let decision = own.applicant.as_mut().expect("just seen").decide(&round, now(scene));
        scene.log(|| {
            let why = if let Decision::Wait(why) = &decision { format!(": {why}") } else { String::new() };
            let verb =
                if matches!(decision, Decision::Join(_)) { "join".into() } else { words::variant(&decision) };
            about!([member], "{member} applies for seat {}, and decides to {verb}{why}", own.seat)
        });
        let crashes = scene.phase == Phase::Chaos && scene.rng.permille(CRASH_PERMILLE);
        let delay = scene.rng.long_tail(MILLISECOND / 10, ROUND);
        match decision {
            Decision::Join(place) => {
                own.applicant = None;
                scene.act(Action::Join(member, Box::new(place)));
                if crashes {
                    scene.kill_after(member, delay, delay);
                }
            }
            // Other processes must live long enough to agree to a new cluster.
            Decision::Wait(_) if crashes && own.damaged.is_some() => scene.kill(member, delay),
            Decision::Wait(_) => {}
            Decision::Found | Decision::ChangeId => {
                let verb =
                    if matches!(decision, Decision::Found) { "found another" } else { "change its id" };
                let replies =
                    round.iter().map(|(urls, reply)| format!("seat {}: {}", urls[0], words::variant(reply)));
                let text = format!(
                    "is new to a living cluster, but decides to {verb} after {}",
                    words::list(replies)
                );
                scene.verdict.blame(Checker::Membership, member, text);
            }
        }
    }

    fn answer(&self, scene: &mut Scene, member: usize, holder: usize, proposes: bool) -> JoinReply {
        if let Some(other) = self.newcomers.get(&holder).and_then(|other| other.applicant.as_ref()) {
            return other.reply(now(scene));
        }
        let (own, host) = (&self.newcomers[&member], &scene.world.members[holder]);
        let is_cut = scene.network.cut(own.site, holder).or(scene.network.cut(holder, own.site)).is_some();
        // This replaces the linearizable read of a real sponsor.
        let is_current =
            host.process.as_ref().is_some_and(|run| *run.view.configuration() == scene.members.configuration);
        if is_cut || host.paused > 0 || !is_current {
            return JoinReply::Wait("does not answer".into());
        }
        let id = scene.members[member].id;
        let application = Application {
            member: id,
            name: name_of(id),
            peer_urls: peer_urls(id, 0),
            ..Application::default()
        };
        let mut roster = roster(scene, holder);
        for known in roster.members.iter_mut().filter(|known| own.replaces && index_of(known.id) == own.site)
        {
            known.name.clone_from(&application.name);
            known.peer_urls.clone_from(&application.peer_urls);
        }
        match sponsor(&application, (self.seats[own.seat] == member).then_some(id), scene.cluster, &roster) {
            Ok(change) if proposes => scene.submit(holder, Body::Reconfigure(change)),
            Ok(_) => {}
            Err(reply) => return reply,
        }
        JoinReply::Wait("asks the leader".into())
    }
}

fn now(scene: &Scene) -> Monotonic {
    Monotonic::default() + Duration::from_nanos(scene.now)
}

fn plan_round(scene: &mut Scene) {
    scene.after(ROUND, |scene| scene.script::<Arrivals>().on_round(scene));
}
