//! A timer that wakes an actor at its next deadline.

use super::messages::Wake;
use crate::clock::Clock;
use actix::{Actor, AsyncContext, Context, Handler, SpawnHandle};
use quorate_core::types::Monotonic;
use std::time::Duration;

/// Minimum delay of a timer. An actor that is always due must still return to its executor between two wakes.
/// Only the executor renews the budget that Tokio gives to a task, and without a budget, all queues look
/// empty.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// At most one timer is armed. An early wake-up is harmless.
#[derive(Debug, Default)]
pub(super) struct Timer(Option<(Monotonic, SpawnHandle)>);

impl Timer {
    /// Sends [`Wake`] at the deadline, unless an earlier timer is armed. The handler must call [`Self::fired`].
    pub(super) fn arm<A: Actor<Context = Context<A>> + Handler<Wake>>(
        &mut self,
        ctx: &mut Context<A>,
        deadline: Monotonic,
    ) {
        if deadline == Monotonic::NEVER || self.0.as_ref().is_some_and(|(armed, _)| *armed <= deadline) {
            return;
        }
        if let Some((_, handle)) = self.0.take() {
            ctx.cancel_future(handle);
        }
        let wait = deadline.since(Clock.now().monotonic).max(WAIT_MIN);
        self.0 = Some((deadline, ctx.notify_later(Wake, wait)));
    }

    pub(super) fn fired(&mut self) {
        self.0 = None;
    }
}
