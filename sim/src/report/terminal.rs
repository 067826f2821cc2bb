//! A report as text for a terminal.

use super::{LETTERS_MAX, Report};
use crate::recording::{Note, Sample, words};

impl Report {
    /// The verdict and the facts.
    pub fn summary(&self) -> String {
        let hint = "Add --explain for the events that led there, or --report FILE.html for a timeline.";
        format!("{}\n{hint}\nTo reproduce: {}\n", self.head(), self.command)
    }

    pub fn explanation(&self) -> String {
        let row = |place: &usize| {
            let mark = if self.selection.facts.contains(place) { '>' } else { ' ' };
            line(mark, &self.recording.notes[*place], LETTERS_MAX)
        };
        let sections = [
            (self.heading_of_events(), self.selection.events.iter().map(row).collect()),
            ("The members at that moment", self.members()),
            ("The last steps of the members involved", self.selection.last.iter().map(row).collect()),
        ];
        let sections: String = sections.iter().map(|(heading, body)| section(heading, body)).collect();
        format!("{}{sections}\nTo reproduce: {}\n", self.head(), self.command)
    }

    fn head(&self) -> String {
        let indent = |text: &String| format!("  {}\n", text.replace('\n', "\n  "));
        let facts: String =
            self.notes(&self.selection.facts).map(|note| line('>', note, usize::MAX)).collect();
        let faults: String =
            self.notes(&self.selection.faults).map(|note| line(' ', note, LETTERS_MAX)).collect();
        format!(
            "{}\n{}\n{}{}{}{}",
            self.title.to_uppercase(),
            self.setting,
            section("The property", &indent(&self.property)),
            section(&self.heading_of_verdict(), &indent(&self.verdict)),
            section("The facts", &facts),
            section(&self.heading_of_faults(), &faults)
        )
    }

    fn members(&self) -> String {
        let samples = self.recording.samples_at(self.moment).into_iter().map(Sample::cells);
        let rows: Vec<_> = [Sample::COLUMNS.map(String::from)].into_iter().chain(samples).collect();
        let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        let cell = |(column, text): (usize, &String)| format!("  {text:<0$}", width(column));
        rows.iter()
            .map(|row| row.iter().enumerate().map(cell).collect::<String>().trim_end().to_owned() + "\n")
            .collect()
    }
}

fn section(heading: &str, body: &str) -> String {
    if body.is_empty() { String::new() } else { format!("\n{heading}\n{body}") }
}

fn line(mark: char, note: &Note, letters_max: usize) -> String {
    let text = words::shorten(&note.to_string(), letters_max);
    format!("{mark} {}\n", text.replace('\n', "\n                "))
}
