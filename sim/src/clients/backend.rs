//! A simulated member as the backend of the handlers of `web`.

use crate::clients::effect::{Effect, QueueEvent, ReplySender, emit, wait_for};
use crate::clients::event::CallEvent;
use crate::member::members::{index_of, peer_urls};
use quorate_core::command::{Command, Member, OpReply, Proposable as _, Reply, RequestError};
use quorate_core::consensus::RaftStatus;
use quorate_core::kv::lease::{LeaseCall, LeaseTime};
use quorate_core::machine::View;
use quorate_core::member::{Body, MemberReply};
use quorate_core::types::entry::MembershipChange;
use quorate_core::types::timeline::Timeline;
use quorate_core::types::{ClusterId, MemberId, Revision, StreamId, WallMs};
use quorate_testkit::MemoryStore;
use quorate_web::backend::watch_stream::{self, WatchMetrics, WatchReceiver, WatchSender};
use quorate_web::backend::{Backend, Consistency, Context, Peers, Status};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{mpsc, oneshot, watch};

type Answer<T> = Result<T, RequestError>;
type SharedView = Arc<View<MemoryStore>>;

#[derive(Clone, Debug)]
pub struct SimBackend(Arc<Mutex<Published>>);

#[derive(Debug)]
struct Published {
    view: SharedView,
    raft: RaftStatus,
    v2_index: watch::Sender<u64>,
    streams: u64,
    /// The wall clock of each host.
    clocks: Vec<WallMs>,
}

impl SimBackend {
    pub fn new(view: SharedView, raft: RaftStatus) -> Self {
        let v2_index = watch::Sender::new(view.v2_index());
        Self(Arc::new(Mutex::new(Published { view, raft, v2_index, streams: 0, clocks: Vec::new() })))
    }

    pub fn publish(&self, view: &SharedView, raft: RaftStatus) {
        let (mut published, index) = (self.published(), view.v2_index());
        // As in a real member: waiters got no event from a diverged state, and its repair may leave the index as it was.
        let is_back = published.view.check_not_diverged().is_err() && view.check_not_diverged().is_ok();
        (published.view, published.raft) = (Arc::clone(view), raft);
        published.v2_index.send_if_modified(|before| std::mem::replace(before, index) != index || is_back);
    }

    pub fn set_clocks(&self, clocks: impl Iterator<Item = WallMs>) {
        let mut published = self.published();
        published.clocks.clear();
        published.clocks.extend(clocks);
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn ask(effect: impl FnOnce(ReplySender) -> Effect) -> Answer<MemberReply> {
    let (sender, reply) = oneshot::channel();
    emit(effect(sender));
    let answer = reply.await.expect("a task ends with its process");
    answer.inspect_err(|error| emit(Effect::Call(CallEvent::Rejected(error.clone()))))
}

impl Backend for SimBackend {
    type Reader = MemoryStore;

    async fn propose(&self, command: Command, context: Context, _: &mut Timeline) -> Answer<Reply> {
        let answer = ask(move |to| Effect::Propose(Box::new(command), context, to)).await;
        match &answer {
            // A handler may fail to read the rest of an incomplete reply.
            Ok(MemberReply::Applied(Reply::Txn(txn)))
                if txn.succeeded && txn.responses.iter().all(OpReply::is_complete) =>
            {
                emit(Effect::Queue(QueueEvent::Written(txn.revision)))
            }
            Ok(_) => {}
            Err(_) => emit(Effect::Queue(QueueEvent::WriteFailed)),
        }
        answer.map(MemberReply::into_reply)
    }

    async fn view(&self, consistency: Consistency, context: Context, _: &mut Timeline) -> Answer<SharedView> {
        if consistency == Consistency::Linearizable {
            ask(move |to| Effect::Request(Body::Read, context, to)).await?;
        }
        let view = self.current();
        view.check_not_diverged().map(|()| view)
    }

    fn current(&self) -> SharedView {
        Arc::clone(&self.published().view)
    }

    async fn lease(&self, call: LeaseCall, context: Context) -> Answer<Option<LeaseTime>> {
        ask(move |to| Effect::Request(Body::Lease(call), context, to)).await.map(MemberReply::into_lease_time)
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

    async fn compacted_physically(&self, revision: Revision, _: Context) -> Answer<()> {
        wait_for(move |hold| Effect::AwaitCompaction(revision, hold)).await;
        Ok(())
    }

    async fn defragment(&self, _: Context) -> Answer<()> {
        unreachable!("no client defragments")
    }

    fn peers(&self) -> Peers {
        unreachable!("no client reads statistics")
    }

    async fn reconfigure(&self, change: MembershipChange, context: Context) -> Answer<Vec<Member>> {
        let reply = ask(move |to| Effect::Request(Body::Reconfigure(change), context, to)).await?;
        Ok(MembershipChange::unpack(reply.into_reply()))
    }

    /// Each host has its id before it is added.
    fn new_member_id(&self, urls: &[String]) -> MemberId {
        let mut ids = (1..=self.published().clocks.len() as u64).map(MemberId);
        ids.find(|id| peer_urls(*id, 0) == urls).expect("the operator adds only hosts")
    }

    async fn transfer(&self, target: MemberId, context: Context) -> Answer<()> {
        ask(move |to| Effect::Request(Body::Transfer(target), context, to)).await.map(drop)
    }
}
