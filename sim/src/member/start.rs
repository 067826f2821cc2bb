//! Carries out the steps of [`Starter`], which chooses the way into the cluster. The power may fail before each step.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, bytes};
use crate::engine::text::about;
use crate::member::applying::Applying;
use crate::member::connections::Connections;
use crate::member::event::{Event, StartStep};
use crate::member::files::{Inspected, Opened, Origin};
use crate::member::hardware::Hardware;
use crate::member::host::Process;
use crate::member::hosts::Hosts;
use crate::member::inquiry::Inquiry;
use crate::member::process::Applied;
use crate::member::timer::Job;
use crate::member::volume::Volume;
use crate::recording::words;
use quorate_core::cluster::auto_join::Applicant;
use quorate_core::cluster::joining::{Joining, Place};
use quorate_core::cluster::revisions::bump_of_recovery;
use quorate_core::cluster::start::{Duties, Readiness, Replaced, Starter, Step, Way};
use quorate_core::cluster::survivors::continue_alone;
use quorate_core::command::MemberAttributes;
use quorate_core::consensus::Settings;
use quorate_core::member;
use quorate_core::wal::Identity;
use std::time::Duration;

/// A process that has read its files, and has not taken a way yet.
#[derive(Debug)]
pub struct Start {
    pub starter: Starter,
    pub(super) found: Inspected,
}

/// The step for which a [`Start`] waits.
#[derive(Debug)]
pub enum Question {
    Inquiry(Inquiry),
    Place(Joining),
    Application(Applying),
    /// The fault that has added the host applies for it.
    Seat,
}

impl Question {
    /// Answers applicants, and records the members that call.
    pub(super) const fn lobby(&self) -> Option<&Applicant> {
        match self {
            Self::Inquiry(Inquiry { lobby, .. }) | Self::Application(Applying { applicant: lobby, .. }) => {
                Some(lobby)
            }
            Self::Place(_) | Self::Seat => None,
        }
    }

    pub(super) fn on_hello(&mut self, peer_urls: Vec<String>) {
        if let Self::Inquiry(Inquiry { lobby, .. }) | Self::Application(Applying { applicant: lobby, .. }) =
            self
        {
            lobby.on_hello(peer_urls);
        }
    }
}

impl Hosts<'_> {
    /// Starts a process, unless the host has one.
    pub fn start(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        if host.process.is_some() || host.starting.is_some() || host.lost {
            return;
        }
        host.has_run = true;
        if host.faults.full > 0 {
            return self.world.restart_after(member, 300 * MILLISECOND);
        }
        let Some(found) = self.inspect(member) else { return };
        let host = &mut self.world.members[member];
        let replaced = Replaced { ever: host.marks.replaced, recently: 0 };
        let (starter, step) = Starter::begin(host.flags.for_start(), found.data(host), replaced);
        host.has_left = false;
        self.follow(member, Start { starter, found }, step);
    }

    /// Announces the next step of a start. Returns false if a fault has ended the process instead.
    pub(super) fn survives(&mut self, member: usize, step: StartStep) -> bool {
        let incarnation = self.world.members[member].incarnation;
        self.emit(member, &Event::Starting(step));
        self.world.members[member].incarnation == incarnation
    }

    pub(super) fn follow(&mut self, member: usize, start: Start, step: Step) {
        if !self.survives(member, StartStep::Decision(&step)) {
            return;
        }
        let question = match step {
            Step::AskFounders { listens } => {
                let listed = self.world.members[member].flags.others().map(|(_, urls)| urls.clone());
                self.inquire(member, listed.collect(), listens)
            }
            Step::AskMembers(members) => {
                self.inquire(member, members.peer_urls.into_values().collect(), false)
            }
            Step::AskForPlace(known) => self.ask_for_place(member, known),
            Step::Apply { may_found } if self.world.has_stories() => {
                self.begin_application(member, &start, may_found)
            }
            Step::Apply { .. } => {
                self.world.members[member].starting = Some(Box::new((start, Question::Seat)));
                return self.emit(member, &Event::Applies);
            }
            Step::Take(way) => return self.take(member, start.found, way),
            Step::Refuse(refusal) => return self.on_refused(member, &start.found, &refusal),
        };
        self.world.members[member].starting = Some(Box::new((start, question)));
    }

    /// A cluster has accepted the application of this process.
    pub fn on_accepted(&mut self, member: usize, place: Place) {
        if let Some((start, _)) = self.world.members[member].starting.take().map(|asking| *asking) {
            let step = start.starter.on_application(Some(place));
            self.follow(member, start, step);
        }
    }

    fn take(&mut self, member: usize, found: Inspected, way: Way) {
        if self.world.has_stories() {
            self.world.log(|| about!([member], "{member} takes the way {}", words::variant(&way)));
        }
        let opened = match way {
            Way::GoOn => self.open(member, found, Origin::Log),
            Way::ContinueAlone => self.continue_alone(member, found),
            Way::Found => self.open(member, found, Origin::Founders),
            Way::Restore { replaces, .. } => {
                self.restore(member, replaces).and_then(|found| self.open(member, found, Origin::Log))
            }
            Way::Join { place, replaces } => self.join(member, found, place, replaces),
            Way::Leave => return self.on_removed(member),
        };
        if let Some(opened) = opened {
            self.run_process(member, opened);
        }
    }

    fn join(&mut self, member: usize, mut found: Inspected, place: Place, replaces: bool) -> Option<Opened> {
        let expected = Identity { cluster: self.world.cluster, member: self.world.members[member].id };
        if !self.world.has_stories() && (place.identity != expected || replaces) {
            let Identity { cluster, member: id } = place.identity;
            let text = format!(
                "belongs to cluster {}, but joins cluster {cluster} as n{id}, or gives up its data",
                expected.cluster
            );
            self.world.verdict.blame(Checker::Membership, member, text);
            return None;
        }
        if replaces {
            self.world.members[member].replace_files(Volume::default());
            found = self
                .survives(member, StartStep::Files("reads its emptied directory"))
                .then(|| self.inspect(member))??;
        }
        self.open(member, found, Origin::Place(place))
    }

    /// The next write to the log makes the member the only one of a new cluster.
    fn continue_alone(&mut self, member: usize, found: Inspected) -> Option<Opened> {
        let mut opened = self.open(member, found, Origin::Log)?;
        let host = &mut self.world.members[member];
        let bump = bump_of_recovery(&opened.log, &opened.machine, None, host.clock.now(self.world.now).wall);
        continue_alone(&mut opened.log, &opened.machine, None, bump, host.rng.lineage())
            .expect("it has its state");
        Some(opened)
    }

    /// `quorate recover --yes` on the data of a stopped member.
    pub fn recover(&mut self, member: usize) {
        let opened = self.inspect(member).and_then(|found| self.continue_alone(member, found));
        let (_, ops) = opened.and_then(|mut own| own.log.planner.seal()).expect("the member has served");
        ops.iter().for_each(|op| self.world.members[member].disk.apply(op).expect("the disk works"));
    }

    fn run_process(&mut self, member: usize, opened: Opened) {
        if let Some(tail) = &opened.log.torn_tail {
            self.world.log(|| about!([member], "{member} truncates a torn tail of its log: {tail}"));
            self.world.fault_counters.mattered(FaultClass::Torn);
        }
        let term = opened.log.term;
        let (mut process, consensus) = self.new_process(member, opened);
        if self.world.members[member].starts_twins {
            let again = self.inspect(member).and_then(|found| self.open(member, found, Origin::Log));
            process.twin = again.map(|opened| self.new_process(member, opened).0);
        }
        self.world.members[member].process = Some(process);
        self.emit(member, &Event::Started { settings: &consensus, term });
        self.world.members[member].running_since = Some(self.world.now);
        self.world.plan_log_turn(member, 0);
        self.world.plan_state_turn(member);
        if self.world.members[member].hardware.is_some() {
            self.measure_small_disk(member);
        }
        if !self.world.has_stories() && !self.world.members.is_member(member) {
            self.world.plan(member, SECOND, Job::CheckRemoval);
        }
    }

    fn new_process(&mut self, member: usize, opened: Opened) -> (Box<Process>, Settings) {
        let Opened { log, mut machine, configuration } = opened;
        let applied = Applied::default();
        if self.world.outline.authenticates || self.world.outline.mix.quotas {
            machine.observe(Box::new(applied.clone()));
        }
        let host = &mut self.world.members[member];
        let now = host.clock.now(self.world.now);
        let incarnation = log.incarnation;
        // Two processes on copies of one disk have the same incarnation, but must not draw the same numbers.
        let process = (member as u64) << 32 | host.incarnation;
        let consensus = Settings {
            member: log.identity.member,
            incarnation,
            heartbeat_interval: Duration::from_nanos(self.world.parameters.heartbeat),
            election_timeout: Duration::from_nanos(self.world.parameters.election),
            pre_vote: true,
            advance_first_election: true,
            priority: self.world.parameters.priorities.get(member).copied().unwrap_or(1),
            strict_reconfig: self.world.parameters.strict_reconfig,
            learners_max: 1,
            seed: bytes(self.world.outline.seed, Purpose::Core, process),
            limits: self.world.parameters.limits,
        };
        let silence = self.world.parameters.election;
        host.id = log.identity.member;
        let connections = Connections::new(host.id, process, &log, host.moves, silence).of_host(host);
        let checks_backup = host.flags.backup_to.is_some() && connections.announced.lineage.is_some();
        let readiness = Readiness::new(
            MemberAttributes { member: host.id, name: host.flags.name.clone(), client_urls: Vec::new() },
            Duties { creates_users: false, graduates: host.flags.auto_join, checks_backup },
        );
        let settings =
            host.hardware.into_iter().fold(self.world.parameters.member.clone(), Hardware::settings);
        let stored_bytes = machine.size_bytes();
        host.store.is_suspect = false;
        // fjall syncs its journal when it is opened. The first cleaning relies on that.
        host.store.sync();
        let (log, state) = member::open(consensus.clone(), settings, log, configuration, machine, now);
        let process =
            Process::new(incarnation, log, state, stored_bytes, connections, readiness, self.world.now);
        (Box::new(Process { applied, ..process }), consensus)
    }
}
