//! The results of a benchmark, and their tables.

use super::{
    Contestant,
    counts::{self, Counts},
    features, page, recipes,
};
use anyhow::{Result, anyhow, bail};
use harness::{
    programs,
    statistics::{Latencies, median},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// The name of the contestant under test. Ratios compare it with each of the others.
pub const QUORATE: &str = "Quorate";
pub const PERCENTILES: [f64; 9] = [0.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.5, 99.9, 99.99];

// The names of the measures that charts show.
pub const WRITE_RATE: &str = "writes per second";
pub const WRITE_CPU: &str = "server CPU for a write, µs";
pub const LONGEST_REQUEST: &str = "longest request, ms";
pub const END_MEMORY: &str = "anonymous memory at the end, MiB";
pub const END_DISK: &str = "disk at the end, MiB";
pub const START: &str = "start after kill -9, s";

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The machine and the programs, as sentences.
    pub setting: Vec<String>,
    pub servers: Vec<String>,
    pub kubernetes: Vec<Row<Vec<Measure>>>,
    pub speed: Vec<Row<Figures>>,
    #[serde(default)]
    pub features: Vec<features::table::Feature>,
    pub footprint: Vec<Row<Footprint>>,
    pub large: Vec<Row<Large>>,
    pub never_stops: Vec<Row<Pause>>,
    #[serde(default)]
    pub bad_machines: Vec<Row<Endurance>>,
    #[serde(default)]
    pub recipes: Vec<Row<Vec<Measure>>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Row<T> {
    /// The value for `--only`.
    pub id: String,
    pub name: String,
    pub members: usize,
    /// In the order of [`Report::servers`]; Quorate is last.
    pub outcomes: Vec<Outcome<T>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome<T> {
    pub server: String,
    pub runs: Vec<T>,
    pub failure: Option<String>,
}

/// One figure of a run of the section `kubernetes`. Its cases have different figures.
#[derive(Debug, Serialize, Deserialize)]
pub struct Measure {
    pub name: String,
    pub value: f64,
    pub better: Better,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Better {
    Less,
    More,
    /// The figure only explains others.
    Neither,
}

impl Measure {
    /// A cost: less is better.
    pub fn new(name: &str, value: f64) -> Self {
        Self { name: name.into(), value, better: Better::Less }
    }
}

/// Selects the measure with this name from a run.
pub fn measure_named(name: &str) -> impl Fn(&Vec<Measure>) -> f64 + Copy {
    move |run| run.iter().find(|measure| measure.name == name).map_or(f64::NAN, |measure| measure.value)
}

impl Row<Vec<Measure>> {
    /// The measures of the run that has the most; none if all servers have failed.
    pub fn measures(&self) -> &[Measure] {
        let runs = self.outcomes.iter().flat_map(|outcome| &outcome.runs);
        runs.max_by_key(|run| run.len()).map_or(&[], Vec::as_slice)
    }
}

/// One run of a speed row. CPU times are for one operation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Figures {
    pub operations_per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub server_cpu_us: f64,
    pub generator_cpu_us: Option<f64>,
    /// Latencies at [`PERCENTILES`]; empty for etcd's benchmark program.
    pub percentiles_ms: Vec<f64>,
    /// Only for Quorate.
    pub counts: Option<Counts>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Footprint {
    pub idle_mib: f64,
    pub loaded_mib: f64,
    pub restarted_mib: f64,
    pub disk_loaded_mib: f64,
    pub disk_compacted_mib: f64,
    pub start_s: f64,
}

/// Selects one value of a run.
pub type Figure<T> = fn(&T) -> f64;

pub const FOOTPRINTS: [(&str, Figure<Footprint>); 6] = [
    ("resident memory without keys, MiB", |run| run.idle_mib),
    ("resident memory with the keys, MiB", |run| run.loaded_mib),
    ("resident memory after a restart, MiB", |run| run.restarted_mib),
    ("disk with the keys, MiB", |run| run.disk_loaded_mib),
    ("disk 60 s after the deletes, MiB", |run| run.disk_compacted_mib),
    ("start after kill -9, s", |run| run.start_s),
];

/// CPU times are for one operation. All figures but the first are those of the large store.
#[derive(Debug, Serialize, Deserialize)]
pub struct Large {
    pub small_put_us: f64,
    pub put_us: f64,
    pub get_us: f64,
    pub resident_mib: f64,
    /// Only the last round ends with a restart.
    pub start_s: Option<f64>,
}

const LARGE: [(&str, Figure<Large>); 6] = [
    ("CPU of a put with 10,000 keys, µs", |run| run.small_put_us),
    ("CPU of a put with 10,000,000 keys, µs", |run| run.put_us),
    ("ratio of these two", |run| run.put_us / run.small_put_us),
    ("CPU of a get from the disk, µs", |run| run.get_us),
    ("resident memory, MiB", |run| run.resident_mib),
    ("start after kill -9, s", |run| run.start_s.unwrap_or(f64::NAN)),
];

/// The writes during one event.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pause {
    /// The longest time between two acknowledgements.
    pub gap_ms: f64,
    pub p99_ms: f64,
    pub longest_ms: f64,
    /// Latencies at [`PERCENTILES`].
    pub percentiles_ms: Vec<f64>,
    pub writes: u64,
    pub retried: usize,
    pub failed: usize,
    /// By how much the term has risen.
    pub elections: u64,
    pub event_s: f64,
    pub note: String,
    /// Seconds since the event began, each with the longest wait of a write that was due then, in ms.
    pub timeline: Vec<(f32, f32)>,
}

/// One run on bad machines.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Endurance {
    pub writes: usize,
    pub reads: usize,
    pub failed_writes: usize,
    /// By how much the term has risen.
    pub elections: u64,
    pub lost_leases: usize,
    /// Without a failover, the time that the run has left for one.
    pub failover_s: f64,
    pub has_failed_over: bool,
}

pub const ENDURANCE_COUNTS: [(&str, Figure<Endurance>, Better); 5] = [
    ("writes", |run| run.writes as f64, Better::More),
    ("reads", |run| run.reads as f64, Better::More),
    ("failed writes", |run| run.failed_writes as f64, Better::Less),
    ("elections", |run| run.elections as f64, Better::Less),
    ("lost leases", |run| run.lost_leases as f64, Better::Less),
];

pub fn percentiles_ms(latencies: &Latencies) -> Vec<f64> {
    PERCENTILES.iter().map(|percentile| latencies.percentile_ms(*percentile)).collect()
}

impl Figures {
    pub fn of(latencies: &Latencies, time: Duration, server_cpu: Duration) -> Self {
        let operations = latencies.count() as f64;
        Self {
            operations_per_second: operations / time.as_secs_f64(),
            p50_ms: latencies.percentile_ms(50.0),
            p99_ms: latencies.percentile_ms(99.0),
            server_cpu_us: server_cpu.as_secs_f64() * 1e6 / operations.max(1.0),
            generator_cpu_us: None,
            percentiles_ms: percentiles_ms(latencies),
            counts: None,
        }
    }
}

/// The values of several runs.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    pub least: f64,
    pub median: f64,
    pub most: f64,
    runs: usize,
}

impl Spread {
    /// Ignores missing figures and ratios to zero, which are not finite.
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.retain(|value| value.is_finite());
        let (least, most) =
            (values.iter().copied().reduce(f64::min)?, values.iter().copied().reduce(f64::max)?);
        Some(Self { least, most, runs: values.len(), median: median(values) })
    }

    /// The median, and half the distance between the extremes.
    fn with_percent(self) -> String {
        if self.runs == 1 || self.median == 0.0 {
            return number(self.median);
        }
        format!("{} ±{:.0}%", number(self.median), (self.most - self.least) * 50.0 / self.median)
    }

    fn with_extremes(self) -> String {
        let [least, median, most] = [self.least, self.median, self.most].map(number);
        if self.runs == 1 { median } else { format!("{median} ({least} to {most})") }
    }
}

impl<T> Outcome<T> {
    /// `None` after a failure, because the runs before it would look better than the server is.
    pub fn spread(&self, figure: impl Fn(&T) -> f64) -> Option<Spread> {
        Spread::of(self.runs.iter().map(figure).collect()).filter(|_| self.failure.is_none())
    }

    fn cell(&self, text: impl Fn(&Self) -> Option<String>) -> String {
        if self.failure.is_some() { "failed".into() } else { text(self).unwrap_or_default() }
    }
}

impl<T> Row<T> {
    pub fn map<U>(&self, name: &str, part: impl Fn(&T) -> U) -> Row<U> {
        let outcomes = self.outcomes.iter().map(|Outcome { server, runs, failure }| Outcome {
            server: server.clone(),
            runs: runs.iter().map(&part).collect(),
            failure: failure.clone(),
        });
        Row { id: self.id.clone(), name: name.into(), members: self.members, outcomes: outcomes.collect() }
    }

    pub fn title(&self) -> String {
        format!("{}, {}", self.name, members(self.members))
    }

    pub fn describe_run(&self, contestant: usize) -> String {
        format!("{} x {}: {}", self.members, self.outcomes[contestant].server, self.name)
    }

    fn cells(&self, text: impl Fn(&Outcome<T>) -> Option<String>) -> Vec<String> {
        self.outcomes.iter().map(|outcome| outcome.cell(&text)).collect()
    }

    /// A value for each server, then the ratio of Quorate to each other server. Ratios are computed within
    /// each round, because other load on the machine affects all runs of a round.
    pub fn compare(&self, figure: impl Fn(&T) -> f64 + Copy) -> Vec<String> {
        let (ours, others) = self.outcomes.split_last().expect("Quorate is always measured");
        let ratio = |other: &Outcome<T>| {
            let ratios = ours.runs.iter().zip(&other.runs).map(|(ours, other)| figure(ours) / figure(other));
            let is_valid = ours.failure.is_none() && other.failure.is_none();
            Spread::of(ratios.collect()).filter(|_| is_valid).map(Spread::with_percent).unwrap_or_default()
        };
        let mut cells = self.cells(|outcome| outcome.spread(figure).map(Spread::with_percent));
        cells.extend(others.iter().map(ratio));
        cells
    }

    pub fn failures(&self) -> impl Iterator<Item = String> {
        self.outcomes.iter().filter_map(|outcome| {
            let reason = outcome.failure.as_ref()?.lines().next().unwrap_or_default();
            Some(format!("{} failed in \"{}\": {reason}", outcome.server, self.title()))
        })
    }
}

pub fn members(count: usize) -> String {
    format!("{count} member{}", if count == 1 { "" } else { "s" })
}

/// Also creates the folder of the file.
pub fn write(file: &Path, text: &str) -> Result<()> {
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.map_err(|error| anyhow!("cannot write {}: {error}", file.display()))
}

/// Three significant digits for most values, and commas between thousands.
pub fn number(value: f64) -> String {
    match value {
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => {
            let mut text = format!("{value:.0}");
            (1..text.len()).rev().skip(2).step_by(3).for_each(|at| text.insert(at, ','));
            text
        }
    }
}

#[derive(Debug)]
pub struct Table {
    pub title: String,
    pub explanation: &'static str,
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
    /// Whether the columns after the first contain numbers.
    pub is_numeric: bool,
    pub failures: Vec<String>,
}

impl Table {
    /// The columns are aligned, so that the text is readable in a terminal, too.
    pub fn markdown(&self) -> String {
        let lines = || std::iter::once(&self.head).chain(&self.rows);
        let width = |column: usize| lines().map(|cells| cells[column].chars().count()).fold(3, usize::max);
        let is_right = |column: usize| column > 0 && self.is_numeric;
        let line = |cells: &Vec<String>| {
            let padded = cells.iter().enumerate().map(|(column, cell)| match is_right(column) {
                true => format!("| {cell:>0$} ", width(column)),
                false => format!("| {cell:0$} ", width(column)),
            });
            padded.collect::<String>() + "|\n"
        };
        let rule = |column| "-".repeat(width(column) - 1) + if is_right(column) { ":" } else { "-" };
        let rule = (0..self.head.len()).map(rule).collect();
        let table: String = [&self.head, &rule].into_iter().chain(&self.rows).map(line).collect();
        let failures: String = self.failures.iter().map(|failure| format!("\n{failure}\n")).collect();
        format!("\n### {}\n\n{}\n\n{table}{failures}", self.title, self.explanation)
    }
}

impl Report {
    pub fn new(contestants: &[Contestant], smoke: bool) -> Result<Self> {
        let processors = fs::read_to_string("/proc/cpuinfo")?;
        let model =
            processors.lines().find_map(|line| Some(line.strip_prefix("model name")?.split_once(": ")?.1));
        let mut setting = vec![format!(
            "Clients and servers share {} cores ({}).",
            std::thread::available_parallelism()?,
            model.unwrap_or(std::env::consts::ARCH)
        )];
        for Contestant { name, binary, .. } in contestants {
            let printed = programs::output(Command::new(binary).arg("--version"))?;
            let field = |label: &str| printed.split_once(label)?.1.lines().next();
            // The checkout may be at another commit than the program.
            let commit = field("Git SHA: ").unwrap_or("unknown");
            // Quorate prints its own version after that of the etcd that it replaces.
            setting.push(match field("Quorate Version: ") {
                Some(version) => format!("Version of {name}: {version}, commit {commit}."),
                None => format!("Version of {name}: {}.", field("etcd Version: ").unwrap_or("unknown")),
            });
        }
        match contestants.last().and_then(|ours| ours.binary.parent()?.file_name()?.to_str()) {
            Some(profile @ ("debug" | "release" | "production")) => {
                setting.push(format!("Build profile of Quorate: {profile}."));
            }
            Some("shipped") => {
                setting.push("Quorate is the static program from the archive of the release.".into())
            }
            _ => {}
        }
        if smoke {
            setting.push("This is a smoke run at tiny sizes: the figures mean nothing.".into());
        } else if cfg!(debug_assertions) {
            setting.push("The load generator is not optimised and limits the rates: use --release.".into());
        }
        let servers = contestants.iter().map(|contestant| contestant.name.into()).collect();
        Ok(Self { setting, servers, ..Self::default() })
    }

    pub fn merge(paths: &[PathBuf]) -> Result<Self> {
        fn add<T>(rows: &mut Vec<Row<T>>, later: Vec<Row<T>>) {
            for row in later {
                match rows.iter_mut().find(|earlier| earlier.title() == row.title()) {
                    Some(earlier) => *earlier = row,
                    None => rows.push(row),
                }
            }
        }
        let mut all = Self::default();
        for path in paths {
            let read = || anyhow::Ok(serde_json::from_slice(&fs::read(path)?)?);
            let Self {
                mut setting,
                servers,
                kubernetes,
                speed,
                features,
                footprint,
                large,
                never_stops,
                bad_machines,
                recipes,
            } = read().map_err(|error| anyhow!("--merge {}: {error}", path.display()))?;
            if !all.servers.is_empty() && all.servers != servers {
                let (path, expected) = (path.display(), &all.servers);
                bail!("--merge {path}: its servers are {servers:?}, not {expected:?}");
            }
            all.servers = servers;
            setting.retain(|sentence| !all.setting.contains(sentence));
            all.setting.extend(setting);
            add(&mut all.kubernetes, kubernetes);
            add(&mut all.speed, speed);
            add(&mut all.features, features);
            add(&mut all.footprint, footprint);
            add(&mut all.large, large);
            add(&mut all.never_stops, never_stops);
            add(&mut all.bad_machines, bad_machines);
            add(&mut all.recipes, recipes);
        }
        Ok(all)
    }

    /// The numbers of rows in which Quorate has worked and failed.
    pub fn count(&self) -> (usize, usize) {
        fn failed<T>(rows: &[Row<T>]) -> Vec<bool> {
            rows.iter().map(|row| row.outcomes.last().is_some_and(|ours| ours.failure.is_some())).collect()
        }
        let Self { kubernetes, speed, footprint, large, never_stops, bad_machines, .. } = self;
        let rows = [
            failed(kubernetes),
            failed(speed),
            failed(&self.features),
            failed(footprint),
            failed(large),
            failed(never_stops),
            failed(bad_machines),
            failed(&self.recipes),
        ]
        .concat();
        let failed = rows.iter().filter(|failed| **failed).count();
        (rows.len() - failed, failed)
    }

    pub fn save(&self, path: &Path) -> Result<()> {
        let json = serde_json::to_string(self)?;
        for (extension, text) in [("md", self.markdown()), ("json", json), ("html", page::render(self))] {
            write(&path.with_added_extension(extension), &text)?;
        }
        Ok(())
    }

    pub fn markdown(&self) -> String {
        let apart = [features::table::table(self), self.endurance(), recipes::table(self)];
        let apart = apart.into_iter().filter(|table| !table.rows.is_empty());
        let apart: String = apart.map(|table| table.markdown()).collect();
        format!("{}\n{}{apart}", self.setting.join(" "), self.markdown_tables())
    }

    /// All tables but [`features::table::table`], [`Self::endurance`] and [`recipes::table`], which the manual shows apart.
    pub fn markdown_tables(&self) -> String {
        let [ceilings, threads] = counts::tables(self);
        let tables = [
            self.rates(),
            self.latencies(),
            ceilings,
            threads,
            self.footprints(),
            self.large_stores(),
            self.pauses(),
            self.events(),
        ];
        let tables = self.kubernetes_cases().chain(tables).filter(|table| !table.rows.is_empty());
        tables.map(|table| table.markdown()).collect()
    }

    /// The numbers of members in the speed rows, in rising order.
    pub fn speed_sizes(&self) -> BTreeSet<usize> {
        self.speed.iter().map(|row| row.members).collect()
    }

    /// The heads for [`Row::cells`].
    pub fn heads(&self, unit: &str) -> Vec<String> {
        self.servers.iter().map(|server| format!("{server}{unit}")).collect()
    }

    /// Like [`Self::heads`], for the events, which a smoke run has only for Quorate.
    fn event_heads(&self, unit: &str) -> Vec<String> {
        let outcomes = self.never_stops.iter().take(1).flat_map(|row| &row.outcomes);
        outcomes.map(|outcome| format!("{}{unit}", outcome.server)).collect()
    }

    /// The heads for [`Row::compare`].
    pub fn compared_heads(&self, unit: &str, ratio: &str) -> Vec<String> {
        let others = self.servers.iter().filter(|server| *server != QUORATE);
        self.heads(unit).into_iter().chain(others.map(|other| format!("{ratio}, {other} = 1"))).collect()
    }

    fn speed_table(
        &self,
        heads: [Vec<String>; 2],
        cells: impl Fn(&Row<Figures>) -> [Vec<String>; 2],
    ) -> Table {
        let row = |row: &Row<Figures>| {
            [vec![row.name.clone(), row.members.to_string()], cells(row).concat()].concat()
        };
        Table {
            title: "".into(),
            explanation: "",
            head: [vec!["work".into(), "members".into()], heads.concat()].concat(),
            rows: self.speed.iter().map(row).collect(),
            is_numeric: true,
            failures: Vec::new(),
        }
    }

    /// One table for each case.
    pub fn kubernetes_cases(&self) -> impl Iterator<Item = Table> {
        self.kubernetes.iter().map(|row| {
            let line = |name: &str| [vec![name.into()], row.compare(measure_named(name))].concat();
            let mut rows: Vec<_> = row.measures().iter().map(|measure| line(&measure.name)).collect();
            if rows.is_empty() {
                // All servers have failed, and one line shows that.
                rows.push(line("all"));
            }
            Table {
                title: format!("Kubernetes: {}", row.title()),
                explanation: "Clients and members use TLS with certificates on both sides.",
                head: [vec!["measure".into()], self.compared_heads("", "ratio")].concat(),
                rows,
                is_numeric: true,
                failures: row.failures().collect(),
            }
        })
    }

    pub fn rates(&self) -> Table {
        Table {
            title: "Rate and CPU".into(),
            explanation: "Operations per second, and CPU time of all members for one operation. Medians of \
                the rounds; ± is half the distance between the best and the worst round.",
            failures: self.speed.iter().flat_map(Row::failures).collect(),
            ..self
                .speed_table([self.compared_heads(" /s", "rate"), self.compared_heads(" µs", "CPU")], |row| {
                    [row.compare(|run| run.operations_per_second), row.compare(|run| run.server_cpu_us)]
                })
        }
    }

    pub fn latencies(&self) -> Table {
        let latency = |outcome: &Outcome<Figures>| {
            let (p50, p99) = (outcome.spread(|run| run.p50_ms)?, outcome.spread(|run| run.p99_ms)?);
            Some(format!("{} / {}", number(p50.median), number(p99.median)))
        };
        let generator = |row: &Row<Figures>| {
            let times = row.outcomes.last()?.runs.iter().filter_map(|run| run.generator_cpu_us);
            Spread::of(times.collect()).map(|time| number(time.median))
        };
        Table {
            title: "Latency".into(),
            explanation: "Median and 99th percentile at the rates above. The last column is the CPU time of \
                the load generator for one operation on Quorate.",
            ..self.speed_table([self.heads(" p50 / p99 ms"), vec!["generator µs".into()]], |row| {
                [row.cells(latency), vec![generator(row).unwrap_or_default()]]
            })
        }
    }

    pub fn footprints(&self) -> Table {
        let rows =
            |row| FOOTPRINTS.map(|(name, figure)| [vec![name.into()], Row::compare(row, figure)].concat());
        Table {
            title: "Memory, disk and start".into(),
            explanation: "One member with 1,000,000 keys of 64 B and random values of 256 B. The disk \
                includes the WAL. The deletes remove 61 % of the keys, and a compaction follows them.",
            head: [vec!["measure".into()], self.compared_heads("", "ratio")].concat(),
            rows: self.footprint.iter().flat_map(rows).collect(),
            is_numeric: true,
            failures: self.footprint.iter().flat_map(Row::failures).collect(),
        }
    }

    pub fn large_stores(&self) -> Table {
        let rows = |row| LARGE.map(|(name, figure)| [vec![name.into()], Row::compare(row, figure)].concat());
        Table {
            title: "More data than memory".into(),
            explanation: "One member with 2 GB of memory, and 10,000,000 keys of 32 B with values of 1 KB. The \
                puts of 100 clients replace keys all over the store.",
            head: [vec!["measure".into()], self.compared_heads("", "ratio")].concat(),
            rows: self.large.iter().flat_map(rows).collect(),
            is_numeric: true,
            failures: self.large.iter().flat_map(Row::failures).collect(),
        }
    }

    pub fn pauses(&self) -> Table {
        let row = |row: &Row<Pause>| {
            let gaps = row.cells(|outcome| outcome.spread(|run| run.gap_ms).map(Spread::with_extremes));
            let slowest =
                row.cells(|outcome| outcome.spread(|run| run.longest_ms).map(|all| number(all.most)));
            let failed = row
                .cells(|outcome| Some(outcome.runs.iter().map(|run| run.failed).sum::<usize>().to_string()));
            let p99 = row.cells(|outcome| outcome.spread(|run| run.p99_ms).map(|all| number(all.median)));
            let elections =
                row.cells(|outcome| Some(outcome.runs.iter().map(|run| run.elections).max()?.to_string()));
            [vec![row.name.clone()], gaps, p99, slowest, failed, elections].concat()
        };
        let heads = [" gap ms", " p99 ms", " slowest ms", " failed", " elections"]
            .map(|unit| self.event_heads(unit))
            .concat();
        Table {
            title: "Never stops".into(),
            explanation: "Three members receive 2,000 writes per second. The gap is the longest time between \
                two acknowledgements: the median of the runs, with the extremes. The slowest write and the \
                number of failed writes are of all runs. A write fails if it has no success within 5 s, \
                including retries.",
            head: [vec!["during".into()], heads].concat(),
            rows: self.never_stops.iter().map(row).collect(),
            is_numeric: true,
            failures: self.never_stops.iter().flat_map(Row::failures).collect(),
        }
    }

    pub fn endurance(&self) -> Table {
        let count = |value: f64| if value < 100.0 { value.to_string() } else { number(value) };
        let failover = |outcome: &Outcome<Endurance>| {
            let bound = if outcome.runs.iter().all(|run| run.has_failed_over) { "" } else { "over " };
            Some(format!("{bound}{}", number(outcome.spread(|run| run.failover_s)?.median)))
        };
        let row = |row: &Row<Endurance>| {
            let counts = ENDURANCE_COUNTS.map(|(_, figure, _)| {
                row.cells(|outcome| outcome.spread(figure).map(|all| count(all.median)))
            });
            [vec![row.name.clone()], counts.concat(), row.cells(failover)].concat()
        };
        let heads = ENDURANCE_COUNTS.map(|(name, ..)| self.heads(&format!(" {name}")));
        Table {
            title: "Service on bad machines".into(),
            explanation: "All three members have the same flaw. 6 clients put values of 4 KiB and 3 clients \
                read, each with a pause of 25 ms after a request. 3 leases of 5 s are renewed every second. In \
                the middle of the run, the leader is killed, which needs one election. Elections are new terms. \
                A write fails if it has no success within 15 s, including retries. The failover lasts from the \
                kill until a new write succeeds.",
            head: [vec!["machines".into()], heads.concat(), self.heads(" failover s")].concat(),
            rows: self.bad_machines.iter().map(row).collect(),
            is_numeric: true,
            failures: self.bad_machines.iter().flat_map(Row::failures).collect(),
        }
    }

    pub fn events(&self) -> Table {
        let note = |outcome: &Outcome<Pause>| Some(outcome.runs.last()?.note.clone());
        let rows = self.never_stops.iter().map(|row| [vec![row.name.clone()], row.cells(note)].concat());
        Table {
            title: "The events themselves".into(),
            explanation: "A server can avoid pauses by working slowly, so this is its progress in the \
                last run.",
            head: [vec!["event".into()], self.event_heads("")].concat(),
            rows: rows.filter(|cells| cells[1..].iter().any(|cell| !cell.is_empty())).collect(),
            is_numeric: false,
            failures: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(etcd: &[f64], quorate: &[f64]) -> Row<f64> {
        let outcome =
            |server: &str, runs: &[f64]| Outcome { server: server.into(), runs: runs.into(), failure: None };
        let outcomes = vec![outcome("etcd", etcd), outcome(QUORATE, quorate)];
        Row { id: "put".into(), name: "put".into(), members: 1, outcomes }
    }

    #[test]
    fn ratios_are_computed_within_each_round() {
        let cells = row(&[100.0, 200.0, 400.0], &[200.0, 400.0, 800.0]).compare(|run| *run);
        assert_eq!(cells, ["200 ±75%", "400 ±75%", "2.00 ±0%"]);
    }

    #[test]
    fn a_failed_server_has_no_figure_and_no_ratio() {
        let mut row = row(&[1.0], &[2.0, 2.0]);
        row.outcomes[0].failure = Some("no leader\nits log".into());
        assert_eq!(row.compare(|run| *run), ["failed", "2.00 ±0%", ""]);
        assert_eq!(row.failures().collect::<Vec<_>>(), ["etcd failed in \"put, 1 member\": no leader"]);
    }

    #[test]
    fn numbers_have_few_decimals_and_commas() {
        let numbers = [0.456, 9.999, 99.99, 1_000.0, 123_456.0, 1_234_567.0].map(number);
        assert_eq!(numbers, ["0.46", "10.0", "100", "1,000", "123,456", "1,234,567"]);
    }
}
