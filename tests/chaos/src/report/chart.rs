//! Latencies and errors over time, with the faults shaded. The size does not grow with the number of operations.

use super::{Fault, Operation, escape, member_name, seconds};
use quorate_checker::history::{Nanos, OpId, Outcome, Record, Refused, Request};
use std::collections::{BTreeMap, BTreeSet};

/// Lengths in the units of the drawing.
const LEFT: usize = 60;
const TOP: usize = 20;
const WIDTH: usize = 1_050;
const DECADE: usize = 48;
const DOT: usize = 3;
const BAR: usize = 7;
const ROW: usize = 52;
/// The axis of latencies, from the top.
const DECADES: [&str; 6] = ["10 s", "1 s", "100 ms", "10 ms", "1 ms", "0.1 ms"];
const HEIGHT: usize = DECADE * (DECADES.len() - 1);
const MEMBERS_MAX: usize = 9;
/// So few that labels with ten digits do not overlap.
const TICKS_MAX: Nanos = 10;

const LEGEND: &str = "<p class='layers legend'><span class=accent>answered</span><span class=bad>error or timeout</span>\
    <span class=warn>fault</span><span>Above: the latency of each request, without waits for a lock. Below: the number \
    of requests at each member.</span></p>";

/// Returns nothing for a history without times.
pub fn draw(
    records: &[Record],
    operations: &BTreeMap<OpId, Operation<'_>>,
    faults: &[Fault<'_>],
    violated_at: Option<Nanos>,
) -> Option<String> {
    // The times of a history may have any origin, such as 1970. A record without a time has 0.
    let times = || records.iter().map(Record::at).filter(|at| *at > 0);
    let (begin, end) = times().min().zip(times().max())?;
    let length = (end - begin).max(1);
    let x = |at: Nanos| (at.saturating_sub(begin) as f64 / length as f64 * (WIDTH - 1) as f64) as usize;
    // The first of each pair is for answered requests, and the second for errors.
    let (mut dots, mut rows) = ([BTreeSet::new(), BTreeSet::new()], BTreeMap::new());
    for operation in
        operations.values().filter(|operation| !matches!(operation.request, Request::Lock { .. }))
    {
        let Some((returned, outcome)) = operation.returned else { continue };
        let kind = usize::from(matches!(outcome, Outcome::Unknown | Outcome::Refused(Refused::Other(_))));
        let at = records[operation.called].at();
        let depth = ((1.0 - seconds(records[returned].at() - at).log10()) * DECADE as f64) as usize;
        dots[kind].insert((LEFT + x(at) / DOT * DOT, TOP + depth.min(HEIGHT) / DOT * DOT));
        rows.entry(operation.member).or_insert([[0; 2]; WIDTH / BAR])[x(at) / BAR][kind] += 1;
    }
    let bottom = TOP + HEIGHT + ROW * rows.len().min(MEMBERS_MAX);
    let mut svg = String::new();
    for (number, fault) in (1..).zip(faults) {
        let (left, width) =
            (LEFT + x(fault.from), fault.to.map_or(0, |to| x(to).saturating_sub(x(fault.from))).max(2));
        svg += &format!(
            "<rect class=fault x={left} y={TOP} width={width} height={}><title>{}</title></rect><text x={} y=14>{number}</text>\n",
            bottom - TOP,
            escape(fault.what),
            left + width / 2
        );
    }
    svg.extend(DECADES.iter().enumerate().map(|(decade, label)| level(TOP + decade * DECADE, label)));
    svg += &time_axis(begin, length, bottom);
    for (dots, tone) in dots.iter().zip(["accent", "bad"]) {
        let path: String = dots.iter().map(|(x, y)| format!("M{x} {y}h0")).collect();
        svg += &format!("<path class='dots {tone}' d='{path}'/>\n");
    }
    let most = rows.values().flatten().map(|[answered, failed]| answered + failed).max().unwrap_or(1);
    for (row, (member, counts)) in (1..=MEMBERS_MAX).zip(&rows) {
        let base = TOP + HEIGHT + ROW * row;
        svg += &(level(base, &member.map_or_else(|| "all".into(), member_name)) + &bars(counts, most, base));
    }
    if let Some(left) = violated_at.map(|at| LEFT + x(at)) {
        svg += &format!(
            "<path class=violation d='M{left} {TOP}V{bottom}'/><text class=violation x={left} y={}>violation</text>",
            bottom + 32
        );
    }
    Some(format!(
        "{LEGEND}<div class=chart tabindex=0><svg viewBox='0 0 {} {}' role=img aria-label='Latencies and errors over time'>\n{svg}</svg></div>",
        LEFT + WIDTH + 30,
        bottom + 36
    ))
}

/// A horizontal line with its label.
fn level(y: usize, label: &str) -> String {
    format!(
        "<path class=grid d='M{LEFT} {y}h{WIDTH}'/><text class=level x={} y={}>{label}</text>\n",
        LEFT - 8,
        y + 3
    )
}

/// The labels are the times of the history, as in the rest of the report.
fn time_axis(begin: Nanos, length: Nanos, y: usize) -> String {
    let power = Nanos::pow(10, (length / TICKS_MAX).max(1).ilog10());
    let step =
        power * [1, 2, 5].into_iter().find(|factor| length / (power * factor) <= TICKS_MAX).unwrap_or(10);
    let decimals = 9_usize.saturating_sub(step.ilog10() as usize);
    let label = |at: Nanos| {
        let x = LEFT + ((at - begin) as f64 / length as f64 * WIDTH as f64) as usize;
        format!("<text x={x} y={}>{:.decimals$} s</text>", y + 17, seconds(at))
    };
    (begin.div_ceil(step)..=(begin + length) / step).map(|tick| label(tick * step)).collect()
}

/// Errors lie on top of the answered requests. A single one stays visible.
fn bars(counts: &[[usize; 2]], most: usize, base: usize) -> String {
    let (mut answered, mut failed) = (String::new(), String::new());
    for (column, counts) in counts.iter().enumerate() {
        let [below, above] = counts.map(|count| if count == 0 { 0 } else { 2 + count * (ROW - 12) / most });
        let x = LEFT + column * BAR + BAR / 2;
        answered += &format!("M{x} {base}v-{below}");
        failed += &format!("M{x} {}v-{above}", base - below);
    }
    format!("<path class='bars accent' d='{answered}'/><path class='bars bad' d='{failed}'/>\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_spans_the_history_at_any_origin() {
        const SECOND: Nanos = 1_000_000_000;
        for begin in [SECOND, 1_700_000_000 * SECOND] {
            let records = [0, 20].map(|s| Record::Healed { at: begin + s * SECOND });
            let fault = Fault { from: begin + 5 * SECOND, to: Some(begin + 15 * SECOND), what: "kill" };
            let svg = draw(&records, &BTreeMap::new(), &[fault], None).unwrap();
            assert!(svg.contains("<rect class=fault x=322 y=20 width=524 "), "{svg}");
            assert!(svg.matches(" s</text>").count() >= 10, "{svg}");
        }
    }
}
