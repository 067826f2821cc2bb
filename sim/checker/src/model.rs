//! A sequential model of the store as etcd's API describes it. Every response must equal the model's.
//!
//! It is written in the simplest way and keeps everything: a compaction only raises a bound, so any past
//! state can be evaluated again.

use crate::history::{
    Compare, DeleteRange, Event, Key, KeyValue, Keys, Put, Range, Refused, Relation, Request, Response,
    SortOrder, SortTarget, Target, Txn, Value,
};
use std::collections::{BTreeMap, BTreeSet};

/// The revision of an empty store.
pub const FIRST_REVISION: i64 = 1;
/// The compact revision before the first compaction.
pub const NEVER_COMPACTED: i64 = -1;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Model {
    /// The revision before the first change.
    first: i64,
    revision: i64,
    compacted: i64,
    index: BTreeMap<Key, usize>,
    /// All versions of each key, including its deletions.
    keys: Vec<Vec<KeyValue>>,
    /// Every change in order: the index of its key in `keys`, and of its version there.
    changes: Vec<(usize, usize)>,
    /// Where the changes of each revision begin, from the second revision on.
    starts: Vec<usize>,
    /// The current leases. Past ones are not needed.
    leases: BTreeSet<i64>,
    /// The keys that have ever had each lease.
    leased: BTreeMap<i64, BTreeSet<Key>>,
    /// See [`Self::bumps`].
    bumps: Vec<i64>,
}

/// The response to an operation, and its changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Evaluation {
    pub response: Response,
    /// The new key-values. That of a deleted key has the version 0.
    pub changes: Vec<KeyValue>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            first: FIRST_REVISION,
            revision: FIRST_REVISION,
            compacted: NEVER_COMPACTED,
            index: BTreeMap::new(),
            keys: Vec::new(),
            changes: Vec::new(),
            starts: Vec::new(),
            leases: BTreeSet::new(),
            leased: BTreeMap::new(),
            bumps: Vec::new(),
        }
    }
}

impl Model {
    /// A store at this revision, with these leases and without keys.
    pub(crate) fn starting_at(first: i64, leases: BTreeSet<i64>) -> Self {
        Self { first, revision: first, leases, ..Self::default() }
    }

    pub(crate) const fn first(&self) -> i64 {
        self.first
    }

    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// Reads below this revision are rejected.
    #[must_use]
    pub const fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Executes one operation on the newest state.
    pub fn apply(&mut self, request: &Request) -> Result<Response, Refused> {
        let evaluation = self.evaluate(request, self.revision, self.compacted)?;
        match request {
            Request::Compact { revision } => self.compacted = *revision,
            Request::LeaseGrant { lease, .. } => drop(self.leases.insert(*lease)),
            Request::LeaseRevoke { lease } => drop(self.leases.remove(lease)),
            _ => {}
        }
        if !evaluation.changes.is_empty() {
            self.commit(evaluation.changes);
        }
        Ok(evaluation.response)
    }

    /// The keys with this lease at the newest revision, in ascending order.
    pub(crate) fn keys_of(&self, lease: i64) -> impl Iterator<Item = Key> {
        let is_attached =
            move |key: &&Key| self.live(self.index[*key], self.revision).is_some_and(|kv| kv.lease == lease);
        self.leased.get(&lease).into_iter().flatten().filter(is_attached).cloned()
    }

    /// The response and the changes of `request` at revision `at`, if everything below `floor` is compacted.
    pub fn evaluate(&self, request: &Request, at: i64, floor: i64) -> Result<Evaluation, Refused> {
        let writes = matches!(request, Request::Txn(_)) && request.is_logged();
        self.validate(request, at, floor, writes)?;
        let mut execution = Execution { model: self, at, current: BTreeMap::new(), changes: Vec::new() };
        let response = execution.run(request);
        Ok(Evaluation { response, changes: execution.changes })
    }

    /// Makes `changes` the next revision.
    pub(crate) fn commit(&mut self, changes: Vec<KeyValue>) {
        self.revision += 1;
        self.starts.push(self.changes.len());
        for kv in changes {
            let place = *self.index.entry(kv.key.clone()).or_insert(self.keys.len());
            self.keys.resize_with(self.index.len(), Vec::new);
            self.changes.push((place, self.keys[place].len()));
            if kv.lease != 0 {
                self.leased.entry(kv.lease).or_default().insert(kv.key.clone());
            }
            self.keys[place].push(kv);
        }
    }

    /// Undoes each [`Self::commit`] after `revision`.
    pub(crate) fn rewind(&mut self, revision: i64) {
        while self.revision > revision {
            let start = self.starts.pop().expect("the revision was committed");
            self.changes.drain(start..).for_each(|(place, _)| drop(self.keys[place].pop()));
            self.revision -= 1;
        }
    }

    /// Raises the revision without a change, and compacts everything below. Returns the new revision.
    pub fn bump(&mut self, revisions: i64) -> i64 {
        self.revision += revisions;
        self.compacted = self.revision;
        let count = usize::try_from(self.revision - self.first).expect("only raised");
        self.starts.resize(count, self.changes.len());
        self.bumps.push(self.revision);
        self.revision
    }

    /// The revisions after each call of [`Self::bump`].
    #[must_use]
    pub fn bumps(&self) -> &[i64] {
        &self.bumps
    }

    /// The changes of one revision in order, as a watch with `prev_kv` delivers them.
    pub fn events(&self, revision: i64) -> impl Iterator<Item = Event> + '_ {
        self.changes_of(revision).iter().map(|&(place, version)| self.event(place, version))
    }

    /// The keys that a revision changed, in order, and whether each was deleted.
    pub fn changed_keys(&self, revision: i64) -> impl Iterator<Item = (&Key, bool)> + '_ {
        let changes = self.changes_of(revision).iter().map(|&(place, version)| &self.keys[place][version]);
        changes.map(|kv| (&kv.key, is_deletion(kv)))
    }

    /// The first revision from `from` on that changed `key` in a wanted way. `wanted` receives whether the
    /// key was deleted.
    pub fn next_change(&self, key: &[u8], from: i64, wanted: impl Fn(bool) -> bool) -> Option<i64> {
        let versions = &self.keys[*self.index.get(key)?];
        let start = versions.partition_point(|v| v.mod_revision < from);
        versions[start..].iter().find(|v| wanted(is_deletion(v))).map(|v| v.mod_revision)
    }

    /// The key-value of `key` at revision `at`.
    #[must_use]
    pub fn get(&self, key: &[u8], at: i64) -> Option<KeyValue> {
        self.live(*self.index.get(key)?, at).cloned()
    }

    fn changes_of(&self, revision: i64) -> &[(usize, usize)] {
        let Some(place) =
            usize::try_from(revision - self.first - 1).ok().filter(|&place| place < self.starts.len())
        else {
            return &[];
        };
        let end = self.starts.get(place + 1).copied().unwrap_or(self.changes.len());
        &self.changes[self.starts[place]..end]
    }

    fn event(&self, place: usize, version: usize) -> Event {
        let now = &self.keys[place][version];
        // A txn may change a key twice. Both events refer to the state before the txn, unless they create it.
        let before = self.live(place, now.mod_revision - 1).filter(|_| now.version != 1);
        Event { deleted: is_deletion(now), kv: now.clone(), prev_kv: before.cloned() }
    }

    fn live(&self, place: usize, at: i64) -> Option<&KeyValue> {
        let versions = &self.keys[place];
        let newest = match versions.last() {
            Some(last) if last.mod_revision <= at => last,
            _ => &versions[versions.partition_point(|v| v.mod_revision <= at).checked_sub(1)?],
        };
        (!is_deletion(newest)).then_some(newest)
    }

    /// The existing keys of a range at revision `at`, in ascending order.
    pub(crate) fn live_in<'a>(
        &'a self,
        keys: &'a Keys,
        at: i64,
    ) -> Box<dyn Iterator<Item = &'a KeyValue> + 'a> {
        let live = move |(_, &place): (&Key, &usize)| self.live(place, at);
        match &keys.end {
            None => Box::new(self.index.get_key_value(&keys.key).and_then(live).into_iter()),
            Some(end) if end.is_empty() => Box::new(self.index.range(keys.key.clone()..).filter_map(live)),
            Some(end) if *end <= keys.key => Box::new(std::iter::empty()),
            Some(end) => Box::new(self.index.range(keys.key.clone()..end.clone()).filter_map(live)),
        }
    }

    /// Rejects invalid requests. Only the branches that are taken count, and all operations are checked
    /// against the state before the request.
    fn validate(&self, request: &Request, at: i64, floor: i64, in_writing_txn: bool) -> Result<(), Refused> {
        match request {
            Request::Range(range) if range.revision > at => Err(Refused::FutureRevision),
            Request::Range(range) if range.revision > 0 && range.revision < floor => Err(Refused::Compacted),
            Request::Range(range) if range.revision < 0 && in_writing_txn => Err(Refused::Compacted),
            Request::Put(put) if put.lease != 0 && !self.leases.contains(&put.lease) => {
                Err(Refused::LeaseNotFound)
            }
            Request::LeaseGrant { lease, .. } if self.leases.contains(lease) => Err(Refused::LeaseExists),
            Request::LeaseRevoke { lease } if !self.leases.contains(lease) => Err(Refused::LeaseNotFound),
            Request::Put(put)
                if (put.ignore_value || put.ignore_lease) && self.get(&put.key, at).is_none() =>
            {
                Err(Refused::KeyNotFound)
            }
            Request::Compact { revision } if *revision <= floor => Err(Refused::Compacted),
            Request::Compact { revision } if *revision > at => Err(Refused::FutureRevision),
            Request::Txn(txn) => {
                self.branch(txn, at).1.iter().try_for_each(|op| self.validate(op, at, floor, in_writing_txn))
            }
            Request::Watch(_)
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
            | Request::Lock { .. }
            | Request::Register { .. } => Err(Refused::Other("not a step of the model".into())),
            _ => Ok(()),
        }
    }

    /// Whether all compares hold at revision `at`, and the operations of the branch that follows from this.
    fn branch<'t>(&self, txn: &'t Txn, at: i64) -> (bool, &'t [Request]) {
        let succeeded = txn.compare.iter().all(|compare| self.holds(compare, at));
        (succeeded, if succeeded { &txn.success } else { &txn.failure })
    }

    /// Every key in the range must satisfy the compare. An empty range counts as one missing key.
    fn holds(&self, compare: &Compare, at: i64) -> bool {
        let mut found = self.live_in(&compare.keys, at).map(Some).peekable();
        if found.peek().is_none() {
            return satisfies(compare, None);
        }
        found.all(|version| satisfies(compare, version))
    }
}

fn satisfies(compare: &Compare, stored: Option<&KeyValue>) -> bool {
    let number = |f: fn(&KeyValue) -> i64, given: &i64| stored.map_or(0, f).cmp(given);
    let order = match &compare.target {
        Target::Version(given) => number(|v| v.version, given),
        Target::Create(given) => number(|v| v.create_revision, given),
        Target::Mod(given) => number(|v| v.mod_revision, given),
        Target::Lease(given) => number(|v| v.lease, given),
        // A missing key has no value, so every comparison with it is false.
        Target::Value(given) => match stored {
            None => return false,
            Some(kv) => kv.value.cmp(given),
        },
    };
    match compare.relation {
        Relation::Equal => order.is_eq(),
        Relation::NotEqual => order.is_ne(),
        Relation::Greater => order.is_gt(),
        Relation::Less => order.is_lt(),
    }
}

/// Keys with equal sort values stay in ascending order.
fn sort(kvs: &mut [KeyValue], target: SortTarget, order: SortOrder) {
    kvs.sort_by(|a, b| {
        let ascending = match target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if order == SortOrder::Descend { ascending.reverse() } else { ascending }
    });
}

pub(crate) const fn is_deletion(kv: &KeyValue) -> bool {
    kv.version == 0
}

/// An operation in progress: its own changes, on top of the state at its start.
struct Execution<'a> {
    model: &'a Model,
    at: i64,
    current: BTreeMap<Key, Option<KeyValue>>,
    /// As in etcd, a delete with an open end may cover a key that the same txn puts. Both changes count.
    changes: Vec<KeyValue>,
}

impl Execution<'_> {
    fn revision(&self) -> i64 {
        self.at + i64::from(!self.changes.is_empty())
    }

    fn run(&mut self, request: &Request) -> Response {
        match request {
            Request::Range(range) => self.range(range),
            Request::Put(put) => self.put(put),
            Request::DeleteRange(delete) => self.delete(delete),
            Request::Txn(txn) => {
                let (succeeded, branch) = self.model.branch(txn, self.at);
                let responses = branch.iter().map(|op| self.run(op)).collect();
                Response::Txn { revision: self.revision(), succeeded, responses }
            }
            Request::Compact { .. } => Response::Compact { revision: self.at },
            Request::LeaseGrant { ttl_s, .. } => Response::LeaseGrant { revision: self.at, ttl_s: *ttl_s },
            Request::LeaseRevoke { lease } => {
                for key in self.model.keys_of(*lease).collect::<Vec<_>>() {
                    self.change(key, None);
                }
                Response::LeaseRevoke { revision: self.revision() }
            }
            Request::Watch(_)
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
            | Request::Lock { .. }
            | Request::Register { .. } => {
                unreachable!("validated before")
            }
        }
    }

    fn range(&self, range: &Range) -> Response {
        let revision = self.revision();
        let limit = usize::try_from(range.limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX);
        let (target, order) = range.sorting();
        // With a sort order or a filter, the limit applies only after all keys are read.
        let is_plain = order == SortOrder::None && !range.is_filtered();
        let taken = if is_plain { limit.saturating_add(1) } else { usize::MAX };
        let mut kvs = Vec::new();
        let mut count = 0;
        let take = |kv: &KeyValue| {
            count += 1;
            if !range.count_only && kvs.len() < taken {
                kvs.push(kv.clone());
            }
        };
        if range.revision > 0 || self.changes.is_empty() {
            let at = if range.revision > 0 { range.revision } else { self.at };
            self.model.live_in(&range.keys, at).for_each(take);
        } else {
            self.newest(&range.keys).values().for_each(take);
        }
        let within = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        kvs.retain(|kv| {
            within(kv.create_revision, range.min_create_revision, range.max_create_revision)
                && within(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
        });
        sort(&mut kvs, target, order);
        let more = kvs.len() > limit;
        kvs.truncate(limit);
        if range.keys_only {
            // Unless it sorts by value, etcd answers this from its index alone, which does not have the
            // lease.
            let has_lease = target == SortTarget::Value;
            kvs.iter_mut()
                .for_each(|kv| (kv.value, kv.lease) = (Value::new(), if has_lease { kv.lease } else { 0 }));
        }
        Response::Range { revision, kvs, more, count }
    }

    fn put(&mut self, put: &Put) -> Response {
        let before = self.newest_of(&put.key);
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: before.as_ref().map_or(self.at + 1, |kv| kv.create_revision),
            mod_revision: self.at + 1,
            version: before.as_ref().map_or(0, |kv| kv.version) + 1,
            value: before.as_ref().filter(|_| put.ignore_value).map_or(&put.value, |kv| &kv.value).clone(),
            lease: before.as_ref().filter(|_| put.ignore_lease).map_or(put.lease, |kv| kv.lease),
        };
        self.change(put.key.clone(), Some(kv));
        Response::Put { revision: self.revision(), prev_kv: before.filter(|_| put.prev_kv) }
    }

    fn delete(&mut self, delete: &DeleteRange) -> Response {
        let gone = self.newest(&delete.keys);
        for key in gone.keys() {
            self.change(key.clone(), None);
        }
        let deleted = i64::try_from(gone.len()).expect("few keys");
        let prev_kvs = if delete.prev_kv { gone.into_values().collect() } else { Vec::new() };
        Response::DeleteRange { revision: self.revision(), deleted, prev_kvs }
    }

    fn change(&mut self, key: Key, kv: Option<KeyValue>) {
        self.current.insert(key.clone(), kv.clone());
        let deletion = KeyValue { key, mod_revision: self.at + 1, ..KeyValue::default() };
        self.changes.push(kv.unwrap_or(deletion));
    }

    fn newest_of(&self, key: &[u8]) -> Option<KeyValue> {
        self.current.get(key).cloned().unwrap_or_else(|| self.model.get(key, self.at))
    }

    fn newest(&self, keys: &Keys) -> BTreeMap<Key, KeyValue> {
        let mut found: BTreeMap<_, _> =
            self.model.live_in(keys, self.at).map(|kv| (kv.key.clone(), kv.clone())).collect();
        for (key, kv) in self.current.iter().filter(|(key, _)| keys.contains(key)) {
            match kv {
                Some(kv) => found.insert(key.clone(), kv.clone()),
                None => found.remove(key),
            };
        }
        found
    }
}
