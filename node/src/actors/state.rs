//! Runs the state half on its own thread, so that slow work never delays heartbeats.

use super::{
    compactions::CompactionMetrics,
    messages::{Defragment, SnapshotRead, Wake},
    queues::{LogQueue, unbounded_batches},
    replies::Replies,
    shared::Shared,
    snapshots::SnapshotMetrics,
    timer::Timer,
};
use crate::{
    clock::Clock,
    fatal,
    storage::state::{FjallReader, Persister},
    telemetry::member_names::MEMBER_NAMES,
};
use actix::{Actor, Arbiter, AsyncContext, Context, Handler, StreamHandler};
use quorate_core::{
    member::{DigestEvent, LogInput, StateEffect, StateHalf, StateInput},
    types::WriteNumber,
};
use quorate_web::Observations;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::sync::mpsc;

/// The state half with everything that it is connected to.
pub(crate) struct StateParts {
    pub half: StateHalf<FjallReader>,
    pub persister: Persister,
    pub shared: Arc<Shared>,
    pub log_queue: LogQueue,
    pub snapshots: SnapshotMetrics,
    pub compactions: CompactionMetrics,
    pub observations: Observations,
    /// The newest durable write of the log.
    pub durable: Arc<AtomicU64>,
}

/// The state half's actor.
pub(crate) struct StateActor {
    parts: StateParts,
    effects: Vec<StateEffect<FjallReader>>,
    replies: Replies,
    timer: Timer,
}

impl StateActor {
    /// Starts the actor on a thread, with the receiver of its queue.
    pub(crate) fn start_on(
        thread: &Arbiter,
        parts: StateParts,
        inputs: mpsc::UnboundedReceiver<StateInput<FjallReader>>,
    ) {
        Self::start_in_arbiter(&thread.handle(), |ctx| {
            ctx.add_stream(unbounded_batches(inputs));
            parts.shared.defragment.send_replace(Some(ctx.address().recipient()));
            Self { parts, effects: Vec::new(), replies: Replies::default(), timer: Timer::default() }
        });
    }

    fn step(&mut self, input: StateInput<FjallReader>) {
        self.parts.half.step(Clock.now(), input, &mut self.effects);
    }

    fn flush(&mut self, ctx: &mut Context<Self>) {
        self.parts.half.flush(Clock.now(), &mut self.effects);
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            // Replies keep their place among the other effects, which may block or end the process.
            if !matches!(effect, StateEffect::Reply(..)) {
                self.replies.send(&self.parts.shared.reply_queues);
            }
            self.carry_out(effect, ctx);
        }
        self.replies.send(&self.parts.shared.reply_queues);
        self.effects = effects;
        self.report_progress();
        self.timer.arm(ctx, self.parts.half.deadline());
    }

    /// Reports how far the comparison of states, the compaction and the state store have come.
    fn report_progress(&mut self) {
        let StateParts { half, observations, compactions, shared, persister, .. } = &mut self.parts;
        let held = persister.held_write_bytes();
        shared.held_write_bytes.send_if_modified(|before| std::mem::replace(before, held) != held);
        observations.set_agreed(half.agreed());
        let finished = half.compaction_finished();
        compactions.on_progress(half.view().compact_revision(), finished);
        shared.compaction_finished.send_if_modified(|before| std::mem::replace(before, finished) != finished);
    }

    fn carry_out(&mut self, effect: StateEffect<FjallReader>, ctx: &Context<Self>) {
        match effect {
            StateEffect::Publish(view) => {
                let before = self.parts.shared.view.borrow();
                if !std::ptr::eq(before.attributes(), view.attributes()) {
                    MEMBER_NAMES.learn(view.members().into_iter().map(|member| (member.id, member.name)));
                }
                if let Some(loss) = view.loss().filter(|loss| Some(*loss) != before.loss()) {
                    tracing::error!(
                        target: "quorate",
                        "this cluster has gone back in time, so the alarm CORRUPT stops all writes: {}. Keep the data \
                         of all members, and run `quorate status`",
                        loss.describe(|member| member)
                    );
                }
                self.parts.observations.published(&before, &view);
                drop(before);
                self.parts.shared.publish(view);
            }
            StateEffect::Reply(local_id, answer, timeline) => self.replies.add(local_id, (answer, timeline)),
            StateEffect::Store(work) => {
                self.parts.persister.queue(work, WriteNumber(self.parts.durable.load(Ordering::Acquire)))
            }
            StateEffect::ReadChunk(read) => {
                let actor = ctx.address();
                tokio::task::spawn_blocking(move || actor.do_send(SnapshotRead(read.run())));
            }
            StateEffect::Snapshot(notice) => self.parts.snapshots.note(&notice, &self.parts.observations),
            StateEffect::Digest(notice) => {
                if matches!(notice, DigestEvent::Diverged(_)) {
                    self.parts.persister.mark_diverged();
                }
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

impl Handler<Wake> for StateActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.timer.fired();
        let begun = Instant::now();
        self.step(StateInput::Wake);
        self.parts.compactions.on_slice(begun.elapsed(), self.parts.half.compaction_counts());
        self.flush(ctx);
    }
}

impl Handler<Defragment> for StateActor {
    type Result = ();

    fn handle(&mut self, Defragment(done): Defragment, _: &mut Self::Context) {
        let StateParts { half, persister, .. } = &self.parts;
        match half.thorough_cleaning() {
            Some(cleaning) => persister.defragment(cleaning, half.view().compact_revision(), done),
            None => drop(done.send(Err(crate::storage::state::Unfinished::Diverged))),
        }
    }
}

impl Handler<SnapshotRead> for StateActor {
    type Result = ();

    fn handle(&mut self, SnapshotRead(chunk): SnapshotRead, ctx: &mut Self::Context) {
        self.step(StateInput::ChunkRead(chunk));
        self.flush(ctx);
    }
}
