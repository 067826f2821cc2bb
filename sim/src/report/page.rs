//! A report as one HTML page that loads nothing else. The text needs no script; the timeline does.

use super::timeline::{ms, tone};
use super::{LETTERS_MAX, Report};
use crate::recording::{Note, Sample, words};

const TIMELINE: &str = include_str!("../../../web/console/timeline.js");
const SCRIPT: &str = include_str!("page.js");
const STYLE: &str = include_str!("page.css");

impl Report {
    pub fn page(&self) -> String {
        let facts = self.list(self.notes(&self.selection.facts), usize::MAX);
        let faults = self.list(self.notes(&self.selection.faults), LETTERS_MAX);
        let events = self.list(self.notes(&self.selection.events), LETTERS_MAX);
        let last = self.list(self.notes(&self.selection.last), LETTERS_MAX);
        let columns: String =
            Sample::COLUMNS.iter().map(|name| format!("<th scope=col>{name}</th>")).collect();
        // Inside a script element, no text may look like a tag.
        let data = self.timeline().to_string().replace('<', "\\u003c");
        format!(
            include_str!("page.html"),
            title = escape(&self.title),
            setting = escape(&self.setting),
            property = escape(&self.property),
            verdict = escape(&self.verdict),
            command = escape(&self.command),
            tone = if self.checker.is_some() { "bad" } else { "good" },
            found = self.heading_of_verdict(),
            facts = section("The facts", &facts),
            faults = section(&self.heading_of_faults(), &faults),
            events = section(self.heading_of_events(), &events),
            last = section("The last steps of the members involved", &last),
            columns = columns,
            data = data,
            timeline = TIMELINE,
            script = SCRIPT,
            style = STYLE
        )
    }

    fn list<'a>(&self, notes: impl Iterator<Item = &'a Note>, letters_max: usize) -> String {
        let row = |note: &Note| {
            let is_fact = self.notes(&self.selection.facts).any(|fact| std::ptr::eq(fact, note));
            let class = if is_fact { "fact" } else { tone(note) };
            let (time, text) = (words::seconds(note.at), escape(&words::shorten(&note.words(), letters_max)));
            format!(
                "<li class={class}><button data-at={}>{time}</button> <span>{text}</span></li>\n",
                ms(note.at)
            )
        };
        let rows: String = notes.map(row).collect();
        if rows.is_empty() { rows } else { format!("<ol>\n{rows}</ol>") }
    }
}

fn section(heading: &str, body: &str) -> String {
    if body.is_empty() { String::new() } else { format!("<section><h2>{heading}</h2>\n{body}</section>") }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
