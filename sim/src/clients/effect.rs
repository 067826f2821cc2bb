//! The effects of a worker's tasks. A task cannot borrow the world, so they are executed after each poll.

use crate::clients::event::CallEvent;
use crate::clients::locks::{Claim, LockReply};
use crate::clients::operators::OrderOutcome;
use crate::clients::v2;
use crate::engine::clock::Nanos;
use crate::engine::randomness::{Purpose, Rng};
use futures::future::{BoxFuture, FutureExt as _, LocalBoxFuture};
use quorate_checker::history::Outcome;
use quorate_core::command::RequestError;
use quorate_core::member::{Body, MemberReply};
use quorate_core::types::{Revision, WallMs};
use quorate_web::Runtime;
use quorate_web::backend::Context;
use quorate_web::backend::watch_stream::HubRequest;
use quorate_web::proto::etcdserverpb::WatchResponse;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::sync::{mpsc, oneshot};

pub type ReplySender = oneshot::Sender<Result<MemberReply, RequestError>>;
/// A task waits until this is dropped.
pub type Hold = oneshot::Sender<()>;

pub(crate) enum Effect {
    Spawn(LocalBoxFuture<'static, ()>),
    Sleep(Nanos, Hold),
    Request(Body, Context, ReplySender),
    AwaitCompaction(Revision, Hold),
    /// A handler has opened a watch stream, with this queue to the hub.
    OpenStream(mpsc::Receiver<HubRequest>),
    Hub(HubRequest),
    Call(CallEvent),
    Reply(Outcome),
    OrderEnded(OrderOutcome),
    V2Reply(Box<v2::Outcome>),
    LockReply(LockReply),
    Claim(Claim),
    Queue(QueueEvent),
    /// The client has read these responses from its stream.
    Watched(Vec<WatchResponse>, Hold),
    StreamEnded,
}

/// An event that decides whether a lock call must remove its queue key.
#[derive(Clone, Copy, Debug)]
pub enum QueueEvent {
    /// The handler knows that its txn has succeeded at this revision.
    Written(Revision),
    WriteFailed,
    /// The response has left the member.
    Answered,
}

thread_local! {
    static EFFECTS: RefCell<Vec<Effect>> = const { RefCell::new(Vec::new()) };
    static START: Instant = Instant::now();
    static NOW: Cell<Nanos> = const { Cell::new(0) };
    static WALL: Cell<WallMs> = const { Cell::new(WallMs(0)) };
    /// The draws of random bytes since [`enter`].
    static DRAWS: Cell<u64> = const { Cell::new(0) };
}

/// From now on, the handlers of `web` see these times, and their timers and tasks are effects.
pub fn enter(at: Nanos, wall: WallMs) {
    NOW.set(at);
    WALL.set(wall);
    DRAWS.set(0);
    let wall_time = || UNIX_EPOCH + Duration::from_millis(WALL.get().0);
    let spawn = |task: BoxFuture<'static, ()>| emit(Effect::Spawn(task));
    Runtime { now, wall_time, fill_random, spawn, sleep: |time| sleep(time.as_nanos() as Nanos).boxed() }
        .replace_tokio();
}

fn fill_random(bytes: &mut [u8]) {
    let mut rng = Rng::new(NOW.get(), Purpose::Auth, DRAWS.replace(DRAWS.get() + 1));
    bytes.fill_with(|| rng.below(256) as u8);
}

pub fn now() -> Instant {
    START.with(|start| *start + Duration::from_nanos(NOW.get()))
}

pub(crate) fn emit(effect: Effect) {
    EFFECTS.with_borrow_mut(|effects| effects.push(effect));
}

pub(crate) fn take() -> Vec<Effect> {
    EFFECTS.take()
}

pub(crate) async fn wait_for(effect: impl FnOnce(Hold) -> Effect) {
    let (hold, released) = oneshot::channel();
    emit(effect(hold));
    let _ = released.await;
}

pub async fn sleep(time: Nanos) {
    if time > 0 {
        wait_for(move |hold| Effect::Sleep(time, hold)).await;
    }
}
