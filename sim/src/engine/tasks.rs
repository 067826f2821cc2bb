//! The tasks of a run and their clock, both from madsim.
//!
//! One simulated nanosecond is one second of madsim's clock. madsim sleeps for at least a millisecond, and
//! adds a random time for each poll. At this scale, neither changes a simulated time. Otherwise one poll less
//! would change the whole rest of a run, and a failure could not be shrunk.

use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use madsim::runtime::{Handle, NodeHandle, Runtime};
use madsim::task::NodeId;
use madsim::time::TimeHandle;
use send_wrapper::SendWrapper;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::task::{Context, Poll, Waker, ready};
use std::{any::Any, future::poll_fn, pin::Pin, time::Duration};
use tokio::sync::oneshot;

/// Longer than any run.
const SLEEP_MAX: Nanos = 3_600 * SECOND;
/// So many polls within a millisecond mean an endless loop.
const POLLS_AT_ONCE_MAX: u64 = 1 << 22;

type Panic = Box<dyn Any + Send>;

thread_local! {
    static NODES: RefCell<Vec<NodeId>> = const { RefCell::new(Vec::new()) };
    static FIRST_PANIC: Cell<Option<oneshot::Sender<Panic>>> = const { Cell::new(None) };
    /// The numbers of the newest task and of the running task.
    static NEWEST: Cell<u64> = const { Cell::new(0) };
    static RUNNING: Cell<u64> = const { Cell::new(0) };
    /// The number of polls since a time.
    static POLLS: Cell<(u64, Nanos)> = const { Cell::new((0, 0)) };
}

/// Runs one world in a new runtime. The first panic of any task continues in the caller.
pub fn block_on<T>(seed: u64, main: impl Future<Output = T>) -> T {
    let (first_panic, mut panicked) = oneshot::channel();
    FIRST_PANIC.set(Some(first_panic));
    POLLS.set((0, 0));
    let mut main = Box::pin(main);
    let result = Runtime::with_seed_and_config(seed, madsim::Config::default()).block_on(async move {
        let result = poll_fn(move |context| match Pin::new(&mut panicked).poll(context) {
            Poll::Ready(panic) => Poll::Ready(Err(panic.expect("the thread keeps the sender"))),
            Poll::Pending => catch(|| main.as_mut().poll(context)),
        })
        .await;
        // madsim would leak the tasks that still wait.
        NODES.take().into_iter().for_each(kill);
        result
    });
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

/// madsim must not see a panic, because it would print its own text.
fn catch<T>(poll: impl FnOnce() -> Poll<T>) -> Poll<Result<T, Panic>> {
    catch_unwind(AssertUnwindSafe(poll)).map_or_else(|panic| Poll::Ready(Err(panic)), |polled| polled.map(Ok))
}

pub fn now() -> Nanos {
    TimeHandle::current().elapsed().as_secs()
}

#[cfg(test)]
pub fn sleep(time: Nanos) -> madsim::time::Sleep {
    let clock = TimeHandle::current();
    clock.sleep(until(&clock, now() + time))
}

/// Wakes a task at this time. Within a nanosecond, lower ranks run first, after all tasks that are ready.
pub fn wake_at(clock: &TimeHandle, at: Nanos, rank: u64, waker: &Waker) {
    let mut sleep = clock.sleep(until(clock, at) + Duration::from_millis(2 + rank));
    // madsim keeps the timer of a dropped future.
    let _ = Pin::new(&mut sleep).poll(&mut Context::from_waker(waker));
}

/// Sets the clock forward before any task has run.
pub fn begin_at(at: Nanos) {
    madsim::time::advance(Duration::from_secs(at));
}

/// The distance to a time on madsim's clock.
pub fn until(clock: &TimeHandle, at: Nanos) -> Duration {
    Duration::from_secs(at.min(SLEEP_MAX)).saturating_sub(clock.elapsed())
}

pub fn create_node() -> NodeHandle {
    let node = Handle::current().create_node().build();
    NODES.with_borrow_mut(|nodes| nodes.push(node.id()));
    node
}

/// The tasks of the node are dropped after the poll of the calling task.
pub fn kill(node: NodeId) {
    let runtime = Handle::current();
    // madsim would drop paused tasks at once, while it holds a lock.
    runtime.resume(node);
    runtime.kill(node);
}

pub fn spawn_on(node: &NodeHandle, task: impl Future<Output = ()> + 'static) {
    node.spawn(Task::new(task));
}

/// The number of the calling task. Older tasks have lower numbers.
pub fn running() -> u64 {
    RUNNING.get()
}

struct Task {
    number: u64,
    /// madsim requires `Send` for a task of another node, although it has only one thread.
    future: SendWrapper<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Task {
    fn new(future: impl Future<Output = ()> + 'static) -> Self {
        NEWEST.set(NEWEST.get() + 1);
        let future: Pin<Box<dyn Future<Output = ()>>> = Box::pin(future);
        Self { number: NEWEST.get(), future: SendWrapper::new(future) }
    }
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        RUNNING.set(self.number);
        let result = ready!(catch(|| {
            count_poll();
            Pin::new(&mut *self.future).poll(context)
        }));
        if let Err(panic) = result
            && let Some(first_panic) = FIRST_PANIC.take()
        {
            let _ = first_panic.send(panic);
        }
        Poll::Ready(())
    }
}

impl Drop for Task {
    /// The destructors of the future are a part of the task.
    fn drop(&mut self) {
        RUNNING.set(self.number);
    }
}

fn count_poll() {
    let (polls, since) = POLLS.get();
    POLLS.set(if polls < POLLS_AT_ONCE_MAX { (polls + 1, since) } else { (0, now()) });
    assert!(polls < POLLS_AT_ONCE_MAX || now() > since + MILLISECOND, "tasks are in an endless loop");
}
