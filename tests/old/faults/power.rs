//! Simulates power cuts of real processes: all members lose a random part of their unsynced data at the same
//! moment and restart. No acknowledged write may be lost.

mod supply;
#[cfg(test)]
mod tests;
mod undo;

use crate::harness::{
    load::LoadOptions,
    process::{Cluster, Member, Server, Site},
    run::{RECOVERY_LIMIT, Run, WHOLE_LOG, wait_out},
};
use nix::sys::signal::Signal;
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::{
    error::Error,
    fs,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use supply::PowerSupply;
use undo::{Losses, close_notes, cut_power};

const MEMBERS: usize = 3;
/// Maximum time from the start of the members to a power cut.
const RUN_TIME: Duration = Duration::from_secs(8);
const SMOKE_RUN_TIME: Duration = Duration::from_secs(4);
const SMOKE_RUNS: u32 = 5;
/// A small memory budget, so that tables are written and merged continuously.
const FLAGS: [&str; 2] = ["--snapshot-count=1000", "--memory-budget-bytes=67108864"];
/// Values large enough that compactions delete whole tables.
const LOAD: LoadOptions =
    LoadOptions { writers: 32, readers: 4, watchers: 1, pause: Duration::ZERO, value_bytes: 512 };
/// Time from a failed sync to the power cut.
const AFTER_FAILURE: Duration = Duration::from_secs(2);
/// Interval of checking whether a member has ended.
const POLL: Duration = Duration::from_millis(1);
/// Renaming a file to this name makes fjall's list of tables current. If a run sees no such rename, it does
/// not observe all file operations.
const CURRENT: &str = "current";

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of power cuts: a quarter at a sync, a quarter after a failed sync, half at random times.
    #[arg(long, default_value_t = 50)]
    runs: u32,
    /// Seed for the times of the cuts and the lost data.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Start the members with `--unsafe-no-fsync`: the suite must then fail.
    #[arg(long)]
    unsafe_no_fsync: bool,
    /// Short run: 5 cuts, then one with `--unsafe-no-fsync`, which must fail.
    #[arg(long)]
    smoke: bool,
}

/// Time of a power cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cut {
    /// At the sync with this number, counted over all members. The sync itself does not happen.
    Sync(u64),
    /// The sync with this number fails. Its member exits and restarts, and the power is cut [`AFTER_FAILURE`]
    /// later.
    AfterFailure(u64),
    /// At this time after the start of the members.
    After(Duration),
}

/// All power cuts of a run.
#[derive(Debug)]
struct PowerCuts {
    random: ChaCha8Rng,
    flags: Vec<&'static str>,
    done: u32,
    /// Number of cuts that lost data.
    lossy: u32,
    losses: Losses,
}

/// Cuts the power repeatedly; prints the lost data and whether the cluster recovered.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let (runs, run_time) =
        if options.smoke { (SMOKE_RUNS, SMOKE_RUN_TIME) } else { (options.runs, RUN_TIME) };
    let mut power_cuts = PowerCuts::new(options.seed, options.unsafe_no_fsync);
    let passed = power_cuts.run(runs, run_time)?;
    power_cuts.print();
    if power_cuts.losses.renames_seen == 0 {
        return Err(format!(
            "no rename to {CURRENT:?} was seen: some file operations of the members are not observed"
        )
        .into());
    }
    if !options.smoke {
        if power_cuts.losses.directories_removed == 0 {
            return Err(
                "no directory was removed: power cuts during the deletion of tables were not tested".into()
            );
        }
        return Ok(passed);
    }
    println!("one power cut with --unsafe-no-fsync, which must lose data:");
    let fails = !PowerCuts::new(options.seed, true).test_cluster(&[Cut::After(SMOKE_RUN_TIME)])?;
    println!(
        "{}",
        if fails {
            "the run failed as expected"
        } else {
            "FAILED: no acknowledged write was lost although nothing was synced"
        }
    );
    Ok(passed && fails)
}

impl PowerCuts {
    fn new(seed: u64, unsafe_no_fsync: bool) -> Self {
        let mut flags = WHOLE_LOG.to_vec();
        flags.extend(FLAGS);
        flags.extend(unsafe_no_fsync.then_some("--unsafe-no-fsync"));
        Self { random: ChaCha8Rng::seed_from_u64(seed), flags, done: 0, lossy: 0, losses: Losses::default() }
    }

    /// The first cluster counts the syncs of a run. Each later cluster loses power at or after one of these
    /// syncs, and then once more at a random time.
    fn run(&mut self, runs: u32, run_time: Duration) -> Result<bool, Box<dyn Error>> {
        let (mut passed, syncs) = self.test_cluster_and_count_syncs(&[Cut::After(run_time)])?;
        let at_sync = u64::from(runs / 2);
        for number in 0..at_sync {
            // Distributes the cuts evenly over all syncs.
            let sync = (syncs * (2 * number + 1) / (2 * at_sync)).max(1);
            let mut plan = vec![if number % 2 == 0 { Cut::Sync(sync) } else { Cut::AfterFailure(sync) }];
            if self.done + 1 < runs {
                plan.push(Cut::After(run_time * (self.random.next_u32() % 1000) / 1000));
            }
            passed &= self.test_cluster(&plan)?;
        }
        Ok(passed)
    }

    fn test_cluster(&mut self, plan: &[Cut]) -> Result<bool, Box<dyn Error>> {
        Ok(self.test_cluster_and_count_syncs(plan)?.0)
    }

    /// Starts a new cluster under load and cuts its power as planned; also returns the number of syncs before
    /// the last cut.
    fn test_cluster_and_count_syncs(&mut self, plan: &[Cut]) -> Result<(bool, u64), Box<dyn Error>> {
        let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(MEMBERS)?, &self.flags)?;
        let supply = PowerSupply::new(cluster.folder())?;
        for member in &mut cluster.members {
            let disk = std::mem::take(&mut member.data_dir);
            member.data_dir = disk.join("data");
            member.set("--data-dir", &member.data_dir.display().to_string());
            let undo = undo_folder(member);
            [&disk, &undo].into_iter().try_for_each(fs::create_dir)?;
            member.environment = supply.environment(&disk, &undo);
        }
        let mut run = Run::start(cluster, LOAD)?;
        for cut in plan {
            self.cut(&mut run, &supply, *cut)?;
        }
        let syncs = supply.syncs()?;
        supply.cut_at(0)?;
        run.cluster.members.iter_mut().try_for_each(Member::start)?;
        for member in &mut run.cluster.members {
            if !member.wait_ready_or_end()? {
                println!(
                    "FAILED: {} does not start: {}",
                    member.name,
                    member.log_text()?.lines().last().unwrap_or_default()
                );
                return Ok((false, syncs));
            }
        }
        run.wait_writes("the history is checked")?;
        Ok((run.finish(None)?, syncs))
    }

    /// Starts all members, cuts their power, and removes data that a power cut may lose.
    fn cut(&mut self, run: &mut Run, supply: &PowerSupply, cut: Cut) -> Result<(), Box<dyn Error>> {
        match cut {
            Cut::After(_) => supply.cut_at(0)?,
            Cut::Sync(sync) => supply.cut_at(sync)?,
            Cut::AfterFailure(sync) => supply.fail_at(sync)?,
        }
        let begun = Instant::now();
        let mut losses = Losses::default();
        let members = &mut run.cluster.members;
        members.iter_mut().try_for_each(Member::start)?;
        match cut {
            Cut::After(time) => wait_out(begun, time),
            Cut::Sync(sync) => {
                first_exit(members)?
                    .ok_or_else(|| format!("sync {sync} did not happen within {RECOVERY_LIMIT:?}"))?;
            }
            Cut::AfterFailure(_) => {
                // If the failed sync concerned a file that was only being prepared, the member continues
                // without it.
                if let Some(ended) = first_exit(members)? {
                    let member = &mut members[ended];
                    member.wait()?;
                    run.recorder.end_incarnation(ended);
                    run.recorder.fault("failed sync");
                    if !close_notes(&undo_folder(member))? {
                        losses.add(cut_power(
                            disk_folder(member)?,
                            &undo_folder(member),
                            CURRENT,
                            &mut self.random,
                        )?);
                    }
                    member.start()?;
                }
                wait_out(Instant::now(), AFTER_FAILURE);
            }
        }
        (0..MEMBERS).for_each(|member| run.recorder.end_incarnation(member));
        members.iter().try_for_each(|member| member.signal(Signal::SIGKILL))?;
        run.recorder.fault("power cut");
        for member in members {
            let status = member.wait()?;
            if status.signal() != Some(Signal::SIGKILL as i32) {
                return Err(format!(
                    "{} exited with {status} before the power cut: {}",
                    member.name,
                    member.log_text()?
                )
                .into());
            }
            losses.add(cut_power(disk_folder(member)?, &undo_folder(member), CURRENT, &mut self.random)?);
        }
        self.done += 1;
        self.lossy += u32::from(losses.any());
        self.losses.add(losses);
        eprintln!("{:>3}  {cut:?} after {:.2} s: {losses:?}", self.done, begun.elapsed().as_secs_f64());
        Ok(())
    }

    fn print(&self) {
        let Losses { sectors, lengths, names, renames_seen, directories_removed } = self.losses;
        println!(
            "{} power cuts, {} of which lost unsynced data: {sectors} sectors, {lengths} file lengths and \
             {names} renames; before them, {renames_seen} lists of tables were replaced and \
             {directories_removed} directories removed",
            self.done, self.lossy
        );
    }
}

/// Folder of the notes about unsynced changes of a member.
fn undo_folder(member: &Member) -> PathBuf {
    member.data_dir.parent().map(|disk| disk.with_extension("undo")).unwrap_or_default()
}

fn disk_folder(member: &Member) -> Result<&Path, &'static str> {
    member.data_dir.parent().ok_or("the data directory has no parent")
}

/// The first member that exits by itself.
fn first_exit(members: &[Member]) -> Result<Option<usize>, Box<dyn Error>> {
    let deadline = Instant::now() + RECOVERY_LIMIT;
    while Instant::now() < deadline {
        for (number, member) in members.iter().enumerate() {
            if member.has_ended()? {
                return Ok(Some(number));
            }
        }
        std::thread::park_timeout(POLL);
    }
    Ok(None)
}
