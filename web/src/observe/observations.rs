//! The recent past of a member, as its host reports it: events, slow requests and the durations of syncs.
//! It is kept only in memory.

pub(crate) mod json;
pub(crate) mod reports;
pub(crate) mod revision_times;
pub(crate) mod samples;
pub(crate) mod symptoms;

use self::revision_times::{Period, RevisionTimes};
use self::{
    json::{HexId, milliseconds, now_ms},
    samples::{Samples, Timed, push},
    symptoms::{BackupHealth, ExpiringCertificate, Symptoms, new_terms},
};
use crate::{limits::connection::remote_addr, observe::metrics::slow_request::SlowRequest};
use quorate_core::{
    command::Alarm,
    machine::View,
    storage::StateReader,
    types::{LogIndex, MemberId, Revision, entry::Configuration, timeline::Phases},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// Maximum number of events. Periods with slow requests have a separate queue of this size, so they cannot
/// evict an election.
pub(crate) const EVENTS_MAX: usize = 1_024;
/// Slow requests within this time form one event.
const SLOW_PERIOD_MS: u64 = 10_000;
/// Slow requests that are kept with their phases.
const SLOW_REQUESTS_MAX: usize = 100;
/// Syncs of the write-ahead log whose durations are kept.
const SYNCS_MAX: usize = 128;

/// Something that a member has done or seen. Members of different releases exchange events, so fields are
/// never renamed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Event {
    /// The process of the member has begun.
    Started,
    /// The member has become a candidate.
    Campaigned {
        /// The term for which it asks for votes.
        term: u64,
        /// Whether the leader has asked it to take over.
        #[serde(default)]
        is_handover: bool,
    },
    /// The member has learned of a leader, or has lost it.
    LeaderChanged {
        /// The member's term after the change.
        term: u64,
        /// `None` while it knows no leader.
        leader: Option<HexId>,
        /// Whether the member knows that the previous leader has handed over for this term.
        #[serde(default)]
        is_handover: bool,
    },
    /// The member has a connection to a peer.
    PeerConnected {
        /// The peer.
        member: HexId,
    },
    /// The member has lost its connection to a peer.
    PeerLost {
        /// The peer.
        member: HexId,
        /// The time since its last answer to a ping. A connection to a peer that hangs ends only seconds later.
        #[serde(default)]
        silent_ms: u64,
    },
    /// The list of members has a new one.
    MemberAdded {
        /// The new member.
        member: HexId,
        /// Whether it begins without a vote.
        is_learner: bool,
    },
    /// A learner has become a voter.
    MemberPromoted {
        /// The new voter.
        member: HexId,
    },
    /// A member has left the cluster for good.
    MemberRemoved {
        /// Its id, which is never used again.
        member: HexId,
    },
    /// The applied state has a new alarm.
    AlarmRaised {
        /// The member that the alarm names.
        member: HexId,
        /// The name of its kind, such as `NOSPACE`.
        alarm: String,
    },
    /// The applied state no longer has an alarm.
    AlarmCleared {
        /// The member that the alarm names.
        member: HexId,
        /// The name of its kind, such as `NOSPACE`.
        alarm: String,
    },
    /// The member has stopped sending its state.
    SnapshotSent {
        /// The receiver.
        member: HexId,
        /// The duration of the transfer.
        took_ms: u64,
        /// False if the sender gave up.
        is_complete: bool,
    },
    /// The member has replaced its state by a received one.
    SnapshotInstalled {
        /// The duration of the transfer.
        took_ms: u64,
    },
    /// The member's state differs from a quorum's, or cannot be read.
    StateDamaged,
    /// The slow requests of a short period, as one event.
    SlowRequests {
        /// Their number.
        count: u64,
        /// The duration of the slowest.
        longest_ms: u64,
    },
    /// An event of a newer release.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TimedEvent {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    #[serde(flatten)]
    pub event: Event,
}

/// Clones share their content.
#[derive(Clone, Debug)]
pub struct Observations(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    recent: Mutex<Recent>,
    revision_times: Mutex<RevisionTimes>,
    /// Whether the member has applied the entries from before its start.
    is_current: AtomicBool,
    agreed: AtomicU64,
    /// A ring without a lock, because the WAL thread must never wait for a reader.
    syncs_us: [AtomicU64; SYNCS_MAX],
    sync_count: AtomicUsize,
    sync_sum_us: AtomicU64,
    /// See [`samples::Reading::wal_progress`].
    wal_progress: AtomicU64,
    samples: Mutex<Samples>,
}

#[derive(Debug, Default)]
struct Recent {
    events: VecDeque<TimedEvent>,
    slow_periods: VecDeque<TimedEvent>,
    slow_requests: VecDeque<Value>,
    /// The connected peers, with the times of their last answers.
    peers: BTreeMap<HexId, u64>,
    dial_errors: BTreeMap<HexId, String>,
    certificate: Option<ExpiringCertificate>,
    backup: Option<BackupHealth>,
    /// The time and the name of the last member that has replaced itself.
    replaced: Option<(u64, String)>,
}

impl Default for Observations {
    fn default() -> Self {
        let observations = Self(Arc::new(Shared {
            recent: Mutex::default(),
            revision_times: Mutex::default(),
            is_current: AtomicBool::new(false),
            agreed: AtomicU64::new(0),
            syncs_us: std::array::from_fn(|_| AtomicU64::new(0)),
            sync_count: AtomicUsize::new(0),
            sync_sum_us: AtomicU64::new(0),
            wal_progress: AtomicU64::new(0),
            samples: Mutex::default(),
        }));
        observations.add(Event::Started);
        observations
    }
}

impl Observations {
    /// Adds an event with the current time. If the queue is full, the oldest event is dropped.
    pub fn add(&self, event: Event) {
        let mut recent = self.recent();
        match event {
            Event::PeerConnected { member } => drop(recent.peers.insert(member, now_ms())),
            Event::PeerLost { member, .. } => drop(recent.peers.remove(&member)),
            _ => {}
        }
        push(&mut recent.events, TimedEvent { at_ms: now_ms(), event }, EVENTS_MAX);
    }

    /// Notes that a peer has answered a ping.
    pub fn heard_from(&self, peer: MemberId) {
        self.recent().peers.entry(HexId(peer)).and_modify(|at_ms| *at_ms = now_ms());
    }

    /// Adds [`Event::PeerLost`].
    pub fn peer_lost(&self, member: HexId) {
        let silent_ms = self.recent().peers.get(&member).map_or(0, |at_ms| now_ms().saturating_sub(*at_ms));
        self.add(Event::PeerLost { member, silent_ms });
    }

    /// Starts recording state changes as events. Earlier changes may be replayed from the log.
    pub fn mark_current(&self) {
        self.0.is_current.store(true, Relaxed);
    }

    /// Notes the member's revision at this time. `is_current`: the member has a leader and does not lag.
    pub fn sample_revision(&self, revision: Revision, is_current: bool) {
        let mut times = self.0.revision_times.lock().unwrap_or_else(PoisonError::into_inner);
        times.sample(revision, is_current && self.0.is_current.load(Relaxed), now_ms());
    }

    /// The period in which this member has applied a revision.
    pub(crate) fn time_of(&self, revision: Revision) -> Period {
        self.0.revision_times.lock().unwrap_or_else(PoisonError::into_inner).of(revision, now_ms())
    }

    /// Adds the changes of members and alarms between two published states.
    pub fn published<R: StateReader>(&self, before: &View<R>, after: &View<R>) {
        if !self.0.is_current.load(Relaxed) {
            return;
        }
        if !std::ptr::eq(before.configuration(), after.configuration()) {
            member_changes(before.configuration(), after.configuration()).for_each(|event| self.add(event));
        }
        let parts = |alarm: &Alarm| (HexId(alarm.member), alarm.kind.etcd_name().to_owned());
        for (member, alarm) in
            after.alarms().iter().filter(|alarm| !before.alarms().contains(alarm)).map(parts)
        {
            self.add(Event::AlarmRaised { member, alarm });
        }
        for (member, alarm) in
            before.alarms().iter().filter(|alarm| !after.alarms().contains(alarm)).map(parts)
        {
            self.add(Event::AlarmCleared { member, alarm });
        }
    }

    /// `index`: the newest entry at which a quorum had this member's digest.
    pub fn set_agreed(&self, index: LogIndex) {
        self.0.agreed.store(index.0, Relaxed);
    }

    /// Notes the duration of a sync of the WAL. Takes no lock.
    pub fn synced(&self, took: Duration) {
        let place = self.0.sync_count.fetch_add(1, Relaxed) % SYNCS_MAX;
        let took_us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.0.syncs_us[place].store(took_us, Relaxed);
        self.0.sync_sum_us.fetch_add(took_us, Relaxed);
    }

    /// Must be called before and after each batch of writes to the WAL, to detect a disk that hangs.
    pub fn wal_progressed(&self) {
        self.0.wal_progress.fetch_add(1, Relaxed);
    }

    /// Sets the state of the backup. A follower with `--backup-to` sets an unknown one.
    pub fn set_backup(&self, backup: BackupHealth) {
        self.recent().backup = Some(backup);
    }

    /// For the host: the member `name` has lost its data, and has taken a new id.
    pub fn note_replacement(&self, name: &str) {
        self.recent().replaced = Some((now_ms(), name.to_owned()));
    }

    /// The Unix time at which this process has last accepted the replacement of a member, or 0.
    #[must_use]
    pub fn replaced_at_ms(&self) -> u64 {
        self.recent().replaced.as_ref().map_or(0, |(at_ms, _)| *at_ms)
    }

    /// Sets the certificate that expires first, if any expires soon.
    pub fn set_expiring(&self, certificate: Option<ExpiringCertificate>) {
        self.recent().certificate = certificate;
    }

    /// Sets the reason why this member cannot connect to a peer; `None` once it can, or no longer tries.
    pub fn set_dial_error(&self, peer: MemberId, error: Option<String>) {
        match error {
            Some(error) => self.recent().dial_errors.insert(HexId(peer), error),
            None => self.recent().dial_errors.remove(&HexId(peer)),
        };
    }

    /// Counts slow requests for the timeline.
    pub fn count_slow(&self, took: Duration) {
        let at_ms = now_ms();
        let took_ms = milliseconds(took);
        let mut recent = self.recent();
        match recent.slow_periods.back_mut().filter(|last| at_ms.abs_diff(last.at_ms) < SLOW_PERIOD_MS) {
            Some(TimedEvent { event: Event::SlowRequests { count, longest_ms }, .. }) => {
                *count += 1;
                *longest_ms = took_ms.max(*longest_ms);
            }
            _ => {
                let event = Event::SlowRequests { count: 1, longest_ms: took_ms };
                push(&mut recent.slow_periods, TimedEvent { at_ms, event }, EVENTS_MAX);
            }
        }
    }

    /// Keeps a slow request with its phases. `sync`: the longest sync while the request waited for the log.
    pub fn keep_slow(&self, request: &SlowRequest, phases: Option<Phases>, sync: Duration) {
        let phases = phases.map(|phases| {
            json!({
                "queue_ms": milliseconds(phases.queue),
                "fsync_ms": milliseconds(sync.min(phases.log)),
                "replicate_ms": milliseconds(phases.log.saturating_sub(sync)),
                "apply_ms": milliseconds(phases.state),
            })
        });
        let kept = json!({
            "at_ms": now_ms(),
            "kind": format!("{:?}", request.kind),
            "key": request.key.text(),
            "client": remote_addr(request.address),
            "outcome": format!("{:?}", request.outcome).to_lowercase(),
            "took_ms": milliseconds(request.took),
            "phases": phases,
        });
        push(&mut self.recent().slow_requests, kept, SLOW_REQUESTS_MAX);
    }

    /// Oldest first.
    pub(crate) fn events(&self) -> Vec<TimedEvent> {
        let mut events: Vec<_> = {
            let recent = self.recent();
            recent.events.iter().chain(&recent.slow_periods).cloned().collect()
        };
        events.sort_by_key(|event| event.at_ms);
        events
    }

    /// Newest first.
    pub(crate) fn slow_requests(&self) -> Value {
        self.recent().slow_requests.iter().rev().cloned().collect()
    }

    pub(crate) fn connected_peers(&self) -> Vec<HexId> {
        self.recent().peers.keys().copied().collect()
    }

    pub(crate) fn agreed(&self) -> u64 {
        self.0.agreed.load(Relaxed)
    }

    /// The median and the longest of the last syncs, in microseconds; `None` before the first.
    pub(crate) fn syncs_us(&self) -> Option<(u64, u64)> {
        let kept = self.0.syncs_us.iter().take(self.0.sync_count.load(Relaxed));
        let mut syncs: Vec<u64> = kept.map(|took| took.load(Relaxed)).collect();
        syncs.sort_unstable();
        Some((*syncs.get(syncs.len() / 2)?, *syncs.last()?))
    }

    /// All syncs so far, and the number of calls of [`Self::wal_progressed`].
    pub(crate) fn wal_totals(&self) -> (Timed, u64) {
        let count = self.0.sync_count.load(Relaxed);
        let sum_us = self.0.sync_sum_us.load(Relaxed);
        (Timed { count: count as u64, sum_ms: sum_us as f64 / 1e3 }, self.0.wal_progress.load(Relaxed))
    }

    pub(crate) fn symptoms(&self, quota_bytes: i64) -> Symptoms {
        let certificate = self.recent().certificate.clone();
        let dial_errors = self.recent().dial_errors.clone().into_iter().collect();
        let backup = self.recent().backup.clone();
        let replaced =
            self.recent().replaced.clone().map(|(at_ms, name)| (now_ms().saturating_sub(at_ms), name));
        let new_terms = new_terms(&self.recent().events, now_ms());
        Symptoms {
            backup,
            replaced,
            certificate,
            dial_errors,
            new_terms,
            ..Symptoms::of(&self.samples(), quota_bytes)
        }
    }

    pub(crate) fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.0.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn member_changes(before: &Configuration, after: &Configuration) -> impl Iterator<Item = Event> {
    let members: BTreeSet<MemberId> =
        before.peer_urls.keys().chain(after.peer_urls.keys()).copied().collect();
    members.into_iter().filter_map(|id| {
        let member = HexId(id);
        match (before.contains(id), after.contains(id)) {
            (false, true) => Some(Event::MemberAdded { member, is_learner: !after.is_voter(id) }),
            (true, false) => Some(Event::MemberRemoved { member }),
            _ => (!before.is_voter(id) && after.is_voter(id)).then_some(Event::MemberPromoted { member }),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_events_are_kept_and_slow_requests_displace_none() {
        let observations = Observations::default();
        (0..2_000).for_each(|term| observations.add(Event::Campaigned { term, is_handover: false }));
        (0..2_000).for_each(|took| observations.count_slow(Duration::from_millis(took)));
        let events = observations.events();
        let campaigns = events.iter().filter(|timed| matches!(timed.event, Event::Campaigned { .. }));
        assert_eq!(campaigns.count(), EVENTS_MAX);
        assert!(events.iter().any(|timed| matches!(timed.event, Event::Campaigned { term: 1_999, .. })));
        let slow =
            |timed: &TimedEvent| if let Event::SlowRequests { count, .. } = timed.event { count } else { 0 };
        assert_eq!(events.iter().map(slow).sum::<u64>(), 2_000);
    }

    #[test]
    fn only_the_last_syncs_count() {
        let observations = Observations::default();
        assert_eq!(observations.syncs_us(), None);
        observations.synced(Duration::from_secs(1));
        (0..SYNCS_MAX).for_each(|_| observations.synced(Duration::from_micros(7)));
        assert_eq!(observations.syncs_us(), Some((7, 7)));
    }

    #[test]
    fn changes_of_members_become_events() {
        let of = |voters: &[u64], learners: &[u64]| Configuration {
            voters: voters.iter().copied().map(MemberId).collect(),
            learners: learners.iter().copied().map(MemberId).collect(),
            peer_urls: voters.iter().chain(learners).map(|id| (MemberId(*id), Vec::new())).collect(),
            ..Configuration::default()
        };
        let [two, three, four] = [2, 3, 4].map(|id| HexId(MemberId(id)));
        assert_eq!(
            member_changes(&of(&[1, 2], &[3]), &of(&[1, 3], &[4])).collect::<Vec<_>>(),
            [
                Event::MemberRemoved { member: two },
                Event::MemberPromoted { member: three },
                Event::MemberAdded { member: four, is_learner: true }
            ]
        );
    }

    #[test]
    fn an_event_of_a_newer_release_is_accepted() {
        let timed: TimedEvent = serde_json::from_str(r#"{"at_ms":5,"kind":"moon_rose","phase":1}"#).unwrap();
        assert_eq!(timed, TimedEvent { at_ms: 5, event: Event::Unknown });
    }
}
