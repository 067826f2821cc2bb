//! A simulated member as the backend of the handlers of `web`.

use crate::clients::effect::{Effect, QueueEvent, emit, sleep, wait_for};
use crate::clients::event::CallEvent;
use crate::engine::clock::Nanos;
use crate::member::members::{index_of, peer_urls};
use quorate_core::command::{Command, Member, OpReply, Reply, RequestError, prepare};
use quorate_core::consensus::RaftStatus;
use quorate_core::kv::auth::Caller;
use quorate_core::kv::lease::{LeaseCall, LeaseTime};
use quorate_core::machine::View;
use quorate_core::member::{Body, MemberReply};
use quorate_core::types::entry::MembershipChange;
use quorate_core::types::timeline::Timeline;
use quorate_core::types::{ClusterId, MemberId, Revision, StreamId, WallMs};
use quorate_testkit::MemoryStore;
use quorate_web::backend::read_groups::ReadGroups;
use quorate_web::backend::requests::{self, Host, RequestSettings};
use quorate_web::backend::watch_stream::{self, WatchMetrics, WatchReceiver, WatchSender};
use quorate_web::backend::{Backend, Consistency, Context, Peers, Status};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{mpsc, oneshot, watch};

type Answer<T> = Result<T, RequestError>;
type SharedView = Arc<View<MemoryStore>>;

#[derive(Clone, Debug)]
pub struct SimBackend {
    published: Arc<Mutex<Published>>,
    read_groups: Arc<ReadGroups>,
}

#[derive(Debug)]
struct Published {
    settings: RequestSettings,
    view: watch::Sender<SharedView>,
    raft: RaftStatus,
    v2_index: watch::Sender<u64>,
    streams: u64,
    /// The wall clock of each host.
    clocks: Vec<WallMs>,
    /// How long a group of reads takes further ones, and the number of groups that do so now.
    gather_time: Nanos,
    gathering: usize,
}

impl SimBackend {
    pub fn new(settings: RequestSettings, view: SharedView, raft: RaftStatus, gather_time: Nanos) -> Self {
        let (v2_index, view) = (watch::Sender::new(view.v2_index()), watch::Sender::new(view));
        let published = Published {
            settings,
            view,
            raft,
            v2_index,
            streams: 0,
            clocks: Vec::new(),
            gather_time,
            gathering: 0,
        };
        Self { published: Arc::new(Mutex::new(published)), read_groups: Arc::default() }
    }

    pub fn gathers_reads(&self) -> bool {
        self.published().gathering > 0
    }

    pub fn publish(&self, view: &SharedView, raft: RaftStatus) {
        let mut published = self.published();
        published.raft = raft;
        if !Arc::ptr_eq(view, &published.view.borrow()) {
            requests::publish(&published.view, &published.v2_index, Arc::clone(view));
        }
    }

    pub fn set_clocks(&self, clocks: impl Iterator<Item = WallMs>) {
        let mut published = self.published();
        published.clocks.clear();
        published.clocks.extend(clocks);
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.published.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tells the checks that a handler has got this error.
fn note(error: &RequestError) {
    emit(Effect::Call(CallEvent::Rejected(error.clone())));
}

impl Host for SimBackend {
    fn settings(&self) -> RequestSettings {
        self.published().settings
    }

    async fn send(&self, body: Body, context: Context, _: &mut Timeline) -> Answer<MemberReply> {
        let (sender, reply) = oneshot::channel();
        emit(Effect::Request(body, context, sender));
        reply.await.expect("a task ends with its process").inspect_err(note)
    }

    fn read_groups(&self) -> &ReadGroups {
        &self.read_groups
    }

    async fn gather_reads(&self) {
        let time = self.published().gather_time;
        self.published().gathering += 1;
        sleep(time).await;
        self.published().gathering -= 1;
    }

    /// Only the tables of fjall fall behind.
    fn held_write_bytes(&self, _: u64) -> Option<watch::Receiver<u64>> {
        None
    }

    async fn compaction_finished(&self, revision: Revision) -> Answer<()> {
        wait_for(move |hold| Effect::AwaitCompaction(revision, hold)).await;
        Ok(())
    }
}

impl Backend for SimBackend {
    type Reader = MemoryStore;

    async fn propose(&self, command: Command, context: Context, timeline: &mut Timeline) -> Answer<Reply> {
        let prepared =
            requests::prepare(self, &command, context).or_else(|error| match (error, context.caller) {
                // Half of the permissions are checked only when the command is applied. The log cannot hold a bad token.
                (RequestError::Auth(_), Caller::User(_) | Caller::Anonymous)
                    if context.request_bytes % 2 == 1 =>
                {
                    Ok(prepare(context.caller, &command))
                }
                (error, _) => Err(error),
            });
        let answer = match prepared.inspect_err(note) {
            Ok(prepared) => requests::propose(self, prepared, context, timeline).await,
            Err(error) => Err(error),
        };
        match &answer {
            // A handler may fail to read the rest of an incomplete reply.
            Ok(Reply::Txn(txn)) if txn.succeeded && txn.responses.iter().all(OpReply::is_complete) => {
                emit(Effect::Queue(QueueEvent::Written(txn.revision)))
            }
            Ok(_) => {}
            Err(_) => emit(Effect::Queue(QueueEvent::WriteFailed)),
        }
        answer
    }

    async fn view(
        &self,
        consistency: Consistency,
        context: Context,
        timeline: &mut Timeline,
    ) -> Answer<SharedView> {
        let view = requests::view(self, consistency, context, timeline).await;
        // Only the first read of a group has a note from `send`. The checks know themselves whether a state diverged.
        view.as_ref().err().filter(|error| **error != RequestError::Diverged).into_iter().for_each(note);
        view
    }

    fn current(&self) -> SharedView {
        self.published().view.borrow().clone()
    }

    async fn lease(&self, call: LeaseCall, context: Context) -> Answer<Option<LeaseTime>> {
        requests::lease(self, call, context).await
    }

    fn watch(&self, _: Context) -> (WatchSender, WatchReceiver) {
        let ((hub, requests), mut published) = (mpsc::channel(1), self.published());
        emit(Effect::OpenStream(requests));
        published.streams += 1;
        watch_stream::open(hub, StreamId(published.streams), &WatchMetrics::default())
    }

    fn v2_changes(&self) -> watch::Receiver<u64> {
        self.published().v2_index.subscribe()
    }

    fn status(&self) -> Status {
        let raft = self.published().raft.clone();
        Status { cluster: ClusterId(1), raft, db_bytes: 0, db_bytes_in_use: 0, quota_bytes: 0 }
    }

    fn time_of(&self, member: MemberId) -> WallMs {
        self.published().clocks[index_of(member)]
    }

    async fn compacted_physically(&self, revision: Revision, context: Context) -> Answer<()> {
        requests::compacted_physically(self, revision, context).await.inspect_err(note)
    }

    async fn defragment(&self, _: Context) -> Answer<()> {
        unreachable!("no client defragments")
    }

    fn peers(&self) -> Peers {
        unreachable!("no client reads statistics")
    }

    async fn reconfigure(&self, change: MembershipChange, context: Context) -> Answer<Vec<Member>> {
        requests::reconfigure(self, change, context).await
    }

    /// Each host has its id before it is added.
    fn new_member_id(&self, urls: &[String]) -> MemberId {
        let mut ids = (1..=self.published().clocks.len() as u64).map(MemberId);
        ids.find(|id| peer_urls(*id, 0) == urls).expect("the operator adds only hosts")
    }

    async fn transfer(&self, target: MemberId, context: Context) -> Answer<()> {
        requests::transfer(self, target, context).await
    }
}
