//! Lists the revisions and times that can be restored from a backup directory. Reads and checks all files.

use crate::{
    backup::directory::{History, Source, show_time},
    output::table,
};
use anyhow::Result;
use quorate_core::types::{Revision, WallMs};
use quorate_etcd::{Base, HistoryRecord};
use std::path::Path;

/// Revisions without a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Span {
    first: Revision,
    last: Revision,
    begin: WallMs,
    end: WallMs,
    snapshots: usize,
    /// The time of the last successful trial restore.
    verified: Option<WallMs>,
}

/// The contents of a backup directory.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// Oldest first.
    pub spans: Vec<Span>,
    /// Damaged files, with the reasons.
    pub damage: Vec<String>,
}

impl Contents {
    pub fn read(root: &Path, key_file: Option<&Path>) -> Result<Self> {
        let mut contents = Self::default();
        for history in History::all(root, key_file)? {
            let changes = contents.changes(&history)?;
            let mut spans: Vec<Span> = Vec::new();
            for base in &history.bases {
                contents.damage.extend(history.samples(base, drop).err().map(|error| format!("{error:#}")));
                if let Err(damage) = Source::file(&history.snapshot(base), history.key.clone()?, false) {
                    contents.damage.push(format!("{damage:#}"));
                    continue;
                }
                let span = span(base, &changes);
                match spans.last_mut().filter(|last| span.first <= last.last.next()) {
                    Some(last) => last.join(&span),
                    None => spans.push(span),
                }
            }
            contents.spans.extend(spans);
        }
        Ok(contents)
    }

    /// The changes without the snapshots. An incomplete record at the end of the newest file is no damage.
    fn changes(&mut self, history: &History) -> Result<Vec<Span>> {
        let mut found: Vec<Span> = Vec::new();
        for (place, (first, path)) in history.changes.iter().enumerate() {
            let mut reader = history.reader(path)?;
            let damage = loop {
                match reader.read() {
                    Ok(Some(HistoryRecord::Changes { revision, time, .. })) => match found.last_mut() {
                        Some(last) if revision <= last.last => {}
                        Some(last) if revision == last.last.next() => {
                            (last.last, last.end) = (revision, time)
                        }
                        _ => found.push(Span {
                            first: revision,
                            last: revision,
                            begin: time,
                            end: time,
                            snapshots: 0,
                            verified: None,
                        }),
                    },
                    Ok(Some(HistoryRecord::Current(confirmed))) => {
                        if let Some(last) = found.last_mut() {
                            last.end = last.end.max(confirmed.time);
                        }
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => break None,
                    Err(damage) => break Some(format!("{damage:#}")),
                }
            };
            let expected = found.last().map_or(*first, |last| last.last.next().max(*first));
            // After a crash, the next file continues with the next revision, so nothing is lost.
            if let Some((next, _)) = history.changes.get(place + 1).filter(|(next, _)| *next > expected) {
                // A backup that was killed before it had saved a change continues after its snapshot.
                let follows_snapshot = history.bases.iter().any(|base| base.revision.next() == *next);
                let cut = format!("{} ends before revision {expected}", path.display());
                self.damage.extend(damage.or((!follows_snapshot).then_some(cut)));
            }
        }
        self.damage.extend(history.end()?.and_then(|end| end.damage));
        self.damage.dedup();
        Ok(found)
    }

    pub fn table(&self) -> String {
        let head = ["REVISIONS", "FROM", "TO", "SNAPSHOTS", "VERIFIED"];
        let rows = self.spans.iter().map(|span| {
            vec![
                format!("{} to {}", span.first, span.last),
                show_time(span.begin),
                show_time(span.end),
                span.snapshots.to_string(),
                span.verified.map_or_else(|| "never".into(), show_time),
            ]
        });
        table(&head, rows)
    }

    pub fn json(&self) -> serde_json::Value {
        let span = |span: &Span| {
            serde_json::json!({
                "firstRevision": span.first.0,
                "lastRevision": span.last.0,
                "from": show_time(span.begin),
                "to": show_time(span.end),
                "snapshots": span.snapshots,
                "verified": span.verified.map(show_time),
            })
        };
        self.spans.iter().map(span).collect()
    }
}

impl Span {
    fn join(&mut self, later: &Self) {
        self.last = self.last.max(later.last);
        self.end = self.end.max(later.end);
        self.snapshots += later.snapshots;
        self.verified = self.verified.max(later.verified);
    }
}

/// The revisions that can be restored from a snapshot with the changes after it.
fn span(base: &Base, changes: &[Span]) -> Span {
    let mut span = Span {
        first: base.first(),
        last: base.revision,
        begin: base.time,
        end: base.time,
        snapshots: 1,
        verified: base.verified,
    };
    let after =
        changes.iter().find(|changes| changes.first <= base.revision.next() && changes.last >= base.revision);
    if let Some(changes) = after {
        (span.last, span.end) = (changes.last, changes.end.max(base.time));
        span.begin = span.begin.min(changes.begin);
    }
    span
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(first: i64, last: i64) -> Span {
        Span {
            first: Revision(first),
            last: Revision(last),
            begin: WallMs(first.unsigned_abs()),
            end: WallMs(last.unsigned_abs()),
            snapshots: 0,
            verified: None,
        }
    }

    #[test]
    fn a_snapshot_is_extended_by_the_changes_that_continue_it() {
        let base = Base {
            revision: Revision(10),
            compact_revision: Revision(4),
            time: WallMs(10),
            ..Base::default()
        };
        let range = |changes: &[Span]| {
            let span = span(&base, changes);
            (span.first.0, span.last.0)
        };
        assert_eq!(range(&[]), (4, 10));
        assert_eq!(range(&[changes(11, 20), changes(22, 30)]), (4, 20));
        assert_eq!(range(&[changes(8, 12)]), (4, 12));
        assert_eq!(range(&[changes(2, 9), changes(12, 20)]), (4, 10));
    }
}
