//! A site with several clusters. Its operators move addresses, disks and backups between machines.
//!
//! The checks of the main simulation assume one log for all members. Here, a machine may found, join, restore or
//! leave a cluster, with the production actors and the decisions of [`quorate_core::cluster`]. Time passes in ticks,
//! and disks neither tear nor fail. The checks ignore all ids, and follow the keys that clients have written.

mod bucket;
mod links;
mod machine;
mod process;
mod stories;

use crate::engine::checker::Checker;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::verdict::Violation;
use bucket::Bucket;
use links::Links;
use machine::{Disk, Flags, Machine, Run};
use quorate_core::cluster::auto_join::{Application, Decision, JoinReply, sponsor};
use quorate_core::member::Body;
use quorate_core::types::{Now, Revision};
use std::time::Duration;

const TICK: Duration = Duration::from_millis(20);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(200);
/// The longest wait for a condition: 150 election timeouts.
const PATIENCE_TICKS: u64 = 1_500;
/// In how many of a thousand ticks a machine runs, does its periodic work, and gets a put.
const TURN_PERMILLE: u64 = 850;
const CHORES_PERMILLE: u64 = 400;
const PUT_PERMILLE: u64 = 60;

type Checked = Result<(), (Checker, String)>;

/// Runs the story of a seed.
pub(crate) fn run(seed: u64) -> Option<Violation> {
    let mut site = Site { rng: Rng::new(seed, Purpose::Site, 0), ..Site::default() };
    let (checker, text) = stories::tell(&mut site).err()?;
    let text = format!("at a site with several clusters, {text}\n{}", site.diary.join("\n"));
    Some(Violation { checker, at: site.now.monotonic.0.as_nanos() as u64, text: text.into() })
}

#[derive(Default)]
struct Site {
    now: Now,
    rng: Rng,
    machines: Vec<Machine>,
    links: Links,
    buckets: [Bucket; 2],
    puts: u64,
    /// The highest revision that a client of production has seen.
    highest: Revision,
    diary: Vec<String>,
}

impl Site {
    fn note(&mut self, at: usize, text: &str) {
        self.diary.push(format!(
            "  {:>6} ms  {} {text}",
            self.now.monotonic.0.as_millis(),
            self.machines[at].flags
        ));
    }

    fn add(&mut self, flags: Flags) -> usize {
        self.machines.push(Machine { flags, disk: Disk::default(), run: Run::Stopped, acknowledged: 0 });
        self.machines.len() - 1
    }

    /// Starts the machines, in a random order and with pauses.
    fn start(&mut self, machines: &[usize]) -> Checked {
        let mut waiting = machines.to_vec();
        while !waiting.is_empty() {
            let at = waiting.swap_remove(self.rng.below(waiting.len() as u64) as usize);
            self.machines[at].start(self.now, &mut self.rng);
            self.note(at, "starts");
            let ticks = self.rng.long_tail(0, 30);
            self.pass(ticks)?;
        }
        Ok(())
    }

    fn stop(&mut self, machines: &[usize]) {
        for &at in machines {
            self.machines[at].run = Run::Stopped;
            self.links.close(&mut self.machines);
            self.note(at, "is killed");
        }
    }

    /// Stops a machine and exchanges its disk.
    fn mount(&mut self, at: usize, disk: Disk) -> Disk {
        self.stop(&[at]);
        self.note(at, &format!("gets a disk with {} keys", disk.keys.len()));
        std::mem::replace(&mut self.machines[at].disk, disk)
    }

    fn pass(&mut self, ticks: u64) -> Checked {
        (0..ticks).try_for_each(|_| self.tick())
    }

    fn until(&mut self, wish: &str, holds: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..PATIENCE_TICKS {
            if holds(self) {
                return Ok(());
            }
            self.tick()?;
        }
        Err((Checker::Liveness, format!("it never happens that {wish}")))
    }

    /// Waits until each of the machines has acknowledged two more puts, so that one has begun after this call.
    fn serve(&mut self, machines: &[usize]) -> Checked {
        machines.iter().for_each(|at| self.machines[*at].acknowledged = 0);
        machines.iter().try_for_each(|&at| {
            self.until(&format!("{} serves", self.machines[at].flags), |site| {
                site.machines[at].acknowledged >= 2
            })
        })
    }

    fn tick(&mut self) -> Checked {
        self.now.monotonic = self.now.monotonic + TICK;
        for at in 0..self.machines.len() {
            if self.rng.permille(CHORES_PERMILLE) {
                self.links.dial(&mut self.machines, at, self.now.monotonic);
                self.apply(at)?;
                self.machines[at].do_chores(self.now, &mut self.rng);
                if let Some(place) = self.machines[at].flags.backup_to {
                    self.buckets[place].save(&mut self.machines[at])?;
                }
            }
            if self.rng.permille(PUT_PERMILLE) {
                self.puts += 1;
                self.machines[at].put(self.puts);
            }
            if self.rng.permille(TURN_PERMILLE) {
                self.take_turn(at)?;
            }
        }
        Ok(())
    }

    fn take_turn(&mut self, at: usize) -> Checked {
        let machine = &mut self.machines[at];
        let Run::Member(process) = &mut machine.run else { return Ok(()) };
        let had_alarm = process.view.is_superseded();
        let turn = process.turn(self.now, &mut machine.disk);
        let raises_alarm = !had_alarm && process.view.is_superseded();
        if turn.has_acknowledged {
            if machine.flags.tenant == stories::PRODUCTION {
                self.highest = self.highest.max(process.view.revision());
            }
            machine.acknowledged += 1;
            machine.check_served_keys()?;
        }
        self.links.send(&mut self.machines, at, turn.sent, self.now.monotonic);
        if raises_alarm {
            self.note(at, "has the alarm CORRUPT");
        }
        if let Some(end) = turn.end {
            self.note(at, &format!("ends: {end}"));
            self.machines[at].on_end(&end, self.now, &mut self.rng);
            self.links.close(&mut self.machines);
        }
        Ok(())
    }

    /// One round of a process without usable data.
    fn apply(&mut self, at: usize) -> Checked {
        let Run::Applying(applicant, application) = &self.machines[at].run else { return Ok(()) };
        let (contacts, application) = (applicant.contacts(), application.clone());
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
        let machine = &mut self.machines[at];
        let Run::Applying(applicant, _) = &mut machine.run else { unreachable!("only others were asked") };
        match applicant.decide(&round, self.now.monotonic) {
            Decision::Wait(_) => {}
            Decision::ChangeId => machine.begin_application(application.lineage, self.now, &mut self.rng),
            Decision::Join(place) => {
                machine.join(place, self.now, &mut self.rng);
                self.note(at, "joins");
            }
            Decision::Found => {
                let outcome = machine.found(&self.buckets, self.now, &mut self.rng);
                self.note(at, outcome);
            }
        }
        Ok(())
    }

    fn answer(&mut self, asked: usize, application: &Application) -> JoinReply {
        let Machine { flags, run, .. } = &mut self.machines[asked];
        let process = match run {
            Run::Member(process) => process,
            Run::Applying(applicant, _) => return applicant.reply(self.now.monotonic),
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
}

#[cfg(test)]
#[test]
fn several_clusters_stay_apart() {
    for seed in crate::seeds::seeds(100) {
        if let Some(violation) = run(seed) {
            panic!("seed {seed}: {}", violation.text.words);
        }
    }
}
