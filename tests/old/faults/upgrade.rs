//! Upgrades three members to another release under load, one after the other, and returns some of them to the
//! earlier release. Each restarted member must lead and return all keys. Clients that retry must not see any
//! failure, and the history is checked. Also opens the data of all earlier releases.

mod earlier_data;

use crate::harness::{
    load::{LoadOptions, PersistentClients},
    process::{Cluster, Member, Server, Site, metric},
    run::{RECOVERY_LIMIT, Run, WHOLE_LOG},
};
use nix::sys::signal::Signal;
use quorate_core::feature_level::FeatureLevel;
use std::{
    error::Error,
    path::PathBuf,
    time::{Duration, Instant},
};

/// Makes a member claim the feature level of a later release.
const CLAIM: &str = "QUORATE_TEST_FEATURE_LEVEL";
const LEVEL: &str = "quorate_feature_level";
/// The error of a release that is too old for the cluster.
const TOO_OLD: &str = "all members were upgraded to a newer release";

#[derive(clap::Args, Debug)]
pub struct Options {
    /// The program of the earlier release. Without it, this release is upgraded to one that only claims to be
    /// newer.
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    /// Only pack a data directory of this release into tests/releases, for all later releases.
    #[arg(long)]
    save: bool,
    /// Number of acknowledged writes between two restarts.
    #[arg(long, default_value_t = 20_000)]
    writes: u64,
    /// Write the history to this file, and check it with sim/verify.py.
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Short run: 500 writes between two restarts.
    #[arg(long)]
    smoke: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Release {
    Earlier,
    Later,
}

struct Upgrade {
    run: Run,
    writes: u64,
    earlier: PathBuf,
    later: PathBuf,
    /// Whether the later release is simulated: this release runs with [`CLAIM`] set, and so claims a newer
    /// feature level.
    claims: bool,
}

/// Prints the longest time without an acknowledged write for each restart, and the result of the checker.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    if options.save {
        earlier_data::save()?;
        return Ok(true);
    }
    let opened = earlier_data::open_all()?;
    let later = Server::Quorate.binary()?;
    let earlier = options.from.clone().unwrap_or_else(|| later.clone());
    let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(3)?, &WHOLE_LOG)?;
    for member in &mut cluster.members {
        member.binary = earlier.clone();
        member.start()?;
    }
    cluster.members.iter().try_for_each(Member::wait_ready)?;
    let earlier_level = metric(&cluster.members[0], LEVEL)?;
    let endpoints: Vec<String> = cluster.members.iter().map(|member| member.client.clone()).collect();
    let load = LoadOptions { writers: 8, readers: 4, watchers: 2, pause: Duration::ZERO, value_bytes: 0 };
    let run = Run::start(cluster, load)?;
    run.recorder.measure_gap();
    let persistent = PersistentClients::start(&run.runtime, &run.recorder, &endpoints, RECOVERY_LIMIT);
    let writes = if options.smoke { 500 } else { options.writes };
    let mut upgrade = Upgrade { run, writes, earlier, later, claims: options.from.is_none() };
    // A downgrade is possible as long as at least one member still runs the earlier release.
    for (member, release) in [
        (0, Release::Later),
        (1, Release::Later),
        (1, Release::Earlier),
        (0, Release::Earlier),
        (2, Release::Later),
        (1, Release::Later),
        (0, Release::Later),
    ] {
        upgrade.restart(member, release)?;
    }
    if upgrade.claims {
        upgrade.wait_for_later_level()?;
        upgrade.refuse_earlier_release()?;
    } else if earlier_level == u64::from(FeatureLevel::NEWEST.0) {
        // Both releases have the same feature level, so even a complete upgrade can be rolled back.
        for release in [Release::Earlier, Release::Later] {
            (0..3).try_for_each(|member| upgrade.restart(member, release))?;
        }
    }
    upgrade.run.recorder.stop();
    let is_right = persistent.finish(&upgrade.run.runtime)?;
    Ok(upgrade.run.finish(options.export.as_deref())? && is_right && opened)
}

impl Upgrade {
    fn restart(&mut self, member: usize, release: Release) -> Result<(), Box<dyn Error>> {
        self.stop(member)?;
        self.start(member, release)?;
        self.run.cluster.members[member].wait_ready()?;
        let start = Instant::now();
        while !self.run.read_as_leader(member)? {
            if start.elapsed() > RECOVERY_LIMIT {
                return Err(format!("member {} did not lead within {RECOVERY_LIMIT:?}", member + 1).into());
            }
            std::thread::park_timeout(Duration::from_millis(20));
        }
        if !self.run.recorder.wait_writes(self.writes, RECOVERY_LIMIT) {
            return Err(format!("no {} writes in {RECOVERY_LIMIT:?}", self.writes).into());
        }
        println!(
            "member {} restarted with the {release:?} release: longest time without an acknowledged write \
             {:.3} s",
            member + 1,
            self.run.recorder.longest_gap().as_secs_f64()
        );
        self.run.recorder.measure_gap();
        Ok(())
    }

    /// Stops a member as a service manager does.
    fn stop(&mut self, member: usize) -> Result<(), Box<dyn Error>> {
        self.run.recorder.end_incarnation(member);
        let member = &mut self.run.cluster.members[member];
        member.signal(Signal::SIGTERM)?;
        let status = member.wait_end()?;
        if status.success() { Ok(()) } else { Err(format!("{} ended with {status}", member.name).into()) }
    }

    fn start(&mut self, member: usize, release: Release) -> Result<(), Box<dyn Error>> {
        let is_later = release == Release::Later;
        let member = &mut self.run.cluster.members[member];
        member.binary = if is_later { self.later.clone() } else { self.earlier.clone() };
        member.environment.retain(|(name, _)| name != CLAIM);
        if is_later && self.claims {
            member.environment.push((CLAIM.to_owned(), (FeatureLevel::NEWEST.0 + 1).to_string()));
        }
        Ok(member.start()?)
    }

    /// A member serves clients before its announcement of the new feature level is committed.
    fn wait_for_later_level(&self) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + RECOVERY_LIMIT;
        for member in &self.run.cluster.members {
            while metric(member, LEVEL)? <= FeatureLevel::NEWEST.0.into() {
                if Instant::now() >= deadline {
                    let name = &member.name;
                    return Err(
                        format!("the feature level of {name} did not rise in {RECOVERY_LIMIT:?}").into()
                    );
                }
                std::thread::park_timeout(Duration::from_millis(20));
            }
        }
        Ok(())
    }

    /// Once all members are upgraded, the earlier release must refuse the data and leave it intact.
    fn refuse_earlier_release(&mut self) -> Result<(), Box<dyn Error>> {
        self.stop(0)?;
        self.start(0, Release::Earlier)?;
        let member = &mut self.run.cluster.members[0];
        let status = member.wait_end()?;
        let log = member.log_text()?;
        if status.success() || !log.contains(TOO_OLD) {
            return Err(format!(
                "the earlier release must refuse newer data, but ended with {status}: {log}"
            )
            .into());
        }
        println!("the earlier release refuses the data of an upgraded cluster");
        self.start(0, Release::Later)?;
        self.run.cluster.members[0].wait_ready()
    }
}
