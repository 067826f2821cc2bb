//! Finds the change of each revision, and replays it on the model.
//!
//! Most revisions have an acknowledged write. The others are *gaps*: the work of an operation with an unknown
//! outcome, of the end of a lease, or of another client of a shared store. Usually a watch has shown the effect
//! of a gap. Otherwise the search tries each possible effect, and goes back when a response contradicts it.

mod suspects;

use super::evidence::{Change, Evidence, whole_kvs};
use super::{Budget, leases};
use crate::history::{KeyValue, Keys, OpId, Record, Request, Response, Store, lock_key};
use crate::log_order::{LogOrder, same};
use crate::model::{Evaluation, Model, NEVER_COMPACTED};
use crate::operation::{History, Operation, Place, short};
use crate::stats::Stats;
use crate::violation::{Checked, Failure, Property, Violation};
use crate::{placement, watch};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use suspects::Suspects;

/// Each revision of a shared store needs about 50 bytes, even if it belongs to other clients.
const REVISIONS_MAX: i64 = 30_000_000;

pub(super) fn find(
    records: &[Record],
    history: &History<'_>,
    store: Store,
    budget: Budget,
) -> Result<Stats, Failure> {
    let evidence = &Evidence::gather(history, store)?;
    if store == Store::Shared && evidence.last - evidence.first > REVISIONS_MAX {
        return Err(Failure::Undecided(format!(
            "the history spans more than {REVISIONS_MAX} revisions; record a shorter one"
        )));
    }
    // In this model, every lease exists at all times.
    let parts = history.operations.iter().flat_map(|operation| operation.request.parts());
    let model = Model::starting_at(evidence.first, parts.filter_map(Request::lease).collect());
    let suspects = Suspects::gather(history);
    let (gaps, gap_of) = (Vec::new(), vec![None; suspects.all.len()]);
    Search { records, history, evidence, store, budget, model, suspects, gaps, gap_of }.run()
}

struct Search<'a> {
    records: &'a [Record],
    history: &'a History<'a>,
    evidence: &'a Evidence<'a>,
    store: Store,
    budget: Budget,
    model: Model,
    suspects: Suspects,
    /// In the order of their revisions.
    gaps: Vec<Gap>,
    /// The gap that each suspect fills.
    gap_of: Vec<Option<usize>>,
}

struct Gap {
    revision: i64,
    /// The possible changes that were not tried yet, the most likely last.
    untried: Vec<(Vec<KeyValue>, Causes)>,
    /// The causes of the changes that the model has now, and the suspect that was chosen among them.
    causes: Causes,
    suspect: Option<usize>,
}

/// Everything that can have made certain changes. For a revision of other clients, there is nothing.
#[derive(Default)]
struct Causes {
    suspects: Vec<usize>,
    ended_lease: Option<i64>,
}

impl Causes {
    fn need_suspect(&self) -> bool {
        self.ended_lease.is_none() && !self.suspects.is_empty()
    }
}

impl Search<'_> {
    fn run(mut self) -> Result<Stats, Failure> {
        // The order that explains the most revisions gives the clearest violation. Leases are checked last,
        // so an order that fails only there explains everything else.
        let mut furthest: Option<((i64, bool), Violation)> = None;
        loop {
            let revision = self.model.revision();
            self.budget.require(|| format!("the writes with an unknown outcome near revision {revision}"))?;
            let violation = match self.advance() {
                Ok(None) => continue,
                Ok(Some(stats)) => return Ok(stats),
                Err(violation) => violation,
            };
            let progress = (revision, violation.property == Property::Lease);
            let best =
                furthest.take().filter(|(reached, _)| *reached >= progress).unwrap_or((progress, violation));
            while !self.try_next_effect() {
                if self.gaps.pop().is_none() {
                    return Err(best.1.into());
                }
            }
            self.budget.spend(revision.abs_diff(self.model.revision()) as usize);
            furthest = Some(best);
        }
    }

    /// Checks the reads of the newest revision, and adds the next revision. Returns a value at the end.
    fn advance(&mut self) -> Checked<Option<Stats>> {
        let (evidence, next) = (self.evidence, self.model.revision() + 1);
        for reader in evidence.readers(next - 1) {
            self.budget.spend(1);
            self.execute(&self.history.operations[reader])?;
        }
        if next > evidence.last {
            return self.verify().map(Some);
        }
        if let Some(&writer) = evidence.writers.get(&next) {
            let changes = self.execute(&self.history.operations[writer])?;
            self.model.commit(changes);
        } else if self.may_be_foreign(next) && evidence.is_complete(next) {
            self.model.commit(Vec::new());
        } else {
            let untried = self.effects(next);
            self.gaps.push(Gap { revision: next, untried, causes: Causes::default(), suspect: None });
            if !self.try_next_effect() {
                return Err(self.without_cause(next));
            }
        }
        Ok(None)
    }

    fn may_be_foreign(&self, revision: i64) -> bool {
        self.store == Store::Shared && self.evidence.changes(revision).is_empty()
    }

    /// Compares the response of a successful operation with the model's, and returns its changes.
    fn execute(&self, operation: &Operation<'_>) -> Checked<Vec<KeyValue>> {
        let response = operation.response().expect("the operation has succeeded");
        match (operation.request, response) {
            // A store may raise a short time to live.
            (Request::LeaseGrant { ttl_s: asked, .. }, Response::LeaseGrant { ttl_s, .. })
                if ttl_s >= asked =>
            {
                return Ok(Vec::new());
            }
            (Request::Lock { name, lease }, Response::Lock { .. }) => {
                return self.check_holder(operation, name, *lease).map(|()| Vec::new());
            }
            _ => {}
        }
        let (cause, text) =
            match self.model.evaluate(operation.request, self.model.revision(), NEVER_COMPACTED) {
                Ok(expected) if same(&expected.response, response, false) => return Ok(expected.changes),
                Ok(Evaluation { response: expected, .. }) => (
                    self.overlooked(operation.request, &expected, response),
                    format!("{operation} should have returned {}", short(&expected)),
                ),
                Err(refused) => (None, format!("{operation} should have failed: {refused}")),
            };
        let ids = Vec::from_iter(
            [operation.id].into_iter().chain(cause.and_then(|revision| self.proof_of(revision))),
        );
        Err(Violation::new(Property::Response, ids, Some(response.revision()), text))
    }

    /// The revision of a change that a wrong response does not reflect.
    fn overlooked(&self, request: &Request, expected: &Response, got: &Response) -> Option<i64> {
        let [expected, got] =
            [expected, got].map(|response| BTreeSet::from_iter(whole_kvs(request, response)));
        let replaced =
            |kv: &&KeyValue| self.model.next_change(&kv.key, kv.mod_revision.saturating_add(1), |_| true);
        let missing = expected.difference(&got).next().map(|kv| kv.mod_revision);
        missing.or_else(|| got.difference(&expected).find_map(replaced))
    }

    /// The operation that has made a revision, or else one that has seen its changes.
    fn proof_of(&self, revision: i64) -> Option<OpId> {
        let writer = self.evidence.writers.get(&revision).map(|writer| self.history.operations[*writer].id);
        writer.or_else(|| self.evidence.changes(revision).first().map(|change| change.seen_by))
    }

    fn check_holder(&self, operation: &Operation<'_>, name: &[u8], lease: i64) -> Checked {
        let (queue, revision) = (Keys::below(name), self.model.revision());
        let (holder, why) = match self.model.live_in(&queue, revision).min_by_key(|kv| kv.create_revision) {
            Some(oldest) if oldest.key == lock_key(name, lease) => return Ok(()),
            Some(oldest) => {
                let call = Request::Lock { name: name.to_vec(), lease: oldest.lease };
                let holder = self.history.operations.iter().find(|other| *other.request == call);
                (
                    holder,
                    format!(
                        "lease {:x} held it with the fencing token {}",
                        oldest.lease, oldest.create_revision
                    ),
                )
            }
            None => (None, "its key did not exist".into()),
        };
        let ids = Vec::from_iter([operation].into_iter().chain(holder).map(|operation| operation.id));
        Err(Violation::new(
            Property::Lock,
            ids,
            Some(revision),
            format!("{operation} got the lock, but {why}"),
        ))
    }

    /// The changes that the next revision can have, the most likely last.
    fn effects(&mut self, revision: i64) -> Vec<(Vec<KeyValue>, Causes)> {
        let (seen, is_complete) = (self.evidence.changes(revision), self.evidence.is_complete(revision));
        let effect_of = |request: &Request| {
            let changes = self.model.evaluate(request, revision - 1, NEVER_COMPACTED).ok()?.changes;
            let was_seen = |kv: &KeyValue| seen.iter().any(|seen| seen.kv.key == kv.key);
            let fits = seen.iter().all(|seen| changes.iter().any(|kv| seen.is(kv)))
                && (!is_complete || changes.iter().all(was_seen));
            (fits && !changes.is_empty()).then_some(changes)
        };
        let mut effects = BTreeMap::<_, Causes>::new();
        for suspect in self.suspects.of(seen, self.evidence.first_sighting(revision).place) {
            self.budget.spend(1);
            if let Some(changes) = effect_of(&self.suspects.all[suspect].request) {
                effects.entry(changes).or_default().suspects.push(suspect);
            }
        }
        let keys = seen.first().map_or_else(Keys::default, |seen| Keys::one(seen.kv.key.clone()));
        for lease in BTreeSet::from_iter(self.model.live_in(&keys, revision - 1).map(|kv| kv.lease)) {
            self.budget.spend(1);
            if let Some(changes) = effect_of(&Request::LeaseRevoke { lease }) {
                effects.entry(changes).or_default().ended_lease = Some(lease);
            }
        }
        let mut effects = Vec::from_iter(effects);
        effects.sort_by_key(|(_, causes)| causes.suspects.last().copied());
        effects.extend(self.may_be_foreign(revision).then(Default::default));
        effects
    }

    /// Goes back to the last gap, and fills it in another way. Returns whether there was one.
    fn try_next_effect(&mut self) -> bool {
        while let Some(gap) = self.gaps.last_mut() {
            self.budget.spend(1);
            if let Some(suspect) = gap.suspect.take() {
                self.gap_of[suspect] = None;
            }
            let Some((changes, causes)) = gap.untried.pop() else { break };
            gap.causes = causes;
            self.model.rewind(gap.revision - 1);
            if !gap.causes.need_suspect() || self.assign_suspect(self.gaps.len() - 1) {
                self.model.commit(changes);
                return true;
            }
        }
        false
    }

    /// Finds a suspect for a gap. Each suspect fills at most one gap, so other gaps may have to change to
    /// suspects with the same effect: an augmenting path of a bipartite matching.
    fn assign_suspect(&mut self, gap: usize) -> bool {
        let (mut queue, mut wanted_by) = (VecDeque::from([gap]), HashMap::new());
        while let Some(gap) = queue.pop_front() {
            let suspects = &self.gaps[gap].causes.suspects;
            if let Some(&free) = suspects.iter().rfind(|suspect| self.gap_of[**suspect].is_none()) {
                let mut next = Some((free, gap));
                while let Some((suspect, gap)) = next {
                    self.gap_of[suspect] = Some(gap);
                    next = self.gaps[gap]
                        .suspect
                        .replace(suspect)
                        .map(|released| (released, wanted_by[&released]));
                }
                return true;
            }
            for &suspect in suspects {
                wanted_by.entry(suspect).or_insert_with(|| {
                    queue.extend(self.gap_of[suspect]);
                    gap
                });
            }
        }
        false
    }

    fn without_cause(&self, revision: i64) -> Violation {
        let (by, what) = match self.evidence.changes(revision).first() {
            Some(Change { kv, deleted: false, seen_by }) => (*seen_by, short(kv)),
            Some(Change { kv, seen_by, .. }) => {
                (*seen_by, format!("the deletion of {}", Keys::one(kv.key.clone())))
            }
            None if self.evidence.is_complete(revision) => {
                let text = format!("a watch on all keys has passed revision {revision} without an event");
                let by = self.evidence.first_sighting(revision).by;
                return Violation::new(Property::WatchReliable, [by], Some(revision), text);
            }
            None => (self.evidence.first_sighting(revision).by, format!("that revision {revision} exists")),
        };
        let text = format!(
            "operation {by} saw {what}, but no acknowledged write has this revision, and neither a write with an \
             unknown outcome nor the end of a lease explains it"
        );
        Violation::new(Property::Provenance, [by], Some(revision), text)
    }

    /// Checks a complete order against real time, the watches and the leases.
    fn verify(&mut self) -> Checked<Stats> {
        self.budget.spend(self.records.len());
        let log = LogOrder::of_revisions(self.history, std::mem::take(&mut self.model), &self.authors());
        let stats = placement::check(self.history, &log).and_then(|steps| {
            let watches = watch::check(self.history, &log.model, self.store).map_err(|mut violation| {
                violation.operations.extend(violation.revision.and_then(|revision| self.proof_of(revision)));
                violation.operations.dedup();
                violation
            })?;
            Ok(Stats::new(self.history, &log, watches, steps))
        });
        self.model = log.model;
        let stats = stats?;
        let certain = self.gaps.iter().filter(|gap| gap.causes.suspects.is_empty());
        let ends = certain
            .filter_map(|gap| Some((gap.causes.ended_lease?, self.evidence.first_sighting(gap.revision))));
        leases::check(self.records, self.history, &self.model, ends)?;
        Ok(stats)
    }

    /// See [`LogOrder::of_revisions`].
    fn authors(&self) -> Vec<(Place, Option<usize>)> {
        let place = |revision: i64| revision.abs_diff(self.evidence.first) as usize;
        let mut authors = vec![(0, None); place(self.evidence.last)];
        for (&revision, &writer) in &self.evidence.writers {
            authors[place(revision) - 1] = (self.history.operations[writer].called, Some(writer));
        }
        for gap in self.gaps.iter().filter(|gap| gap.causes.need_suspect()) {
            authors[place(gap.revision) - 1].0 = self.suspects.all[gap.causes.suspects[0]].called;
        }
        authors
    }
}
