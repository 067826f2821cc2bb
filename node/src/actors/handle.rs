//! The interface of the client APIs to the member. Each request is sent to the log half, and its reply is
//! awaited.
//!
//! Waking another thread costs a system call. So the requests of a worker's clients go to the log half
//! together, and their replies come back to the worker together.

#![expect(clippy::disallowed_types, reason = "passes the errors of the member on to the client APIs")]

use super::{
    own_view::OwnView,
    queues::{INBOX_INPUTS, Inbound},
    replies::Waiting,
    shared::Shared,
    watch::HubHandle,
};
use crate::storage::state::{HELD_WRITE_BYTES, Unfinished};
use crate::{clock::Clock, storage::state::FjallReader};
use quorate_config::identity::added_member_id;
use quorate_core::{
    command::{Command, Member, Reply, RequestError},
    kv::lease::{LeaseCall, LeaseTime},
    machine::View,
    member::{Body, INPUTS_PER_FLUSH, LocalRequestId, LogInput, MemberReply, Request},
    types::{MemberId, Revision, StreamId, WallMs, entry::MembershipChange, timeline::Timeline},
};
use quorate_web::backend::{
    Backend, Consistency, Context, Peers, Standing, Status,
    read_groups::ReadGroups,
    requests::{self, Host, RequestSettings},
    watch_stream::{self, WatchReceiver, WatchSender},
};
use std::{
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::{Instant, SystemTime},
};
use tokio::{
    sync::{
        mpsc::{self, error::SendError},
        oneshot, watch,
    },
    time::timeout_at,
};

const _: () =
    assert!(INPUTS_PER_FLUSH <= INBOX_INPUTS, "the inbox must have room for the inputs of one flush");

/// The connection of one worker to the member, with its own copy of what each request needs.
#[derive(Clone, Debug)]
pub struct MemberHandle(Arc<Worker>, Serves);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Serves {
    Clients,
    OwnBackup,
}

#[derive(Debug)]
struct Worker {
    shared: Arc<Shared>,
    hub: HubHandle,
    requests: RequestQueue,
    waiting: Arc<Waiting>,
    read_groups: ReadGroups,
    view: Arc<OwnView>,
    /// With the last value that the receiver has seen.
    standing: Mutex<(watch::Receiver<Standing>, Standing)>,
}

/// Inputs on the way to the log half, each with the time until which it may wait. There are at most as many
/// as waiting callers.
type RequestQueue = mpsc::UnboundedSender<(LogInput, Instant)>;

impl MemberHandle {
    /// Runs the queues on the thread of the calling worker.
    #[must_use]
    pub fn start_here(shared: Arc<Shared>, hub: HubHandle, inbox: mpsc::Sender<Inbound>) -> Self {
        let waiting = Waiting::start_here(&shared.reply_queues);
        let standings = shared.standing.subscribe();
        let standing = *standings.borrow();
        let worker = Worker {
            hub,
            requests: start_requests(Arc::clone(&waiting), inbox),
            waiting,
            read_groups: ReadGroups::default(),
            view: OwnView::start_here(shared.view.subscribe()),
            standing: Mutex::new((standings, standing)),
            shared,
        };
        Self(Arc::new(worker), Serves::Clients)
    }

    /// The handle for the socket of the member's own backup. It follows [`Shared::backup_reads_locally`].
    #[must_use]
    pub(crate) fn for_backup(self) -> Self {
        Self(self.0, Serves::OwnBackup)
    }

    /// Sends a request and awaits the reply, which arrives at the deadline at the latest.
    ///
    /// # Errors
    /// The error of the member.
    pub async fn request(&self, body: Body, context: Context) -> Result<MemberReply, RequestError> {
        self.send(body, context, &mut Timeline::default()).await
    }

    fn purge_log(&self) -> Result<oneshot::Receiver<()>, RequestError> {
        let (done, purged) = oneshot::channel();
        self.0
            .shared
            .purge
            .borrow()
            .as_ref()
            .ok_or(RequestError::Stopped)?
            .do_send(super::messages::Purge(done));
        Ok(purged)
    }
}

/// A request that waits for its reply. If the caller drops it, the request is cancelled in the member.
struct PendingRequest<'a> {
    worker: &'a Worker,
    local_id: LocalRequestId,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        let Worker { shared, requests, waiting, .. } = self.worker;
        if waiting.remove(self.local_id) {
            let until = Instant::now() + shared.member.request_timeout;
            let _ = requests.send((LogInput::Cancel(self.local_id), until));
        }
    }
}

impl Host for MemberHandle {
    fn settings(&self) -> RequestSettings {
        let member = &self.0.shared.member;
        RequestSettings {
            member: member.member,
            max_request_bytes: member.max_request_bytes,
            request_timeout: member.request_timeout,
            election_timeout: member.election_timeout,
        }
    }

    async fn send(
        &self,
        body: Body,
        context: Context,
        timeline: &mut Timeline,
    ) -> Result<MemberReply, RequestError> {
        let (local_id, reply) = self.0.waiting.register();
        let _pending = PendingRequest { worker: &self.0, local_id };
        let now = Instant::now();
        let own = now + self.0.shared.member.request_timeout;
        let until = context.deadline.map_or(own, |theirs| theirs.min(own));
        // The same deadline on the clock of the member.
        let remaining = context.deadline.map(|theirs| theirs.saturating_duration_since(now));
        let deadline = remaining.map(|remaining| Clock.now().monotonic + remaining);
        let request = Request { local_id, deadline, require_leader: context.require_leader, body };
        // If the worker or the member has ended, the process is ending.
        let _ = self.0.requests.send((LogInput::Client(request), until));
        #[expect(clippy::disallowed_methods, reason = "a reply is lost only when the process ends")]
        let (answer, passed) = reply.await.unwrap_or((Err(RequestError::outcome_unknown(false)), *timeline));
        *timeline = passed;
        answer
    }

    fn read_groups(&self) -> &ReadGroups {
        &self.0.read_groups
    }

    fn held_write_bytes(&self, bytes: u64) -> Option<watch::Receiver<u64>> {
        let held = &self.0.shared.held_write_bytes;
        (bytes >= HELD_WRITE_BYTES && bytes >= *held.borrow()).then(|| held.subscribe())
    }

    async fn compaction_finished(&self, revision: Revision) -> Result<(), RequestError> {
        let mut finished = self.0.shared.compaction_finished.subscribe();
        finished.wait_for(|finished| *finished >= revision).await.map(drop).map_err(|_| RequestError::Stopped)
    }
}

impl Backend for MemberHandle {
    type Reader = FjallReader;

    async fn propose(
        &self,
        command: Command,
        context: Context,
        timeline: &mut Timeline,
    ) -> Result<Reply, RequestError> {
        let prepared = requests::prepare(self, &command, context)?;
        drop(command);
        let answer = requests::propose(self, prepared, context, timeline).await;
        if answer.as_ref().is_err_and(is_failed_proposal) {
            self.0.shared.proposals_failed.inc();
        }
        answer
    }

    async fn view(
        &self,
        consistency: Consistency,
        context: Context,
        timeline: &mut Timeline,
    ) -> Result<Arc<View<FjallReader>>, RequestError> {
        let is_local =
            self.1 == Serves::OwnBackup && self.0.shared.backup_reads_locally.load(Ordering::Relaxed);
        let consistency = if is_local { Consistency::Serializable } else { consistency };
        requests::view(self, consistency, context, timeline).await
    }

    fn current(&self) -> Arc<View<FjallReader>> {
        self.0.view.get()
    }

    async fn lease(&self, call: LeaseCall, context: Context) -> Result<Option<LeaseTime>, RequestError> {
        requests::lease(self, call, context).await
    }

    fn watch(&self, _context: Context) -> (WatchSender, WatchReceiver) {
        let stream = StreamId(self.0.shared.streams.fetch_add(1, Ordering::Relaxed));
        watch_stream::open(self.0.hub.0.clone(), stream, &self.0.shared.watches)
    }

    fn v2_changes(&self) -> watch::Receiver<u64> {
        self.0.shared.v2_index.subscribe()
    }

    fn status(&self) -> Status {
        let view = self.current();
        let bytes = view.size_bytes();
        let fits_disk = || self.0.shared.disk.borrow().quota_bytes(view.state_size());
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        Status {
            cluster: self.0.shared.member.cluster,
            raft: self.0.shared.status().for_clients(),
            db_bytes: signed(bytes),
            // A compaction frees space at once, so the size in use equals the total size.
            db_bytes_in_use: signed(bytes),
            quota_bytes: signed(self.0.shared.member.quota_bytes.unwrap_or_else(fits_disk)),
        }
    }

    fn standing(&self) -> Standing {
        let (standings, standing) = &mut *self.0.standing.lock().unwrap_or_else(PoisonError::into_inner);
        if standings.has_changed().unwrap_or(false) {
            *standing = *standings.borrow_and_update();
        }
        *standing
    }

    fn peers(&self) -> Peers {
        let traffic = &self.0.shared.traffic;
        let [appends_sent, appends_received] = traffic.appends();
        Peers {
            leader_since: self.0.shared.leader_since(),
            appends_sent,
            appends_received,
            round_trips: traffic.round_trips(),
        }
    }

    fn time_of(&self, member: MemberId) -> WallMs {
        self.0.shared.clocks.of(member)
    }

    async fn reconfigure(
        &self,
        change: MembershipChange,
        context: Context,
    ) -> Result<Vec<Member>, RequestError> {
        requests::reconfigure(self, change, context).await
    }

    fn new_member_id(&self, peer_urls: &[String]) -> MemberId {
        added_member_id(
            peer_urls,
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default(),
        )
    }

    async fn transfer(&self, target: MemberId, context: Context) -> Result<(), RequestError> {
        requests::transfer(self, target, context).await
    }

    async fn compacted_physically(&self, revision: Revision, context: Context) -> Result<(), RequestError> {
        requests::compacted_physically(self, revision, context).await
    }

    async fn defragment(&self, context: Context) -> Result<(), RequestError> {
        let _alone = self.0.shared.defragmenting.lock().await;
        self.compacted_physically(self.current().compact_revision(), context).await?;
        // The log is purged while the state store is cleaned, so that their syncs overlap.
        let purged = self.current().may_have_dropped_data().then(|| self.purge_log()).transpose()?;
        let (done, result) = oneshot::channel();
        self.0
            .shared
            .defragment
            .borrow()
            .as_ref()
            .ok_or(RequestError::Stopped)?
            .do_send(super::messages::Defragment(done));
        result.await.map_err(|_| RequestError::Stopped)?.map_err(|reason| match reason {
            Unfinished::NoSpace => RequestError::NoSpace,
            Unfinished::StorageFailed => RequestError::StorageFailed,
            Unfinished::Diverged => RequestError::Diverged,
        })?;
        let Some(purged) = purged else { return Ok(()) };
        // An entry stays in the log until it is applied, and only a leader can decide that.
        let mut leadership = self.0.shared.leadership.subscribe();
        let is_stuck = |leader: Option<MemberId>| {
            let status = self.0.shared.status();
            leader.is_none() && status.committed < status.durable
        };
        tokio::select! {
            biased;
            purged = purged => purged.map_err(|_| RequestError::Stopped),
            _ = leadership.wait_for(|now| is_stuck(now.leader)) => Err(RequestError::NoLeader),
        }
    }
}

/// Whether the cluster failed to decide a proposal, as opposed to rejecting it.
const fn is_failed_proposal(error: &RequestError) -> bool {
    use RequestError::{LeaderChanged, NoLeader, OutcomeUnknown, Stopped, TimedOut};
    matches!(error, NoLeader | LeaderChanged | TimedOut { .. } | OutcomeUnknown { .. } | Stopped)
}

fn start_requests(waiting: Arc<Waiting>, inbox: mpsc::Sender<Inbound>) -> RequestQueue {
    let (sender, mut queue) = mpsc::unbounded_channel();
    actix_rt::spawn(async move {
        let mut queued = Vec::new();
        while queue.recv_many(&mut queued, INPUTS_PER_FLUSH).await > 0 {
            forward(&waiting, &inbox, &mut queued).await;
        }
    });
    sender
}

/// Waits for space in the inbox of the log half, and rejects requests that have waited too long.
#[expect(clippy::disallowed_methods, reason = "the member never receives a request that times out here")]
async fn forward(waiting: &Waiting, inbox: &mpsc::Sender<Inbound>, queued: &mut Vec<(LogInput, Instant)>) {
    while let Some(first) = queued.iter().map(|(_, until)| *until).min() {
        match timeout_at(first.into(), inbox.reserve_many(queued.len())).await {
            Ok(Ok(places)) => {
                return places.zip(queued.drain(..)).for_each(|(place, (input, _))| place.send(input.into()));
            }
            Ok(Err(SendError(()))) => reject(waiting, queued.drain(..), RequestError::Stopped),
            Err(_) => reject(
                waiting,
                queued.extract_if(.., |(_, until)| *until <= first),
                RequestError::timed_out(),
            ),
        }
    }
}

fn reject(waiting: &Waiting, queued: impl Iterator<Item = (LogInput, Instant)>, error: RequestError) {
    for (input, _) in queued {
        if let LogInput::Client(Request { local_id, .. }) = input {
            waiting.answer([(local_id, (Err(error.clone()), Timeline::default()))]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::replies::ReplyQueues;
    use std::time::Duration;

    const LONG: Duration = Duration::from_secs(3_600);

    fn read(local_id: LocalRequestId, wait: Duration) -> (LogInput, Instant) {
        let request = Request { local_id, deadline: None, require_leader: false, body: Body::Read };
        (LogInput::Client(request), Instant::now() + wait)
    }

    #[actix_rt::test]
    async fn requests_arrive_together_and_in_order() {
        let (inbox, mut arrived) = mpsc::channel(INBOX_INPUTS);
        let requests = start_requests(Waiting::start_here(&ReplyQueues::default()), inbox);
        (1..=3).for_each(|local_id| requests.send(read(LocalRequestId(local_id), LONG)).unwrap());
        let mut batch = Vec::new();
        arrived.recv_many(&mut batch, INPUTS_PER_FLUSH).await;
        let ids = batch
            .iter()
            .map(|input| if let LogInput::Client(request) = &input.input { request.local_id.0 } else { 0 });
        assert_eq!(ids.collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[actix_rt::test]
    async fn requests_time_out_in_a_full_queue() {
        let waiting = Waiting::start_here(&ReplyQueues::default());
        let (inbox, mut arrived) = mpsc::channel(2);
        inbox.try_send(LogInput::Stop.into()).unwrap();
        let requests = start_requests(Arc::clone(&waiting), inbox);
        let (hasty, rejected) = waiting.register();
        let (patient, _) = waiting.register();
        requests.send(read(hasty, Duration::from_millis(20))).unwrap();
        requests.send(read(patient, LONG)).unwrap();
        assert_eq!(rejected.await.map(|(reply, _)| reply), Ok(Err(RequestError::timed_out())));
        assert!(matches!(arrived.recv().await, Some(Inbound { input: LogInput::Stop, .. })));
        assert!(matches!(
            arrived.recv().await,
            Some(Inbound { input: LogInput::Client(request), .. }) if request.local_id == patient
        ));
        drop(arrived);
        let (late, rejected) = waiting.register();
        requests.send(read(late, LONG)).unwrap();
        assert_eq!(rejected.await.map(|(reply, _)| reply), Ok(Err(RequestError::Stopped)));
    }
}
