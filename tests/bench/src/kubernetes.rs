//! The load of large Kubernetes clusters: large values, watches with previous values, and compactions.
//!
//! A [`Plan`] describes a load, [`objects`] writes its keys, [`watchers`] checks their events, and [`run()`]
//! measures the members meanwhile. [`pages`] is a case of its own, without a load.

mod members;
mod objects;
mod pages;
mod run;
mod watchers;

use crate::{
    Options,
    page::{Chart, Group},
    report::{Label, Measure, Row, View, measure_named, number},
    servers::Contestant,
    session::Session,
};
use bytes::Bytes;
use futures::future::join_all;
use harness::prelude::*;
use objects::{Choice, Kind};

/// The period of compactions in Kubernetes.
const PERIOD: Duration = Duration::from_secs(300);
/// Long enough for two compactions, of which only the second one frees revisions of the load.
const DURATION: Duration = Duration::from_secs(660);
/// The writes that count as one second for clients without a pause. A faster server ends earlier instead of
/// writing more, so the disks of all servers hold the same history.
const TABLE_RATE: u32 = 2_000;
/// Maximum number of pending writes at a fixed rate. An API server has such a limit, too.
const PENDING_MAX: usize = 1_000;

// The names of the measures that charts show.
const WRITE_RATE: &str = "writes per second";
const WRITE_CPU: &str = "server CPU for a write, µs";
const LONGEST_REQUEST: &str = "longest request, ms";
const END_MEMORY: &str = "anonymous memory at the end, MiB";
const END_DISK: &str = "disk at the end, MiB";
const START: &str = "start after kill -9, s";
const CHARTED: [&str; 6] = [WRITE_RATE, WRITE_CPU, LONGEST_REQUEST, END_MEMORY, END_DISK, START];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Values {
    Pods,
    Random,
}

impl Values {
    fn get(self, number: usize, bytes: usize) -> Bytes {
        match self {
            Self::Pods => load::text_value(number, bytes),
            Self::Random => load::value(number, bytes),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Work {
    /// Clients write as fast as they can. The times are those at [`TABLE_RATE`].
    Table {
        period: Duration,
        duration: Duration,
    },
    /// A busy hour, at a fixed rate.
    Hour {
        nodes: u32,
        pods: u32,
        pod_rate: u32,
        event_rate: u32,
    },
    Pages,
}

const TABLE_10S: Work = Work::Table { period: Duration::from_secs(10), duration: Duration::from_secs(60) };
const TABLE_5M: Work = Work::Table { period: PERIOD, duration: DURATION };
const NODES_5000: Work = Work::Hour { nodes: 5_000, pods: 150_000, pod_rate: 700, event_rate: 400 };
const NODES_30000: Work = Work::Hour { nodes: 30_000, pods: 390_000, pod_rate: 1_750, event_rate: 1_000 };
const NODES_100000: Work = Work::Hour { nodes: 100_000, pods: 900_000, pod_rate: 3_500, event_rate: 2_000 };

type Case = (&'static str, Work, Values);

static CASES: [Case; 11] = [
    ("table-10s-pods", TABLE_10S, Values::Pods),
    ("table-10s-random", TABLE_10S, Values::Random),
    ("pages", Work::Pages, Values::Pods),
    ("table-5m-pods", TABLE_5M, Values::Pods),
    ("table-5m-random", TABLE_5M, Values::Random),
    ("nodes-5000-pods", NODES_5000, Values::Pods),
    ("nodes-5000-random", NODES_5000, Values::Random),
    ("nodes-30000-pods", NODES_30000, Values::Pods),
    ("nodes-30000-random", NODES_30000, Values::Random),
    ("nodes-100000-pods", NODES_100000, Values::Pods),
    ("nodes-100000-random", NODES_100000, Values::Random),
];
/// The number of cases that run by default. The later ones take long, and run only if `--only` names them.
const QUICK_CASES: usize = 3;
/// A smoke run mostly waits for members to start, so its cases overlap.
const SMOKE_CASES_AT_ONCE: usize = 6;

pub fn ids() -> Vec<&'static str> {
    CASES.iter().map(|(id, ..)| *id).collect()
}

/// Each selected case with each number of members.
fn selected(options: &Options) -> impl Iterator<Item = (&'static Case, usize)> {
    let cases = if options.only.is_empty() && !options.smoke { &CASES[..QUICK_CASES] } else { &CASES };
    let cases = cases.iter().filter(|(id, ..)| options.selects(id));
    cases.flat_map(|case| {
        // etcd needs several minutes for a case on three members.
        let usual: &[usize] = if case.0 == CASES[0].0 && !options.smoke { &[1, 3] } else { &[1] };
        options.members.as_deref().unwrap_or(usual).iter().map(move |size| (case, *size))
    })
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let cases: Vec<_> = selected(session.options).collect();
    session.expect(cases.len() * session.options.rounds(1));
    for together in cases.chunks(if session.options.smoke { SMOKE_CASES_AT_ONCE } else { 1 }) {
        let rows = join_all(together.iter().map(|(case, size)| measure(session, case, *size))).await;
        session.save(&rows)?;
    }
    Ok(())
}

/// Each case has its own table and chart.
pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let mut view = View::default();
    for row in rows {
        let title = format!("Kubernetes: {}", row.title());
        let explanation = "Clients and members use TLS with certificates on both sides.";
        let case = View::of_measures(&title, explanation, std::slice::from_ref(row), Label::Measure);
        view.tables.extend(case.tables);
        view.losses.extend(case.losses);
        let names = CHARTED.iter().filter(|name| row.measures().iter().any(|it| it.name == **name));
        let groups: Vec<_> = names.map(|name| Group::of(name, row, measure_named(name))).collect();
        view.charts.extend(Chart::of(&format!("{}-{}", row.id, row.members), title, &groups));
    }
    view
}

async fn measure(session: &Session<'_>, &(id, work, values): &Case, size: usize) -> Row<Vec<Measure>> {
    let options = session.options;
    let plan = Plan::new(work, values, options);
    let load = match (work, &plan) {
        (Work::Table { .. }, Some(plan)) => {
            format!("{} writes", number(plan.writes_in(plan.duration) as f64))
        }
        (Work::Hour { nodes, .. }, Some(plan)) => {
            format!("{} nodes for {:?}", number(nodes.into()), plan.duration)
        }
        _ => "pages of a list".into(),
    };
    let text = if values == Values::Pods { "like pods" } else { "that do not compress" };
    let limit = options.memory_mib.map(|mib| format!(" in {mib} MiB")).unwrap_or_default();
    let name = format!("{load}, values {text}{limit}");
    let mut row = session.row(id, &name, size);
    let once = async |contestant: &Contestant| match &plan {
        Some(plan) => Box::pin(run::measure(session, contestant, size, plan)).await,
        None => Box::pin(pages::measure(session, contestant, size, values)).await,
    };
    session.alternate(&mut row, options.rounds(1), once).await;
    row
}

/// The keys and the load of one case.
#[derive(Debug)]
struct Plan {
    /// Pods are first.
    kinds: Vec<Kind>,
    values: Values,
    pace: Pace,
    /// The period of compactions.
    period: Duration,
    duration: Duration,
    /// The key prefixes of the watches of each client. The watches of one client cover all keys.
    watches: Vec<Vec<String>>,
    events_per_lease: usize,
    /// The most bytes of values in one transaction of the fill, which has at least one value.
    fill_bytes: usize,
}

impl Plan {
    /// `None` for work without a load.
    fn new(work: Work, values: Values, options: &Options) -> Option<Self> {
        let kind = |name, keys: u32, value_bytes, rate, choice| {
            let keys = if options.smoke { 100 } else { keys as usize };
            Kind { name, keys, value_bytes, rate, choice }
        };
        let (kinds, pace, period, duration, watches) = match work {
            Work::Table { period, duration } => {
                let kinds = vec![
                    kind("pods", 100_000, 10_000, TABLE_RATE / 2, Choice::Random),
                    kind("leases", 5_000, 500, TABLE_RATE / 2, Choice::Random),
                ];
                let watches = vec![vec![objects::ROOT.into()]; 3];
                (kinds, Pace::Clients(64, Duration::ZERO), period, duration, watches)
            }
            Work::Hour { nodes, pods, pod_rate, event_rate } => {
                let kinds = vec![
                    kind("pods", pods, 10_000, pod_rate, Choice::Random),
                    kind("leases", nodes, 900, nodes / 10, Choice::InTurn),
                    kind("minions", nodes, 55_000, (nodes + 150) / 300, Choice::InTurn),
                    kind("events", event_rate * 3_600, 1_000, event_rate, Choice::New),
                ];
                let rate = if options.smoke { 500 } else { kinds.iter().map(|kind| kind.rate).sum() };
                let watches = vec![kinds.iter().map(Kind::prefix).collect()];
                (kinds, Pace::PerSecond(rate), PERIOD, DURATION, watches)
            }
            Work::Pages => return None,
        };
        // A smoke run has one compaction, which cannot overtake a watcher on a busy machine.
        let (period, duration, events_per_lease) = match options.smoke {
            true => (Duration::from_millis(60), Duration::from_millis(100), 10),
            false => (period, options.seconds.unwrap_or(duration), 1_000),
        };
        // etcd keeps thousands of log entries in memory, so large ones would make it look worse than it is.
        let fill_bytes = if matches!(work, Work::Table { .. }) { 0 } else { 100_000 };
        Some(Self { kinds, values, pace, period, duration, watches, events_per_lease, fill_bytes })
    }

    /// The number of writes that are planned for this time.
    fn writes_in(&self, time: Duration) -> usize {
        let rate = match self.pace {
            Pace::Clients(..) => TABLE_RATE,
            Pace::PerSecond(rate) => rate,
        };
        (time * rate).as_secs() as usize
    }

    /// The live values and the longest history of one member, without compression.
    fn stored_bytes(&self) -> f64 {
        let history_s = self.duration.min(self.period * 2).as_secs_f64();
        let versions = |kind: &Kind| kind.keys as f64 + f64::from(kind.rate) * history_s;
        self.kinds.iter().map(|kind| versions(kind) * kind.value_bytes as f64).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_hours_have_the_documented_keys_and_rates() {
        let options = <Options as clap::Parser>::parse_from(["bench"]);
        let totals = [NODES_5000, NODES_30000, NODES_100000].map(|work| {
            let kinds = Plan::new(work, Values::Pods, &options).expect("a load").kinds;
            kinds.iter().fold((0, 0), |(keys, rate), kind| (keys + kind.keys, rate + kind.rate))
        });
        assert_eq!(totals, [(1_600_000, 1_617), (4_050_000, 5_850), (8_300_000, 15_833)]);
    }
}
