//! Results of a scenario, with their required values.

use std::{fmt::Display, time::Duration};

#[derive(Debug)]
pub struct Figures {
    /// Whether missed time limits count as failures.
    times_count: bool,
    /// Subject of the following rows.
    subject: &'static str,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    what: String,
    found: String,
    promised: String,
    is_kept: bool,
}

impl Figures {
    pub fn new(times_count: bool) -> Self {
        Self { times_count, subject: "", rows: Vec::new() }
    }

    /// Sets the subject of the following rows.
    pub fn of(&mut self, subject: &'static str) {
        self.subject = subject;
    }

    fn add(&mut self, what: &str, found: impl Display, promised: impl Display, is_kept: bool) {
        let what =
            if self.subject.is_empty() { what.to_owned() } else { format!("{}: {what}", self.subject) };
        self.rows.push(Row { what, found: found.to_string(), promised: promised.to_string(), is_kept });
    }

    /// Adds a result without a requirement.
    pub fn report(&mut self, what: &str, found: impl Display) {
        self.add(what, found, "", true);
    }

    pub fn exactly(&mut self, what: &str, found: usize, promised: usize) {
        self.add(what, found, promised, found == promised);
    }

    pub fn at_most(&mut self, what: &str, found: usize, most: usize) {
        self.add(what, found, format!("at most {most}"), found <= most);
    }

    pub fn at_least(&mut self, what: &str, found: usize, least: usize) {
        self.add(what, found, format!("at least {least}"), found >= least);
    }

    /// Adds a rate. Like durations, rates depend on the machine.
    pub fn rate(&mut self, what: &str, found: usize, least: usize) {
        self.add(what, found, format!("at least {least}"), found >= least || !self.times_count);
    }

    pub fn within(&mut self, what: &str, took: Duration, limit: Duration) {
        let is_kept = took <= limit;
        let missed = if is_kept { "" } else { " (missed)" };
        self.add(
            what,
            format!("{:.0} ms{missed}", took.as_secs_f64() * 1e3),
            format!("{} ms", limit.as_millis()),
            is_kept || !self.times_count,
        );
    }

    pub fn verdict(&self, name: &str) -> Result<String, String> {
        let broken = self.rows.iter().filter(|row| !row.is_kept);
        let broken: Vec<_> =
            broken.map(|row| format!("{}: {}, required: {}", row.what, row.found, row.promised)).collect();
        if broken.is_empty() { Ok(name.to_owned()) } else { Err(format!("{name}: {}", broken.join("; "))) }
    }
}

pub fn print(tables: &[(String, Figures)]) {
    println!("| scenario | measurement | result | required |\n|---|---|---|---|");
    for (name, figures) in tables {
        for Row { what, found, promised, .. } in &figures.rows {
            println!("| {name} | {what} | {found} | {promised} |");
        }
    }
}
