//! Lists the revisions and times that can be restored from a backup. Reads and checks all objects.

use crate::{
    backup::{
        earlier,
        history::History,
        moment::show_time,
        name::Name,
        store::{Store, damage_of},
    },
    output::{report, table},
};
use anyhow::Result;
use quorate_core::types::{LineageId, Revision, WallMs};

/// Revisions without a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Span {
    lineage: LineageId,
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
    pub fn read(store: &Store) -> Result<Self> {
        let mut contents = Self::default();
        let histories = store.histories()?;
        // A backup that has continued in the present format need not be readable for the earlier one.
        let old = earlier::spans(store).or_else(|error| {
            if histories.is_empty() {
                return Err(error);
            }
            report(format_args!("cannot list the data in an earlier format: {error:#}"));
            Ok(Vec::new())
        });
        for (base, reached) in old? {
            let (first, last, begin, end) = (base.first(), reached.revision, base.time, reached.time);
            let lineage = LineageId::default();
            contents.spans.push(Span {
                lineage,
                first,
                last,
                begin,
                end,
                snapshots: 1,
                verified: base.verified,
            });
            contents.damage.extend(reached.damage.map(|damage| damage.0));
        }
        for listed in &histories {
            let has_ended = histories.iter().any(|later| listed.written().0 <= later.folder.began);
            if has_ended && store.origin(listed)?.is_archived {
                report(format_args!("{} is archived, so it was not checked", store.show(listed.folder)));
                continue;
            }
            contents.damage.extend(
                listed.holes().into_iter().map(|hole| format!("{}: {hole}", store.show(listed.folder))),
            );
            let mut intact = Vec::new();
            for &(name, bytes) in &listed.objects {
                let checked = match name {
                    Name::Segment(segment) => store.segment(listed.folder, segment).map(drop),
                    Name::Snapshot(snapshot) => store.check_snapshot(listed.folder, snapshot),
                    Name::Key { .. } => store.wrapped(listed.folder, name).map(drop),
                    _ => Ok(()),
                };
                match damage_of(checked)? {
                    Ok(()) => intact.push((name, bytes)),
                    Err(damage) => contents.damage.push(damage),
                }
            }
            contents.spans.extend(spans(&History::new(listed.folder, intact)));
        }
        contents.damage.dedup();
        Ok(contents)
    }

    pub fn table(&self) -> String {
        let head = ["REVISIONS", "FROM", "TO", "SNAPSHOTS", "VERIFIED", "LINEAGE"];
        let rows = self.spans.iter().map(|span| {
            vec![
                format!("{} to {}", span.first, span.last),
                show_time(span.begin),
                show_time(span.end),
                span.snapshots.to_string(),
                span.verified.map_or_else(|| "never".into(), show_time),
                span.lineage.to_string(),
            ]
        });
        table(&head, rows)
    }

    pub fn json(&self) -> serde_json::Value {
        let span = |span: &Span| {
            serde_json::json!({
                "firstRevision": span.first.0,
                "lastRevision": span.last.0,
                "lineage": span.lineage.to_string(),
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

/// The revisions that can be restored from the snapshots with the changes after them.
fn spans(history: &History) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for snapshot in &history.snapshots {
        let base = snapshot.base;
        let (last, end) = history.reach(snapshot);
        let lineage = history.folder.lineage;
        let verified = history.verified(snapshot);
        let span = Span { lineage, first: base.first(), last, begin: base.time, end, snapshots: 1, verified };
        match spans.last_mut().filter(|last| span.first <= last.last.next()) {
            Some(last) => last.join(&span),
            None => spans.push(span),
        }
    }
    spans
}
