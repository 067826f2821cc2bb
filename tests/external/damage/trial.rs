//! One case: a cluster under load in which acknowledged writes depend on the damaged members.
//!
//! ```text
//!              fill | writes on a bare quorum | damage | a victim must lead | replace
//! victims      ==================================x====== ==================== =======
//! holder       =========================================                 ============
//! behind       ======                                    ============================
//! ```

use super::{Case, Class, Moment, Outcome, ballast, kind::Directories};
use crate::verifier;
use futures::future::try_join_all;
use harness::{files, history::WHOLE_LOG, prelude::*, random::Random};
use nix::sys::signal::Signal;
use std::{collections::BTreeMap, fs, path::PathBuf};
use tokio::time::{sleep, timeout};

/// With small budgets, the state store soon writes tables. The budgets differ, so that a table of a victim
/// has other rows than the table with the same name on another member.
const VICTIM_MEMORY: &str = "67108864";
const OTHER_MEMORY: &str = "75497472";
/// These shorten all waits.
const FLAGS: [&str; 5] = [
    WHOLE_LOG,
    "--snapshot-count=50",
    "--corrupt-check-time=1s",
    "--election-timeout=500",
    "--heartbeat-interval=50",
];
const MIX: Mix = Mix {
    writers: 2,
    readers: 2,
    watchers: 1,
    retriers: 0,
    pause: Duration::from_millis(40),
    value_bytes: 0,
};
/// Each round writes the large keys with these numbers. The load never overwrites them, so that a lost row
/// stays visible. Each round leaves a few keys of the round before, so the cleaner must copy them.
const ROUNDS: [std::ops::Range<u32>; 7] = [0..80, 4..80, 8..80, 12..80, 16..80, 20..100, 60..140];
const LARGE_BYTES: usize = 16 << 10;
/// Number of acknowledged writes between two steps.
const WRITES: u64 = 30;
/// Time that a running member gets to notice damage: more than `--corrupt-check-time`.
const NOTICE: Duration = Duration::from_millis(1_500);
/// If no victim serves within this time, the holder is started. A victim may need its state.
const WITHOUT_HOLDER: Duration = Duration::from_secs(5);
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
const NEXT_STEPS: [&str; 3] = ["quorate member remove", "restore", "start the release that wrote"];
/// The other members reject a process with this error.
const OLD_COPY: &str = "runs on an old copy of its data directory";

pub struct Trial {
    cluster: Cluster,
    history: History,
    case: Case,
    random: Random,
    /// The ids of all members before the damage.
    ids: Vec<u64>,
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
    /// Runs a case and checks its history; returns an outcome for each damaged member. With
    /// `whole_directory`, all files are rolled back instead. The logs of a failed case are kept in
    /// `target/damage`.
    pub async fn run(case: Case, whole_directory: bool) -> Result<Vec<Outcome>> {
        let mut trial = Self::start(case).await?;
        let played = trial.play(whole_directory).await;
        let Self { mut cluster, history, outcomes, story, .. } = trial;
        println!("{case}: {}", story.join("; "));
        let checked = async {
            played?;
            verifier::ensure_accepted(&history.check(&mut cluster).await?)
        };
        let Err(error) = checked.await else { return Ok(outcomes.into_values().collect()) };
        let folder = programs::workspace().join("target/damage").join(case.to_string());
        fs::create_dir_all(&folder)?;
        for member in &cluster.members {
            fs::write(folder.join(format!("{}.log", member.name)), member.log_text()?)?;
        }
        Err(error.context(format!("QUORATE_DAMAGE={case} has failed; the logs are in {}", folder.display())))
    }

    async fn start(case: Case) -> Result<Self> {
        let size = usize::try_from(harness::variable("QUORATE_MEMBERS")?.unwrap_or(3))?;
        ensure!(size >= 3, "a minority needs QUORATE_MEMBERS of at least 3");
        let mut cluster = Cluster::prepare(Server::Quorate, size, &FLAGS)?;
        if case.class == Class::Key {
            cluster.encrypt()?;
        }
        let mut random = Random::new(harness::seed(), case.number());
        let mut holders: Vec<usize> = (0..size).collect();
        holders.sort_by_cached_key(|_| random.below(u64::MAX));
        let minority = (size - 1) / 2;
        let [victims, behind]: [Vec<_>; 2] = [(); 2].map(|()| holders.drain(..minority).collect());
        for (number, member) in cluster.members.iter_mut().enumerate() {
            let memory = if victims.contains(&number) { VICTIM_MEMORY } else { OTHER_MEMORY };
            member.set("--memory-budget-bytes", memory);
        }
        cluster.start_all().await?;
        let ids = try_join_all(cluster.members.iter().map(Member::id)).await?;
        let (history, outcomes, story) = (History::record(&cluster, MIX), BTreeMap::new(), Vec::new());
        Ok(Self { cluster, history, case, random, ids, victims, holders, behind, outcomes, story })
    }

    async fn play(&mut self, whole_directory: bool) -> Result<()> {
        let (victims, holders, behind) = (self.victims.clone(), self.holders.clone(), self.behind.clone());
        self.fill(whole_directory).await?;
        self.kill(&behind)?;
        self.history.progress(WRITES).await?;
        if self.case.moment == Moment::Running {
            self.while_paused(|trial, victim| trial.damage(victim, false))?;
            sleep(NOTICE).await;
            self.kill(&holders)?;
            self.spawn(&behind)?;
            self.examine_victims(true).await?;
            self.kill(&victims)?;
            self.spawn(&self.usable_victims())?;
        } else {
            self.kill(&[&holders[..], &victims].concat())?;
            victims.iter().try_for_each(|victim| self.damage(*victim, whole_directory))?;
            self.spawn(&[victims, behind].concat())?;
        }
        self.examine_victims(false).await?;
        if whole_directory {
            // The holders would stop the cluster, before the check could see the loss.
            return Ok(());
        }
        self.spawn(&holders)?;
        self.check_victims().await?;
        self.replace_victims().await?;
        self.history.progress(WRITES).await
    }

    /// Gives the state store rows in all its tables, and makes the old copies before the last round. With
    /// `has_no_witness`, the members that stay behind never hear of that round.
    async fn fill(&mut self, has_no_witness: bool) -> Result<()> {
        let holder = self.holders[0];
        for (round, keys) in (1..).zip(ROUNDS) {
            if round == ROUNDS.len() {
                if has_no_witness {
                    self.kill(&self.behind.clone())?;
                }
                self.while_paused(|trial, victim| {
                    files::copy(&trial.cluster.members[victim].data_dir, &trial.old_copy(victim))
                })?;
            }
            try_join_all(keys.map(|key| self.history.write_key_through(holder, key, LARGE_BYTES))).await?;
            if round == ROUNDS.len() - 1 {
                eventually("every member has cleaned its files", async || {
                    self.history.compact_through(holder).await;
                    let is_cleaned = |member: &Member| {
                        Class::KeptTable.files(&member.data_dir).is_ok_and(|files| !files.is_empty())
                    };
                    Ok(self.cluster.members.iter().all(is_cleaned))
                })
                .await?;
            }
        }
        self.victims
            .iter()
            .try_for_each(|victim| ballast::write(self.case.class, &self.cluster.members[*victim]))
    }

    fn old_copy(&self, victim: usize) -> PathBuf {
        self.cluster.members[victim].data_dir.with_extension("old")
    }

    /// Pauses one victim after the other, so that its files do not change during an action.
    fn while_paused(&mut self, action: impl Fn(&mut Self, usize) -> Result<()>) -> Result<()> {
        for victim in self.victims.clone() {
            self.history.recorder.fault(&format!("SIGSTOP of {}", self.cluster.members[victim].name));
            self.cluster.members[victim].pause()?;
            action(self, victim)?;
            self.cluster.members[victim].resume()?;
        }
        Ok(())
    }

    fn damage(&mut self, victim: usize, whole_directory: bool) -> Result<()> {
        let (members, old_copy) = (&self.cluster.members, &self.old_copy(victim));
        let stopped = self.holders.iter().chain(&self.behind).filter(|other| !members[**other].is_started());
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
        self.history.recorder.fault(&change);
        self.story.push(change);
        Ok(())
    }

    /// Kills those of the members that run, at the same moment. The logs of intact members are kept for the
    /// checker, because a snapshot from a victim may replace them.
    fn kill(&mut self, members: &[usize]) -> Result<()> {
        let mut running = members.to_vec();
        running.retain(|member| self.cluster.members[*member].is_started());
        for &member in &running {
            self.history.recorder.fault(&format!("kill -9 of {}", self.cluster.members[member].name));
            self.cluster.members[member].signal(Signal::SIGKILL)?;
        }
        for member in running {
            self.history.kill(&mut self.cluster, member)?;
            if !self.victims.contains(&member) {
                self.history.keep_log(&self.cluster.members[member])?;
            }
        }
        Ok(())
    }

    /// Starts those of the members that do not run.
    fn spawn(&mut self, members: &[usize]) -> Result<()> {
        for &member in members {
            if !self.cluster.members[member].is_started() {
                self.history.recorder.end_incarnation(member);
                self.cluster.members[member].spawn()?;
            }
        }
        Ok(())
    }

    fn usable_victims(&self) -> Vec<usize> {
        self.victims.iter().copied().filter(|victim| !self.outcomes[victim].needs_replacement()).collect()
    }

    /// `was_running`: the victims have not been restarted since the damage.
    async fn examine_victims(&mut self, was_running: bool) -> Result<()> {
        for victim in self.usable_victims() {
            let (outcome, reason) = self.examine(victim, was_running).await?;
            self.note(victim, outcome, &reason);
        }
        Ok(())
    }

    fn note(&mut self, victim: usize, outcome: Outcome, reason: &str) {
        let reason = reason.replace(&self.cluster.path(""), "");
        self.story.push(format!("{} {reason:.200}", self.cluster.members[victim].name));
        if outcome != Outcome::Harmless {
            self.outcomes.entry(victim).and_modify(|known| *known = outcome.max(*known));
        }
    }

    /// Waits until a victim has led and returned all keys, or has reported why it cannot.
    async fn examine(&mut self, victim: usize, was_running: bool) -> Result<(Outcome, String)> {
        let start = Instant::now();
        eventually("the damaged member leads or reports an error", async || {
            if start.elapsed() > WITHOUT_HOLDER {
                self.spawn(&self.holders.clone())?;
            }
            let member = &self.cluster.members[victim];
            if self.history.read_as_leader(&self.cluster, victim).await {
                assert_eq!(member.id().await?, self.ids[victim], "{} leads as another member", member.name);
                timeout(start.elapsed().max(WITHOUT_HOLDER), self.history.progress(WRITES)).await??;
                return Ok(true);
            }
            member.has_ended()
        })
        .await?;
        let member = &mut self.cluster.members[victim];
        if member.has_ended()? && member.log_text()?.contains(OLD_COPY) {
            return Ok((Outcome::Rejected, OLD_COPY.into()));
        }
        if member.has_ended()? {
            return judge_exit(member, was_running).await;
        }
        let log = member.log_text()?;
        Ok(match REPAIRS.iter().find(|repair| log.contains(*repair)) {
            Some(repair) => (Outcome::Repaired, format!("logs {repair:?} and leads")),
            None => (Outcome::Harmless, "leads".into()),
        })
    }

    /// Stops the victims, and searches the data of those that have served for remaining damage.
    async fn check_victims(&mut self) -> Result<()> {
        try_join_all(self.holders.iter().map(|holder| self.cluster.members[*holder].wait_ready())).await?;
        self.kill(&self.victims.clone())?;
        for victim in self.usable_victims() {
            match self.cluster.members[victim].check_data() {
                Ok(()) => self.spawn(&[victim])?,
                Err(_) => self.note(victim, Outcome::Latent, "fails `quorate check`"),
            }
        }
        Ok(())
    }

    /// Follows "Replace a member" in docs/guides/cluster.md.
    async fn replace_victims(&mut self) -> Result<()> {
        let mut lost = self.victims.clone();
        lost.retain(|victim| self.outcomes[victim].needs_replacement());
        for &victim in &lost {
            self.cluster.remove(self.ids[victim]).await?;
        }
        for &victim in &lost {
            self.cluster.add(victim, false).await?;
            fs::remove_dir_all(&self.cluster.members[victim].data_dir)?;
            self.spawn(&[victim])?;
            self.cluster.members[victim].wait_ready().await?;
        }
        self.cluster.start_all().await
    }
}

/// A member may exit only with an error: a panic or a signal fails the case. An error at the start must name
/// the next step. A member that `was_running` since the damage is started again.
async fn judge_exit(member: &mut Member, was_running: bool) -> Result<(Outcome, String)> {
    let (status, log) = (member.wait_end().await?, member.log_text()?);
    let lines = log.lines().rev().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let mut errors = lines.filter(|line| line["level"] == "error");
    let error = errors.find_map(|line| Some(line["error"].as_str()?.to_owned()));
    let Some(error) = error.filter(|_| status.code() == Some(1)) else {
        bail!("{} has ended with {status}; {}", member.name, member.last_lines());
    };
    if was_running {
        return Ok((Outcome::Restarted, format!("stops: {error}")));
    }
    let names_step = NEXT_STEPS.iter().any(|step| error.to_lowercase().contains(step));
    ensure!(names_step, "the error of {} names no next step: {error}", member.name);
    Ok((Outcome::Refused, format!("refuses to start: {error}")))
}
