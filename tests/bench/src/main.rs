//! Measures etcd and Quorate in turns, and writes one report: [`kubernetes`], [`speed`], [`features`],
//! [`footprint`], [`large`], [`bad_machines`], [`recipes`] and [`never_stops`]. docs/testing/benchmark-method.md
//! describes the method.

mod bad_machines;
mod callgrind;
mod console;
mod counts;
mod disk;
mod etcd_tool;
mod fairness;
mod features;
mod footprint;
mod kubernetes;
mod large;
mod maintenance;
mod manual;
mod never_stops;
mod page;
mod quotas;
mod recipes;
mod report;
mod restore_prefix;
mod secure;
mod speed;
mod switch;
mod v2;
mod zookeeper;

use harness::memory_limit::MemoryLimit;
use harness::{
    load::connection::{Connection, RANGE},
    prelude::*,
};
use indicatif::{ProgressBar, ProgressStyle};
use report::{Outcome, Report, Row};
use std::path::PathBuf;

const SPEED_ROUNDS: usize = 3;
/// The default quota of 2 GiB is too small for the history of long runs.
const QUOTA: [&str; 2] = ["--quota-backend-bytes", "8589934592"];
/// A cluster is idle if it uses less than a tenth of a processor in one such period.
const IDLE_PERIOD: Duration = Duration::from_millis(50);
/// Time limit of a start with much data, and the pause between two attempts to read from the member.
const START_LIMIT: Duration = Duration::from_secs(900);
const START_PAUSE: Duration = Duration::from_millis(5);

/// Measures etcd and Quorate in turns: rates, latency, CPU, memory, disk, and pauses during maintenance and
/// failures. Writes one report as Markdown, JSON and HTML.
///
/// etcd 3.7.5 is built at first use, which needs Go. Quorate is built with the profile `production`, unless
/// the variable QUORATE names a program.
#[derive(clap::Parser, Debug)]
#[command(name = "bench", version, args_conflicts_with_subcommands = true)]
pub struct Options {
    #[command(subcommand)]
    other: Option<Other>,
    /// Run everything at tiny sizes. This shows that every row works; the figures mean nothing.
    #[arg(long)]
    smoke: bool,
    /// Sections of the report to measure. "large", "little-memory" and the row bad-memory of "bad-machines" need
    /// root.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "kubernetes,speed,features,footprint,never-stops",
        default_value_if(
            "smoke",
            "true",
            "kubernetes,speed,features,footprint,large,never-stops,little-memory,bad-machines,recipes"
        )
    )]
    sections: Vec<Section>,
    /// Measure only these rows, such as put-100,backup. "put" selects all rows that begin with "put-". With
    /// --v2 and --secure: parts of the rows' names.
    #[arg(long, value_delimiter = ',', value_name = "ROWS")]
    only: Vec<String>,
    /// Cluster sizes [default: 1,3 for speed rows and recipes, 1 for kubernetes, and also 3 for its first case]
    #[arg(long, value_delimiter = ',')]
    members: Option<Vec<usize>>,
    /// The usual number of keys in the section "features", which also measures ten times as many [default: 10000]
    #[arg(long, value_parser = clap::value_parser!(u32).range(100..))]
    keys: Option<u32>,
    /// Limit the memory of each member in the section "kubernetes", including its page cache. Needs root.
    #[arg(long, value_name = "MIB")]
    memory_mib: Option<u32>,
    /// Number of rounds, each with one run for each server [default: 3 for speed rows and recipes, 100 for large, else 1]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,
    /// Duration of one run [default: 2 for speed rows and recipes, 0.3 for large, 60 or 660 for the loads of kubernetes, 80
    /// for bad-machines]. A row "table" does 2,000 writes for each of these seconds, as fast as it can. A read
    /// of "features" is repeated for this time, by default for 0.2.
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// Duration of the never-stops events that have no end of their own, such as stalled watches.
    #[arg(long, default_value = "5", value_parser = seconds, value_name = "SECONDS")]
    event_seconds: Duration,
    /// Also measure this older quorate binary, to show the effect of a change.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Do not measure etcd, for example while a profiler runs.
    #[arg(long)]
    without_etcd: bool,
    /// Measure v2 API writes of HTTP clients against etcd 3.4, instead of the sections.
    #[arg(long, conflicts_with_all = ["sections", "secure"])]
    v2: bool,
    /// Measure the cost of TLS, tokens and many simultaneous logins, instead of the sections.
    #[arg(long, conflicts_with = "sections")]
    secure: bool,
    /// Write the report to PATH.md, PATH.json and PATH.html [default: target/benchmark/report]
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Measure nothing, and make one report of these JSON files. Rows of later files replace earlier ones.
    #[arg(long, num_args = 1.., value_name = "JSON")]
    merge: Vec<PathBuf>,
    /// Also replace the benchmark page of the manual and its charts. The sections "features", "bad-machines" and
    /// "recipes" have parts of their own, and a run replaces only the parts that it has measured. With --merge and one
    /// file, publishes an earlier run.
    #[arg(long, conflicts_with_all = ["smoke", "v2", "secure", "before", "without_etcd"])]
    publish: bool,
}

/// Measurements that are not part of the report.
#[derive(clap::Subcommand, Debug)]
enum Other {
    /// Compact a large store and restart a member under a constant rate of writes. Fails if writes wait
    /// noticeably longer than before.
    Maintenance(maintenance::Options),
    /// Measure small requests and /livez beside demanding clients.
    Fairness(fairness::Options),
    /// Measure the reads of the web console with a million keys, alone and beside puts.
    Console,
    /// Count the instructions and allocations of each speed row in one member. Needs valgrind.
    Counts,
    /// Count the instructions of a put without quotas and with 1,000 of them. Needs valgrind.
    Quotas,
    /// Measure the pause of a switch from etcd with 1 GB, and of the way back.
    Switch,
    /// Restore 10,000 keys from a backup of 1 GB. Fails if that takes more than a minute or 512 MiB.
    RestorePrefix(restore_prefix::Options),
    /// Run the same Python program against ZooKeeper and Quorate. Needs Java, Python and Debian's packages.
    Zookeeper,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Section {
    Kubernetes,
    Speed,
    Features,
    Footprint,
    Large,
    NeverStops,
    LittleMemory,
    BadMachines,
    Recipes,
}

fn seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

impl Options {
    fn rounds(&self, default: usize) -> usize {
        self.rounds.map_or(if self.smoke { 1 } else { default }, usize::from)
    }

    /// The cluster sizes of speed rows.
    fn sizes(&self) -> &[usize] {
        self.members.as_deref().unwrap_or(&[1, 3])
    }

    /// The duration of one run of a speed row.
    fn run_time(&self) -> Duration {
        self.seconds.unwrap_or(Duration::from_secs(2))
    }

    fn selects(&self, section: Section, id: &str) -> bool {
        self.sections.contains(&section)
            && (self.only.is_empty() || self.only.iter().any(|given| names(given, id)))
    }

    fn selects_name(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| name.contains(part))
    }

    fn check_rows(&self) -> Result<()> {
        let ids =
            kubernetes::ids().chain(speed::ids()).chain(features::ids()).chain([footprint::ID, large::ID]);
        let ids: Vec<_> =
            ids.chain(never_stops::ids()).chain(bad_machines::ids()).chain(recipes::ids()).collect();
        match self.only.iter().find(|given| !ids.iter().any(|id| names(given, id))) {
            Some(unknown) if !self.v2 && !self.secure => {
                bail!("--only: there is no row {unknown:?}; the rows are {}", ids.join(", "))
            }
            _ => Ok(()),
        }
    }
}

fn names(given: &str, id: &str) -> bool {
    id.strip_prefix(given).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

// A single thread avoids the cost of clients waking each other.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = <Options as clap::Parser>::parse();
    options.check_rows()?;
    ensure!(
        !options.publish || options.merge.len() <= 1,
        "--publish shows one run: give --merge only one file"
    );
    if options.merge.is_empty() && std::env::var_os("QUORATE").is_none() {
        programs::build_quorate(if options.smoke { "release" } else { "production" })?;
    }
    match &options.other {
        None => Box::pin(run(&options)).await,
        Some(Other::Maintenance(options)) => maintenance::run(options).await,
        Some(Other::Fairness(options)) => fairness::run(options).await,
        Some(Other::Console) => console::run().await,
        Some(Other::Counts) => Box::pin(speed::count(&options)).await,
        Some(Other::Quotas) => quotas::run().await,
        Some(Other::Switch) => switch::run().await,
        Some(Other::RestorePrefix(options)) => restore_prefix::run(options).await,
        Some(Other::Zookeeper) => zookeeper::run().await,
    }
}

/// Runs the selected rows and prints the report. Fails only if a row of Quorate does not work.
async fn run(options: &Options) -> Result<()> {
    let output = options.output.clone().unwrap_or_else(|| programs::target().join("benchmark/report"));
    let report = if options.merge.is_empty() {
        measure(options, output.clone()).await?
    } else {
        Report::merge(&options.merge)?
    };
    let (passed, failed) = report.count();
    if passed + failed == 0 {
        bail!("no row matches all of --sections, --only and --members");
    }
    report.save(&output)?;
    print!("{}", report.markdown());
    eprintln!("\nthe report is in {}.md, .json and .html", output.display());
    eprintln!("benchmark rows: {passed} passed, {failed} failed (figures are printed but not checked)");
    ensure!(failed == 0, "{failed} rows of Quorate did not work");
    if options.publish {
        manual::publish(&report, &programs::workspace().join("docs"))?;
        recipes::publish(&report, &programs::workspace().join("docs"))?;
        eprintln!("the report is published in docs/testing/benchmark.md");
    }
    Ok(())
}

async fn measure(options: &Options, output: PathBuf) -> Result<Report> {
    let contestants = Contestant::all(options)?;
    let style = ProgressStyle::with_template("[{elapsed_precise}] {bar:30} {pos}/{len} {wide_msg}")?;
    let mut session = Session {
        options,
        report: Report::new(&contestants, options.smoke)?,
        contestants,
        progress: ProgressBar::new(0).with_style(style),
        output,
    };
    session.progress.enable_steady_tick(Duration::from_secs(1));
    if options.v2 {
        v2::run(&mut session).await?;
    } else if options.secure {
        secure::run(&mut session).await?;
    } else {
        session.expect(
            kubernetes::runs(options)
                + speed::runs(options)
                + features::runs(options)
                + footprint::runs(options)
                + large::runs(options)
                + bad_machines::runs(options)
                + recipes::runs(options)
                + never_stops::runs(options),
        );
        kubernetes::run(&mut session).await?;
        speed::run(&mut session).await?;
        Box::pin(features::run(&mut session)).await?;
        footprint::run(&mut session).await?;
        large::run(&mut session).await?;
        Box::pin(bad_machines::run(&mut session)).await?;
        Box::pin(recipes::run(&mut session)).await?;
        if options.smoke {
            // The elections and restarts of etcd alone would take half a minute.
            let others = session.contestants.drain(..session.contestants.len() - 1).count();
            session.progress.dec_length((others * never_stops::runs(options)) as u64);
        }
        never_stops::run(&mut session).await?;
    }
    session.progress.finish_and_clear();
    Ok(session.report)
}

/// A server program that is measured.
#[derive(Debug)]
struct Contestant {
    name: &'static str,
    server: Server,
    binary: PathBuf,
}

impl Contestant {
    /// The last one is the Quorate under test.
    fn all(options: &Options) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        if !options.without_etcd {
            let server = if options.v2 { Server::EtcdV2 } else { Server::Etcd };
            all.push(Self { name: "etcd", server, binary: server.binary()? });
        }
        if let Some(path) = &options.before {
            let binary =
                path.canonicalize().map_err(|error| anyhow!("--before {}: {error}", path.display()))?;
            all.push(Self { name: "before", server: Server::Quorate, binary });
        }
        all.push(Self { name: report::QUORATE, server: Server::Quorate, binary: Server::Quorate.binary()? });
        Ok(all)
    }

    fn prepare(&self, size: usize, flags: &[&str]) -> Result<Cluster> {
        let mut cluster = Cluster::prepare(self.server, size, flags)?;
        cluster.members.iter_mut().for_each(|member| member.binary.clone_from(&self.binary));
        Ok(cluster)
    }

    async fn start(&self, size: usize, flags: &[&str]) -> Result<Cluster> {
        let mut cluster = self.prepare(size, flags)?;
        cluster.start_all().await?;
        Ok(cluster)
    }
}

/// A cluster with the memory limits of its members. The members must end first, so the order of the fields
/// matters.
struct Limited {
    cluster: Cluster,
    limits: Vec<MemoryLimit>,
}

impl Limited {
    /// Starts each member in a control group of its own, if there is a limit.
    async fn start(cluster: Cluster, memory_bytes: Option<u64>) -> Result<Self> {
        let mut limited = Self { cluster, limits: Vec::new() };
        if let Some(bytes) = memory_bytes {
            for member in &mut limited.cluster.members {
                limited.limits.push(MemoryLimit::set(member, bytes)?);
            }
        }
        limited.cluster.start_all().await?;
        Ok(limited)
    }
}

/// One execution of the benchmark.
struct Session<'a> {
    options: &'a Options,
    contestants: Vec<Contestant>,
    progress: ProgressBar,
    report: Report,
    output: PathBuf,
}

impl Session<'_> {
    /// Sets the number of runs of each contestant, for the progress bar.
    fn expect(&self, runs: usize) {
        self.progress.set_length((runs * self.contestants.len()) as u64);
    }

    fn row<T>(&self, id: &str, name: &str, members: usize) -> Row<T> {
        let outcome = |contestant: &Contestant| Outcome {
            server: contestant.name.into(),
            runs: Vec::new(),
            failure: None,
        };
        Row {
            id: id.into(),
            name: name.into(),
            members,
            outcomes: self.contestants.iter().map(outcome).collect(),
        }
    }

    /// The order of the contestants rotates, so that none always runs after the same other one.
    fn turns(&self, round: usize) -> impl Iterator<Item = usize> + use<> {
        let count = self.contestants.len();
        (0..count).map(move |turn| (turn + round) % count)
    }

    /// Adds runs to a row. A contestant that has failed skips the rest of the row.
    async fn alternate<T>(
        &self,
        row: &mut Row<T>,
        rounds: usize,
        mut measure: impl AsyncFnMut(usize) -> Result<T>,
    ) {
        for _ in 0..rounds {
            let round = row.outcomes.iter().map(|outcome| outcome.runs.len()).max().unwrap_or(0);
            for contestant in self.turns(round) {
                self.progress.inc(1);
                if row.outcomes[contestant].failure.is_none() {
                    self.show(&row.describe_run(contestant));
                    self.record(row, contestant, measure(contestant).await);
                }
            }
        }
    }

    fn record<T>(&self, row: &mut Row<T>, contestant: usize, result: Result<T>) {
        match result {
            Ok(run) => row.outcomes[contestant].runs.push(run),
            Err(error) => {
                self.progress.suspend(|| eprintln!("{} failed: {error:#}", row.describe_run(contestant)));
                row.outcomes[contestant].failure = Some(format!("{error:#}"));
            }
        }
    }

    /// Without a terminal there is no progress bar, so each message becomes a line.
    fn show(&self, message: &str) {
        let bar = &self.progress;
        bar.set_message(message.to_owned());
        if bar.is_hidden() {
            eprintln!(
                "[{:3} s] {}/{} {message}",
                bar.elapsed().as_secs(),
                bar.position(),
                bar.length().unwrap_or(0)
            );
        }
    }

    /// Called after each row, so that an interrupted benchmark keeps its results.
    fn save(&self) -> Result<()> {
        self.report.save(&self.output)
    }
}

/// Total CPU time of all running members.
fn cpu(cluster: &Cluster) -> Duration {
    cluster.members.iter().filter_map(|member| member.cpu().ok()).sum()
}

/// CPU time of the load generator, which runs on the calling thread.
fn own_cpu() -> Result<Duration> {
    Ok(nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now()?.into())
}

/// Kills all members and starts them again. Returns the time until the first one serves a linearizable read.
async fn start_after_kill(cluster: &mut Cluster) -> Result<Duration> {
    cluster.kill_all()?;
    let start = Instant::now();
    cluster.members.iter_mut().try_for_each(Member::spawn)?;
    let read =
        async || Connection::open(&cluster.address).await?.call(RANGE, &message::range("none", "")).await;
    // The pauses of `eventually` grow, and would add up to a tenth to the result.
    let serve = async {
        while read().await.is_err() {
            for member in &cluster.members {
                ensure!(
                    !member.has_ended()?,
                    "{} has ended at its start; {}",
                    member.name,
                    member.last_lines()
                );
            }
            tokio::time::sleep(START_PAUSE).await;
        }
        Ok(start.elapsed())
    };
    let served = tokio::time::timeout(START_LIMIT, serve).await;
    served.with_context(|| format!("no read is served {START_LIMIT:?} after the start"))?
}

/// Waits until the cluster has finished its background work, which would disturb the next run.
async fn settle(cluster: &Cluster, limit: Duration) {
    let is_idle = async || {
        let before = cpu(cluster);
        tokio::time::sleep(IDLE_PERIOD).await;
        Ok(cpu(cluster).saturating_sub(before) < IDLE_PERIOD / 10)
    };
    // A cluster that stays busy is measured as it is.
    let _ = eventually_within(limit, "the cluster is idle", is_idle).await;
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn rows_are_selected_by_whole_words() {
        assert!(names("put", "put-100") && names("put-100", "put-100"));
        assert!(!names("put-100", "put-1000") && !names("pu", "put-1"));
    }
}
