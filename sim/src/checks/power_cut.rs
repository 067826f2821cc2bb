//! A start from the durable bytes of a member alone must keep all its promises.
//!
//! Whenever a member deletes something or begins to rely on a write, this check starts a copy of it as if the power had
//! failed. So a bug in the order of writes needs no crash at the right moment.

use crate::checks::check::{Check, ClusterView};
use crate::checks::ensure::ensure;
use crate::checks::invariants::HardState;
use crate::engine::checker::Checker;
use crate::member::event::Event;
use crate::member::files::recover;
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::cluster::start::{LogFound, StateFound};
use quorate_core::machine::{Machine, MachineLimits, MachineSettings, stored_applied};
use quorate_core::types::{Revision, SegmentId};
use quorate_core::wal::Recovered;
use quorate_testkit::MemoryStore;
use std::collections::BTreeMap;

/// Of the writes that only add entries to a segment, one in this many is checked. A check reads the whole log.
const PLAIN_WRITES: u64 = 128;

#[derive(Debug, Default)]
pub(crate) struct PowerCutCheck {
    writes: u64,
    /// The segment of each process's newest durable write.
    segments: BTreeMap<usize, SegmentId>,
}

#[derive(Clone, Copy, PartialEq, derive_more::Display)]
enum Moment {
    /// The removal reaches the disk, and nothing else does.
    #[display("removes a segment of its log")]
    Release,
    #[display("counts a write to its log as durable")]
    Write,
    #[display("deletes data of its state store")]
    Deletion,
}

impl Check for PowerCutCheck {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let moment = match event {
            Event::Started { .. } => {
                self.segments.remove(&member);
                return;
            }
            Event::Syncing if cluster.members.process(member).writes[0].carries.release => Moment::Release,
            Event::Durable(write) => {
                self.writes += 1;
                let is_new = write
                    .end
                    .is_some_and(|(segment, _)| self.segments.insert(member, segment) != Some(segment));
                if !(is_new || write.carries.hard_state || self.writes.is_multiple_of(PLAIN_WRITES)) {
                    return;
                }
                Moment::Write
            }
            Event::StateDeleted => Moment::Deletion,
            _ => return,
        };
        let host = &cluster.members[member];
        if !host.is_intact()
            || !cluster.members.is_comparable(member)
            || host.left_behind
            || !cluster.logs.has_durable_log(member)
        {
            return;
        }
        // The reads of a check must not use up a planned read error.
        let planned = host.store.fail_read(0);
        if let Err(text) = start(cluster, member, moment) {
            cluster.verdict.blame(
                Checker::PowerCut,
                member,
                format!("{moment}, but after a power cut now, {text}"),
            );
        }
        host.store.fail_read(planned);
    }
}

fn start(cluster: &ClusterView, member: usize, moment: Moment) -> Result<(), String> {
    let host = &cluster.members[member];
    let segments = host.disk.durable_segments(moment == Moment::Release);
    let read = |store: &MemoryStore| {
        let applied =
            stored_applied(store).map_err(|failed| format!("it could not read its state: {failed}"))?;
        let log = recover(cluster, member, &segments, applied.unwrap_or_default().index);
        log.map(|log| (log, applied)).map_err(|(_, why)| format!("it could not read its log: {why}"))
    };
    let mut store = host.store.synced();
    // A damaged row may still be in the synced state when the running one has lost it.
    if store.has_rot() {
        return Ok(());
    }
    let (mut log, mut applied) = read(&store)?;
    if log.state != host.state {
        let received = host.receiving.as_ref().filter(|(number, _)| *number == log.state);
        store = received
            .ok_or_else(|| format!("its log would need state {}, which it does not have", log.state))?
            .1
            .synced();
        (log, applied) = read(&store)?;
    }
    check_promises(cluster, member, &log)?;
    if host.state_lost {
        return Ok(());
    }
    let found = StateFound::of(Ok(applied), Some(&log));
    ensure!(
        found == StateFound::Fitting
            || (found == StateFound::Empty && LogFound::of(&log) == LogFound::Complete),
        "its state at index {} would not fit its log, which has the entries after {} through {}",
        applied.unwrap_or_default().index,
        log.before.index,
        log.planner.end().index
    );
    if moment == Moment::Deletion {
        let limits = MachineLimits {
            checked_bytes: u64::MAX,
            feature_level: FeatureLevel(u32::MAX),
            ..cluster.parameters.machine
        };
        let settings = MachineSettings { member: host.id, incarnation: log.incarnation, limits };
        let state = Machine::open(settings, store)
            .map_err(|failed| format!("it could not open its state: {failed}"))?;
        ensure!(
            state.is_diverged() || state.view().hash_kv(Revision(0)).is_ok(),
            "it could not read all its keys"
        );
    }
    Ok(())
}

fn check_promises(cluster: &ClusterView, member: usize, log: &Recovered) -> Result<(), String> {
    let (entry, promised) = cluster.logs.promised(member);
    let end = log.planner.end().index;
    let has_entry = entry.index <= end && log.planner.term(entry.index).is_none_or(|term| term == entry.term);
    ensure!(
        has_entry,
        "its log would end at index {end}, without the synced entry {} of term {}",
        entry.index,
        entry.term
    );
    let found = HardState { term: log.term, vote: log.vote };
    ensure!(found.covers(promised.term, promised.vote), "it would have {found} instead of {promised}");
    let process = cluster.members.process(member);
    ensure!(
        !process.log.is_open() || log.incarnation > process.incarnation,
        "it would use incarnation {} again",
        log.incarnation
    );
    Ok(())
}
