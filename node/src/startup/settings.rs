//! Translates the configuration into the settings of each part: consensus, the two halves of the member, and
//! the client servers.

use crate::{
    actors::{Inbound, Member, Shared},
    net::listen::WorkerContext,
    telemetry::threads,
};
use prometheus_client::registry::Registry;
use quorate_config::{
    Config,
    memory::{ANSWERS, LOG_TAIL, PROPOSALS, RECEIVED, RESULTS, STREAMS, UNAPPLIED_LOG, WATCH_RESPONSES},
};
use quorate_core::{
    consensus::{Limits, Settings},
    member::{AgreementLimits, MemberSettings, SyncLimits},
    types::Incarnation,
    wal::Identity,
    watch::HubLimits,
};
use quorate_web::{AuditLog, Observations, Options, STREAM_BYTES, ServerContext};
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

/// A request times out after this and two election timeouts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the log that each of `--snapshot-catchup-entries` may keep, so that a higher flag keeps more.
const RETAINED_ENTRY_BYTES: u64 = 4 << 10;

fn request_timeout(config: &Config) -> Duration {
    REQUEST_TIMEOUT + 2 * config.election_timeout
}

pub(super) fn member(config: &Config, identity: &Identity, incarnation: Incarnation) -> Member {
    Member {
        cluster: identity.cluster,
        member: identity.member,
        incarnation,
        quota_bytes: config.quota_bytes,
        max_request_bytes: config.max_request_bytes,
        request_timeout: request_timeout(config),
        election_timeout: config.election_timeout,
    }
}

pub(super) fn consensus(
    config: &Config,
    identity: &Identity,
    incarnation: Incarnation,
    seed: [u8; 32],
) -> Settings {
    Settings {
        member: identity.member,
        incarnation,
        heartbeat_interval: config.heartbeat_interval,
        election_timeout: config.election_timeout,
        pre_vote: config.pre_vote,
        advance_first_election: config.initial_election_tick_advance,
        priority: config.leader_priority,
        strict_reconfig: config.strict_reconfig_check,
        learners_max: config.learners_max,
        seed,
        limits: Limits {
            tail_bytes: config.memory.of(LOG_TAIL),
            unapplied_bytes: config.memory.of(UNAPPLIED_LOG),
            retained_entries: config.snapshot_catchup_entries,
            retained_bytes: (config.snapshot_catchup_entries.saturating_mul(RETAINED_ENTRY_BYTES))
                .max(Limits::default().retained_bytes),
            check_log_every: config.corrupt_check_time,
            ..Limits::default()
        },
    }
}

pub(super) fn halves(config: &Config) -> MemberSettings {
    MemberSettings {
        quota_bytes: config.quota_bytes,
        index_bytes: config.memory.index_bytes(),
        request_timeout: request_timeout(config),
        retention: config.retention,
        sync: SyncLimits { entries: config.snapshot_count, ..SyncLimits::default() },
        agreement: AgreementLimits { scrub: config.corrupt_check_time, ..AgreementLimits::default() },
        ..MemberSettings::default()
    }
}

fn hub_limits(config: &Config, workers: usize) -> HubLimits {
    HubLimits {
        progress_interval: config.progress_interval,
        hub_bytes: config.memory.of(WATCH_RESPONSES) / workers,
        ..HubLimits::default()
    }
}

pub(super) fn worker_context(
    config: &Config,
    shared: Arc<Shared>,
    inbox: mpsc::Sender<Inbound>,
    server_context: ServerContext,
    stop: watch::Receiver<bool>,
) -> WorkerContext {
    WorkerContext {
        shared,
        inbox,
        server_context,
        hub_limits: hub_limits(config, config.workers),
        parking_thread: threads::arbiter_without_sockets("idle-hubs").handle(),
        max_concurrent_streams: config.max_concurrent_streams,
        keepalive: config.keepalive,
        stop,
    }
}

pub(super) fn server_context(
    config: &Config,
    metrics: Registry,
    audit: Option<AuditLog>,
    observations: Observations,
    lease_seed: u64,
) -> ServerContext {
    let options = Options {
        max_request_bytes: config.max_request_bytes,
        max_txn_ops: config.max_txn_ops,
        election_timeout: config.election_timeout,
        lease_ttl_min_s: config.lease_ttl_min_s(),
        lease_seed,
        gateway: config.gateway,
        console: config.console,
        auto_join: config.auto_join,
        leader_priority: config.leader_priority,
        v2: config.v2,
        slow_request: config.slow_request,
        slow_apply: config.slow_apply,
        extensive_metrics: config.extensive_metrics,
        bcrypt_cost: config.bcrypt_cost,
        auth_token_ttl: config.auth_token_ttl,
        cors: config.cors.clone(),
        hosts: config.hosts.clone(),
        response_bytes: config.memory.of(ANSWERS),
        proposal_bytes: config.memory.of(PROPOSALS).max(4 * config.max_request_bytes),
        result_bytes: config.memory.of(RESULTS) / 2,
        received_bytes: config.memory.of(RECEIVED).max(8 * config.max_request_bytes),
        streams: config.memory.of(STREAMS) / STREAM_BYTES,
        commit: quorate_config::release::commit().into(),
        flags: config.public_flags.clone(),
        arguments: config.public_arguments.clone(),
        is_encrypted: config.encryption_key_file.is_some(),
        ..Options::default()
    };
    ServerContext::with_logs(options, metrics, audit, observations)
}

#[cfg(test)]
mod limits_page;
#[cfg(test)]
mod tests;
