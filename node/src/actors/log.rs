//! Runs the log half on its own thread: takes inputs from the queues, steps, flushes once per batch, and
//! executes the effects.

use super::{
    messages::{LogRead, Purge, Stop, Wake},
    queues::{Inbound, LogQueue, StateQueue},
    replies::Replies,
    shared::{Leadership, Shared},
    timer::Timer,
};
use crate::{
    clock::Clock,
    fatal,
    net::transport::Transport,
    storage::wal::{Wal, WalError, WalListener, has_files_through},
    telemetry::slow_syncs::SlowSyncs,
};
use actix::{Actor, Addr, Arbiter, AsyncContext, Context, Handler, StreamHandler};
use quorate_core::{
    consensus::{Configuration, DiskShortage, Envelope, Message, RaftMessage, Role},
    member::{INPUTS_PER_FLUSH, LogEffect, LogHalf, LogInput, MemberEvent, StateInput, WalDone, WalWork},
    types::{MemberId, SegmentId, Term, WriteNumber},
    wal::segment_file_name,
};
use quorate_web::{Event, HexId, Observations};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::mpsc;

/// Number of attempts to read the log again, and the pause between them.
const READ_RETRIES: usize = 10;
const READ_PAUSE: Duration = Duration::from_secs(1);
/// Interval at which a defragmentation looks whether the old files of the WAL are gone.
const PURGE_PAUSE: Duration = Duration::from_millis(20);

/// The log half with everything that it is connected to.
pub(crate) struct LogParts {
    pub half: LogHalf,
    pub wal: Wal,
    pub transport: Transport,
    pub shared: Arc<Shared>,
    /// See [`crate::net::transport::PeerSettings::fresh`].
    pub fresh: Arc<AtomicBool>,
    pub state_queue: StateQueue,
    /// Ends a process that runs on an old copy of the data, with the reason.
    pub end_outdated: Box<dyn Fn(&str) + Send>,
    pub observations: Observations,
}

/// The log half's actor.
pub(crate) struct LogActor {
    parts: LogParts,
    effects: Vec<LogEffect>,
    replies: Replies,
    timer: Timer,
    invalid_messages: u64,
    fork_signs: u64,
    /// The newest term for which a leader has handed over, as far as this member knows.
    handover: Option<Term>,
}

impl LogActor {
    /// Starts the actor on a thread, with the receivers of its two queues.
    pub(crate) fn start_on(
        thread: &Arbiter,
        parts: LogParts,
        own: mpsc::UnboundedReceiver<LogInput>,
        inbox: mpsc::Receiver<Inbound>,
    ) -> Addr<Self> {
        Self::start_in_arbiter(&thread.handle(), |ctx| {
            ctx.add_stream(log_batches(own, inbox));
            parts.shared.purge.send_replace(Some(ctx.address().recipient()));
            Self {
                parts,
                effects: Vec::new(),
                replies: Replies::default(),
                timer: Timer::default(),
                invalid_messages: 0,
                fork_signs: 0,
                handover: None,
            }
        })
    }

    fn step(&mut self, input: LogInput) {
        if let LogInput::Peer(Envelope { term, message: Message::Raft(message), .. }) = &input {
            match message {
                RaftMessage::TimeoutNow => self.handover = Some(Term(term.0.saturating_add(1))),
                RaftMessage::RequestVote { transfer: true, .. } => self.handover = Some(*term),
                _ => {}
            }
        }
        self.parts.half.step(Clock.now(), input, &mut self.effects);
    }

    /// Ends a batch of inputs: sends the effects to the disk, the peers and the state half.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        self.parts.half.flush(Clock.now(), &mut self.effects);
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            // Replies keep their place among the other effects, which may block or end the process.
            if !matches!(effect, LogEffect::Reply(..)) {
                self.replies.send(&self.parts.shared.reply_queues);
            }
            self.carry_out(effect, ctx);
        }
        self.replies.send(&self.parts.shared.reply_queues);
        self.effects = effects;
        self.parts.shared.set_status(self.parts.half.status());
        self.timer.arm(ctx, self.parts.half.deadline());
    }

    fn carry_out(&mut self, effect: LogEffect, ctx: &Context<Self>) {
        match effect {
            // If the queue of the WAL thread is full, the disk has stalled. Then this blocks the log half, so
            // that it acknowledges nothing before the queued writes are durable. If that thread has ended, it
            // has reported the reason, and the process ends.
            LogEffect::Wal(WalWork::Write { number, ops }) => drop(self.parts.wal.write(number, ops)),
            LogEffect::Wal(WalWork::Prepare { segment, length }) => self.parts.wal.prepare(segment, length),
            LogEffect::Wal(WalWork::Read { segment, offset, length }) => {
                self.read_log(segment, offset, length, ctx.address())
            }
            LogEffect::Send(envelope) => self.parts.transport.send(envelope),
            // If the state half has ended, it has logged the reason, and the process ends.
            LogEffect::State(order) => drop(self.parts.state_queue.send(StateInput::Log(order))),
            LogEffect::Reply(local_id, answer, timeline) => self.replies.add(local_id, (answer, timeline)),
            LogEffect::Connect(configuration) => self.connect(&configuration),
            LogEffect::Event(event) => self.on_event(event),
            LogEffect::Fatal(reason) => fatal(&reason),
        }
    }

    fn connect(&mut self, reachable: &Configuration) {
        self.parts.transport.configure(reachable);
        self.parts.shared.configuration.send_replace(self.parts.half.consensus().configuration().clone());
    }

    fn read_log(&self, segment: SegmentId, offset: u64, length: u32, actor: Addr<Self>) {
        let wal = self.parts.wal.clone();
        tokio::task::spawn_blocking(move || {
            let mut read = wal.read(segment, offset, length);
            // Retry: the error may be temporary, such as a shortage of file descriptors, and no client waits
            // for this read.
            for _ in 0..READ_RETRIES {
                let Err(error) = &read else { break };
                tracing::warn!(target: "quorate", %error, "cannot read the write-ahead log; trying again");
                std::thread::sleep(READ_PAUSE);
                read = wal.read(segment, offset, length);
            }
            actor.do_send(LogRead(match read {
                Ok(bytes) => WalDone::Read { segment, offset, bytes },
                Err(error) => WalDone::Failed(error.to_string()),
            }));
        });
    }

    fn on_event(&mut self, event: MemberEvent) {
        match event {
            MemberEvent::Opened => self.parts.transport.open(),
            MemberEvent::RoleChanged { term, role, leader } => {
                self.role_changed(Leadership { term, leader }, role)
            }
            MemberEvent::InvalidMessage { peer, reason } => {
                self.invalid_messages += 1;
                // Logs only powers of two, so that a faulty peer cannot fill the log.
                if self.invalid_messages.is_power_of_two() {
                    tracing::warn!(
                        target: "quorate", remote_peer_id = %peer, reason, count = self.invalid_messages,
                        "dropped an invalid message of a peer"
                    );
                }
            }
            MemberEvent::Forked(fork) => {
                self.fork_signs += 1;
                if self.fork_signs.is_power_of_two() {
                    tracing::error!(target: "quorate", count = self.fork_signs, "{fork}");
                }
            }
            MemberEvent::NoLongerFresh => self.parts.fresh.store(false, Ordering::Relaxed),
            MemberEvent::BanIgnored(reason) => {
                tracing::warn!(
                    target: "quorate", reason,
                    "ignoring a peer that asks this member to stop: this member has data"
                );
            }
            MemberEvent::Removed => drop(self.parts.shared.removed.send_replace(true)),
            MemberEvent::Outdated(dismissal) => {
                (self.parts.end_outdated)(&dismissal.explain(self.parts.shared.member.member))
            }
            MemberEvent::HandingOver { to } => tracing::info!(
                target: "quorate", transferee_id = %to,
                "transferring leadership"
            ),
            MemberEvent::Yielding { to } => tracing::info!(
                target: "quorate", transferee_id = %to,
                "transferring leadership to a member with a higher --leader-priority"
            ),
            MemberEvent::LogDamaged(segment) => {
                tracing::error!(
                    target: "quorate", segment = %segment_file_name(segment),
                    "a segment of the write-ahead log is corrupt on disk; this member continues, and \
                     deletes the segment after the next sync of the state store; check the disk"
                );
            }
            MemberEvent::Compacting(revision) => {
                tracing::info!(target: "quorate", revision = revision.0, "auto-compaction: compacting")
            }
            MemberEvent::FeatureLevelReached(level) => tracing::info!(
                target: "quorate", feature_level = level.0,
                "the cluster uses this feature level: from now on, members cannot return to a release \
                 without it"
            ),
            MemberEvent::DiskAlarm { active, member } => log_disk_alarm(active, member),
            MemberEvent::DiskShortage(shortage) => log_shortage(shortage),
            MemberEvent::GivingUp(trouble) => {
                tracing::warn!(target: "quorate", "this member gives up the lead, because {trouble}")
            }
            MemberEvent::DiskExhausted(true) => tracing::error!(
                target: "quorate",
                "the disk of the data directory is full; this member keeps changes in its write-ahead log \
                 and in memory, and compactions cannot free space; enlarge the disk or delete other files"
            ),
            MemberEvent::DiskExhausted(false) => tracing::info!(
                target: "quorate",
                "the disk of the data directory is no longer full; writing to the state store again"
            ),
            MemberEvent::QuotaExceeded { stored_bytes, quota_bytes } => {
                tracing::warn!(
                    target: "quorate", stored_bytes, quota_bytes,
                    "database space exceeds its quota; raising the NOSPACE alarm"
                );
            }
        }
    }

    fn role_changed(&mut self, now: Leadership, role: Role) {
        let text =
            |leader: Option<MemberId>| leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
        let before = self.parts.shared.leadership.send_replace(now);
        if before != now {
            let term = now.term.0;
            let leader = now.leader.map(HexId);
            let is_handover = self.handover == Some(now.term);
            self.parts.observations.add(match role {
                Role::Candidate => Event::Campaigned { term, is_handover },
                _ => Event::LeaderChanged { term, leader, is_handover },
            });
            // Operators search for the words of etcd.
            let change = match (before.leader, now.leader) {
                (None, None) => "no leader",
                (None, Some(_)) => "elected leader",
                (Some(_), None) => "lost leader",
                (Some(_), Some(_)) => "changed leader",
            };
            tracing::info!(
                target: "quorate", term = now.term.0, leader = %text(now.leader),
                previous_leader = %text(before.leader), ?role,
                "raft leadership changed: {change}"
            );
        }
    }
}

fn log_disk_alarm(active: bool, member: MemberId) {
    if active {
        tracing::warn!(
            target: "quorate", member_id = %member,
            "no majority of the members has room on its disks and in its memory; raising the NOSPACE alarm until there is room; \
             enlarge the disks, or delete keys and compact"
        );
    } else {
        tracing::info!(target: "quorate", "a majority of the members has room again; clearing the NOSPACE alarm");
    }
}

fn log_shortage(shortage: Option<DiskShortage>) {
    if let Some(DiskShortage { is_memory: true, kind, free_bytes, needed_bytes }) = shortage {
        tracing::warn!(
            target: "quorate", free_bytes, needed_bytes,
            "the memory for the index of keys is nearly full: this member {kind}; delete keys and compact, or \
             give it more memory and raise --memory-budget-bytes if that is set"
        );
    } else if let Some(DiskShortage { kind, free_bytes, needed_bytes, .. }) = shortage {
        tracing::warn!(
            target: "quorate", free_bytes, needed_bytes,
            "the disk of the data directory or of --wal-dir is nearly full: this member {kind}; enlarge the disk, \
             or delete other files"
        );
    } else {
        tracing::info!(target: "quorate", "this member has room again");
    }
}

impl Actor for LogActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.flush(ctx);
    }
}

/// The inputs of the log half, in batches of at most [`INPUTS_PER_FLUSH`]. Inputs of the member's own threads
/// come first. They report, for example, that a request was applied and its room is free. The log half must
/// know this before the client, which now has its response, sends the next request.
fn log_batches(
    own: mpsc::UnboundedReceiver<LogInput>,
    inbox: mpsc::Receiver<Inbound>,
) -> impl futures::Stream<Item = Vec<Inbound>> {
    futures::stream::unfold((own, inbox), |(mut own, mut inbox)| async move {
        let first = tokio::select! {
            biased;
            input = own.recv() => input.map(Inbound::from),
            inbound = inbox.recv() => inbound,
        };
        let mut batch = vec![first?];
        while batch.len() < INPUTS_PER_FLUSH {
            let next = own.try_recv().map(Inbound::from).or_else(|_| inbox.try_recv());
            let Ok(next) = next else { break };
            batch.push(next);
        }
        Some((batch, (own, inbox)))
    })
}

impl StreamHandler<Vec<Inbound>> for LogActor {
    fn handle(&mut self, batch: Vec<Inbound>, ctx: &mut Self::Context) {
        for inbound in batch {
            self.step(inbound.input);
        }
        self.flush(ctx);
    }
}

impl Handler<Wake> for LogActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.timer.fired();
        self.step(LogInput::Wake);
        self.flush(ctx);
    }
}

impl Handler<Stop> for LogActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.step(LogInput::Stop);
        self.flush(ctx);
    }
}

impl Handler<Purge> for LogActor {
    type Result = ();

    fn handle(&mut self, Purge(done): Purge, ctx: &mut Self::Context) {
        self.step(LogInput::Purge);
        self.flush(ctx);
        let Some(segment) = self.parts.half.consensus().purged_segment() else { return };
        let directory = self.parts.wal.directory().to_owned();
        tokio::task::spawn_blocking(move || {
            while !done.is_closed() && has_files_through(&directory, segment) {
                std::thread::sleep(PURGE_PAUSE);
            }
            let _ = done.send(());
        });
    }
}

impl Handler<LogRead> for LogActor {
    type Result = ();

    fn handle(&mut self, LogRead(done): LogRead, ctx: &mut Self::Context) {
        self.step(LogInput::Wal(done));
        self.flush(ctx);
    }
}

/// Reports the WAL thread's progress to the log half.
#[derive(Clone, Debug)]
pub struct WalReporter {
    pub log: LogQueue,
    /// The newest durable WAL write. The persister uses it to check that the state store is never ahead of
    /// the log.
    pub durable: Arc<AtomicU64>,
    pub slow_syncs: Arc<SlowSyncs>,
    pub observations: Observations,
}

impl WalListener for WalReporter {
    fn writing(&mut self) {
        self.observations.wal_progressed();
    }

    fn durable(&mut self, number: WriteNumber) {
        self.durable.fetch_max(number.0, Ordering::AcqRel);
        // While the process ends, the receiver may be gone.
        let _ = self.log.send(LogInput::Wal(WalDone::Durable(number)));
        self.observations.wal_progressed();
    }

    fn synced(&mut self, took: Duration) {
        self.observations.synced(took);
        // The limit and the words are those of etcd.
        if took.as_secs() >= 1 {
            tracing::warn!(target: "quorate", ?took, "slow fdatasync of the write-ahead log: check the disk");
        }
        self.slow_syncs.add(took, || Clock.now().monotonic);
    }

    fn failed(&mut self, error: WalError) {
        let _ =
            self.log.send(LogInput::Wal(WalDone::Failed(format!("cannot write the log any more: {error}"))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;
    use std::pin::pin;

    #[tokio::test]
    async fn inputs_of_own_threads_come_before_waiting_requests() {
        let (clients, inbox) = Inbound::queue();
        let (own, inputs) = mpsc::unbounded_channel();
        let mut batches = pin!(log_batches(inputs, inbox));
        for _ in 0..2 {
            clients.send(LogInput::Stop.into()).await.unwrap();
            own.send(LogInput::Wake).unwrap();
        }
        let batch = batches.next().await.unwrap();
        let inputs: Vec<_> = batch.iter().map(|inbound| matches!(inbound.input, LogInput::Wake)).collect();
        assert_eq!(inputs, [true, true, false, false]);
    }
}
