//! The results of a benchmark, and the parts from which the sections make their tables.

use crate::{
    page::{self, Chart},
    sections::{SECTIONS, Section},
    servers::Contestant,
};
use anyhow::{Context as _, Result, anyhow, bail};
use harness::{
    programs,
    statistics::{Latencies, median},
};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The name of the contestant under test. Ratios compare it with each of the others.
pub const QUORATE: &str = "Quorate";
pub const PERCENTILES: [f64; 9] = [0.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.5, 99.9, 99.99];

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The machine and the programs, as sentences.
    pub setting: Vec<String>,
    pub servers: Vec<String>,
    /// The rows of each section that was measured, by its name.
    pub sections: BTreeMap<String, Vec<Row<Value>>>,
}

/// The rows of one section, as a reader sees them.
#[derive(Debug, Default)]
pub struct View {
    pub tables: Vec<Table>,
    /// For the published page.
    pub charts: Vec<Chart>,
    /// For the published page: the results of [`Row::loss`].
    pub losses: Vec<Vec<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Row<T> {
    /// The value for `--only`.
    pub id: String,
    pub name: String,
    pub members: usize,
    /// One for each server of the section; Quorate is last.
    pub outcomes: Vec<Outcome<T>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome<T> {
    pub server: String,
    pub runs: Vec<T>,
    pub failure: Option<String>,
}

/// One figure of a run. Most sections have a list of these for each run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Measure {
    pub name: String,
    #[serde(deserialize_with = "null_as_nan")]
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

    pub fn with(self, better: Better) -> Self {
        Self { better, ..self }
    }
}

/// JSON has `null` in place of a value that is not finite, such as a ratio to zero.
fn null_as_nan<'de, D: Deserializer<'de>>(input: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or(f64::NAN))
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

impl View {
    pub fn of(table: Table) -> Self {
        Self { tables: vec![table], ..Self::default() }
    }

    /// One table with a line for each measure of each row. `label` names the line.
    pub fn of_measures(
        title: &str,
        explanation: &'static str,
        rows: &[Row<Vec<Measure>>],
        label: Label,
    ) -> Self {
        let (mut lines, mut losses) = (Vec::new(), Vec::new());
        for row in rows {
            let line = |name: &str| {
                let label = match label {
                    Label::Measure => name.into(),
                    Label::RowAndMeasure => format!("{}: {name}", row.title()),
                };
                [vec![label], row.compare(measure_named(name))].concat()
            };
            for Measure { name, better, .. } in row.measures() {
                lines.push(line(name));
                losses.extend(row.loss(name, measure_named(name), *better));
            }
            if row.measures().is_empty() {
                // All servers have failed, and one line shows that.
                lines.push(line("all"));
            }
        }
        let first = if label == Label::Measure { "measure" } else { "figure" };
        let head = [vec![first.into()], rows[0].compared_heads("", "ratio")].concat();
        Self { losses, ..Self::of(Table::new(title, explanation, head, lines).with_failures(rows)) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Label {
    /// For a table of one row.
    Measure,
    RowAndMeasure,
}

/// Selects one value of a run.
pub type Figure<T> = fn(&T) -> f64;

pub fn percentiles_ms(latencies: &Latencies) -> Vec<f64> {
    PERCENTILES.iter().map(|percentile| latencies.percentile_ms(*percentile)).collect()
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
    pub fn of(mut values: Vec<f64>) -> Option<Self> {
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

    pub fn with_extremes(self) -> String {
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
    pub fn title(&self) -> String {
        format!("{}, {}", self.name, members(self.members))
    }

    pub fn describe_run(&self, contestant: usize) -> String {
        format!("{} x {}: {}", self.members, self.outcomes[contestant].server, self.name)
    }

    pub fn cells(&self, text: impl Fn(&Outcome<T>) -> Option<String>) -> Vec<String> {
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

    /// The heads for [`Self::cells`].
    pub fn heads(&self, unit: &str) -> Vec<String> {
        self.outcomes.iter().map(|outcome| format!("{}{unit}", outcome.server)).collect()
    }

    /// The heads for [`Self::compare`].
    pub fn compared_heads(&self, unit: &str, ratio: &str) -> Vec<String> {
        let others = self.heads("").into_iter().filter(|server| server != QUORATE);
        self.heads(unit).into_iter().chain(others.map(|other| format!("{ratio}, {other} = 1"))).collect()
    }

    /// A line for a table of losses, if the median of a figure is worse for Quorate than for etcd.
    pub fn loss(&self, name: &str, figure: impl Fn(&T) -> f64, better: Better) -> Option<Vec<String>> {
        let etcd = self.outcomes.first()?.spread(&figure)?.median;
        let ours = self.outcomes.last()?.spread(&figure)?.median;
        let is_worse = match better {
            Better::Less => ours > etcd,
            Better::More => ours < etcd,
            Better::Neither => false,
        };
        is_worse.then(|| vec![format!("{}: {name}", self.title()), number(etcd), number(ours)])
    }

    fn failures(&self) -> impl Iterator<Item = String> {
        self.outcomes.iter().filter_map(|outcome| {
            let reason = outcome.failure.as_ref()?.lines().next().unwrap_or_default();
            Some(format!("{} failed in \"{}\": {reason}", outcome.server, self.title()))
        })
    }
}

/// Changes the type of the runs, by way of JSON.
pub fn convert<T: Serialize, U: DeserializeOwned>(rows: &[Row<T>]) -> Result<Vec<Row<U>>> {
    Ok(serde_json::from_value(serde_json::to_value(rows)?)?)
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

#[derive(Debug, Default)]
pub struct Table {
    pub title: String,
    pub explanation: &'static str,
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
    /// Whether the columns after the first contain numbers.
    pub is_numeric: bool,
    pub failures: Vec<String>,
    /// Plots around the table, which only the HTML page shows.
    pub above: String,
    pub below: String,
}

impl Table {
    pub fn new(title: &str, explanation: &'static str, head: Vec<String>, rows: Vec<Vec<String>>) -> Self {
        Self { title: title.into(), explanation, head, rows, is_numeric: true, ..Self::default() }
    }

    /// Adds the reason of each failure in these rows.
    pub fn with_failures<T>(self, rows: &[Row<T>]) -> Self {
        Self { failures: rows.iter().flat_map(Row::failures).collect(), ..self }
    }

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

    /// Each row replaces an earlier one of the same work.
    pub fn add<T: Serialize>(&mut self, section: &str, rows: &[Row<T>]) -> Result<()> {
        for row in convert(rows)? {
            let all = self.sections.entry(section.into()).or_default();
            match all.iter_mut().find(|earlier| earlier.id == row.id && earlier.title() == row.title()) {
                Some(earlier) => *earlier = row,
                None => all.push(row),
            }
        }
        Ok(())
    }

    pub fn merge(paths: &[PathBuf]) -> Result<Self> {
        let mut all = Self::default();
        for path in paths {
            let read = || anyhow::Ok(serde_json::from_slice(&fs::read(path)?)?);
            let Self { mut setting, servers, sections } =
                read().map_err(|error| anyhow!("--merge {}: {error}", path.display()))?;
            if !all.servers.is_empty() && all.servers != servers {
                let (path, expected) = (path.display(), &all.servers);
                bail!("--merge {path}: its servers are {servers:?}, not {expected:?}");
            }
            all.servers = servers;
            setting.retain(|sentence| !all.setting.contains(sentence));
            all.setting.extend(setting);
            sections.iter().try_for_each(|(section, rows)| all.add(section, rows))?;
        }
        Ok(all)
    }

    /// The numbers of rows in which Quorate has worked and failed.
    pub fn count(&self) -> (usize, usize) {
        let ours = || self.sections.values().flatten().filter_map(|row| row.outcomes.last());
        let failed = ours().filter(|ours| ours.failure.is_some()).count();
        (ours().count() - failed, failed)
    }

    /// The view of each section that has rows.
    pub fn views(&self) -> Result<Vec<(&'static Section, View)>> {
        let mut views = Vec::new();
        for section in &SECTIONS {
            let Some(rows) = self.sections.get(section.name) else { continue };
            let mut view = (section.view)(rows)
                .with_context(|| format!("cannot read the figures of the section {}", section.name))?;
            view.tables.retain(|table| !table.rows.is_empty() || !table.failures.is_empty());
            views.push((section, view));
        }
        Ok(views)
    }

    pub fn save(&self, path: &Path) -> Result<()> {
        // The figures are saved first, so that an error in a view does not lose them.
        write(&path.with_added_extension("json"), &serde_json::to_string(self)?)?;
        write(&path.with_added_extension("md"), &self.markdown()?)?;
        write(&path.with_added_extension("html"), &page::render(self, &self.tables()?))
    }

    pub fn markdown(&self) -> Result<String> {
        Ok(format!("{}\n{}", self.setting.join(" "), markdown(&self.tables()?)))
    }

    fn tables(&self) -> Result<Vec<Table>> {
        Ok(self.views()?.into_iter().flat_map(|(_, view)| view.tables).collect())
    }
}

pub fn markdown<'a>(tables: impl IntoIterator<Item = &'a Table>) -> String {
    tables.into_iter().map(Table::markdown).collect()
}

#[cfg(test)]
impl<T> Row<T> {
    /// A row of one member with these runs.
    pub fn example(name: &str, etcd: impl Into<Vec<T>>, ours: impl Into<Vec<T>>) -> Self {
        let outcome = |server: &str, runs| Outcome { server: server.into(), runs, failure: None };
        let outcomes = vec![outcome("etcd", etcd.into()), outcome(QUORATE, ours.into())];
        Self { id: name.into(), name: name.into(), members: 1, outcomes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_losses_are_the_figures_in_which_etcd_was_better() {
        let run = |value| {
            let figures = [("rate", Better::More), ("disk", Better::Less), ("cores", Better::Neither)];
            Vec::from(figures.map(|(name, better)| Measure::new(name, value).with(better)))
        };
        let lost = |etcd, ours| {
            View::of_measures("", "", &[Row::example("pods", [run(etcd)], [run(ours)])], Label::Measure)
                .losses
        };
        assert_eq!(lost(1.0, 2.0), [["pods, 1 member: disk", "1.00", "2.00"]]);
        assert_eq!(lost(2.0, 1.0), [["pods, 1 member: rate", "2.00", "1.00"]]);
    }

    #[test]
    fn a_later_row_replaces_the_earlier_one_and_may_have_infinite_values() -> Result<()> {
        let mut report = Report::default();
        for ours in [5.0, f64::INFINITY] {
            let run = |value| vec![Measure::new("ratio", value)];
            report.add("footprint", &[Row::example("keys", [run(1.0)], [run(ours)])])?;
        }
        assert_eq!(report.tables()?[0].rows, [["ratio", "1.00", "", ""]]);
        Ok(())
    }

    #[test]
    fn ratios_are_computed_within_each_round() {
        let cells = Row::example("put", [100.0, 200.0, 400.0], [200.0, 400.0, 800.0]).compare(|run| *run);
        assert_eq!(cells, ["200 ±75%", "400 ±75%", "2.00 ±0%"]);
    }

    #[test]
    fn a_failed_server_has_no_figure_and_no_ratio() {
        let mut row = Row::example("put", [1.0], [2.0, 2.0]);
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
