//! The results of a campaign as text.

use crate::areas::AREAS;
use crate::batch::Fate;
use crate::mutation::Mutation;
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct Row<'a> {
    pub mutation: &'a Mutation,
    pub fate: Fate,
    /// The class of its reason in `survivors.txt`.
    pub class: Option<&'a str>,
}

impl Row<'_> {
    fn has_survived(&self) -> bool {
        self.fate.killed.is_none() && self.fate.tries > 0
    }

    pub fn is_unexplained(&self) -> bool {
        self.has_survived() && self.class.is_none()
    }

    /// Fate, tries, seed, check or class, switch, place and key, separated by tabs.
    pub fn line(&self) -> String {
        let Mutation { id, file, lines, key, .. } = self.mutation;
        let survived = if self.fate.changes_trace { "survived" } else { "same trace" };
        let fate = match (&self.fate.killed, self.fate.tries) {
            (Some((seed, check)), tries) => format!("killed\t{tries}\t{seed}\t{check}"),
            (None, 0) => "never met\t0\t-\t-".to_owned(),
            (None, tries) => format!("{survived}\t{tries}\t-\t{}", self.class.unwrap_or("unexplained")),
        };
        format!("{fate}\t{id}\t{file}:{}\t{key}\n", lines.start())
    }
}

pub fn summary(rows: &[Row], all: &[Mutation]) -> String {
    let mut text =
        String::from("area       generated  sampled  killed  survived  same trace  never met  score\n");
    for area in AREAS.iter().map(|(area, _)| *area).chain(["all"]) {
        let belongs = |mutation: &Mutation| area == "all" || mutation.area == area;
        let generated = all.iter().filter(|mutation| belongs(mutation)).count();
        let own = || rows.iter().filter(|row| belongs(row.mutation));
        let (sampled, survived) = (own().count(), own().filter(|row| row.has_survived()).count());
        let killed = own().filter(|row| row.fate.killed.is_some()).count();
        let never = sampled - killed - survived;
        let changing = own().filter(|row| row.has_survived() && row.fate.changes_trace).count();
        let same = survived - changing;
        let score = (100 * killed).checked_div(sampled).map_or("-".into(), |score| format!("{score} %"));
        text += &format!("{area:<10} {generated:>9} {sampled:>8} {killed:>7} ");
        text += &format!("{changing:>9} {same:>11} {never:>10} {score:>6}\n");
    }
    text += "score: the killed share of all sampled mutations, including those that were never met\n";
    let killed =
        || rows.iter().filter_map(|row| Some((row.fate.tries, row.fate.killed.as_ref()?.1.as_str())));
    let mut tries: Vec<usize> = killed().map(|(tries, _)| tries).collect();
    tries.sort_unstable();
    if let Some(most) = tries.last() {
        let (median, most_of_them) = (tries[tries.len() / 2], tries[tries.len() * 9 / 10]);
        text += &format!("tries to kill: median {median}, 90th percentile {most_of_them}, maximum {most}\n");
    }
    let classes = rows.iter().filter(|row| row.has_survived()).map(|row| row.class.unwrap_or("unexplained"));
    text + &format!(
        "killed by: {}\nsurvivors: {}\n",
        counts(killed().map(|(_, check)| check)),
        counts(classes)
    )
}

/// Each name with its number, the most frequent first.
fn counts<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut counts = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_insert(0) += 1);
    let mut counts: Vec<(&str, i64)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| -count);
    counts.iter().map(|(name, count)| format!("{name} {count}")).collect::<Vec<_>>().join(", ")
}
