//! Runs the state half on its own thread, so that slow work never delays heartbeats.

use super::{
    compactions::CompactionMetrics,
    queues::{LogQueue, StateQueue, unbounded_batches},
    shared::Shared,
    snapshots::SnapshotMetrics,
    timer::Timer,
};
use crate::{
    fatal,
    storage::state::{FjallReader, Persister, StateEvent},
};
use actix::{Actor, AsyncContext, Context, StreamHandler};
use quorate_core::{
    member::{LogInput, StateEffect, StateHalf, StateInput, StoreDone, StoreWork},
    types::WriteNumber,
};
use quorate_web::Observations;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::sync::mpsc;

/// Converts a result of the persister into an input.
#[must_use]
pub fn store_done(event: StateEvent) -> StateInput<FjallReader> {
    StateInput::Store(match event {
        StateEvent::Persisted(number, reader) => StoreDone::Persisted { number, reader },
        StateEvent::Cleaned(reader) => StoreDone::Cleaned { reader },
        StateEvent::Synced(number) => StoreDone::Synced(number),
        StateEvent::Begun(reader) => StoreDone::StateBegun { reader },
        StateEvent::Stored(reader) => StoreDone::StateStored { reader },
        StateEvent::NotStored(error) => StoreDone::StateFailed(error),
        StateEvent::Switched => StoreDone::Switched,
        StateEvent::Failed(error) => StoreDone::Failed(format!("the state store failed: {error}")),
    })
}

/// The state half with everything that it is connected to.
pub struct StateParts {
    pub half: StateHalf<FjallReader>,
    pub persister: Persister,
    pub shared: Arc<Shared>,
    pub inputs: mpsc::UnboundedReceiver<StateInput<FjallReader>>,
    /// The sender for `inputs`.
    pub state_queue: StateQueue,
    pub log_queue: LogQueue,
    pub snapshots: SnapshotMetrics,
    pub compactions: CompactionMetrics,
    pub observations: Observations,
    /// The newest durable write of the log.
    pub durable: Arc<AtomicU64>,
}

impl fmt::Debug for StateParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateParts").field("shared", &self.shared).finish_non_exhaustive()
    }
}

/// The state half's actor.
pub struct StateActor {
    parts: StateParts,
    effects: Vec<StateEffect<FjallReader>>,
    timer: Timer,
}

impl fmt::Debug for StateActor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateActor").field("parts", &self.parts).finish_non_exhaustive()
    }
}

impl StateActor {
    #[must_use]
    pub fn new(parts: StateParts) -> Self {
        Self { parts, effects: Vec::new(), timer: Timer::default() }
    }

    fn step(&mut self, input: StateInput<FjallReader>) {
        self.parts.half.step(self.parts.shared.clock.now(), input, &mut self.effects);
    }

    fn flush(&mut self, ctx: &mut Context<Self>) {
        self.parts.half.flush(self.parts.shared.clock.now(), &mut self.effects);
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            self.carry_out(effect);
        }
        self.effects = effects;
        self.report_progress();
        self.wake_at_deadline(ctx);
    }

    /// Reports how far the comparison of states and the compaction have come.
    fn report_progress(&mut self) {
        let StateParts { half, observations, compactions, shared, .. } = &mut self.parts;
        observations.set_agreed(half.agreed());
        let finished = half.compaction_finished();
        compactions.on_progress(half.view().compact_revision(), finished);
        shared.compaction_finished.send_if_modified(|before| std::mem::replace(before, finished) != finished);
    }

    fn wake_at_deadline(&mut self, ctx: &mut Context<Self>) {
        let (clock, deadline) = (self.parts.shared.clock, self.parts.half.deadline());
        self.timer.arm(ctx, clock, deadline, |actor, ctx| {
            actor.timer.fired();
            let begun = Instant::now();
            actor.step(StateInput::Wake);
            actor.parts.compactions.on_slice(begun.elapsed(), actor.parts.half.compaction_counts());
            actor.flush(ctx);
        });
    }

    fn carry_out(&mut self, effect: StateEffect<FjallReader>) {
        match effect {
            StateEffect::Publish(view) => {
                self.parts.observations.published(&self.parts.shared.view.borrow(), &view);
                self.parts.shared.publish(view);
            }
            StateEffect::Answer(local_id, answer, timeline) => {
                self.parts.shared.pending_replies.reply(local_id, (answer, timeline))
            }
            StateEffect::Store(StoreWork::Persist { number, batch, after, .. }) => {
                let durable = WriteNumber(self.parts.durable.load(Ordering::Acquire));
                self.parts.persister.commit(number, batch, after, durable);
            }
            StateEffect::Store(StoreWork::Sync) => self.parts.persister.sync(),
            StateEffect::Store(StoreWork::Clean(cleaning)) => self.parts.persister.clean(cleaning),
            StateEffect::Store(work) => self.parts.persister.receive(work),
            StateEffect::ReadChunk(read) => {
                let queue = self.parts.state_queue.clone();
                tokio::task::spawn_blocking(move || drop(queue.send(StateInput::ChunkRead(read.run()))));
            }
            StateEffect::Snapshot(notice) => self.parts.snapshots.note(&notice, &self.parts.observations),
            StateEffect::Digest(notice) => {
                self.parts.snapshots.note_digest(&notice, &self.parts.observations)
            }
            // If the log half has ended, it has logged the reason, and the process ends.
            StateEffect::Log(report) => drop(self.parts.log_queue.send(LogInput::State(report))),
            StateEffect::Fatal(reason) => {
                self.parts.persister.mark_suspect();
                fatal(&reason)
            }
        }
    }
}

impl Actor for StateActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let (_, nothing) = mpsc::unbounded_channel();
        ctx.add_stream(unbounded_batches(std::mem::replace(&mut self.parts.inputs, nothing)));
        self.flush(ctx);
    }
}

impl StreamHandler<Vec<StateInput<FjallReader>>> for StateActor {
    fn handle(&mut self, batch: Vec<StateInput<FjallReader>>, ctx: &mut Self::Context) {
        for input in batch {
            self.step(input);
        }
        self.flush(ctx);
    }
}
