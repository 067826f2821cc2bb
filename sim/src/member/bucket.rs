//! A model of the place of a backup. Its retention is as short as possible: a branch keeps only its newest state.

use crate::member::backup::through_snapshot;
use crate::member::flags::Flags;
use crate::member::host::Member;
use crate::member::store::SimStore;
use crate::member::volume::{Keys, Volume, all_keys, keys};
use quorate_core::cluster::backup::{
    Branch, Refusal, Trail, Writer, admit, bump_beyond, is_stale, newest, weigh,
};
use quorate_core::cluster::revisions::{BUMP, stored_bump};
use quorate_core::cluster::start::check_restored;
use quorate_core::command::Range;
use quorate_core::history::Holder;
use quorate_core::machine::View;
use quorate_core::member::LogInput;
use quorate_core::types::{ClusterId, LineageId, LogId, LogIndex, Revision, StateNumber};
use quorate_core::wal::{BOOTSTRAP_TERM, Identity, Planner, Record, WalSettings, bootstrap_entries};
use quorate_etcd::Destination;
use quorate_testkit::MemoryStore;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The places that the flags of a host can name.
pub(crate) type Buckets = [Bucket; 3];

#[derive(Clone, Default)]
pub(crate) struct Bucket {
    branches: Vec<Branch>,
    states: BTreeMap<Option<LineageId>, Arc<View<MemoryStore>>>,
    trails: BTreeMap<Option<LineageId>, Trail>,
    pub writes: u64,
    pub is_unreachable: bool,
}

impl Bucket {
    /// The keys of the last write.
    pub fn keys(&self) -> Keys {
        self.branches.last().map(|branch| keys(&self.states[&branch.lineage.id])).unwrap_or_default()
    }

    /// One write of a leader's backup. Returns the input for its log half, or a violation.
    pub fn save(&mut self, host: &mut Member) -> Result<Option<LogInput>, &'static str> {
        let owner = host.flags.plan().cluster;
        let Some(process) = host.process.as_mut().filter(|_| !self.is_unreachable) else { return Ok(None) };
        let view = Arc::clone(&process.view);
        let (lineage, revision) = (view.lineage(), view.revision());
        let saved = self.states.get(&lineage.id);
        let trail = self.trails.get(&lineage.id).copied();
        let has_last_change = saved.zip(trail).and_then(|(saved, trail)| {
            weigh(has_last_change(saved, &view), trail.is_part_of(view.outline(), saved.revision()))
        });
        let own = self.branches.iter().position(|branch| branch.lineage.id == lineage.id);
        if let Err(refusal) =
            admit(&self.branches, &Writer { lineage, owner: Some(owner), revision, has_last_change })
        {
            if let (Refusal::WentBack, Some(own)) = (refusal, own) {
                self.branches[own].is_disputed = true;
            }
            let is_news = refusal.proves_newer_data() && !process.roster().is_superseded;
            return Ok(is_news.then_some(LogInput::Superseded(Holder::Backup)));
        }
        process.readiness.on_backup_checked();
        if saved.is_some_and(|saved| !Arc::ptr_eq(saved, &view) && !keys(saved).is_subset(&keys(&view))) {
            return Err("prunes saved keys that it lacks");
        }
        let new = Branch { lineage: lineage.clone(), began: self.writes, ..Branch::default() };
        let mut branch = own.map_or(new, |own| self.branches.remove(own));
        if !branch.belongs_to(Some(owner)) {
            branch.owners.push(owner);
        }
        self.writes += 1;
        self.branches.push(Branch { last: revision, written: self.writes, is_disputed: false, ..branch });
        self.trails.insert(lineage.id, Trail::extend(trail, view.outline(), [self.writes; 2]));
        self.states.insert(lineage.id, view);
        Ok(None)
    }
}

/// Compares the last saved revision. `None` if the cluster has compacted it.
fn has_last_change(saved: &View<MemoryStore>, view: &View<MemoryStore>) -> Option<bool> {
    let revision = saved.revision();
    let last = Range { range: all_keys(), revision, min_mod_revision: revision, ..Range::default() };
    let [saved, found] = [saved, view].map(|of| of.range(&last).ok().map(|reply| reply.kvs));
    (revision > view.compact_revision()).then(|| saved == found)
}

/// The disk that `--restore-from` writes. `None` if it needs an operator.
pub(super) fn restore(
    buckets: &[Bucket],
    flags: &Flags,
    replaces: Option<Revision>,
    wal: WalSettings,
    seed: [u8; 32],
) -> Option<Volume> {
    let (source, owner) = (&buckets[flags.restore_from?], flags.plan().cluster);
    let [branch] = newest(&source.branches, Some(owner))[..] else { return None };
    if flags.backup_to.is_some_and(|target| is_stale(branch, &buckets[target].branches, Some(owner))) {
        return None;
    }
    replaces.map_or(Ok(()), |kept| check_restored(kept, branch.last)).ok()?;
    let (entries, configuration) = bootstrap_entries(&flags.founders());
    let to = Destination {
        applied: LogId { term: BOOTSTRAP_TERM.next(), index: LogIndex(entries.len() as u64) },
        configuration,
        attributes: [].into(),
        removed: [].into(),
        forks: branch.lineage.restored_at(branch.last),
        bump_revision: stored_bump(bump_beyond(&source.branches, branch.last, BUMP)),
        mark_compacted: true,
    };
    let view = &source.states[&branch.lineage.id];
    let store = through_snapshot(view, &to).unwrap_or_else(|error| panic!("a restore fails: {error}"));
    let cluster = ClusterId(owner.0 + (branch.last.0 + to.bump_revision).cast_unsigned());
    let mut log = Planner::bootstrap(Identity { cluster, ..flags.identity() }, Vec::new(), wal, seed);
    log.planner.install(to.applied, StateNumber(1));
    log.planner.append(&Record::HardState { term: to.applied.term, vote: None });
    let mut volume =
        Volume { store: SimStore::of(store), state: StateNumber(1), keys: keys(view), ..Volume::default() };
    let (_, ops) = log.planner.seal().expect("there are new records");
    ops.iter().for_each(|op| volume.disk.apply(op).expect("the disk works"));
    Some(volume)
}
