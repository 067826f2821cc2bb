//! A running state equals the state that a restart would build from its store, and its counters and hashes
//! equal those that are computed from its keys.

use crate::checks::check::{Check, ClusterView};
use crate::checks::counters::Counters;
use crate::checks::ensure::ensure;
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::member::event::Event;
use crate::recording::{contents, words};
use bytes::Bytes;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::command::Range;
use quorate_core::kv::mvcc::{EncodedKeyValue, KvHash};
use quorate_core::machine::{Machine, MachineLimits, MachineSettings, View, stored_applied};
use quorate_core::types::{KeyRange, LeaseId, LogIndex, Revision};
use quorate_core::v2::NodePath;
use quorate_testkit::MemoryStore;

/// A comparison reads the whole state, so only one member is compared in this time.
const PAUSE: Nanos = 4 * SECOND;
/// The pause if the store is behind the running state.
const RETRY_PAUSE: Nanos = SECOND / 20;

type State = View<MemoryStore>;

#[derive(Debug, Default)]
pub(crate) struct RebuildChecks {
    due: Nanos,
    /// The hash at the revision of a compaction, computed from the rows before this compaction.
    before_compaction: Option<KvHash>,
}

impl Check for RebuildChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        if let Event::Published { before } = event
            && cluster.members.is_comparable(member)
        {
            self.on_published(cluster, member, before);
        }
    }
}

impl RebuildChecks {
    /// `running`: the state before the one that the member has just published. The store may have reached it.
    fn on_published(&mut self, cluster: &ClusterView, member: usize, running: &State) {
        let host = &cluster.members[member];
        let process = cluster.members.process(member);
        // During a snapshot, the published state and the store may not belong together.
        let has_state = running.check_not_diverged().is_ok() && running.applied().index > LogIndex(0);
        if !has_state || host.receiving.is_some() || host.left_behind {
            return;
        }
        // The reads of a check must not use up a planned read error.
        let planned = host.store.fail_read(0);
        let compacted = process.view.compact_revision();
        if self.before_compaction.is_none() && compacted > running.compact_revision().max(Revision(0)) {
            self.before_compaction = running.hash_kv(compacted).ok();
        }
        if self.due <= cluster.now {
            self.due = cluster.now + RETRY_PAUSE;
            let store = host.store.reader();
            if stored_applied(&store).ok().flatten() == Some(running.outline().end.mark) && !store.has_rot() {
                self.due = cluster.now + PAUSE;
                let feature_level = FeatureLevel(u32::MAX);
                let limits = MachineLimits { checked_bytes: 0, feature_level, ..cluster.parameters.machine };
                let settings = MachineSettings { member: host.id, incarnation: process.incarnation, limits };
                let result = Machine::open(settings, store)
                    .map_err(|failed| format!("could not open its state again: {failed}"))
                    .and_then(|rebuilt| self.compare(running, &rebuilt));
                cluster.verdict.judge(Checker::Digests, member, result);
            }
        }
        host.store.fail_read(planned);
    }

    fn compare(&mut self, running: &State, rebuilt: &Machine<MemoryStore>) -> Result<(), String> {
        rebuilt.check();
        let rebuilt = rebuilt.view();
        let both = [running, &*rebuilt];
        let [ours, theirs] = both.map(Counters::of);
        ensure!(ours == theirs, "has other counters than a restart would give: {}", ours.difference(&theirs));
        same("members", both, both.map(|of| (of.members(), of.configuration(), of.removed(), of.outline())))?;
        same("alarms and feature levels", both, both.map(|of| (of.alarms(), of.feature_levels())))?;
        same("leases", both, both.map(|of| of.leases().collect::<Vec<_>>()))?;
        same("users", both, both.map(|of| of.auth().users().collect::<Vec<_>>()))?;
        same("roles", both, both.map(|of| of.auth().roles().collect::<Vec<_>>()))?;
        same("v2 nodes", both, both.map(|of| of.v2_get(&NodePath::default(), true, u64::MAX).ok()))?;
        let all = Range { range: KeyRange { key: vec![0].into(), end: vec![0].into() }, ..Range::default() };
        let (Ok(keys), Ok(hash)) = (rebuilt.range(&all), rebuilt.hash_kv(Revision(0))) else {
            return Err("could not read its keys after a restart".into());
        };
        // The running state may still read a damaged row that the store has deleted since.
        if let Ok(own) = running.hash_kv(Revision(0)) {
            ensure!(own == hash, "has {}, but a restart would give {}", describe(&own), describe(&hash));
        }
        both.into_iter().try_for_each(|state| check_counters(state, &keys.kvs))?;
        if let Some(expected) = self.before_compaction.take()
            && let Ok(kept) = running.hash_kv(expected.hash_revision)
            && kept.compact_revision == expected.compact_revision
        {
            ensure!(
                kept == expected,
                "keeps {} for a compaction, but the rows had {}",
                describe(&kept),
                describe(&expected)
            );
        }
        Ok(())
    }
}

fn same<T: PartialEq>(name: &str, states: [&State; 2], [running, rebuilt]: [T; 2]) -> Result<(), String> {
    if running == rebuilt {
        return Ok(());
    }
    let [ours, theirs] = states.map(contents::of);
    let items =
        contents::compare(&contents::differing(&ours, &theirs), [("running", &ours), ("restarted", &theirs)]);
    Err(format!("has other {name} at entry {} than a restart would give{items}", states[0].applied().index))
}

fn describe(KvHash { hash, hash_revision, compact_revision }: &KvHash) -> String {
    format!("the hash {hash:08x} of the revisions {compact_revision} to {hash_revision}")
}

fn check_counters(state: &State, kvs: &[EncodedKeyValue]) -> Result<(), String> {
    let counted = (state.key_count(), state.live_bytes());
    let found = (kvs.len() as u64, kvs.iter().map(|kv| kv.0.len() as u64).sum::<u64>());
    ensure!(
        counted == found,
        "counts {} keys of {} bytes, but has {} keys of {} bytes",
        counted.0,
        counted.1,
        found.0,
        found.1
    );
    let mut found: Vec<_> =
        kvs.iter().map(|kv| (kv.lease(), kv.key())).filter(|of| of.0 != LeaseId(0)).collect();
    let mut listed: Vec<_> =
        state.leases().flat_map(|(id, _)| state.lease_keys(id).map(move |key| (id, key))).collect();
    found.sort();
    listed.sort();
    let describe = |keys: &[(LeaseId, Bytes)]| {
        words::list(keys.iter().map(|(id, key)| {
            format!("{} of lease {id}", words::shorten(&words::quoted(key), words::VALUE_LETTERS_MAX))
        }))
    };
    ensure!(
        listed == found,
        "lists {} as the keys of its leases, but has {}",
        describe(&listed),
        describe(&found)
    );
    Ok(())
}
