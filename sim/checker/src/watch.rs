//! Checks the six guarantees of a watch (etcd API guarantees): ordered, unique, reliable, atomic, resumable,
//! bookmarkable.
//!
//! If the true changes are known, the first five guarantees reduce to one rule: a watch delivers a prefix of
//! the changes that it requested, beginning at its start revision and ending between two revisions. A resumed
//! watch is a new watch from the revision after the last event.

use crate::display::List;
use crate::history::{Delivery, Event, KeyValue, OpId, Outcome, Request, Store};
use crate::model::Model;
use crate::operation::{History, Place, WatchRun, short};
use crate::violation::{Checked, Property, Violation};

/// Counters over all watches of a history.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WatchCounters {
    pub(crate) events: u64,
    /// Open watches, and the revision of the next event of each.
    pub(crate) behind: Vec<(OpId, i64)>,
    /// Deliveries checked, and revisions searched.
    pub(crate) steps: u64,
}

pub(crate) fn check(history: &History<'_>, model: &Model, store: Store) -> Checked<WatchCounters> {
    let compactions: Vec<_> = history
        .operations
        .iter()
        .filter(|operation| !matches!(operation.outcome, Outcome::Refused(_)))
        .filter_map(|operation| match operation.request {
            Request::Compact { revision } => Some((*revision, operation.called)),
            _ => None,
        })
        .chain(model.bumps().iter().map(|bump| (*bump, 0)))
        .collect();
    let mut counters = WatchCounters::default();
    for watch in &history.watches {
        WatchCheck::new(watch, model, (store == Store::Exclusive).then_some(&compactions))?
            .run(&mut counters)?;
    }
    Ok(counters)
}

struct WatchCheck<'a> {
    watch: &'a WatchRun<'a>,
    model: &'a Model,
    /// Compactions that had or may have had an effect: revision and call. `None`: other clients may compact.
    compactions: Option<&'a [(i64, Place)]>,
    from: i64,
    /// Everything before this revision has been delivered.
    needed: i64,
    /// No change from `needed` to here concerns this watch.
    searched: i64,
    over: bool,
}

impl<'a> WatchCheck<'a> {
    fn new(
        watch: &'a WatchRun<'a>,
        model: &'a Model,
        compactions: Option<&'a [(i64, Place)]>,
    ) -> Checked<Self> {
        if watch.created.is_none() && !watch.deliveries.is_empty() {
            let text = format!("watch {} delivered a response before it was created", watch.id);
            return Err(Violation::new(Property::WellFormed, [watch.id], None, text));
        }
        let from = watch.start();
        Ok(Self { watch, model, compactions, from, needed: from, searched: from, over: false })
    }

    fn run(mut self, counters: &mut WatchCounters) -> Checked {
        for (number, &(place, delivery)) in self.watch.deliveries.iter().enumerate() {
            self.on_delivery(number, place, delivery)
                .map_err(|violation| Violation { delivery: Some(number), ..violation })?;
            counters.events += events(delivery).len() as u64;
        }
        if !self.over
            && let Some(revision) = self.next_due()
        {
            counters.behind.push((self.watch.id, revision));
        }
        counters.steps += self.watch.deliveries.len() as u64
            + u64::try_from(self.searched - self.from.max(self.model.first())).unwrap_or(0);
        Ok(())
    }

    fn on_delivery(&mut self, number: usize, place: Place, delivery: &Delivery) -> Checked {
        if self.over {
            let text = format!("delivered {} after it had ended", short(delivery));
            return Err(self.violation(Property::WatchCancel, None, text));
        }
        match delivery {
            Delivery::Events { revision, events } => self.on_events(number, place, *revision, events)?,
            Delivery::Progress { revision } => self.on_progress(*revision)?,
            Delivery::Compacted { compact_revision } => self.on_compacted(place, *compact_revision)?,
            Delivery::Closed => self.over = true,
        }
        Ok(())
    }

    fn on_events(&mut self, number: usize, place: Place, header: i64, events: &[Event]) -> Checked {
        if events.is_empty() {
            let text = "delivered a response without events that reports no progress".into();
            return Err(self.violation(Property::WellFormed, None, text));
        }
        for group in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            let revision = group[0].kv.mod_revision;
            self.check_bumps(revision)?;
            let due = if revision < self.needed { None } else { self.next_due() };
            if due != Some(revision) {
                return Err(self.unexpected(number, group, due));
            }
            self.check_group(number, place, revision, group)?;
            self.needed = revision + 1;
        }
        if header < self.needed - 1 {
            let text = format!(
                "delivered an event of revision {} in a response with revision {header}",
                self.needed - 1
            );
            return Err(self.violation(Property::WatchBookmarkable, Some(header), text));
        }
        Ok(())
    }

    /// A client that has seen lost writes must learn that from the end of its watch. So no watch continues
    /// across a raised revision.
    fn check_bumps(&self, revision: i64) -> Checked {
        let is_crossed = |bump: &&i64| (self.needed + 1..=revision).contains(*bump);
        let Some(bump) = self.model.bumps().iter().find(is_crossed) else { return Ok(()) };
        let text = format!(
            "continued with revision {revision}, but everything from {} on was compacted when the revision \
             rose to {bump}",
            self.needed
        );
        Err(self.violation(Property::WatchCancel, Some(revision), text))
    }

    /// Compares the events of one revision with the model's.
    fn check_group(&self, number: usize, place: Place, revision: i64, group: &[Event]) -> Checked {
        let is_wanted = |event: &Event| self.watch.request.wants(&event.kv.key, event.deleted);
        let due = Vec::from_iter(self.model.events(revision).filter(is_wanted));
        if due.len() != group.len() || !due.iter().zip(group).all(|(due, got)| same_change(due, got)) {
            let found = |event: &Event| due.iter().any(|due| same_change(due, event));
            let came = |due: &Event| group.iter().any(|got| same_change(due, got));
            let missing = due.iter().find(|due| !came(due));
            let property = if !group.iter().all(found) {
                Property::WatchReliable
            } else if let Some(missing) = missing {
                let later = self.events_of(number + 1).any(|event| same_change(missing, event));
                if later { Property::WatchAtomic } else { Property::WatchReliable }
            } else if group.len() > due.len() {
                Property::WatchUnique
            } else {
                Property::WatchOrdered
            };
            let text =
                format!("delivered {}, but {} belong together", short(&List(group)), short(&List(&due)));
            let wrong = due.iter().filter(|due| !came(due)).chain(group.iter().filter(|got| !found(got)));
            let keys = wrong.map(|event| event.kv.key.clone()).collect();
            return Err(Violation { keys, ..self.violation(property, Some(revision), text) });
        }
        for (due, got) in due.iter().zip(group) {
            self.check_previous(place, due, got)?;
        }
        Ok(())
    }

    fn check_previous(&self, place: Place, due: &Event, got: &Event) -> Checked {
        let revision = due.kv.mod_revision;
        let expected: Option<&KeyValue> = due.prev_kv.as_ref().filter(|_| self.watch.request.prev_kv);
        // After a compaction, the previous value cannot be read any more.
        let compacted = || self.may_be_compacted(place, |floor| floor >= revision);
        if got.prev_kv.as_ref() == expected || got.prev_kv.is_none() && compacted() {
            return Ok(());
        }
        let text = format!(
            "delivered {} with the previous value {} instead of {}",
            short(&got.kv),
            List(got.prev_kv.as_slice()),
            List(expected.as_slice())
        );
        let keys = vec![due.kv.key.clone()];
        Err(Violation { keys, ..self.violation(Property::WatchPreviousValue, Some(revision), text) })
    }

    /// Whether a compaction at a fitting revision can have happened before `place`.
    fn may_be_compacted(&self, place: Place, fits: impl Fn(i64) -> bool) -> bool {
        self.compactions.is_none_or(|all| all.iter().any(|&(floor, called)| fits(floor) && called < place))
    }

    fn on_progress(&mut self, revision: i64) -> Checked {
        self.check_bumps(revision)?;
        if revision + 1 < self.from {
            let text = format!("reported progress through {revision}, before its start at {}", self.from);
            return Err(self.violation(Property::WatchBookmarkable, Some(revision), text));
        }
        if let Some(due) = self.next_due().filter(|&due| due <= revision) {
            let text = format!(
                "reported progress through {revision}, but had not delivered the change of revision {due}"
            );
            return Err(self.violation(Property::WatchBookmarkable, Some(due), text));
        }
        self.needed = self.needed.max(revision + 1);
        Ok(())
    }

    fn on_compacted(&mut self, place: Place, compact_revision: i64) -> Checked {
        self.over = true;
        if !self.may_be_compacted(place, |floor| floor == compact_revision) {
            let text =
                format!("was cancelled because of a compaction at {compact_revision}, which never happened");
            return Err(self.violation(Property::WatchCancel, Some(compact_revision), text));
        }
        if self.needed >= compact_revision {
            let text = format!(
                "was cancelled because of the compaction at {compact_revision}, but needed nothing before {}",
                self.needed
            );
            return Err(self.violation(Property::WatchCancel, Some(compact_revision), text));
        }
        Ok(())
    }

    /// The revision of the next change that concerns this watch.
    fn next_due(&mut self) -> Option<i64> {
        let request = self.watch.request;
        if request.keys.end.is_none() {
            let unwanted = |deleted| if deleted { request.no_delete } else { request.no_put };
            return self.model.next_change(&request.keys.key, self.needed, |deleted| !unwanted(deleted));
        }
        self.searched = self.searched.max(self.needed).max(self.model.first());
        while self.searched <= self.model.revision() {
            if self.model.changed_keys(self.searched).any(|(key, deleted)| request.wants(key, deleted)) {
                return Some(self.searched);
            }
            self.searched += 1;
        }
        None
    }

    /// Finds the guarantee that an unexpected event violates.
    fn unexpected(&self, number: usize, group: &[Event], due: Option<i64>) -> Violation {
        let event = &group[0];
        let revision = event.kv.mod_revision;
        let before = self.watch.deliveries[..number].iter().flat_map(|(_, delivery)| events(delivery));
        let (property, why) = if revision < self.from {
            (Property::WatchReliable, format!("the watch began at {}", self.from))
        } else if before.clone().any(|earlier| same_change(earlier, event)) {
            (Property::WatchUnique, "this event had been delivered before".into())
        } else if before.clone().any(|earlier| earlier.kv.mod_revision == revision) {
            (Property::WatchAtomic, "other changes of this revision had been delivered before".into())
        } else if let Some(due) = due.filter(|&due| due < revision) {
            let later = self.events_of(number).any(|event| event.kv.mod_revision == due);
            let property = if later { Property::WatchOrdered } else { Property::WatchReliable };
            let text = format!("delivered {}; the change of revision {due} is missing", short(event));
            return self.violation(property, Some(due), text);
        } else {
            (Property::WatchReliable, "there was no such change, or the watch did not request it".into())
        };
        self.violation(property, Some(revision), format!("delivered {}; {why}", short(event)))
    }

    fn events_of(&self, from_delivery: usize) -> impl Iterator<Item = &'a Event> {
        self.watch.deliveries[from_delivery..].iter().flat_map(|(_, delivery)| events(delivery))
    }

    fn violation(&self, property: Property, revision: Option<i64>, text: String) -> Violation {
        let text = format!("watch {} ({}) {text}", self.watch.id, short(self.watch.request));
        let changes = revision.into_iter().flat_map(|revision| self.model.changed_keys(revision));
        let wanted = changes.filter(|(key, deleted)| self.watch.request.wants(key, *deleted));
        let keys = wanted.map(|(key, _)| key.clone()).collect();
        Violation { keys, ..Violation::new(property, [self.watch.id], revision, text) }
    }
}

pub(crate) fn events(delivery: &Delivery) -> &[Event] {
    if let Delivery::Events { events, .. } = delivery { events } else { &[] }
}

/// For a deletion, only the key and the revision are valid.
fn same_change(a: &Event, b: &Event) -> bool {
    a.deleted == b.deleted
        && a.kv.key == b.kv.key
        && a.kv.mod_revision == b.kv.mod_revision
        && (a.deleted || a.kv == b.kv)
}
