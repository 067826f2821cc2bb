//! The clocks, timers, tasks and random numbers of the handlers. They are those of tokio and the system, unless
//! the simulator has replaced them.
//!
//! `clippy.toml` forbids tokio's functions elsewhere. A `select!` in a handler must be `biased`, because a seed
//! does not determine tokio's random order.

#![allow(clippy::disallowed_methods, reason = "the one place that calls tokio")]

use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use futures::{
    FutureExt as _,
    future::{BoxFuture, Either, select},
};
use std::{
    any::Any,
    cell::Cell,
    marker::PhantomData,
    num::NonZero,
    pin::Pin,
    task::{Context, Poll, ready},
    time::{Duration, SystemTime},
};
use tokio::{sync::oneshot, task::JoinError, time::Instant};
use tokio_util::task::AbortOnDropHandle;

/// A replacement for tokio. Times that are only reported may still come from the standard library.
#[derive(Clone, Copy, Debug)]
pub struct Runtime {
    /// Reads the monotonic clock.
    pub now: fn() -> std::time::Instant,
    /// Reads the wall clock.
    pub wall_time: fn() -> SystemTime,
    /// Fills a buffer with random bytes.
    pub fill_random: fn(&mut [u8]),
    /// Starts a task. Blocking work is a task, too.
    pub spawn: fn(BoxFuture<'static, ()>),
    /// Starts a timer.
    pub sleep: fn(Duration) -> BoxFuture<'static, ()>,
}

thread_local! {
    static REPLACEMENT: Cell<Option<Runtime>> = const { Cell::new(None) };
}

impl Runtime {
    /// From now on, handlers on the calling thread use this runtime.
    pub fn replace_tokio(self) {
        REPLACEMENT.set(Some(self));
    }

    fn start(self, work: BoxFuture<'static, AnyResult>) -> AnyTask {
        let (mut owner, result) = oneshot::channel();
        (self.spawn)(Box::pin(async move {
            let done = tokio::select! {
                biased;
                () = owner.closed() => return,
                done = work => done,
            };
            let _ = owner.send(done);
        }));
        AnyTask::Replaced(result)
    }

    fn sleep_until(self, deadline: Instant) -> BoxFuture<'static, ()> {
        (self.sleep)(deadline.saturating_duration_since(timer_now()))
    }
}

/// The result of a task. Dropping it aborts the task.
#[derive(Debug)]
pub(crate) struct Task<T>(AnyTask, PhantomData<fn() -> T>);

impl<T: 'static> Future for Task<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.0.poll_unpin(context).map(|result| *result.downcast().expect("the work returns this type"))
    }
}

/// The compiler generates tokio's code for tasks anew for each type of work and of result. The handlers have dozens
/// of such types, so they all reach tokio in a box.
type AnyResult = Box<dyn Any + Send>;

#[derive(Debug)]
enum AnyTask {
    Tokio(AbortOnDropHandle<AnyResult>),
    Replaced(oneshot::Receiver<AnyResult>),
    /// The runtime is ending, and drops the owner, too.
    Lost,
}

impl AnyTask {
    fn start(work: BoxFuture<'static, AnyResult>) -> Self {
        match REPLACEMENT.get() {
            None => Self::Tokio(AbortOnDropHandle::new(tokio::spawn(work))),
            Some(runtime) => runtime.start(work),
        }
    }

    fn start_blocking(work: Box<dyn FnOnce() -> AnyResult + Send>) -> Self {
        match REPLACEMENT.get() {
            None => Self::Tokio(AbortOnDropHandle::new(tokio::task::spawn_blocking(work))),
            Some(runtime) => runtime.start(Box::pin(async move { work() })),
        }
    }
}

impl Future for AnyTask {
    type Output = AnyResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AnyResult> {
        let result = match &mut *self {
            Self::Tokio(task) => match ready!(task.poll_unpin(context)).map_err(JoinError::try_into_panic) {
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                result => result.ok(),
            },
            Self::Replaced(result) => ready!(result.poll_unpin(context)).ok(),
            Self::Lost => None,
        };
        if result.is_none() {
            *self = Self::Lost;
        }
        result.map_or(Poll::Pending, Poll::Ready)
    }
}

pub(crate) type Sleep = Either<tokio::time::Sleep, BoxFuture<'static, ()>>;

/// The error of a timeout.
#[derive(Debug)]
pub(crate) struct Elapsed;

#[inline]
pub(crate) fn now() -> std::time::Instant {
    REPLACEMENT.get().map_or_else(std::time::Instant::now, |runtime| (runtime.now)())
}

/// As [`now`], on the clock of tokio's timers, which tests can pause.
pub(crate) fn timer_now() -> Instant {
    REPLACEMENT.get().map_or_else(Instant::now, |runtime| (runtime.now)().into())
}

pub(crate) fn wall_time() -> SystemTime {
    REPLACEMENT.get().map_or_else(SystemTime::now, |runtime| (runtime.wall_time)())
}

/// Random bytes for secrets that leave the process.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    match REPLACEMENT.get() {
        None => SystemRandom::new().fill(&mut bytes).expect("the system has random numbers"),
        Some(runtime) => (runtime.fill_random)(&mut bytes),
    }
    bytes
}

/// Starts a task that runs to its end.
pub(crate) fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    match REPLACEMENT.get() {
        None => drop(tokio::spawn(work)),
        Some(runtime) => (runtime.spawn)(Box::pin(work)),
    }
}

pub(crate) fn spawn_owned<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Task<T> {
    Task(AnyTask::start(Box::pin(work.map(|result| Box::new(result) as AnyResult))), PhantomData)
}

/// Once the work has begun, it cannot be aborted.
pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
    Task(AnyTask::start_blocking(Box::new(move || Box::new(work()) as AnyResult)), PhantomData)
}

/// The number of threads that can run at once.
pub(crate) fn processors() -> usize {
    match REPLACEMENT.get() {
        None => std::thread::available_parallelism().map_or(1, NonZero::get),
        Some(_) => 1,
    }
}

pub(crate) fn sleep(time: Duration) -> Sleep {
    match REPLACEMENT.get() {
        None => Either::Left(tokio::time::sleep(time)),
        Some(runtime) => Either::Right((runtime.sleep)(time)),
    }
}

pub(crate) fn sleep_until(deadline: Instant) -> Sleep {
    match REPLACEMENT.get() {
        None => Either::Left(tokio::time::sleep_until(deadline)),
        Some(runtime) => Either::Right(runtime.sleep_until(deadline)),
    }
}

/// Never ends without a deadline.
pub(crate) async fn until(deadline: Option<std::time::Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}

pub(crate) fn timeout<F: Future>(
    time: Duration,
    work: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    timeout_at(timer_now() + time, work)
}

/// As an `async fn`, this future would have room for `work` twice.
pub(crate) fn timeout_at<F: Future>(
    deadline: Instant,
    work: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    match REPLACEMENT.get() {
        None => Either::Left(tokio::time::timeout_at(deadline, work).map(|done| done.map_err(|_| Elapsed))),
        Some(runtime) => {
            Either::Right(select(Box::pin(work), runtime.sleep_until(deadline)).map(|first| match first {
                Either::Left((done, _)) => Ok(done),
                Either::Right(_) => Err(Elapsed),
            }))
        }
    }
}
