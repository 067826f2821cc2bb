//! Data that the two halves of the member publish for all other threads.

use super::replies::ReplyQueues;
use crate::{
    clock::Clock,
    net::transport::{MemberClocks, Traffic},
    storage::state::FjallReader,
};
use prometheus_client::metrics::counter::Counter;
use quorate_core::{
    consensus::{Configuration, RaftStatus},
    machine::View,
    member::DiskSpace,
    types::{ClusterId, Incarnation, MemberId, Revision, Term},
};
use quorate_web::backend::{Standing, watch_stream::WatchMetrics};
use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64},
    },
    time::{Duration, SystemTime},
};
use tokio::sync::watch;

/// The current leader, as far as this member knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    pub term: Term,
    pub leader: Option<MemberId>,
}

/// Facts that do not change while the process runs.
#[derive(Clone, Debug)]
pub struct Member {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// Only for status responses; `None`: the quota follows from [`Shared::disk`].
    pub quota_bytes: Option<u64>,
    pub max_request_bytes: usize,
    /// Time that a request may wait in the queue of the log half.
    pub request_timeout: Duration,
    pub election_timeout: Duration,
}

/// Shared by all threads of the process.
pub struct Shared {
    pub member: Member,
    /// The newest measurement of the free space.
    pub disk: watch::Sender<DiskSpace>,
    /// The last published state.
    pub view: watch::Sender<Arc<View<FjallReader>>>,
    pub leadership: watch::Sender<Leadership>,
    /// The members according to the log, including uncommitted changes. Empty until the log is open.
    pub configuration: watch::Sender<Configuration>,
    /// This member was removed from the cluster, and the process must end.
    pub removed: watch::Sender<bool>,
    /// This member stops, so its backup reads the member's own state, without a quorum.
    pub backup_reads_locally: AtomicBool,
    /// As [`quorate_core::member::StateHalf::compaction_finished`]: physical compactions wait for it.
    pub compaction_finished: watch::Sender<Revision>,
    /// The index of the v2 tree in the last published state. Separate from `view`, so that other changes do
    /// not wake its waiters.
    pub v2_index: watch::Sender<u64>,
    /// The size from which a write waits, because the state store is behind.
    pub(super) held_write_bytes: watch::Sender<u64>,
    /// `None` until the state half runs.
    pub(super) defragment: watch::Sender<Option<actix::Recipient<super::messages::Defragment>>>,
    /// `None` until the log half runs.
    pub(super) purge: watch::Sender<Option<actix::Recipient<super::messages::Purge>>>,
    /// Held during a defragmentation, because the next one would stop it.
    pub(super) defragmenting: tokio::sync::Mutex<()>,
    pub streams: AtomicU64,
    pub(super) reply_queues: ReplyQueues,
    /// Follows [`Self::status`].
    pub(super) standing: watch::Sender<Standing>,
    /// Proposals that were not applied, or that have an unknown outcome.
    pub proposals_failed: Counter,
    pub traffic: Traffic,
    pub clocks: MemberClocks,
    pub watches: WatchMetrics,
    /// The Raft status, and the time at which this member learned the current leader.
    status: Mutex<(RaftStatus, SystemTime)>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("member", &self.member).finish_non_exhaustive()
    }
}

impl Shared {
    #[must_use]
    pub fn new(member: Member, view: Arc<View<FjallReader>>) -> Self {
        let status = RaftStatus { member: member.member, ..RaftStatus::default() };
        Self {
            disk: watch::Sender::new(DiskSpace::UNLIMITED),
            v2_index: watch::Sender::new(view.v2_index()),
            view: watch::Sender::new(view),
            leadership: watch::Sender::new(Leadership::default()),
            configuration: watch::Sender::default(),
            removed: watch::Sender::new(false),
            backup_reads_locally: AtomicBool::new(false),
            compaction_finished: watch::Sender::new(Revision(0)),
            held_write_bytes: watch::Sender::new(u64::MAX),
            defragment: watch::Sender::new(None),
            purge: watch::Sender::new(None),
            defragmenting: tokio::sync::Mutex::default(),
            streams: AtomicU64::new(0),
            reply_queues: ReplyQueues::default(),
            standing: watch::Sender::new(Standing::new(member.cluster, &status)),
            proposals_failed: Counter::default(),
            traffic: Traffic::default(),
            clocks: MemberClocks::new(member.member, Clock.now()),
            watches: WatchMetrics::default(),
            status: Mutex::new((status, SystemTime::now())),
            member,
        }
    }

    /// Publishes a state to all readers.
    pub(super) fn publish(&self, view: Arc<View<FjallReader>>) {
        quorate_web::backend::requests::publish(&self.view, &self.v2_index, view);
    }

    #[must_use]
    pub fn status(&self) -> RaftStatus {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    #[must_use]
    pub fn leader_since(&self) -> SystemTime {
        self.status.lock().unwrap_or_else(PoisonError::into_inner).1
    }

    pub(super) fn set_status(&self, status: RaftStatus) {
        let mut held = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        if held.0.leader != status.leader {
            held.1 = SystemTime::now();
        }
        let standing = Standing::new(self.member.cluster, &status.clone().for_clients());
        self.standing.send_if_modified(|before| std::mem::replace(before, standing) != standing);
        held.0 = status;
    }
}

#[cfg(test)]
impl Shared {
    /// Creates the shared data of a new member whose state is in this directory.
    pub(crate) fn of_a_new_member(directory: &std::path::Path) -> Arc<Self> {
        use quorate_core::machine::{Machine, MachineLimits, MachineSettings};
        let store = crate::storage::state::StateStore::open(
            &directory.join("state"),
            quorate_config::memory::MemoryBudget::default(),
            None,
        )
        .unwrap();
        let settings = MachineSettings {
            member: MemberId(1),
            incarnation: Incarnation(1),
            limits: MachineLimits::default(),
        };
        let machine = Machine::open(settings, store.reader()).unwrap();
        let member = Member {
            cluster: ClusterId(1),
            member: MemberId(1),
            incarnation: Incarnation(1),
            quota_bytes: None,
            max_request_bytes: 1 << 20,
            request_timeout: Duration::from_secs(5),
            election_timeout: Duration::from_secs(1),
        };
        Arc::new(Self::new(member, machine.view()))
    }
}
