//! A site with several clusters. Its operators move addresses, disks and backups between machines.
//!
//! The checks of the main simulation assume one log for all members. Here, a machine may found, join, restore or
//! leave a cluster, with the production actors and the decisions of [`quorate_core::cluster`]. Time passes in ticks,
//! and disks neither tear nor fail. The checks ignore all ids, and follow the keys that clients have written.
//!
//! A second site has one cluster on small machines, see [`shortages`].

mod bucket;
mod first_steps;
mod hardware;
mod links;
mod machine;
mod process;
mod rollbacks;
mod shortages;
mod start;
mod stories;
mod writers;

use crate::engine::checker::Checker;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::verdict::Violation;
use bucket::Bucket;
use links::Links;
use machine::{Disk, Flags, Machine, Run};
use quorate_core::member::LogInput;
use quorate_core::types::{Now, Revision, WallMs};
use std::time::Duration;
use writers::Writers;

const TICK: Duration = Duration::from_millis(20);
/// The wall clock at the first tick, in the year 2030.
const FIRST_TICK: WallMs = WallMs(1_900_000_000_000);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(200);
/// The longest wait for a condition: 150 election timeouts.
const PATIENCE_TICKS: u64 = 1_500;
/// In how many of a thousand ticks a machine runs, does its periodic work, and gets a put.
const TURN_PERMILLE: u64 = 850;
const CHORES_PERMILLE: u64 = 400;
const PUT_PERMILLE: u64 = 60;

type Checked = Result<(), (Checker, String)>;

/// Runs the stories of a seed.
pub(crate) fn run(seed: u64) -> Option<Violation> {
    let tell = |purpose, place: &str, story: fn(&mut Site) -> Checked| {
        let mut site = Site { rng: Rng::new(seed, purpose, 0), ..Site::default() };
        let (checker, text) = story(&mut site).err()?;
        let text = format!("{place}, {text}\n{}", site.diary.join("\n"));
        Some(Violation { checker, at: site.now.monotonic.0.as_nanos() as u64, text: text.into() })
    };
    tell(Purpose::Site, "at a site with several clusters", stories::tell)
        .or_else(|| tell(Purpose::Capacity, "on small machines", shortages::tell))
}

#[derive(Default)]
struct Site {
    now: Now,
    rng: Rng,
    machines: Vec<Machine>,
    links: Links,
    buckets: [Bucket; 3],
    puts: u64,
    /// The highest revision that a client of production has seen.
    highest: Revision,
    diary: Vec<String>,
    /// This machine gets no entries, but all other messages.
    lagging: Option<usize>,
    /// The clients of machines with [`Flags::hardware`].
    writers: Writers,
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
            self.note(at, "starts");
            self.boot(at)?;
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
        self.within(PATIENCE_TICKS, wish, holds)
    }

    fn within(&mut self, ticks: u64, wish: &str, holds: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..ticks {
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
        self.now.wall = WallMs(FIRST_TICK.0 + self.now.monotonic.0.as_millis() as u64);
        for at in 0..self.machines.len() {
            if self.rng.permille(CHORES_PERMILLE) {
                self.links.dial(&mut self.machines, at, self.now.monotonic);
                self.apply(at)?;
                self.ask_leader(at);
                self.machines[at].do_chores(self.now, &mut self.rng);
                if let Some(place) = self.machines[at].flags.backup_to {
                    self.buckets[place].save(&mut self.machines[at])?;
                }
            }
            if self.machines[at].flags.hardware.is_some() {
                self.machines[at].measure_disk(self.now);
                self.writers.write(at, &mut self.machines[at], &mut self.rng);
            } else if self.rng.permille(PUT_PERMILLE) {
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
        if self.lagging == Some(at) {
            process.inbox.retain(|input| !matches!(input, LogInput::Peer(got) if got.message.is_bulk()));
        }
        let turn = process.turn(self.now, &mut machine.disk);
        let raises_alarm = !had_alarm && process.view.is_superseded();
        if let Some(hardware) = machine.flags.hardware {
            let blame = |text| (Checker::Capacity, format!("{} {text}", machine.flags));
            hardware.check(process, &machine.disk, &turn).map_err(blame)?;
            self.writers.on_replies(at, &turn.replies);
        } else if turn.has_acknowledged {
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
            self.on_end(at, &end)?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[test]
fn several_clusters_stay_apart_and_small_machines_recover() {
    for seed in crate::seeds::seeds(100) {
        if let Some(violation) = run(seed) {
            panic!("seed {seed}: {}", violation.text.words);
        }
    }
}
