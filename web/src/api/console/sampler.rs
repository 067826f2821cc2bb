//! Reads the counters of this member at intervals, for the charts, the verdict and the times of revisions.

use crate::{
    backend::Backend,
    observe::observations::{
        json::{HexId, milliseconds, now_ms},
        samples::{FINE_STEP_MS, Pings, Reading, Timed},
    },
    runtime::{sleep, timer_now},
    server_context::ServerContext,
};
use quorate_core::command::limit::Limit;
use std::time::Duration;

/// The limits that reject valid requests because the member has too much work.
const OVERLOAD: [Limit; 12] = [
    Limit::RequestMemory,
    Limit::TxnMemory,
    Limit::Connections,
    Limit::OpenCalls,
    Limit::ResponseMemory,
    Limit::PendingReads,
    Limit::PendingProposals,
    Limit::WaitingRequests,
    Limit::UnappliedEntries,
    Limit::UnappliedBytes,
    Limit::HubWatches,
    Limit::PasswordsWaiting,
];

/// Records the samples of this member, and never returns. `memory_bytes` returns its resident memory.
pub async fn keep_samples<B: Backend>(backend: B, server: ServerContext, memory_bytes: fn() -> Option<u64>) {
    // Steps follow the wall clock of the start, so that all members read their counters at the same times.
    let started_ms = now_ms();
    let started = timer_now();
    let mut committed = backend.status().raft.committed;
    loop {
        let raft = backend.status().raft;
        // A member lags if it has not applied the entries that were committed at the sample before.
        let is_current = raft.leader.is_some() && backend.current().applied().index >= committed;
        server.observations().sample_revision(backend.current().revision(), is_current);
        committed = raft.committed;
        let at_ms = started_ms + milliseconds(timer_now().duration_since(started));
        let reading = read(&backend, &server, at_ms, memory_bytes());
        let pings = pings(&backend);
        server.observations().samples().add(reading, pings);
        sleep(Duration::from_millis(FINE_STEP_MS - at_ms % FINE_STEP_MS)).await;
    }
}

fn read<B: Backend>(backend: &B, server: &ServerContext, at_ms: u64, memory_bytes: Option<u64>) -> Reading {
    let status = backend.status();
    let metrics = server.metrics();
    let rejections = &server.limits().rejections;
    let [writes, reads] =
        metrics.durations.totals().map(|(count, sum_s)| Timed { count, sum_ms: sum_s * 1e3 });
    let (syncs, wal_progress) = server.observations().wal_totals();
    Reading {
        at_ms,
        reads,
        writes,
        syncs,
        round_trips: Timed::default(),
        rejected: rejections
            .by_limit()
            .filter(|(limit, _)| OVERLOAD.contains(limit))
            .map(|(_, count)| count)
            .sum(),
        bulk_waits: rejections.delays(Limit::LargeWrites) + rejections.delays(Limit::LongWork),
        compact_revision: backend.current().compact_revision().0,
        wal_progress,
        commit_index: status.raft.committed.0,
        db_bytes: status.db_bytes,
        memory_bytes,
        watchers: metrics.counters.watchers.get() + metrics.counters.v2_watchers.get(),
    }
}

fn pings<B: Backend>(backend: &B) -> Pings {
    let peers = backend.peers().round_trips.into_iter();
    peers.map(|(peer, times)| (HexId(peer), Timed { count: times.answered, sum_ms: times.sum })).collect()
}
