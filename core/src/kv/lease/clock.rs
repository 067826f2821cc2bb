//! The remaining time of leases. Only the leader knows this time. The leader measures it on its own monotonic
//! clock, starting when it is elected.
//!
//! No step has to visit all leases: they are ordered by deadline, and a new leader loads them in slices. A renewal
//! leaves a lease at its place in this order. It moves when that place is due, so once for several renewals.

use super::{Lease, LeaseCall, LeaseChange, LeaseTime};
use crate::command::{Checkpointed, Command, LeaseCheckpoint, LeaseExpire};
use crate::types::{LeaseId, LogIndex, Monotonic, ReadId, Term};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{ops::Bound, time::Duration};

/// The limits and intervals of a member's lease clock.
#[derive(Clone, Copy, Debug)]
pub struct LeaseLimits {
    /// Leases with a longer TTL are checkpointed. Shorter ones start over with each new leader.
    pub checkpoint_above: Duration,
    /// Time between two checkpoints of a lease.
    pub checkpoint_interval: Duration,
    /// Maximum number of leases in one checkpoint.
    pub checkpoint_leases: usize,
    /// Maximum number of expiries in the log that are not applied yet. If many leases expire together, a
    /// client's write therefore waits for at most this many deletions.
    pub pending_expiries: usize,
    /// Number of leases that a new leader loads at once, and of renewed ones that move at once.
    pub loaded_at_once: usize,
    /// Maximum number of lease requests that wait at the leader, from all members. Further ones are rejected.
    pub calls: usize,
}

impl Default for LeaseLimits {
    fn default() -> Self {
        Self {
            checkpoint_above: Duration::from_secs(300),
            checkpoint_interval: Duration::from_secs(300),
            checkpoint_leases: 256,
            pending_expiries: 256,
            loaded_at_once: 1_000,
            calls: 65_536,
        }
    }
}

/// Pause before the next expiry after one was rejected, as happens while the alarm `CORRUPT` is raised.
const REJECTED_PAUSE: Duration = Duration::from_secs(5);

/// The reply to a lease request, with the id of the request. `None` means that the lease does not exist.
pub(crate) type Answered = (ReadId, Option<LeaseTime>);

#[derive(Debug)]
pub(crate) struct LeaseClock {
    limits: LeaseLimits,
    /// The applied leases, as reported by the state half.
    known: BTreeMap<LeaseId, Lease>,
    /// Set while this member leads.
    tenure: Option<Tenure>,
    pub counts: LeaseClockCounts,
}

/// Events on this member while it led, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaseClockCounts {
    /// Successful keepalives.
    pub renewed: u64,
    /// Leases that ended because their time was over.
    pub expired: u64,
}

/// The state of the clock during one leadership.
#[derive(Debug, Default)]
struct Tenure {
    term: Term,
    /// The leader's first entry of the term.
    first: LogIndex,
    since: Monotonic,
    /// Whether that entry is applied.
    is_ready: bool,
    /// The bound from which leases remain to be loaded. `None` once all are loaded.
    to_load: Option<Bound<LeaseId>>,
    /// Leases that were loaded, granted or renewed.
    timings: BTreeMap<LeaseId, Timing>,
    /// Invariant: each lease with a timing is in `deadlines`, and in `checkpoints` if it is checkpointed,
    /// unless an entry for it is pending. Its places are [`Timing::listed`].
    deadlines: BTreeSet<(Monotonic, LeaseId)>,
    checkpoints: BTreeSet<(Monotonic, LeaseId)>,
    pending_expiries: usize,
    /// Number of leases in the checkpoint that is in the log but not applied.
    pending_checkpoints: usize,
    /// Leases with a waiting keepalive. Their checkpoint must be cleared before the renewal.
    to_clear: BTreeSet<LeaseId>,
    /// Requests that wait for pending entries of their lease. Bounded by `LeaseLimits::calls`.
    waiting: BTreeMap<LeaseId, Vec<(ReadId, LeaseCall)>>,
    paused_until: Monotonic,
}

#[derive(Clone, Copy, Debug)]
struct Timing {
    deadline: Monotonic,
    checkpoint_at: Monotonic,
    /// The two times as they were when the lease was last ordered. A renewal only makes them later.
    listed: (Monotonic, Monotonic),
    pending: Option<Pending>,
}

/// An entry for a lease that is in the log, or on its way there, but not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pending {
    Expiry,
    Checkpoint,
    /// The checkpoint must be cleared before a renewal.
    Clearing,
}

impl LeaseClock {
    pub fn new(limits: LeaseLimits, leases: impl IntoIterator<Item = (LeaseId, Lease)>) -> Self {
        Self {
            limits,
            known: leases.into_iter().collect(),
            tenure: None,
            counts: LeaseClockCounts::default(),
        }
    }

    /// Starts the clock because this member became leader. `first` is its first entry of the term.
    pub fn begin(&mut self, term: Term, first: LogIndex, now: Monotonic) {
        let to_load = Some(Bound::Unbounded);
        self.tenure = Some(Tenure { term, first, since: now, to_load, ..Tenure::default() });
    }

    /// Stops the clock because this member lost leadership. Returns the requests that were waiting.
    pub fn end(&mut self) -> Vec<ReadId> {
        let waiting = self.tenure.take().map(|tenure| tenure.waiting).unwrap_or_default();
        waiting.into_values().flatten().map(|(caller, _)| caller).collect()
    }

    /// Notes that the state is applied up to an entry.
    pub fn on_applied(&mut self, index: LogIndex) {
        if let Some(tenure) = &mut self.tenure {
            // Before that, earlier entries may still grant a lease or clear its checkpoint. A lease that was
            // loaded with the old checkpoint would expire early.
            tenure.is_ready |= index >= tenure.first;
        }
    }

    /// When to call [`Self::next_command`], unless a change arrives before.
    pub fn deadline(&self) -> Monotonic {
        let Some(tenure) = self.tenure.as_ref().filter(|tenure| tenure.is_ready) else {
            return Monotonic::NEVER;
        };
        if tenure.to_load.is_some() {
            return Monotonic::default();
        }
        let first =
            |set: &BTreeSet<(Monotonic, LeaseId)>| set.first().map_or(Monotonic::NEVER, |(at, _)| *at);
        let mut at = Monotonic::NEVER;
        if tenure.pending_expiries < self.limits.pending_expiries {
            at = at.min(first(&tenure.deadlines).max(tenure.paused_until));
        }
        if tenure.pending_checkpoints == 0 {
            at = if tenure.to_clear.is_empty() {
                at.min(first(&tenure.checkpoints))
            } else {
                Monotonic::default()
            };
        }
        at
    }

    /// The deadline follows from the timings, and each pending entry was due and keeps its limit.
    #[cfg(feature = "test-hooks")]
    pub fn check(&self, now: Monotonic) {
        let Some(tenure) = self.tenure.as_ref().filter(|tenure| tenure.to_load.is_none()) else { return };
        assert!(tenure.is_ready && tenure.timings.len() == self.known.len(), "not loaded: {self:?}");
        let mut expiry = Monotonic::NEVER;
        let mut checkpoint = Monotonic::NEVER;
        let limits = self.limits;
        for (timing, lease) in tenure.timings.values().zip(self.known.values()) {
            let Timing { deadline, checkpoint_at: at, listed, pending } = *timing;
            assert!(listed.0 <= deadline && listed.1 <= at, "a lease is listed too late: {self:?}");
            assert_eq!(at < Monotonic::NEVER, seconds(lease.ttl_s) > limits.checkpoint_above, "{self:?}");
            match pending {
                None => (expiry, checkpoint) = (expiry.min(listed.0), checkpoint.min(listed.1)),
                Some(Pending::Clearing) => checkpoint = Monotonic::default(),
                Some(Pending::Checkpoint) => assert!(at <= now || lease.remaining_s.is_some(), "{self:?}"),
                Some(Pending::Expiry) => assert!(deadline <= now, "an early expiry: {self:?}"),
            }
        }
        let Tenure { pending_expiries: expiries, pending_checkpoints: checkpoints, .. } = *tenure;
        assert!(expiries <= limits.pending_expiries && checkpoints <= limits.checkpoint_leases, "{self:?}");
        let expiry = (expiries < limits.pending_expiries).then_some(expiry.max(tenure.paused_until));
        let due = expiry.into_iter().chain((checkpoints == 0).then_some(checkpoint)).min();
        assert_eq!(self.deadline(), due.unwrap_or(Monotonic::NEVER), "{self:?}");
    }

    /// Loads a slice of the leases that existed when this leader was elected.
    pub fn load(&mut self) {
        let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.is_ready) else { return };
        let Some(from) = tenure.to_load else { return };
        let mut rest = self.known.range((from, Bound::Unbounded));
        let mut last = None;
        for (id, lease) in rest.by_ref().take(self.limits.loaded_at_once) {
            last = Some(*id);
            tenure.timing(*id, lease, &self.limits);
        }
        tenure.to_load = rest.next().and(last).map(Bound::Excluded);
    }

    /// Returns the next command if one is due. The leader must append it.
    pub fn next_command(&mut self, now: Monotonic) -> Option<Command> {
        let tenure = self.tenure.as_mut().filter(|tenure| tenure.is_ready)?;
        tenure
            .expire(now, &self.known, &self.limits)
            .or_else(|| tenure.checkpoint(now, &self.known, &self.limits))
    }

    /// Processes changes to leases in the order in which they were applied.
    pub fn on_changes(&mut self, now: Monotonic, changes: Vec<LeaseChange>, replies: &mut Vec<Answered>) {
        for change in changes {
            match change {
                LeaseChange::Is(id, lease) => {
                    let before = self.known.insert(id, lease);
                    self.on_lease(now, id, lease, before.is_none(), replies);
                }
                LeaseChange::Ended(id) => {
                    self.known.remove(&id);
                    if let Some(tenure) = &mut self.tenure {
                        let is_due =
                            tenure.remove(id).is_some_and(|timing| timing.pending == Some(Pending::Expiry));
                        self.counts.expired += u64::from(is_due);
                        replies.extend(
                            tenure
                                .waiting
                                .remove(&id)
                                .into_iter()
                                .flatten()
                                .map(|(caller, _)| (caller, None)),
                        );
                    }
                }
            }
        }
    }

    /// Gives a lease its full time as soon as a keepalive arrives, and again at each of its repetitions. The reply may
    /// have to wait for a quorum or for the log, which is not the client's fault. This promises nothing, so it needs
    /// no quorum.
    pub fn on_arrival(&mut self, now: Monotonic, call: LeaseCall) {
        let (LeaseCall::KeepAlive(id), Some(tenure)) = (call, &mut self.tenure) else { return };
        let Some(lease) = self.known.get(&id) else { return };
        let timing = tenure.timing(id, lease, &self.limits);
        if timing.pending != Some(Pending::Expiry) {
            timing.deadline = now + seconds(lease.ttl_s);
        }
    }

    /// Replies to a request that a quorum has confirmed, once the entries about its lease are applied. If an entry for the lease
    /// is pending, the request waits for it.
    pub fn call(&mut self, now: Monotonic, caller: ReadId, call: LeaseCall, replies: &mut Vec<Answered>) {
        let (LeaseCall::KeepAlive(id) | LeaseCall::TimeToLive(id)) = call;
        let (Some(lease), Some(tenure)) = (self.known.get(&id), &mut self.tenure) else {
            return replies.push((caller, None));
        };
        let timing = tenure.timing(id, lease, &self.limits);
        if matches!(call, LeaseCall::TimeToLive(_)) {
            // Rounded down, and always below the TTL: some time has passed since the grant, even if this
            // clock has not advanced.
            let remaining_s = timing.deadline.since(now).as_secs().cast_signed().min(lease.ttl_s - 1);
            return replies.push((caller, Some(LeaseTime { ttl_s: lease.ttl_s, remaining_s })));
        }
        // The reply promises the full TTL. A pending expiry would end the lease in spite of it. A checkpoint,
        // pending or applied, would give the lease only its old remaining time at the next leader.
        let whole = Some(LeaseTime { ttl_s: lease.ttl_s, remaining_s: lease.ttl_s });
        if timing.pending.is_none() && lease.remaining_s.is_none() {
            *timing =
                Timing { listed: timing.listed, ..Timing::begun(now, lease.ttl_s, lease, &self.limits) };
            self.counts.renewed += 1;
            return replies.push((caller, whole));
        }
        if timing.pending.is_none() {
            tenure.suspend(id, Pending::Clearing);
        }
        tenure.waiting.entry(id).or_default().push((caller, call));
    }

    /// Processes a lease that was granted or checkpointed, or a rejected expiry.
    fn on_lease(
        &mut self,
        now: Monotonic,
        id: LeaseId,
        lease: Lease,
        is_new: bool,
        replies: &mut Vec<Answered>,
    ) {
        let Some(tenure) = &mut self.tenure else { return };
        if is_new {
            // Granted by an earlier leader, but applied here only now. It is loaded with the others, using
            // its last checkpoint.
            if lease.granted < tenure.first {
                return;
            }
            return tenure.resume(id, Timing::begun(now, lease.ttl_s, &lease, &self.limits));
        }
        let Some(timing) = tenure.timings.get(&id).copied() else { return };
        match timing.pending {
            Some(Pending::Expiry) => tenure.paused_until = now + REJECTED_PAUSE,
            Some(Pending::Checkpoint) => {}
            Some(Pending::Clearing) | None => return,
        }
        let checkpoint_at = checkpoint_at(now, &lease, &self.limits);
        tenure.resume(id, Timing { checkpoint_at, pending: None, ..timing });
        for (caller, call) in tenure.waiting.remove(&id).unwrap_or_default() {
            self.call(now, caller, call, replies);
        }
    }
}

impl Timing {
    fn begun(at: Monotonic, length_s: i64, lease: &Lease, limits: &LeaseLimits) -> Self {
        let (deadline, checkpoint_at) = (at + seconds(length_s), checkpoint_at(at, lease, limits));
        Self { deadline, checkpoint_at, listed: (deadline, checkpoint_at), pending: None }
    }
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap_or(0))
}

/// The time of the next checkpoint. Short leases have none.
fn checkpoint_at(now: Monotonic, lease: &Lease, limits: &LeaseLimits) -> Monotonic {
    if seconds(lease.ttl_s) > limits.checkpoint_above {
        now + limits.checkpoint_interval
    } else {
        Monotonic::NEVER
    }
}

impl Tenure {
    /// The timing of a lease. One that an earlier leader granted is loaded at its first use, and its time counts from
    /// this leader's election.
    fn timing(&mut self, id: LeaseId, lease: &Lease, limits: &LeaseLimits) -> &mut Timing {
        if !self.timings.contains_key(&id) {
            // The previous leader may have renewed the lease just before the election, so no earlier start is
            // safe. Without the checkpoint, a long lease would never expire if leaders change more often than its
            // TTL.
            self.resume(
                id,
                Timing::begun(self.since, lease.remaining_s.unwrap_or(lease.ttl_s), lease, limits),
            );
        }
        self.timings.get_mut(&id).expect("a loaded lease")
    }

    /// Sets the time of a lease without pending entries.
    fn resume(&mut self, id: LeaseId, timing: Timing) {
        let listed = (timing.deadline, timing.checkpoint_at);
        if let Some(before) = self.timings.insert(id, Timing { listed, ..timing }) {
            self.unschedule(id, before);
        }
        self.deadlines.insert((timing.deadline, id));
        if timing.checkpoint_at < Monotonic::NEVER {
            self.checkpoints.insert((timing.checkpoint_at, id));
        }
    }

    /// Schedules no expiry and no checkpoint for a lease until its pending entry is applied. Its deadline
    /// does not change.
    fn suspend(&mut self, id: LeaseId, pending: Pending) {
        let timing = self.remove(id).expect("a loaded lease");
        self.timings.insert(id, Timing { pending: Some(pending), ..timing });
        match pending {
            Pending::Expiry => self.pending_expiries += 1,
            Pending::Checkpoint => self.pending_checkpoints += 1,
            Pending::Clearing => drop(self.to_clear.insert(id)),
        }
    }

    fn remove(&mut self, id: LeaseId) -> Option<Timing> {
        let timing = self.timings.remove(&id)?;
        self.unschedule(id, timing);
        Some(timing)
    }

    fn unschedule(&mut self, id: LeaseId, timing: Timing) {
        match timing.pending {
            Some(Pending::Expiry) => self.pending_expiries -= 1,
            Some(Pending::Checkpoint) => self.pending_checkpoints -= 1,
            Some(Pending::Clearing) => drop(self.to_clear.remove(&id)),
            None => {
                self.deadlines.remove(&(timing.listed.0, id));
                self.checkpoints.remove(&(timing.listed.1, id));
            }
        }
    }

    /// The first lease of an order, if it is due. Moves at most `moves` renewed leases that stand before it.
    fn first_due(
        &mut self,
        order: fn(&Self) -> &BTreeSet<(Monotonic, LeaseId)>,
        now: Monotonic,
        moves: usize,
    ) -> Option<LeaseId> {
        for _ in 0..=moves {
            let &(_, id) = order(self).first().filter(|(at, _)| *at <= now)?;
            let timing = self.timings[&id];
            if timing.listed == (timing.deadline, timing.checkpoint_at) {
                return Some(id);
            }
            self.resume(id, timing);
        }
        None
    }

    fn expire(
        &mut self,
        now: Monotonic,
        known: &BTreeMap<LeaseId, Lease>,
        limits: &LeaseLimits,
    ) -> Option<Command> {
        if now < self.paused_until || self.pending_expiries >= limits.pending_expiries {
            return None;
        }
        let id = self.first_due(|tenure| &tenure.deadlines, now, limits.loaded_at_once)?;
        self.suspend(id, Pending::Expiry);
        let granted = known.get(&id).expect("each timing has a lease").granted;
        Some(Command::LeaseExpire(LeaseExpire { lease: id, granted, term: self.term }))
    }

    /// Returns a checkpoint unless one is pending. Leases to be cleared come first, because clients wait for
    /// them, and then those that are due.
    fn checkpoint(
        &mut self,
        now: Monotonic,
        known: &BTreeMap<LeaseId, Lease>,
        limits: &LeaseLimits,
    ) -> Option<Command> {
        if self.pending_checkpoints > 0 {
            return None;
        }
        let granted = |id| known.get(&id).expect("each timing has a lease").granted;
        let mut leases = Vec::new();
        while leases.len() < limits.checkpoint_leases {
            let (id, remaining_s) = if let Some(id) = self.to_clear.first() {
                (*id, None)
            } else if let Some(id) = self.first_due(|tenure| &tenure.checkpoints, now, limits.loaded_at_once)
            {
                let left = self.timings[&id].deadline.since(now);
                // Rounded up, because a lease must not lose time.
                (id, Some((left.as_secs() + u64::from(left.subsec_nanos() > 0)).cast_signed()))
            } else {
                break;
            };
            self.suspend(id, Pending::Checkpoint);
            leases.push(Checkpointed { lease: id, granted: granted(id), remaining_s });
        }
        (!leases.is_empty()).then_some(Command::LeaseCheckpoint(LeaseCheckpoint { term: self.term, leases }))
    }
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
