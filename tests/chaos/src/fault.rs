//! The faults of real machines. Each begins, lasts while the healthy members are probed, and ends.

mod disks;
mod old_disk;
mod overlaps;

use crate::{
    clients::{Clients, probe::Outage},
    testbed::{ALL, MEMBERS, Testbed},
};
use harness::{prelude::*, random::Random, wire::Speed};
use quorate_checker::history::Record;
use tokio::time::{sleep, timeout};

/// A fault lasts for a random time of up to this many election timeouts, and at least until its probes have passed.
const LENGTH_TIMEOUTS: u32 = 3;
/// More than the clients and the ballast need.
const SLOW_BYTES_PER_SECOND: u64 = 20_000_000;

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// SIGKILL for one member
    Kill,
    /// SIGKILL for all members at once
    KillAll,
    /// SIGSTOP for one member
    Pause,
    /// One member is cut off from the others
    Partition,
    /// One member can only send, or only receive
    OneWay,
    /// Two members reach only the third
    Bridge,
    /// The connections of one member are slow
    Slow,
    /// The connections of one member are reset
    Reset,
    /// A client compacts throughout the run
    Compact,
    /// One member is removed, and joins again as a learner
    Members,
    /// One member loses its disk, and is replaced
    Wipe,
    /// One member restarts on a copy of its data from a second ago. It must exit, or replace itself
    OldDisk,
    /// A round trip to one member takes two fifths of an election timeout
    Far,
    /// The connections of one member die without notice
    Dead,
    /// One member can open connections, but accepts none
    Firewall,
    /// The log of one member is a full pipe
    LogPipe,
    /// Another program fills the disk of one member. Needs root
    FullDisk,
    /// The disk of one member stalls again and again. Needs root
    SlowDisk,
    /// Another program fills the disks of all members. Needs root
    AllDisksFull,
    /// The disks of all members stall briefly, again and again. Needs root
    AllDisksSlow,
    /// The disks of all members stall once, for up to ten election timeouts. Needs root
    AllDisksStalled,
    /// One member fails while all disks are slow. Needs root
    BesideSlowDisks,
    /// One member fails while another one is dead
    BesideDeadMember,
}

impl Fault {
    /// Whether each member needs a file system of its own, which only root can mount.
    pub fn needs_disks(self) -> bool {
        matches!(
            self,
            Self::FullDisk
                | Self::SlowDisk
                | Self::AllDisksFull
                | Self::AllDisksSlow
                | Self::AllDisksStalled
                | Self::BesideSlowDisks
        )
    }
}

/// One fault from its beginning to its end.
pub struct Injection<'a> {
    testbed: &'a mut Testbed,
    clients: &'a Clients,
    victim: usize,
    /// The other two members, in a random order.
    others: [usize; 2],
    /// The victim in words.
    name: String,
    length: Duration,
    /// For the variants of a fault.
    random: Random,
    /// The end of the description, if another fault lasts meanwhile.
    backdrop: String,
    /// Whether the other two members are healthy.
    has_majority: bool,
    /// The state of the cluster in words, for the report of an outage.
    pub situation: String,
}

impl<'a> Injection<'a> {
    /// Draws the victim by its role. Half of all faults hit the leader.
    pub fn new(testbed: &'a mut Testbed, clients: &'a Clients, leader: usize, mut random: Random) -> Self {
        let victim = (leader + random.of(&[0, 0, 1, 2])) % MEMBERS;
        let others = random.of(&[[1, 2], [2, 1]]).map(|offset| (victim + offset) % MEMBERS);
        let name = format!("the {} m{}", if victim == leader { "leader" } else { "follower" }, victim + 1);
        let length = clients.election_timeout * LENGTH_TIMEOUTS / 100 * (10 + random.below(90) as u32);
        Self {
            testbed,
            clients,
            victim,
            others,
            name,
            length,
            random,
            backdrop: String::new(),
            has_majority: true,
            situation: String::new(),
        }
    }

    /// Returns whether the fault had an effect. An error is an [`Outage`], or else a failure of this program.
    pub async fn run(&mut self, fault: Fault) -> Result<bool> {
        let has_happened = self.inject(fault).await?;
        self.clients.recorder.note(|at| Record::Healed { at });
        self.situation = self.situation.replacen("during", "after", 1);
        let served = self.clients.probe(&ALL).await;
        self.testbed.ensure_running(&ALL).and(served)?;
        Ok(has_happened)
    }

    async fn inject(&mut self, fault: Fault) -> Result<bool> {
        match fault {
            Fault::Kill | Fault::KillAll | Fault::Pause => {
                Box::pin(self.stop_process(fault)).await.map(|()| true)
            }
            Fault::Partition | Fault::OneWay | Fault::Bridge | Fault::Slow | Fault::Far => {
                Box::pin(self.delay_data(fault)).await
            }
            Fault::Reset | Fault::Dead | Fault::Firewall => Box::pin(self.break_connections(fault)).await,
            Fault::Members | Fault::Wipe => Box::pin(self.replace(fault == Fault::Wipe)).await.map(|()| true),
            Fault::OldDisk => Box::pin(self.roll_back()).await.map(|()| true),
            Fault::LogPipe => Box::pin(self.clog_log()).await,
            Fault::FullDisk => Box::pin(self.fill_disk()).await,
            Fault::SlowDisk => Box::pin(self.slow_down_disk()).await.map(|()| true),
            Fault::AllDisksFull => Box::pin(self.fill_all_disks()).await,
            Fault::AllDisksSlow => Box::pin(self.slow_down_all_disks()).await.map(|()| true),
            Fault::AllDisksStalled => Box::pin(self.stall_all_disks()).await.map(|()| true),
            Fault::BesideSlowDisks => Box::pin(self.beside_slow_disks()).await.map(|()| true),
            Fault::BesideDeadMember => Box::pin(self.beside_dead_member()).await.map(|()| true),
            Fault::Compact => unreachable!("a client compacts"),
        }
    }

    fn begin(&mut self, what: &str) {
        let what = what.replace("VICTIM", &self.name) + &self.backdrop;
        self.clients.say(&what);
        self.clients.recorder.fault(&what);
        self.situation = format!("during the fault \"{what}\"");
    }

    /// Lets the fault last. These members must serve, unless another fault has taken their majority.
    async fn last(&self, healthy: &[usize]) -> Result<(), Outage> {
        if !self.has_majority {
            sleep(self.length).await;
            return Ok(());
        }
        let serve = async {
            sleep(self.length).await;
            self.clients.probe(healthy).await
        };
        let served = tokio::try_join!(Box::pin(serve), Box::pin(self.clients.probe_expiry(healthy[0])));
        self.testbed.ensure_running(healthy).and(served.map(drop))
    }

    async fn stop_process(&mut self, fault: Fault) -> Result<()> {
        let (victim, recorder) = (self.victim, &self.clients.recorder);
        match fault {
            Fault::Pause => {
                self.begin("VICTIM is paused");
                self.testbed.cluster.members[victim].pause()?;
                self.last(&self.others).await?;
                self.testbed.cluster.members[victim].resume()
            }
            Fault::KillAll => {
                self.begin("all members are killed");
                self.testbed.cluster.kill_all()?;
                ALL.into_iter().for_each(|member| recorder.end_incarnation(member));
                sleep(self.length / LENGTH_TIMEOUTS).await;
                ALL.into_iter().try_for_each(|member| self.testbed.spawn(member))
            }
            _ => {
                self.begin("VICTIM is killed");
                self.testbed.kill(victim, recorder)?;
                self.last(&self.others).await?;
                self.testbed.spawn(victim)
            }
        }
    }

    async fn delay_data(&mut self, fault: Fault) -> Result<bool> {
        let (victim, [near, far]) = (self.victim, self.others);
        let (sent, received) = ([(victim, near), (victim, far)], [(near, victim), (far, victim)]);
        let delay = self.clients.election_timeout
            / if fault == Fault::Far { 5 } else { self.random.of(&[16, 20, 40]) };
        let (what, directions) = match fault {
            Fault::OneWay if self.random.one_in(2) => {
                ("VICTIM can receive, but not send".into(), sent.to_vec())
            }
            Fault::OneWay => ("VICTIM can send, but not receive".into(), received.to_vec()),
            Fault::Bridge => (format!("VICTIM is cut off from m{}", far + 1), vec![sent[1], received[1]]),
            Fault::Slow | Fault::Far => {
                (format!("the data of VICTIM takes {delay:?} each way"), [sent, received].concat())
            }
            _ => ("VICTIM is cut off".into(), [sent, received].concat()),
        };
        self.begin(&what);
        for wire in directions.into_iter().map(|(from, to)| &self.testbed.network.wires[from][to]) {
            match fault {
                Fault::Slow | Fault::Far => {
                    wire.limit(Speed { bytes_per_second: SLOW_BYTES_PER_SECOND, round_trip: delay })
                }
                _ => wire.cut(),
            }
        }
        // A bridge has two majorities. Only the member in the middle belongs to both.
        self.last(if fault == Fault::Bridge { &self.others[..1] } else { &self.others }).await?;
        Ok(self.testbed.network.heal() > 0)
    }

    async fn break_connections(&mut self, fault: Fault) -> Result<bool> {
        let network = &self.testbed.network;
        let (what, broken) = match fault {
            Fault::Dead => ("the connections of VICTIM die without notice", network.silence(self.victim)),
            Fault::Firewall => ("VICTIM accepts no connections of peers", network.block(self.victim)),
            _ => ("the connections of VICTIM are reset", network.reset(self.victim)),
        };
        self.begin(what);
        // The victim can open new connections.
        self.last(&ALL).await?;
        self.testbed.network.heal();
        Ok(broken > 0)
    }

    /// Follows the steps of etcd's guide to replacing a member. With `--auto-join`, the member does them itself.
    async fn replace(&mut self, has_lost_disk: bool) -> Result<()> {
        let (victim, clients) = (self.victim, self.clients);
        self.begin(if has_lost_disk {
            "VICTIM loses its disk, and is replaced"
        } else {
            "VICTIM is removed, and joins as a learner"
        });
        let id = administer(clients, "name a member", self.testbed.cluster.members[victim].id()).await?;
        let joins_itself = self.joins_itself();
        if has_lost_disk {
            self.testbed.kill(victim, &clients.recorder)?;
        }
        if !(joins_itself && has_lost_disk) {
            administer(clients, "remove the member", self.testbed.cluster.remove(id)).await?;
        }
        if !has_lost_disk {
            self.testbed.kill(victim, &clients.recorder)?;
        }
        self.testbed.wipe(victim)?;
        self.last(&self.others).await?;
        if joins_itself {
            self.testbed.spawn(victim)?;
            return self.wait_replaced(id).await;
        }
        let id =
            administer(clients, "add the member", self.testbed.cluster.add(victim, !has_lost_disk)).await?;
        // A new member exits if it asks a member that has not applied the change yet.
        clients.probe(&self.others).await?;
        self.testbed.spawn(victim)?;
        if !has_lost_disk {
            let promoted = administer(clients, "promote the learner", self.testbed.cluster.promote(id)).await;
            self.testbed.ensure_running(&ALL).and(promoted)?;
        }
        Ok(())
    }

    fn joins_itself(&self) -> bool {
        let flags = &self.testbed.cluster.members[self.victim].arguments;
        flags.iter().any(|flag| ["--auto-join", "--auto-join=true"].contains(&flag.as_str()))
    }

    /// Waits until the victim votes with another id than `old`.
    async fn wait_replaced(&self, old: u64) -> Result<()> {
        let member = &self.testbed.cluster.members[self.victim];
        let votes = async || Ok(!member.client.status().await?.is_learner && member.id().await? != old);
        let joined =
            administer(self.clients, "accept the member", eventually("the member votes", votes)).await;
        Ok(self.testbed.ensure_running(&ALL).and(joined)?)
    }

    async fn clog_log(&mut self) -> Result<bool> {
        self.begin("the log pipe of VICTIM is full");
        let is_full = self.testbed.logs[self.victim].clog();
        // The fault has no effect before the member logs a line, as it does for each compaction.
        self.last(&self.others).await?;
        self.last(&self.others).await?;
        self.testbed.logs[self.victim].unclog();
        Ok(is_full)
    }
}

/// Waits for a step of an operator. `task` completes the sentence "the cluster did not".
pub async fn administer<T>(
    clients: &Clients,
    task: &str,
    step: impl Future<Output = Result<T>>,
) -> Result<T, Outage> {
    // etcd accepts a change of members only after its connections have lasted for some seconds.
    let limit = clients.patience() * 2;
    let what = match timeout(limit, Box::pin(step)).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => format!("the cluster did not {task}: {error:#}"),
        Err(_) => format!("the cluster did not {task} within {limit:?}"),
    };
    Err(Outage { operations: Vec::new(), what })
}
