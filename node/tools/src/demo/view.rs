//! The output of the demo: a live page of 80 columns on a terminal, and a line for each event elsewhere.

use super::{
    cluster::{Cluster, USUAL_PORT},
    ledger::Ledger,
    member::{Member, State},
    terminal::Screen,
};
use crate::output::print_line;
use std::{
    collections::VecDeque,
    env,
    fmt::Display,
    io,
    time::{Duration, Instant},
};

/// The chart has one bar for each of the last seconds.
const BARS_MAX: usize = 50;
const BAR_TIME: Duration = Duration::from_secs(1);
const BARS: [char; 7] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇'];

const BOLD: &str = "1";
const DIM: &str = "2";
const RED: &str = "1;31";
const GREEN: &str = "1;32";
const YELLOW: &str = "1;33";
const CYAN: &str = "36";

const KEYS: [&[(&str, &str)]; 2] = [
    &[("k", "kill the leader"), ("p", "pause the leader"), ("r", "bring all back"), ("q", "quit")],
    &[("a b c", "kill or restart a member"), ("A B C", "pause or resume a member")],
];

pub struct View {
    screen: Option<Screen>,
    style: Style,
    /// Acknowledged writes in each second, oldest first.
    rates: VecDeque<u64>,
    /// The time of the newest rate, and the number of writes until then.
    sampled: (Instant, u64),
}

impl View {
    pub fn open(cluster: &Cluster) -> io::Result<Self> {
        let screen = Screen::open();
        let has_colours = screen.is_some() && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let style = Style { has_colours };
        if screen.is_none() {
            let members = cluster.members.iter().map(|member| {
                let process = member.process_id().unwrap_or_default();
                format!("Member {}  http://{}  process {process}", member.name, member.address)
            });
            style
                .addresses(cluster)
                .into_iter()
                .chain(members)
                .chain(style.keys())
                .try_for_each(print_line)?;
        }
        Ok(Self { screen, style, rates: VecDeque::new(), sampled: (Instant::now(), 0) })
    }

    pub fn update(&mut self, cluster: &Cluster, ledger: &Ledger) -> io::Result<()> {
        let Self { screen, style, rates, sampled } = self;
        let Some(screen) = screen else { return cluster.events.take().into_iter().try_for_each(print_line) };
        let counts = ledger.counts();
        let elapsed = sampled.0.elapsed();
        if elapsed >= BAR_TIME {
            if rates.len() == BARS_MAX {
                rates.pop_front();
            }
            rates
                .push_back(((counts.acknowledged - sampled.1) as f64 / elapsed.as_secs_f64()).round() as u64);
            *sampled = (Instant::now(), counts.acknowledged);
        }
        let title = format!("{}   {}", style.paint(BOLD, "Quorate demo"), style.health(cluster, ledger));
        let mut lines = vec![title, String::new()];
        lines.extend(style.addresses(cluster));
        lines.push(String::new());
        lines.push(style.paint(DIM, "MEMBER    STATE       TERM  REVISION  READ BACK  ADDRESS"));
        lines.extend(cluster.members.iter().map(|member| style.member(member)));
        lines.push(String::new());
        lines.push(style.field("Writes", style.chart(rates)));
        lines.push(style.field(
            "Check",
            match (counts.lost, counts.unknown) {
                (0, 0) => style.paint(GREEN, format_args!("✓ {counts}")),
                (0, _) => style.paint(YELLOW, format_args!("? {counts}")),
                _ => style.paint(RED, format_args!("✗ {counts}")),
            },
        ));
        lines.push(String::new());
        lines.extend(style.keys());
        lines.push(String::new());
        screen.draw(|rows| {
            if rows <= lines.len() {
                lines.retain(|line| !line.is_empty());
            }
            let events = cluster.events.borrow();
            let hidden = (lines.len() + events.len()).saturating_sub(rows);
            lines.extend(events.iter().skip(hidden).cloned());
            lines
        })
    }
}

#[derive(Clone, Copy)]
struct Style {
    has_colours: bool,
}

impl Style {
    fn paint(self, colour: &str, text: impl Display) -> String {
        if self.has_colours { format!("\x1b[{colour}m{text}\x1b[0m") } else { text.to_string() }
    }

    fn field(self, label: &str, text: impl Display) -> String {
        format!("{}{text}", self.paint(DIM, format_args!("{label:10}")))
    }

    fn health(self, cluster: &Cluster, ledger: &Ledger) -> String {
        let rejection = ledger.rejection.borrow().clone();
        match (cluster.running(0).len(), rejection, ledger.gap()) {
            (0 | 1, ..) => self.paint(RED, "No majority: writes wait for a second member. Press r"),
            (_, Some(reason), _) => self.paint(RED, format_args!("Writes are rejected: {reason}")),
            (_, _, Some(gap)) => self.paint(YELLOW, format_args!("No write for {:.1} s", gap.as_secs_f64())),
            (2, ..) => self.paint(YELLOW, "2 of 3 members run, and writes continue"),
            _ => self.paint(GREEN, "All 3 members run. Press k to kill the leader"),
        }
    }

    fn addresses(self, cluster: &Cluster) -> [String; 3] {
        let address = cluster.address;
        // The suggested command must not write to another cluster.
        let is_default = address.port() == USUAL_PORT && env::var_os("ETCDCTL_ENDPOINTS").is_none();
        let variable = if is_default { String::new() } else { format!("ETCDCTL_ENDPOINTS={address} ") };
        let program = env::args_os().next().unwrap_or_default();
        let url = self.paint(CYAN, format_args!("http://{address}"));
        [
            self.field("Console", format!("{url}  (leads to any running member)")),
            self.field("Try", format!("{variable}{} put foo bar", program.display())),
            self.field("Data", format!("{}  (deleted at the end)", cluster.directory.path.display())),
        ]
    }

    fn member(self, member: &Member) -> String {
        let (colour, mark, state) = match (member.state(), member.progress()) {
            (State::Down, _) => (RED, '✗', "down"),
            (State::Paused, _) => (YELLOW, '○', "paused"),
            (_, None) => (YELLOW, '○', "no status"),
            (_, Some(progress)) if progress.leads => (GREEN, '●', "leader"),
            (_, Some(progress)) if progress.has_leader => (CYAN, '●', "follower"),
            _ => (YELLOW, '○', "no leader"),
        };
        let state = self.paint(colour, format_args!("{mark} {:8}{state:10}", member.name));
        let position =
            member.progress().map(|progress| format!("{:6}{:10}", progress.term, progress.revision));
        format!(
            "{state}{:16}{:11}  http://{}",
            position.unwrap_or_default(),
            member.read_back.get(),
            member.address
        )
    }

    fn chart(self, rates: &VecDeque<u64>) -> String {
        let highest = rates.iter().copied().fold(1, u64::max);
        let bars = rates.iter().map(|&rate| match (rate * BARS.len() as u64).div_ceil(highest) {
            0 => self.paint(RED, '·'),
            height => self.paint(CYAN, BARS[height as usize - 1]),
        });
        format!("{:2} per second  {}", rates.back().copied().unwrap_or_default(), bars.collect::<String>())
    }

    fn keys(self) -> [String; 2] {
        KEYS.map(|row| {
            let keys = row.iter().map(|(key, action)| format!("[{}] {action}", self.paint(BOLD, key)));
            keys.collect::<Vec<_>>().join("  ")
        })
    }
}
