//! The report as a page of the manual, with charts. Each part of the page lists its losses before its tables. They
//! are derived from the figures, so that no author chooses them.

use crate::{
    page::Chart,
    report::{self, QUORATE, Report, Table, View},
    sections::{Place, SECTIONS, Section},
};
use anyhow::{Context as _, Result, ensure};
use std::{fs, path::Path};

const PAGE: &str = "testing/benchmark.md";
const HEADING: &str = "\n## ";
/// The last heading of the first part of the page. Each later heading begins a part that is from a run of its own.
const ALL_FIGURES: &str = "\n## All figures\n";

/// Replaces those parts of `testing/benchmark.md` below `docs` for which the report has rows. The folder
/// `images/benchmark` belongs to the first part.
///
/// # Errors
/// The report has other servers than its sections have by default, or a file cannot be read or written.
pub fn publish(report: &Report, docs: &Path) -> Result<()> {
    let views = report.views()?;
    let needs_etcd = views.iter().any(|(section, _)| section.measures_etcd(false));
    ensure!(
        report.servers == ["etcd", QUORATE] || (report.servers == [QUORATE] && !needs_etcd),
        "--publish needs a report of etcd and Quorate, but this one has {:?}",
        report.servers
    );
    let first: Vec<_> =
        views.iter().filter(|(section, _)| matches!(section.place, Place::First(_))).collect();
    if !first.is_empty() {
        replace(docs, |old| Ok(publish_first(report, &first, docs)? + after(old, ALL_FIGURES)))?;
    }
    for (section, view) in &views {
        let Place::Own { title, introduction, losses } = section.place else { continue };
        let text = format!(
            "{}\n{}{}{}",
            report.setting.join("\n"),
            introduction.map(|text| format!("\n{text}\n")).unwrap_or_default(),
            losses.map(|title| table_of_losses(title, view.losses.clone())).unwrap_or_default(),
            report::markdown(&view.tables),
        );
        publish_part(docs, title, &text)?;
    }
    Ok(())
}

/// Replaces the part of the page with this title, or adds it at the end.
fn publish_part(docs: &Path, title: &str, text: &str) -> Result<()> {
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
fn publish_first(report: &Report, views: &[&(&Section, View)], docs: &Path) -> Result<String> {
    let (images, mut links) = (docs.join("images/benchmark"), String::new());
    if images.exists() {
        fs::remove_dir_all(&images)?;
    }
    for Chart { file, title, svg } in views.iter().flat_map(|(_, view)| &view.charts) {
        report::write(&images.join(file), svg).context("--publish")?;
        links += &format!("\n![{title}](../images/benchmark/{file})\n");
    }
    let losses = views.iter().flat_map(|(_, view)| view.losses.clone()).collect();
    Ok(format!(
        "# Benchmark\n\n<!-- `bench --publish` writes this page. Do not edit it. -->\n\n\
         The charts and \"All figures\" are from one run. {}\n\n\
         Both servers sync each write. Absolute figures depend on the machine, so compare the two servers, and ignore \
         differences\nbelow a quarter. [The method](benchmark-method.md) describes each load, and how to repeat the run.\n\n\
         ## At a glance\n{links}{}{ALL_FIGURES}{}",
        report.setting.iter().cloned().chain(omissions(views)).collect::<Vec<_>>().join("\n"),
        table_of_losses("Where etcd was better", losses),
        report::markdown(views.iter().flat_map(|(_, view)| &view.tables)),
    ))
}

/// A reader must not take a section that was left out for one without losses.
fn omissions(views: &[&(&Section, View)]) -> Option<String> {
    let omission = |section: &Section| match section.place {
        Place::First(words) if views.iter().all(|(shown, _)| shown.name != section.name) => Some(words),
        _ => None,
    };
    let omitted: Vec<_> = SECTIONS.iter().filter_map(omission).collect();
    (!omitted.is_empty()).then(|| format!("Not measured in this run: {}.", omitted.join(", ")))
}

fn table_of_losses(title: &str, rows: Vec<Vec<String>>) -> String {
    let explanation =
        if rows.is_empty() { "etcd was better in no figure." } else { "Small differences are listed, too." };
    Table::new(title, explanation, ["figure", "etcd", QUORATE].map(String::from).into(), rows).markdown()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        bad_machines::Endurance,
        features::{store::Cpu, table::Cost},
        report::Row,
        speed::table::Figures,
    };
    use harness::assert_contains;

    fn report<T: serde::Serialize>(section: &str, name: &str, etcd: T, ours: T) -> Result<Report> {
        let mut report = Report { servers: vec!["etcd".into(), QUORATE.into()], ..Report::default() };
        report.add(section, &[Row::example(name, [etcd], [ours])])?;
        Ok(report)
    }

    #[test]
    fn a_run_replaces_only_its_own_part_of_the_page() -> Result<()> {
        let docs = tempfile::tempdir()?;
        let (page, chart) =
            (docs.path().join("testing/benchmark.md"), docs.path().join("images/benchmark/speed-1.svg"));
        report::write(&page, "")?;
        let speed = |name| report("speed", name, Figures::default(), Figures::default());
        let lossy = || Endurance { lost_leases: 2, ..Endurance::default() };
        let bad = |name| report("bad-machines", name, Endurance::default(), lossy());
        for report in [speed("old puts")?, bad("old disks")?, speed("new puts")?] {
            publish(&report, docs.path())?;
        }
        assert_contains(&fs::read_to_string(&page)?, &["new puts", "old disks"]);
        publish_part(docs.path(), "Other", "other figures\n")?;
        publish(&bad("new disks")?, docs.path())?;
        let cost =
            |ms| Some(Cost { usual: Cpu { ms, generator_ms: 0.0 }, tenfold: Cpu { ms, generator_ms: 0.0 } });
        publish(&report("features", "hash", cost(1.0), cost(2.0))?, docs.path())?;
        let text = fs::read_to_string(&page)?;
        assert_contains(
            &text,
            &["new puts", "new disks, 1 member: lost leases", "other figures", "hash, 1 member: CPU, ms"],
        );
        assert!(!text.contains("old puts") && !text.contains("old disks") && chart.exists(), "{text}");
        Ok(())
    }
}
