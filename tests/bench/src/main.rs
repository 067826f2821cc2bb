//! Measures etcd and Quorate in turns, and writes one report. [`sections::SECTIONS`] lists all that it measures, and
//! docs/testing/benchmark-method.md describes the method.

mod bad_machines;
mod counts;
mod disk;
mod etcd_tool;
mod fairness;
mod features;
mod footprint;
mod kubernetes;
mod large;
mod manual;
mod never_stops;
mod page;
mod recipes;
mod report;
mod restore_prefix;
mod sections;
mod servers;
mod session;
mod speed;
mod switch;
mod zookeeper;

use harness::prelude::*;
use indicatif::{ProgressBar, ProgressStyle};
use report::Report;
use sections::{Place, SECTIONS, Section};
use servers::Contestant;
use session::Session;
use std::path::PathBuf;

const SPEED_ROUNDS: usize = 3;
const NO_ROW: &str = "no row matches all of the sections, --only and --members; --help lists the sections";

/// Measures etcd and Quorate in turns: rates, latency, CPU, memory, disk, and pauses during maintenance and
/// failures. Writes one report as Markdown, JSON and HTML.
///
/// etcd 3.7.5 is built at first use, which needs Go. Quorate is built with the profile `production`, unless
/// the variable QUORATE names a program.
#[derive(clap::Parser, Debug)]
#[command(name = "bench", version)]
pub struct Options {
    /// The sections to measure, in place of the default ones.
    #[arg(value_name = "SECTION", value_delimiter = ',')]
    named: Vec<Section>,
    /// The sections to measure, as an option: --sections speed,features is the same as "bench speed features".
    #[arg(long, value_delimiter = ',', hide_possible_values = true)]
    sections: Vec<Section>,
    /// Run at tiny sizes, by default all sections that have such a size. This shows that every row works; the
    /// figures mean nothing.
    #[arg(long)]
    smoke: bool,
    /// Measure nothing, and print the names of the selected sections.
    #[arg(long)]
    list: bool,
    /// Measure only these rows of the sections, such as put-100,backup. "put" selects all rows that begin with
    /// "put-".
    #[arg(long, value_delimiter = ',', value_name = "ROWS")]
    only: Vec<String>,
    /// Cluster sizes [default: 1,3 for speed, recipes and etcd-tool, 1 for kubernetes, and also 3 for its first case]
    #[arg(long, value_delimiter = ',')]
    members: Option<Vec<usize>>,
    /// The usual number of keys in the section "features", which also measures ten times as many [default: 10000]
    #[arg(long, value_parser = clap::value_parser!(u32).range(100..))]
    keys: Option<u32>,
    /// Limit the memory of each member in the section "kubernetes", including its page cache. Needs root.
    #[arg(long, value_name = "MIB")]
    memory_mib: Option<u32>,
    /// Number of rounds, each with one run for each server [default: 3 for speed, recipes and etcd-tool, 100 for large, else 1]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,
    /// Duration of one run [default: 2 for speed and recipes, 0.3 for large, 60 or 660 for the loads of kubernetes,
    /// 80 for bad-machines, 10 for fairness]. A row "table" does 2,000 writes for each of these seconds, as fast as
    /// it can. A read of "features" is repeated for this time, by default for 0.2.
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
    /// Write the report to PATH.md, PATH.json and PATH.html [default: target/benchmark/report]
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Measure nothing, and make one report of these JSON files. Rows of later files replace earlier ones.
    #[arg(long, num_args = 1.., value_name = "JSON")]
    merge: Vec<PathBuf>,
    /// Also replace those parts of the benchmark page of the manual that this run has measured, and their charts.
    /// With --merge and one file, publishes an earlier run.
    #[arg(long, conflicts_with_all = ["smoke", "before", "without_etcd"])]
    publish: bool,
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

    /// Like [`Self::sizes`], but a smoke run has only the first one.
    fn few_sizes(&self) -> &[usize] {
        if self.smoke { &self.sizes()[..1] } else { self.sizes() }
    }

    /// The duration of one run of a speed row.
    fn run_time(&self) -> Duration {
        self.seconds.unwrap_or(Duration::from_secs(2))
    }

    fn output(&self) -> PathBuf {
        self.output.clone().unwrap_or_else(|| programs::target().join("benchmark/report"))
    }

    /// Whether `--only` allows this row.
    fn selects(&self, id: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|given| names(given, id))
    }

    /// The selected sections that have a selected row. Fails if `--only` names an unknown row.
    fn selected_sections(&self) -> Result<Vec<&'static Section>> {
        let ids: Vec<_> = SECTIONS.iter().flat_map(Section::row_ids).collect();
        if let Some(unknown) = self.only.iter().find(|given| !ids.iter().any(|id| names(given, id))) {
            bail!("--only: there is no row {unknown:?}; the rows are {}", ids.join(", "));
        }
        let given: Vec<_> = self.named.iter().chain(&self.sections).map(|section| section.name).collect();
        let is_selected = |section: &&Section| match given.is_empty() {
            true => section.runs_unnamed(self.smoke),
            false => given.contains(&section.name),
        };
        let has_row = |section: &&Section| section.row_ids().iter().any(|id| self.selects(id));
        Ok(SECTIONS.iter().filter(is_selected).filter(has_row).collect())
    }
}

fn names(given: &str, id: &str) -> bool {
    id.strip_prefix(given).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

/// Fails only if a row of Quorate does not work.
// A single thread avoids the cost of clients waking each other.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = <Options as clap::Parser>::parse();
    let sections = options.selected_sections()?;
    if options.list {
        sections.iter().for_each(|section| println!("{}", section.name));
        return Ok(());
    }
    ensure!(!sections.is_empty(), NO_ROW);
    if options.publish {
        ensure!(options.merge.len() <= 1, "--publish shows one run: give --merge only one file");
        let is_published = sections.iter().any(|section| !matches!(section.place, Place::Nowhere));
        ensure!(is_published, "--publish: the benchmark page has no part for these sections");
    }
    let report = match options.merge.is_empty() {
        true => measure(&options, &sections).await?,
        false => Report::merge(&options.merge)?,
    };
    let (passed, failed) = report.count();
    ensure!(passed + failed > 0, NO_ROW);
    report.save(&options.output())?;
    print!("{}", report.markdown()?);
    eprintln!("\nthe report is in {}.md, .json and .html", options.output().display());
    eprintln!("benchmark rows: {passed} passed, {failed} failed (figures are printed but not checked)");
    ensure!(failed == 0, "{failed} rows of Quorate did not work");
    if options.publish {
        manual::publish(&report, &programs::workspace().join("docs"))?;
        eprintln!("the report is published in docs/testing/benchmark.md");
    }
    Ok(())
}

async fn measure(options: &Options, sections: &[&Section]) -> Result<Report> {
    if std::env::var_os("QUORATE").is_none() {
        programs::build_quorate(if options.smoke { "release" } else { "production" })?;
    }
    let with_etcd = |section: &Section| !options.without_etcd && section.measures_etcd(options.smoke);
    let all = Contestant::all(options, sections.iter().any(|section| with_etcd(section)))?;
    let mut report = Report::new(&all, options.smoke)?;
    let style = ProgressStyle::with_template("[{elapsed_precise}] {prefix} {bar:30} {pos}/{len} {wide_msg}")?;
    let progress = &ProgressBar::new(0).with_style(style);
    progress.enable_steady_tick(Duration::from_secs(1));
    for section in sections {
        progress.set_prefix(section.name);
        let contestants = &Contestant::all(options, with_etcd(section))?;
        let mut session =
            Session { options, section: section.name, contestants, progress, report: &mut report };
        (section.run)(&mut session).await?;
    }
    progress.finish_and_clear();
    Ok(report)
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
