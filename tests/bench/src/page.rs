//! The report as one HTML page with SVG plots. It needs no script and no other file.

use crate::{
    never_stops::table::Pause,
    report::{Outcome, PERCENTILES, Report, Row, Spread, Table, number},
};

/// Size of a plot with lines, and the margins of its axes, in SVG units.
const WIDTH: f64 = 380.0;
const HEIGHT: f64 = 180.0;
const LEFT: f64 = 48.0;
const RIGHT: f64 = WIDTH - 16.0;
const TOP: f64 = 8.0;
const BOTTOM: f64 = HEIGHT - 28.0;
/// Size of a plot with bars or dots: its width, the width of the names, and the height of one bar.
const WIDE: f64 = 586.0;
const NAMES: f64 = 260.0;
const BAR: f64 = 12.0;

pub fn render(report: &Report, tables: &[Table]) -> String {
    let legend: String =
        report.servers.iter().map(|name| format!("<span class='{0}'>● {0}</span>", escape(name))).collect();
    format!(
        "<!doctype html>\n<html lang='en'><meta charset='utf-8'>\
         <meta name='viewport' content='width=device-width'><title>Quorate benchmark</title>\n\
         <style>{}</style>\n<h1>Quorate benchmark</h1><p>{}</p><nav>{legend}</nav>\n{}</html>\n",
        include_str!("page.css"),
        escape(&report.setting.join(" ")),
        tables.iter().map(section).collect::<String>(),
    )
}

/// A table between its plots.
fn section(table: &Table) -> String {
    let Table { above, below, .. } = table;
    let cell = |text: &String| match text.find(" ±").or(text.find(" (")).filter(|_| table.is_numeric) {
        Some(at) => format!("<td>{}<small>{}</small>", escape(&text[..at]), escape(&text[at..])),
        None => format!("<td>{}", escape(text)),
    };
    let head: String = table
        .head
        .iter()
        .map(|text| format!("<th>{}", escape(text).replace(" = ", "&nbsp;=&nbsp;")))
        .collect();
    let rows: String =
        table.rows.iter().map(|row| format!("<tr>{}\n", row.iter().map(cell).collect::<String>())).collect();
    let failures: String =
        table.failures.iter().map(|text| format!("<p class='failure'>{}</p>", escape(text))).collect();
    format!(
        "<h2>{}</h2><p>{}</p>{above}<div class='table'><table class='{}'><thead><tr>{head}<tbody>{rows}\
         </table></div>{failures}{below}\n",
        escape(&table.title),
        table.explanation,
        if table.is_numeric { "numeric" } else { "" },
    )
}

pub fn plots(class: &str, figures: impl Iterator<Item = String>) -> String {
    format!("<div class='plots {class}'>{}</div>\n", figures.collect::<String>())
}

fn figure(title: &str, width: f64, height: f64, shapes: &str) -> String {
    let title = escape(title);
    format!(
        "<figure><figcaption>{title}</figcaption><svg role='img' aria-label='{title}' \
         viewBox='0 0 {width} {height}'>{shapes}</svg></figure>\n"
    )
}

/// One value of each server.
pub struct Group<'a> {
    name: &'a str,
    values: Vec<(&'a str, Option<Spread>)>,
}

impl<'a> Group<'a> {
    pub fn of<T>(name: &'a str, row: &'a Row<T>, figure: impl Fn(&T) -> f64) -> Self {
        Self {
            name,
            values: row.outcomes.iter().map(|it| (it.server.as_str(), it.spread(&figure))).collect(),
        }
    }

    fn spreads(&self) -> impl Iterator<Item = Spread> {
        self.values.iter().filter_map(|(_, spread)| *spread)
    }
}

/// Draws groups below each other; returns the shapes and their height. `mark` draws one value at a height,
/// and returns the position for its label.
fn stack(groups: &[Group], mark: impl Fn(&Group, Spread, f64) -> (String, f64)) -> (String, f64) {
    let (mut shapes, mut top) = (String::new(), 0.0);
    for group in groups {
        let height = group.values.len() as f64 * BAR;
        let (x, y, name) = (NAMES - 10.0, top + height / 2.0, escape(group.name));
        shapes += &format!("<text class='name' x='{x}' y='{y}' text-anchor='end'>{name}</text>");
        for (line, (server, spread)) in group.values.iter().enumerate() {
            let y = top + (line as f64 + 0.5) * BAR;
            let (shape, end) = spread.map_or((String::new(), NAMES), |spread| mark(group, spread, y));
            let label = spread.map_or("failed".into(), |spread| number(spread.median));
            shapes += &series(server, &format!("{shape}<text x='{:.1}' y='{y}'>{label}</text>", end + 5.0));
        }
        top += height + BAR * 0.75;
    }
    (shapes, top)
}

pub fn bars(title: &str, groups: Vec<Group>) -> String {
    let (shapes, height) = bar_shapes(&groups);
    figure(title, WIDE, height, &shapes)
}

/// An SVG file for the published page.
#[derive(Debug)]
pub struct Chart {
    pub file: String,
    pub title: String,
    pub svg: String,
}

impl Chart {
    /// `None` without a group.
    pub fn of(name: &str, title: String, groups: &[Group]) -> Option<Self> {
        let servers: Vec<_> = groups.first()?.values.iter().map(|(server, _)| *server).collect();
        Some(Self { file: format!("{name}.svg"), svg: image(&title, &servers, groups), title })
    }
}

/// Bars with a title and a legend. The image has its own background, because its colours follow the reader's
/// system, and the page around it may not.
fn image(title: &str, servers: &[&str], groups: &[Group]) -> String {
    const HEAD: f64 = 56.0;
    let (shapes, height) = bar_shapes(groups);
    let entry = |(server, at): (&&str, u32)| {
        series(server, &text((NAMES + f64::from(at) * 70.0, 40.0), "start", &format!("● {server}")))
    };
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDE} {}' font-family='system-ui, sans-serif'>\n\
         <style>{}</style>\n<rect class='paper' width='100%' height='100%' rx='6'/>\
         <text class='name title' x='{}' y='18' text-anchor='middle'>{}</text>{}\n\
         <svg y='{HEAD}'>{shapes}</svg></svg>\n",
        HEAD + height,
        include_str!("page.css"),
        WIDE / 2.0,
        escape(title),
        servers.iter().zip(0..).map(entry).collect::<String>(),
    )
}

/// Returns the shapes and their height. Each group has its own scale, because the rows differ by orders of
/// magnitude.
fn bar_shapes(groups: &[Group]) -> (String, f64) {
    stack(groups, |group, spread, y| {
        let largest = group.spreads().map(|spread| spread.most).fold(f64::MIN_POSITIVE, f64::max);
        let x = |value: f64| NAMES + value / largest * (WIDE - NAMES - 60.0);
        let (top, width) = (y - BAR / 2.0 + 1.0, x(spread.median) - NAMES);
        let bar = format!("<rect x='{NAMES}' y='{top}' width='{width:.1}' height='{}' rx='1'/>", BAR - 2.0);
        (bar + &line("spread", (x(spread.least), y), (x(spread.most), y)), x(spread.most))
    })
}

/// Milliseconds on one logarithmic scale.
pub fn dots(title: &str, groups: Vec<Group>) -> String {
    let values = groups.iter().flat_map(Group::spreads).flat_map(|spread| [spread.least, spread.most]);
    let scale = Decades::around(values, NAMES, WIDE - 30.0);
    let (shapes, height) = stack(&groups, |_, spread, y| {
        let [least, median, most] = [spread.least, spread.median, spread.most].map(|ms| scale.at(ms));
        (line("", (least, y), (most, y)) + &format!("<circle cx='{median:.1}' cy='{y}' r='4'/>"), most + 3.0)
    });
    let rule = |(x, label): (f64, String)| {
        line("grid", (x, 0.0), (x, height)) + &text((x, height + 10.0), "middle", &label)
    };
    figure(title, WIDE, height + 20.0, &(scale.ticks().map(rule).collect::<String>() + &shapes))
}

/// Each further nine of a percentile takes the same width.
pub fn percentiles<T>(title: &str, row: &Row<T>, of: fn(&T) -> &Vec<f64>) -> String {
    let nines = |percentile: f64| -(1.0 - percentile / 100.0).log10();
    let x =
        |percentile| LEFT + nines(percentile) / nines(PERCENTILES[PERCENTILES.len() - 1]) * (RIGHT - LEFT);
    let curve = |outcome: &Outcome<T>| {
        let point = |(at, percentile): (usize, &f64)| {
            outcome.runs.first().and_then(|run| of(run).get(at))?;
            Some((x(*percentile), outcome.spread(|run| of(run)[at])?.median))
        };
        PERCENTILES.iter().enumerate().skip(1).filter_map(point).collect()
    };
    let ticks = [50.0, 90.0, 99.0, 99.9, 99.99].map(|percentile| (x(percentile), format!("p{percentile}")));
    lines(title, row, curve, ticks.into(), "")
}

pub fn timeline(row: &Row<Pause>) -> String {
    fn worst(outcome: &Outcome<Pause>) -> Option<&Pause> {
        outcome.runs.iter().max_by(|a, b| a.gap_ms.total_cmp(&b.gap_ms)).filter(|_| outcome.failure.is_none())
    }
    let seconds =
        || row.outcomes.iter().filter_map(worst).flat_map(|run| &run.timeline).map(|at| f64::from(at.0));
    let (first, last) = (seconds().fold(0.0, f64::min), seconds().fold(0.1, f64::max));
    let x = |second: f64| LEFT + (second - first) / (last - first) * (RIGHT - LEFT);
    let steps = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 60.0, 120.0];
    let step = steps.into_iter().find(|step| last / step < 6.0).unwrap_or(600.0);
    let ticks = (0..).map(|tick| f64::from(tick) * step).take_while(|second| *second <= last);
    let ticks = ticks.map(|second| (x(second), format!("{} s", second as f32))).collect();
    let durations = row.outcomes.iter().zip(0..).filter_map(|(outcome, at)| {
        let (y, end) = (BOTTOM + 3.0 + f64::from(at) * 3.0, x(worst(outcome)?.event_s).max(x(0.0) + 2.0));
        Some(series(&outcome.server, &line("", (x(0.0), y), (end, y))))
    });
    let curve = |outcome: &Outcome<Pause>| {
        let points = worst(outcome).into_iter().flat_map(|run| &run.timeline);
        points.map(|(second, ms)| (x(f64::from(*second)), f64::from(*ms))).collect()
    };
    lines(&row.name, row, curve, ticks, &durations.collect::<String>())
}

/// `curve` returns horizontal positions, each with milliseconds.
fn lines<T>(
    title: &str,
    row: &Row<T>,
    curve: impl Fn(&Outcome<T>) -> Vec<(f64, f64)>,
    ticks: Vec<(f64, String)>,
    more: &str,
) -> String {
    let curves: Vec<_> = row.outcomes.iter().map(curve).collect();
    if curves.iter().all(Vec::is_empty) {
        return String::new();
    }
    let scale = Decades::around(curves.iter().flatten().map(|(_, ms)| *ms), BOTTOM, TOP);
    let mut shapes = String::new();
    for (y, label) in scale.ticks() {
        shapes += &(line("grid", (LEFT, y), (RIGHT, y)) + &text((LEFT - 6.0, y), "end", &label));
    }
    for (x, label) in ticks {
        shapes += &(line("grid", (x, TOP), (x, BOTTOM)) + &text((x, BOTTOM + 19.0), "middle", &label));
    }
    for (outcome, curve) in row.outcomes.iter().zip(curves) {
        let points: String = curve.iter().map(|(x, ms)| format!("{x:.1},{:.1} ", scale.at(*ms))).collect();
        shapes += &series(&outcome.server, &format!("<polyline points='{points}'/>"));
    }
    figure(title, WIDTH, HEIGHT, &(shapes + more))
}

/// A logarithmic axis of milliseconds from one power of ten to another.
struct Decades {
    least: i32,
    most: i32,
    from: f64,
    to: f64,
}

impl Decades {
    fn around(values: impl Iterator<Item = f64>, from: f64, to: f64) -> Self {
        let powers: Vec<_> = values.map(|ms| ms.max(0.001).log10()).collect();
        let least = powers.iter().copied().reduce(f64::min).unwrap_or(0.0).floor() as i32;
        let most = powers.iter().copied().reduce(f64::max).unwrap_or(0.0).ceil() as i32;
        Self { least, most: most.max(least + 1), from, to }
    }

    fn at(&self, ms: f64) -> f64 {
        let part = (ms.log10() - f64::from(self.least)).max(0.0) / f64::from(self.most - self.least);
        self.from + part * (self.to - self.from)
    }

    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let factors: &[f32] = if self.most - self.least > 2 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        let all =
            (self.least..self.most).flat_map(|power| factors.iter().map(move |factor| (*factor, power)));
        all.chain([(1.0, self.most)]).map(|(factor, power)| {
            let (unit, shift) = match power {
                ..0 => ("µs", -3),
                0..3 => ("ms", 0),
                3.. => ("s", 3),
            };
            let label = format!("{} {unit}", factor * 10_f32.powi(power - shift));
            (self.at(f64::from(factor) * 10_f64.powi(power)), label)
        })
    }
}

/// Shapes in the colour of a server.
fn series(server: &str, shapes: &str) -> String {
    format!("<g class='{0}'><title>{0}</title>{shapes}</g>", escape(server))
}

fn line(class: &str, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) -> String {
    format!("<line class='{class}' x1='{x1:.1}' y1='{y1:.1}' x2='{x2:.1}' y2='{y2:.1}'/>")
}

fn text((x, y): (f64, f64), anchor: &str, label: &str) -> String {
    format!("<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{label}</text>")
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('\'', "&#39;")
}
