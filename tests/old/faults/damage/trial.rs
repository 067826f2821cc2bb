//! One case: a cluster under load in which acknowledged writes depend on the damaged members.
//!
//! ```text
//!              fill | writes on a bare quorum | damage | a victim must lead | replace
//! victims      ==================================x====== ==================== =======
//! holder       =========================================                 ============
//! behind       ======                                    ============================
//! ```

use super::{Case, Class, Moment, Options, Outcome, ballast, kind::Directories};
use crate::harness::{
    files,
    load::{self, LoadOptions},
    process::{Cluster, Member, Server, Site},
    programs,
    random::Random,
    run::{RECOVERY_LIMIT, Run, WHOLE_LOG, wait_out},
    sealed_log::MASTER_KEY_LINE,
};
use futures::future::join_all;
use nix::sys::signal::Signal;
use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// With small budgets, the state store soon writes tables. The budgets differ, so that a table of a victim
/// has other rows than the table with the same name on another member.
const VICTIM_MEMORY: &str = "268435456";
const OTHER_MEMORY: &str = "67108864";
/// These shorten all waits.
const FLAGS: [&str; 5] = [
    WHOLE_LOG[0],
    "--snapshot-count=50",
    "--corrupt-check-time=1s",
    "--election-timeout=500",
    "--heartbeat-interval=50",
];
const LOAD: LoadOptions =
    LoadOptions { writers: 2, readers: 2, watchers: 1, pause: Duration::from_millis(40), value_bytes: 0 };
/// Each of these clients writes a large key that the load never overwrites, so that a lost row stays visible.
/// The second and third round each leave some keys of the earlier rounds.
const ROUNDS: [Range<u32>; 3] = [1_000..1_090, 1_060..1_140, 1_110..1_190];
const LARGE_BYTES: usize = 16 << 10;
/// Number of acknowledged writes between two steps.
const WRITES: u64 = 30;
/// Time that a running member gets to notice damage: more than `--corrupt-check-time`.
const NOTICE: Duration = Duration::from_millis(1_500);
/// If no victim serves within this time, the holder is started. A victim may need its state.
const WITHOUT_HOLDER: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// A member that has found damage and continues logs one of these.
const REPAIRS: [&str; 7] = [
    "the state store is lost",
    "repaired the",
    "removed an incomplete write",
    "is corrupt on disk",
    "cannot read the state store",
    "differs from a quorum",
    "was written again",
];
/// The error of a member that refuses to start must have one of these.
const NEXT_STEPS: [&str; 3] = ["etcdctl member remove", "restore", "start the release that wrote"];
/// The other members reject a process with this error.
const OLD_COPY: &str = "runs on an old copy of its data directory";

#[derive(Debug)]
pub struct Report {
    /// One for each damaged member.
    pub outcomes: Vec<Outcome>,
    pub story: String,
}

pub struct Trial {
    run: Run,
    case: Case,
    random: Random,
    /// The ids of all members before the damage.
    ids: Vec<String>,
    /// The damaged members: the largest minority.
    victims: Vec<usize>,
    /// The members that form a bare quorum with the victims. They are stopped when a victim must lead.
    holders: Vec<usize>,
    /// The members that miss the last writes before the damage.
    behind: Vec<usize>,
    outcomes: BTreeMap<usize, Outcome>,
    story: Vec<String>,
}

impl Trial {
    /// Runs a case and checks its history. The logs of a failed case are kept in `target/damage`.
    pub fn run(case: Case, options: &Options, export: Option<&Path>) -> Result<Report, Box<dyn Error>> {
        let mut trial = Self::start(case, options)?;
        let played = trial.play(options.whole_directory);
        let logs = trial.run.cluster.members.iter().map(|member| fs::read_to_string(&member.log));
        let logs = logs.collect::<Result<Vec<_>, _>>()?;
        let story = trial.story.join("; ");
        let error = match (played, trial.run.finish(export)) {
            (Ok(()), Ok(true)) => {
                return Ok(Report { outcomes: trial.outcomes.into_values().collect(), story });
            }
            (Ok(()), Ok(false)) => "the checks at the end have failed".into(),
            (Err(error), _) | (_, Err(error)) => error,
        };
        let folder = programs::target().join("damage").join(case.file_name());
        fs::create_dir_all(&folder)?;
        (1..)
            .zip(logs)
            .try_for_each(|(number, log)| fs::write(folder.join(format!("m{number}.log")), log))?;
        Err(format!("{error}\n  {story}\n  the logs are in {}", folder.display()).into())
    }

    fn start(case: Case, options: &Options) -> Result<Self, Box<dyn Error>> {
        let size = usize::from(options.members);
        let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(size)?, &FLAGS)?;
        if case.class == Class::Key {
            let keys = cluster.folder().join("master-keys").display().to_string();
            fs::write(&keys, MASTER_KEY_LINE)?;
            cluster.members.iter_mut().for_each(|member| member.set("--encryption-key-file", &keys));
        }
        let mut random = Random::new(options.seed, case.number());
        let mut holders: Vec<usize> = (0..size).collect();
        holders.sort_by_cached_key(|_| random.below(u64::MAX));
        let minority = (size - 1) / 2;
        let [victims, behind]: [Vec<_>; 2] = [(); 2].map(|()| holders.drain(..minority).collect());
        for (number, member) in cluster.members.iter_mut().enumerate() {
            member.set(
                "--memory-budget-bytes",
                if victims.contains(&number) { VICTIM_MEMORY } else { OTHER_MEMORY },
            );
        }
        cluster.start_all()?;
        let ids = cluster.members.iter().map(Member::id).collect::<Result<_, _>>()?;
        let run = Run::start(cluster, LOAD)?;
        Ok(Self {
            run,
            case,
            random,
            ids,
            victims,
            holders,
            behind,
            outcomes: BTreeMap::new(),
            story: Vec::new(),
        })
    }

    fn play(&mut self, whole_directory: bool) -> Result<(), Box<dyn Error>> {
        self.fill()?;
        self.kill(&self.behind.clone())?;
        self.wait_writes()?;
        if self.case.moment == Moment::Running {
            self.while_paused(|trial, victim| trial.damage(victim, false))?;
            wait_out(Instant::now(), NOTICE);
            self.kill(&self.holders.clone())?;
            self.start_members(&self.behind.clone())?;
            self.examine_victims(true)?;
            self.kill(&self.victims.clone())?;
            self.start_members(&self.usable_victims())?;
        } else {
            self.kill(&[&self.holders[..], &self.victims].concat())?;
            self.victims.clone().into_iter().try_for_each(|victim| self.damage(victim, whole_directory))?;
            self.start_members(&[&self.victims[..], &self.behind].concat())?;
        }
        self.examine_victims(false)?;
        self.start_members(&self.holders.clone())?;
        self.check_victims()?;
        self.replace_victims()?;
        self.wait_writes()
    }

    /// Gives the state store rows in all its tables, and makes the old copies before the last round.
    fn fill(&mut self) -> Result<(), Box<dyn Error>> {
        for (round, clients) in ROUNDS.into_iter().enumerate() {
            if round == ROUNDS.len() - 1 {
                self.while_paused(|trial, victim| {
                    files::copy(&trial.run.cluster.members[victim].data_dir, &trial.old_copy(victim))
                })?;
            }
            let (recorder, endpoint) =
                (&self.run.recorder, &self.run.cluster.members[self.holders[0]].client);
            let write = |client| load::first_write(recorder, client, endpoint, LARGE_BYTES, RECOVERY_LIMIT);
            if self.run.runtime.block_on(join_all(clients.map(write))).contains(&None) {
                return Err(format!("a large key was not written within {RECOVERY_LIMIT:?}").into());
            }
            if round < ROUNDS.len() - 1 {
                self.run.runtime.block_on(load::compact_everything(recorder, endpoint));
            }
        }
        self.victims
            .iter()
            .try_for_each(|victim| ballast::write(self.case.class, &self.run.cluster.members[*victim]))
    }

    fn old_copy(&self, victim: usize) -> PathBuf {
        self.run.cluster.members[victim].data_dir.with_extension("old")
    }

    /// Pauses one victim after the other, so that its files do not change during an action.
    fn while_paused(
        &mut self,
        action: impl Fn(&mut Self, usize) -> Result<(), Box<dyn Error>>,
    ) -> Result<(), Box<dyn Error>> {
        for victim in self.victims.clone() {
            self.run.recorder.fault(&format!("SIGSTOP of {}", self.run.cluster.members[victim].name));
            self.run.cluster.members[victim].pause()?;
            let result = action(self, victim);
            self.run.cluster.members[victim].signal(Signal::SIGCONT)?;
            result?;
        }
        Ok(())
    }

    fn damage(&mut self, victim: usize, whole_directory: bool) -> Result<(), Box<dyn Error>> {
        let (members, old_copy) = (&self.run.cluster.members, &self.old_copy(victim));
        let stopped =
            self.holders.iter().chain(&self.behind).filter(|other| members[**other].pid().is_none());
        let other = self.random.of(&stopped.copied().collect::<Vec<_>>());
        let (damaged, other_member) = (&members[victim].data_dir, &members[other].data_dir);
        let change = if whole_directory {
            files::copy(old_copy, damaged)?;
            Some(format!("all files of {} are rolled back", members[victim].name))
        } else {
            let directories = Directories { damaged, old_copy, other_member };
            self.case.kind.apply(self.case.class, &directories, &mut self.random)?
        };
        self.outcomes.insert(victim, if change.is_some() { Outcome::Harmless } else { Outcome::Unchanged });
        let change = change.unwrap_or_else(|| "no file can be changed in this way".into());
        self.run.recorder.fault(&change);
        self.story.push(change);
        Ok(())
    }

    /// Kills those of the members that run, at the same moment. The logs of intact members are kept for the
    /// checker, because a snapshot from a victim may replace them.
    fn kill(&mut self, members: &[usize]) -> Result<(), Box<dyn Error>> {
        let mut running = members.to_vec();
        running.retain(|member| self.run.cluster.members[*member].pid().is_some());
        for &member in &running {
            self.run.recorder.fault(&format!("kill -9 of {}", self.run.cluster.members[member].name));
            self.run.cluster.members[member].signal(Signal::SIGKILL)?;
        }
        for member in running {
            self.run.cluster.members[member].wait()?;
            if !self.victims.contains(&member) {
                self.run.keep_log(member)?;
            }
        }
        Ok(())
    }

    /// Starts those of the members that do not run.
    fn start_members(&mut self, members: &[usize]) -> std::io::Result<()> {
        for &member in members {
            if self.run.cluster.members[member].pid().is_none() {
                self.run.recorder.end_incarnation(member);
                self.run.cluster.members[member].start()?;
            }
        }
        Ok(())
    }

    fn wait_writes(&self) -> Result<(), Box<dyn Error>> {
        let is_written = self.run.recorder.wait_writes(WRITES, RECOVERY_LIMIT);
        if is_written { Ok(()) } else { Err(format!("no {WRITES} writes in {RECOVERY_LIMIT:?}").into()) }
    }

    fn usable_victims(&self) -> Vec<usize> {
        self.victims.iter().copied().filter(|victim| !self.outcomes[victim].needs_replacement()).collect()
    }

    /// `was_running`: the victims have not been restarted since the damage.
    fn examine_victims(&mut self, was_running: bool) -> Result<(), Box<dyn Error>> {
        for victim in self.usable_victims() {
            let (outcome, reason) = self.examine(victim, was_running)?;
            self.note(victim, outcome, &reason);
        }
        Ok(())
    }

    fn note(&mut self, victim: usize, outcome: Outcome, reason: &str) {
        let member = &self.run.cluster.members[victim];
        let reason = reason.replace(&format!("{}/", self.run.cluster.folder().display()), "");
        self.story.push(format!("{} {reason:.200}", member.name));
        if outcome != Outcome::Harmless {
            self.outcomes.entry(victim).and_modify(|known| *known = outcome.max(*known));
        }
    }

    /// Waits until a victim has led and returned all keys, or has reported why it cannot.
    fn examine(&mut self, victim: usize, was_running: bool) -> Result<(Outcome, String), Box<dyn Error>> {
        let start = Instant::now();
        while start.elapsed() < RECOVERY_LIMIT {
            let has_led = self.run.read_as_leader(victim)?;
            let member = &mut self.run.cluster.members[victim];
            let (has_ended, log) = (member.has_ended()?, member.log_text()?);
            if has_ended {
                return judge_exit(member, was_running);
            } else if has_led && member.id().is_ok_and(|id| id != self.ids[victim]) {
                return Err(format!("{} leads under the id of another member", member.name).into());
            } else if has_led && self.run.recorder.wait_writes(WRITES, WITHOUT_HOLDER) {
                return Ok(match REPAIRS.iter().find(|repair| log.contains(*repair)) {
                    Some(repair) => (Outcome::Repaired, format!("logs {repair:?} and leads")),
                    None => (Outcome::Harmless, "leads".into()),
                });
            } else if log.contains(OLD_COPY) {
                return Ok((Outcome::Rejected, OLD_COPY.into()));
            } else if start.elapsed() > WITHOUT_HOLDER {
                self.start_members(&self.holders.clone())?;
            }
            std::thread::park_timeout(POLL);
        }
        let name = &self.run.cluster.members[victim].name;
        Err(format!("{name} has neither led nor reported an error within {RECOVERY_LIMIT:?}").into())
    }

    /// Stops the victims, and searches the data of those that have served for remaining damage.
    fn check_victims(&mut self) -> Result<(), Box<dyn Error>> {
        self.holders.iter().try_for_each(|holder| self.run.cluster.members[*holder].wait_ready())?;
        self.kill(&self.victims.clone())?;
        for victim in self.usable_victims() {
            match self.run.cluster.members[victim].check_data() {
                Ok(()) => self.start_members(&[victim])?,
                Err(_) => self.note(victim, Outcome::Latent, "fails `quorate check`"),
            }
        }
        Ok(())
    }

    /// Follows "Replace a member" in docs/guides/cluster.md.
    fn replace_victims(&mut self) -> Result<(), Box<dyn Error>> {
        let (mut lost, holder) = (self.victims.clone(), self.holders[0]);
        lost.retain(|victim| self.outcomes[victim].needs_replacement());
        for &victim in &lost {
            self.run.cluster.members[holder].change_members(&["member", "remove", &self.ids[victim]])?;
        }
        for &victim in &lost {
            let members = &mut self.run.cluster.members;
            let (name, url) = (&members[victim].name, format!("http://{}", members[victim].peer));
            let printed = members[holder].change_members(&["member", "add", name, "--peer-urls", &url])?;
            fs::remove_dir_all(&members[victim].data_dir)?;
            members[victim].join(&printed)?;
            self.start_members(&[victim])?;
            self.run.cluster.members[victim].wait_ready()?;
        }
        self.run.cluster.members.iter().try_for_each(Member::wait_ready)
    }
}

/// A member may exit only with an error: a panic or a signal fails the case. An error at the start must name
/// the next step. A member that `was_running` since the damage is started again.
fn judge_exit(member: &mut Member, was_running: bool) -> Result<(Outcome, String), Box<dyn Error>> {
    let (status, log) = (member.wait()?, member.log_text()?);
    let lines = log.lines().rev().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut errors = lines.filter(|line| line["level"] == "error");
    let error = match errors.find_map(|line| Some(line["error"].as_str()?.to_owned())) {
        Some(error) if status.code() == Some(1) => error,
        error => {
            return Err(format!("{} has ended with {status}: {}", member.name, error.unwrap_or(log)).into());
        }
    };
    if was_running {
        Ok((Outcome::Restarted, format!("stops: {error}")))
    } else if NEXT_STEPS.iter().any(|step| error.to_lowercase().contains(step)) {
        Ok((Outcome::Refused, format!("refuses to start: {error}")))
    } else {
        Err(format!("the error of {} names no next step: {error}", member.name).into())
    }
}
