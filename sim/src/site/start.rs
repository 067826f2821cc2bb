//! The start of a process. [`Starter`] decides, and the other machines answer its questions.

use super::Site;
use super::bucket::restore;
use super::machine::{Disk, Run, WAL, seed};
use super::process::End;
use super::{Checked, ELECTION_TIMEOUT};
use crate::engine::checker::Checker;
use quorate_core::cluster::auto_join::{Applicant, Application, Decision, JoinReply, seat, sponsor};
use quorate_core::cluster::start::{Answer, Data, Founder, Presence, Replaced, Starter, Step, Way};
use quorate_core::member::Body;
use quorate_core::types::{LineageId, MemberId};
use quorate_core::wal::{Planner, bootstrap_entries};
use rand_core::RngCore as _;

/// A process that waits until a cluster accepts it.
pub(super) struct Applying {
    pub applicant: Applicant,
    application: Application,
    starter: Starter,
    may_found: bool,
}

impl Site {
    pub(super) fn boot(&mut self, at: usize) -> Checked {
        let data = self.machines[at].disk.inspect(&mut self.rng);
        self.begin(at, data, None)
    }

    /// With `--auto-join`, a dismissed process starts again.
    pub(super) fn on_end(&mut self, at: usize, end: &End) -> Checked {
        let machine = &mut self.machines[at];
        let lineage = machine.process().and_then(|process| process.identity().lineage);
        machine.run = Run::Stopped;
        let restarts = machine.flags.auto_join && !matches!(end, End::Error(_));
        self.links.close(&mut self.machines);
        if restarts { self.begin(at, Data::Removed, lineage) } else { Ok(()) }
    }

    /// `lineage`: that of the data on the disk.
    fn begin(&mut self, at: usize, data: Data, lineage: Option<LineageId>) -> Checked {
        let (starter, step) = Starter::begin(self.machines[at].flags.for_start(), data, Replaced::default());
        self.follow(at, starter, step, lineage)
    }

    fn follow(&mut self, at: usize, starter: Starter, mut step: Step, lineage: Option<LineageId>) -> Checked {
        let flags = self.machines[at].flags.clone();
        self.machines[at].run = Run::Stopped;
        loop {
            step = match step {
                Step::AskFounders { listens } => {
                    let mut answers = self.ask(at, flags.others().map(|(_, url)| url.clone()), true);
                    if listens {
                        answers.extend(self.ask(at, self.callers(at), false));
                    }
                    let founder = Founder { identity: flags.identity(), peer_urls: vec![flags.url.clone()] };
                    starter.on_founders(&founder, &answers)
                }
                Step::AskMembers(members) => {
                    starter.on_members(&self.ask(at, members.peer_urls.into_values().flatten(), true))
                }
                Step::AskForPlace(_) => unreachable!("no machine has --initial-cluster-state=existing"),
                Step::Apply { may_found } => {
                    self.begin_application(at, starter, lineage, may_found);
                    return Ok(());
                }
                Step::Refuse(refusal) => {
                    self.note(at, &format!("does not start: {refusal}"));
                    return Ok(());
                }
                Step::Take(way) => return self.take(at, way),
            };
        }
    }

    fn take(&mut self, at: usize, way: Way) -> Checked {
        let Self { machines, buckets, rng, now, .. } = self;
        let machine = &mut machines[at];
        let mut place = None;
        let (log, note) = match way {
            Way::GoOn => (machine.disk.read_log(rng), "goes on"),
            Way::ContinueAlone => {
                machine.disk.recover(*now, rng);
                (machine.disk.read_log(rng), "continues alone")
            }
            Way::Found => {
                let entries = bootstrap_entries(&machine.flags.founders()).0;
                (
                    Some(Planner::bootstrap(machine.flags.identity(), entries, WAL, seed(rng))),
                    "founds a cluster",
                )
            }
            Way::Restore { replaces, .. } => match restore(buckets, &machine.flags, replaces, rng) {
                Some(disk) => {
                    if let Some(key) = machine.disk.keys.difference(&disk.keys).next() {
                        let text =
                            format!("{} replaces its disk by a backup that lacks {key}", machine.flags);
                        return Err((Checker::LastCopy, text));
                    }
                    machine.disk = disk;
                    (machine.disk.read_log(rng), "restores the backup")
                }
                None => (None, "refuses to restore the backup"),
            },
            Way::Join { place: joined, .. } => {
                machine.disk = Disk::default();
                let mut log = Planner::bootstrap(joined.identity.clone(), Vec::new(), WAL, seed(rng));
                log.learn_lineage(joined.lineage);
                place = Some(joined);
                (Some(log), "joins")
            }
            Way::Leave => (None, "was removed"),
        };
        if let Some(log) = log {
            machine.run_on(log, place, *now, rng);
        }
        self.note(at, note);
        Ok(())
    }

    /// The reports of the members that run at these addresses.
    pub(super) fn ask(
        &self,
        at: usize,
        urls: impl IntoIterator<Item = String>,
        is_listed: bool,
    ) -> Vec<Answer> {
        let ask = |address: String| {
            let asked =
                self.machines.iter().find(|machine| machine.answers_at(std::slice::from_ref(&address)))?;
            let Run::Member(process) = &asked.run else { return None };
            let own = process.identity();
            let roster = process.roster().as_logged(process.log.consensus().configuration());
            let presence = Presence {
                member: own.member,
                running: roster.describe(own.cluster),
                has_leader: own.has_leader,
                has_same_token: asked.flags.token == self.machines[at].flags.token,
                awaits_backup: process.readiness.awaits_backup(),
            };
            Some(Answer { address, is_listed, presence: Ok(presence) })
        };
        urls.into_iter().filter_map(ask).collect()
    }

    /// The addresses of the members that dial this machine.
    fn callers(&self, at: usize) -> Vec<String> {
        let url = &self.machines[at].flags.url;
        let dials = |run: &Run| matches!(run, Run::Member(own) if own.addresses.members().values().flatten().any(|known| *known == url));
        self.machines.iter().filter(|other| dials(&other.run)).map(|other| other.flags.url.clone()).collect()
    }

    fn begin_application(
        &mut self,
        at: usize,
        starter: Starter,
        lineage: Option<LineageId>,
        may_found: bool,
    ) {
        let flags = &self.machines[at].flags;
        let application = Application {
            member: MemberId(self.rng.stream().next_u64()),
            name: flags.name.clone(),
            peer_urls: vec![flags.url.clone()],
            token: flags.token.into(),
            planned: flags.plan().cluster,
            listed: flags.others().map(|(name, url)| seat(name, url)).collect(),
            lineage,
        };
        let contacts = flags.others().map(|(_, url)| vec![url.clone()]).collect();
        let plan = may_found.then(|| flags.plan());
        let applicant =
            Applicant::new(application.member, contacts, plan, ELECTION_TIMEOUT, self.now.monotonic);
        self.machines[at].run =
            Run::Applying(Box::new(Applying { applicant, application, starter, may_found }));
    }

    /// One round of a process without usable data.
    pub(super) fn apply(&mut self, at: usize) -> Checked {
        let Run::Applying(own) = &self.machines[at].run else { return Ok(()) };
        let (contacts, application) = (own.applicant.contacts(), own.application.clone());
        let mut round = Vec::new();
        for urls in contacts {
            let asked = self.machines.iter().position(|machine| machine.answers_at(&urls));
            let reply =
                asked.map_or(JoinReply::Wait("does not answer".into()), |of| self.answer(of, &application));
            if let (Some(asked), JoinReply::Accepted(_)) = (asked, &reply)
                && let Some(key) =
                    self.machines[at].disk.keys.difference(&self.machines[asked].disk.keys).next()
            {
                let text =
                    format!("{} gives up its disk for a cluster that lacks {key}", self.machines[at].flags);
                return Err((Checker::LastCopy, text));
            }
            round.push((urls, reply));
        }
        let Run::Applying(own) = &mut self.machines[at].run else { unreachable!("only others were asked") };
        let step = match own.applicant.decide(&round, self.now.monotonic) {
            Decision::Wait(_) => return Ok(()),
            Decision::ChangeId => Step::Apply { may_found: own.may_found },
            Decision::Join(place) => own.starter.on_application(Some(place)),
            Decision::Found => own.starter.on_application(None),
        };
        let starter = own.starter.clone();
        self.follow(at, starter, step, application.lineage)
    }

    fn answer(&mut self, asked: usize, application: &Application) -> JoinReply {
        let machine = &mut self.machines[asked];
        let flags = &machine.flags;
        let process = match &mut machine.run {
            Run::Member(process) => process,
            Run::Applying(other) => return other.applicant.reply(self.now.monotonic),
            Run::Stopped => unreachable!("the machine answers"),
        };
        let (roster, status, cluster) = (process.roster(), process.log.status(), process.identity().cluster);
        let is_founder = status.member == flags.founder() && application.token == flags.token;
        if is_founder && flags.plan().is_open(status.term, roster.is_imported) {
            return JoinReply::Founded(flags.plan());
        }
        if let Err(reply) = application.check(flags.token, cluster, &roster) {
            return reply;
        }
        if process.leads() {
            match sponsor(application, Some(application.member), cluster, &roster) {
                Ok(change) => process.request(Body::Reconfigure(change)),
                Err(reply) => return reply,
            }
        }
        JoinReply::Wait("asks the leader".into())
    }

    /// A follower asks its leader for the verdict of the backup.
    pub(super) fn ask_leader(&mut self, at: usize) {
        let Some(own) =
            self.machines[at].process().filter(|own| own.is_announced && own.readiness.awaits_backup())
        else {
            return;
        };
        let leader = own.log.status().leader.into_iter();
        let urls = Vec::from_iter(leader.flat_map(|leader| own.addresses.of(leader)).cloned());
        if self.ask(at, urls, true).into_iter().flat_map(|answer| answer.presence).any(|of| !of.awaits_backup)
        {
            self.machines[at].process().expect("it has asked").readiness.on_backup_checked();
        }
    }
}
