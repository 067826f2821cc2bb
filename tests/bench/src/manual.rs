//! The report as a page of the manual, with charts. The page begins with the losses, which it derives from the
//! figures, so that no author chooses them.

use super::{
    features,
    page::{self, Group},
    report::{self, Better, ENDURANCE_COUNTS, FOOTPRINTS, Figure, Pause, Report, Row, Table, number},
};
use anyhow::{Context as _, Result, ensure};
use std::{fs, path::Path};

/// The figures of the chart for a load of Kubernetes.
const CHARTED: [&str; 6] = [
    report::WRITE_RATE,
    report::WRITE_CPU,
    report::LONGEST_REQUEST,
    report::END_MEMORY,
    report::END_DISK,
    report::START,
];

const PAUSES: [(&str, Figure<Pause>); 3] = [
    ("longest gap, ms", |run| run.gap_ms),
    ("slowest write, ms", |run| run.longest_ms),
    ("failed writes", |run| run.failed as f64),
];

const PAGE: &str = "testing/benchmark.md";
const HEADING: &str = "\n## ";
/// The last heading of the first part of the page. Each later heading begins a part that is from a run of its own.
const ALL_FIGURES: &str = "\n## All figures\n";

/// Replaces those parts of `testing/benchmark.md` below `docs` for which the report has rows. The folder
/// `images/benchmark` belongs to the first part.
///
/// # Errors
/// The report does not compare exactly etcd and Quorate, or a file cannot be read or written.
pub fn publish(report: &Report, docs: &Path) -> Result<()> {
    ensure!(
        report.servers == ["etcd", report::QUORATE],
        "--publish needs a report of etcd and Quorate, but this one has {:?}",
        report.servers
    );
    if !report.markdown_tables().is_empty() {
        replace(docs, |old| Ok(publish_charts(report, docs)? + after(old, ALL_FIGURES)))?;
    }
    if !report.features.is_empty() {
        publish_part(docs, "Features", &features(report))?;
    }
    if report.bad_machines.is_empty() {
        Ok(())
    } else {
        publish_part(docs, "Bad machines", &bad_machines(report))
    }
}

/// Replaces the part of the page with this title, or adds it at the end.
///
/// # Errors
/// The page cannot be read or written.
pub fn publish_part(docs: &Path, title: &str, text: &str) -> Result<()> {
    let heading = format!("{HEADING}{title}\n");
    replace(docs, |old| {
        Ok(match old.split_once(&heading) {
            Some((before, _)) => format!("{before}{heading}\n{text}{}", after(old, &heading)),
            None => format!("{old}{heading}\n{text}"),
        })
    })
}

fn replace(docs: &Path, change: impl FnOnce(&str) -> Result<String>) -> Result<()> {
    let page = docs.join(PAGE);
    let old =
        fs::read_to_string(&page).with_context(|| format!("--publish: cannot read {}", page.display()))?;
    report::write(&page, &change(&old)?).context("--publish")
}

/// The page from the next heading after `heading` on.
fn after<'a>(page: &'a str, heading: &str) -> &'a str {
    let rest = page.split_once(heading).map_or(page, |(_, rest)| rest);
    rest.find(HEADING).map_or("", |at| &rest[at..])
}

/// Replaces the charts, and returns the first part of the page.
fn publish_charts(report: &Report, docs: &Path) -> Result<String> {
    let (images, charts) = (docs.join("images/benchmark"), charts(report));
    if images.exists() {
        fs::remove_dir_all(&images)?;
    }
    charts
        .iter()
        .try_for_each(|chart| report::write(&images.join(&chart.file), &chart.svg))
        .context("--publish")?;
    Ok(markdown(report, &charts))
}

fn features(report: &Report) -> String {
    let losses = report.features.iter().flat_map(features::table::losses).collect();
    format!(
        "{}\n\n[The method](benchmark-method.md#features) describes the data, and how to repeat the run.\n{}{}",
        report.setting.join("\n"),
        table_of_losses("Features for which etcd needed less CPU", losses).markdown(),
        features::table::table(report).markdown(),
    )
}

fn bad_machines(report: &Report) -> String {
    let mut rows = Vec::new();
    for row in &report.bad_machines {
        rows.extend(
            ENDURANCE_COUNTS.iter().filter_map(|(name, figure, better)| loss(row, name, figure, *better)),
        );
        rows.extend(loss(row, "failover, s", |run| run.failover_s, Better::Less));
    }
    format!(
        "{}\n\n\
         Both servers get the same clients, time limits and retries. [The method](benchmark-method.md#bad-machines) \
         describes the flaws,\nand how to repeat the run.\n{}{}",
        report.setting.join("\n"),
        report.endurance().markdown(),
        table_of_losses("Where etcd was better on bad machines", rows).markdown(),
    )
}

fn markdown(report: &Report, charts: &[Chart]) -> String {
    let link = |chart: &Chart| format!("\n![{}](../images/benchmark/{})\n", chart.title, chart.file);
    let charts: String = charts.iter().map(link).collect();
    format!(
        "# Benchmark\n\n<!-- `bench --publish` writes this page. Do not edit it. -->\n\n\
         The charts and \"All figures\" are from one run. {}\n\n\
         Both servers sync each write. Absolute figures depend on the machine, so compare the two servers, and ignore \
         differences\nbelow a quarter. [The method](benchmark-method.md) describes each load, and how to repeat the run.\n\n\
         ## At a glance\n{charts}{}{ALL_FIGURES}{}",
        report.setting.iter().cloned().chain(omissions(report)).collect::<Vec<_>>().join("\n"),
        losses(report).markdown(),
        report.markdown_tables(),
    )
}

/// A reader must not take a section that was left out for one without losses.
fn omissions(report: &Report) -> Option<String> {
    let sections = [
        ("Kubernetes", report.kubernetes.len()),
        ("small values", report.speed.len()),
        ("the footprint of a million keys", report.footprint.len()),
        ("more data than memory", report.large.len()),
        ("pauses during maintenance and failures", report.never_stops.len()),
    ];
    let omitted: Vec<_> = sections.iter().filter(|(_, rows)| *rows == 0).map(|(name, _)| *name).collect();
    (!omitted.is_empty()).then(|| format!("Not measured in this run: {}.", omitted.join(", ")))
}

struct Chart {
    file: String,
    title: String,
    svg: String,
}

fn charts(report: &Report) -> Vec<Chart> {
    let chart = |file: &str, title: String, groups: Vec<Group>| {
        let svg = page::image(&title, &report.servers, &groups);
        (!groups.is_empty()).then(|| Chart { file: format!("{file}.svg"), title, svg })
    };
    let kubernetes = report.kubernetes.iter().map(|row| {
        let names = CHARTED.iter().filter(|name| row.measures().iter().any(|it| it.name == **name));
        let groups = names.map(|name| Group::of(name, row, report::measure_named(name)));
        chart(
            &format!("{}-{}", row.id, row.members),
            format!("Kubernetes: {}", row.title()),
            groups.collect(),
        )
    });
    let speed = report.speed_sizes().into_iter().map(|size| {
        let rows = report.speed.iter().filter(|row| row.members == size);
        let groups = rows.map(|row| Group::of(&row.name, row, |run| run.operations_per_second));
        let title = format!("Small values, {}: operations per second", report::members(size));
        chart(&format!("speed-{size}"), title, groups.collect())
    });
    let gaps = report.never_stops.iter().map(|row| Group::of(&row.name, row, |run| run.gap_ms));
    let gaps = chart("gaps", "Longest time without an acknowledged write, ms".into(), gaps.collect());
    kubernetes.chain(speed).chain([gaps]).flatten().collect()
}

/// Each figure whose median is worse for Quorate than for etcd.
fn losses(report: &Report) -> Table {
    let mut rows = Vec::new();
    for row in &report.kubernetes {
        for measure in row.measures() {
            rows.extend(loss(row, &measure.name, report::measure_named(&measure.name), measure.better));
        }
    }
    for row in &report.speed {
        rows.extend(loss(row, "operations per second", |run| run.operations_per_second, Better::More));
        rows.extend(loss(row, "server CPU, µs", |run| run.server_cpu_us, Better::Less));
        rows.extend(loss(row, "p99, ms", |run| run.p99_ms, Better::Less));
    }
    for row in &report.footprint {
        rows.extend(FOOTPRINTS.iter().filter_map(|(name, figure)| loss(row, name, figure, Better::Less)));
    }
    for row in &report.never_stops {
        rows.extend(PAUSES.iter().filter_map(|(name, figure)| loss(row, name, figure, Better::Less)));
    }
    table_of_losses("Where etcd was better", rows)
}

pub fn table_of_losses(title: &str, rows: Vec<Vec<String>>) -> Table {
    Table {
        title: title.into(),
        explanation: if rows.is_empty() {
            "etcd was better in no figure."
        } else {
            "Small differences are listed, too."
        },
        head: ["figure", "etcd", report::QUORATE].map(String::from).into(),
        rows,
        is_numeric: true,
        failures: Vec::new(),
    }
}

pub fn loss<T>(row: &Row<T>, name: &str, figure: impl Fn(&T) -> f64, better: Better) -> Option<Vec<String>> {
    let etcd = row.outcomes.first()?.spread(&figure)?.median;
    let ours = row.outcomes.last()?.spread(&figure)?.median;
    let is_worse = match better {
        Better::Less => ours > etcd,
        Better::More => ours < etcd,
        Better::Neither => false,
    };
    is_worse.then(|| vec![format!("{}: {name}", row.title()), number(etcd), number(ours)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::{store::Cpu, table::Cost};
    use crate::report::{Endurance, Figures, Measure, Outcome};
    use harness::assert_contains;

    fn rows<T>(name: &str, etcd: T, ours: T) -> Vec<Row<T>> {
        let outcome = |server: &str, run| Outcome { server: server.into(), runs: vec![run], failure: None };
        let outcomes = vec![outcome("etcd", etcd), outcome(report::QUORATE, ours)];
        vec![Row { id: name.into(), name: name.into(), members: 1, outcomes }]
    }

    #[test]
    fn a_run_replaces_only_its_own_part_of_the_page() -> Result<()> {
        let docs = tempfile::tempdir()?;
        let (page, chart) =
            (docs.path().join("testing/benchmark.md"), docs.path().join("images/benchmark/speed-1.svg"));
        report::write(&page, "")?;
        let empty = || Report { servers: vec!["etcd".into(), report::QUORATE.into()], ..Report::default() };
        let speed = |name| Report { speed: rows(name, Figures::default(), Figures::default()), ..empty() };
        let lossy = || Endurance { lost_leases: 2, ..Endurance::default() };
        let bad = |name| Report { bad_machines: rows(name, Endurance::default(), lossy()), ..empty() };
        for report in [speed("old puts"), bad("old disks"), speed("new puts")] {
            publish(&report, docs.path())?;
        }
        assert_contains(&fs::read_to_string(&page)?, &["new puts", "old disks"]);
        publish_part(docs.path(), "Other", "other figures\n")?;
        publish(&bad("new disks"), docs.path())?;
        let cost =
            |ms| Some(Cost { usual: Cpu { ms, generator_ms: 0.0 }, tenfold: Cpu { ms, generator_ms: 0.0 } });
        publish(&Report { features: rows("hash", cost(1.0), cost(2.0)), ..empty() }, docs.path())?;
        let text = fs::read_to_string(&page)?;
        assert_contains(
            &text,
            &["new puts", "new disks, 1 member: lost leases", "other figures", "hash, 1 member: CPU, ms"],
        );
        assert!(!text.contains("old puts") && !text.contains("old disks") && chart.exists(), "{text}");
        Ok(())
    }

    #[test]
    fn the_losses_are_the_figures_in_which_etcd_was_better() {
        let run = |value| {
            let measure = |name, better| Measure { better, ..Measure::new(name, value) };
            vec![
                measure("rate", Better::More),
                measure("disk", Better::Less),
                measure("cores", Better::Neither),
            ]
        };
        let lost = |etcd, ours| {
            losses(&Report { kubernetes: rows("pods", run(etcd), run(ours)), ..Report::default() }).rows
        };
        assert_eq!(lost(1.0, 2.0), [["pods, 1 member: disk", "1.00", "2.00"]]);
        assert_eq!(lost(2.0, 1.0), [["pods, 1 member: rate", "2.00", "1.00"]]);
    }
}
