//! A running member: its threads, its servers, and their orderly end.

use super::own_backup::{BackupMetrics, OwnBackup, Supervisor};
use super::{
    Sockets, Tls, applicant, banner,
    getting_ready::GettingReady,
    log_removed, moved, outdated, peers,
    recover::RecoveredMember,
    service_manager::ServiceManager,
    settings,
    signals::{Signals, StopReason},
    stand_in::StandIn,
    token_keys,
};
use crate::{
    actors::{
        CompactionMetrics, Inbound, LogActor, LogParts, LogQueue, MemberHandle, Shared, SnapshotMetrics,
        StateActor, StateParts, Stop, WalReporter,
    },
    clock::Clock,
    limits::descriptors::Descriptors,
    net::{
        listen::{
            self, Endpoint, HttpVersion, ListenerOptions, WORKER_CONNECTIONS, WorkerContext,
            readiness::Readiness,
        },
        tls::{Acceptor, expiry},
        transport::{PeerTls, Transport},
    },
    random,
    storage::{data_dir::DataDir, owner, space, state::Persister, wal::Wal},
    telemetry::{
        audit_file::AuditFile, client_events, log_queue::LOST_LINES, logging,
        process_metrics::ProcessMetrics, slow_syncs::SlowSyncs, spans::Spans, threads,
    },
};
use actix::{Addr, Arbiter};
use actix_server::ServerHandle;
use anyhow::{Context as _, Result, anyhow};
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use quorate_config::{Config, FeatureGates};
use quorate_core::{
    cluster::start::{self, Duties, Task},
    command::MemberAttributes,
    member::{self, Body, LogInput, StateInput},
};
use quorate_web::{
    FindSync, LogControl, Observations, SpanSource,
    backend::{Backend, Context},
    keep_samples,
};
use std::{
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::{Duration, Instant},
};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};

/// Time for the election of a new leader after SIGTERM: twice as long as it should take, to allow for slow
/// machines.
const HAND_OVER_TIMEOUT: Duration = Duration::from_millis(700);
/// The election and the open requests at a stop also get the time of this many syncs, each as long as this member's latest ...
const ROUND_SYNCS: u32 = 4;
/// ... but not longer than this, so that a stalled disk does not hold up a stop.
const SYNC_TIME_MAX: Duration = Duration::from_secs(2);
/// Time for open requests to finish after the new leader is elected.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(400);
/// Time that this member stays after the transfer, because the new leader may still need its vote.
const LINGER: Duration = Duration::from_millis(50);
/// A member that is not ready after this time serves the console for diagnosis.
const DIAGNOSIS_AFTER: Duration = Duration::from_secs(2);

/// Serves until a signal arrives or this member is removed from the cluster, and then ends the process.
///
/// # Errors
/// Too few file descriptors, or a thread or a socket that cannot be used, for the operator.
pub(super) async fn serve(
    config: Config,
    directory: DataDir,
    recovered: RecoveredMember,
    sockets: Sockets,
    tls: Tls,
    stand_in: Option<StandIn>,
) -> Result<()> {
    let own = recovered.identity.member;
    // A member that learns at its start of an earlier removal joins again.
    let mut may_rejoin = config.auto_join && !recovered.founded;
    // A learner that an operator has added stays a learner.
    let graduates = config.auto_join && owner::applicant(directory.root())? == Some(own);
    let member = RunningMember::start(config, directory, recovered, tls, graduates)?;
    member.serve_peers(sockets.peers)?;
    actix_rt::spawn(moved::warn(
        member.config.explicit_peer_urls.clone(),
        Arc::clone(&member.context.shared),
    ));
    // Health checks are served before clients, so that operators can see why a starting member is not ready.
    member.serve_probes(sockets.probes)?;
    let mut signals = Signals::new(member.context.shared.removed.subscribe())?;
    drop(stand_in);
    // Clients are served after the announcement: before, a member list could lack the name and the addresses
    // of this member.
    let addresses: Vec<String> =
        sockets.clients.iter().chain(&sockets.http_clients).flat_map(Endpoint::urls).collect();
    let (ready, readiness) = watch::channel(false);
    // The backup connects before the clients, because they may have to wait for its verdict.
    let (open, is_open) = watch::channel(false);
    let (mut server, mut backup) = (None, None);
    let announce = async {
        let before = |task: &Task| match task {
            Task::Announced => may_rejoin = false,
            // The vote may have to wait for the next member, which an operator starts only after this one.
            Task::Graduate => member.service_manager.notify("READY=1"),
            Task::CheckBackup => drop(open.send_replace(true)),
            _ => {}
        };
        member.getting_ready().run(before).await?;
        ready.send_replace(true);
        open.send_replace(true);
        anyhow::Ok(())
    };
    let listen = async {
        let mut opened = is_open.clone();
        tokio::select! {
            _ = opened.wait_for(|is_open| *is_open) => {}
            () = member.until_diagnosis(graduates) => {}
        }
        let [readiness, for_backup] = [readiness, is_open].map(|gate| Readiness(Some(gate)));
        let serving = member.serve_clients(sockets.clients, sockets.http_clients, &readiness, for_backup)?;
        (server, backup) = (Some(serving.0), serving.1);
        anyhow::Ok(())
    };
    let early_stop = tokio::select! {
        started = Box::pin(futures::future::try_join(announce, listen)) => started.map(|_| None)?,
        reason = signals.next() => Some(reason),
    };
    // This closes the connections that are still held back, so that an early stop does not wait for them.
    let ready = early_stop.is_none().then_some(ready);
    drop(open);
    let reason = match early_stop {
        Some(StopReason::Removed) if may_rejoin => applicant::start_again(own),
        Some(reason) => reason,
        None => {
            member.report_ready(addresses);
            signals.next().await
        }
    };
    if member.config.auto_join && matches!(reason, StopReason::Removed) {
        // After an exit, a supervisor would start this member again, and that would undo the removal.
        tracing::warn!(
            target: "quorate", member_id = %own,
            "this member was removed, and serves no clients; stop this process. At its next start, it joins \
             as a new member (--auto-join)"
        );
        let _ = member.stop.send(true);
        if let Some(server) = server.take() {
            sleep(DRAIN_TIMEOUT).await;
            server.stop(false).await;
        }
        signals.until_signal().await;
    }
    member.stop(server, ready, backup, reason).await
}

/// A member after the start of its threads for the log half and the state half.
struct RunningMember {
    config: Config,
    directory: DataDir,
    context: WorkerContext,
    /// Requests of this process itself.
    backend: MemberHandle,
    client_tls: Option<Acceptor>,
    peer_tls: PeerTls,
    readiness: Arc<Mutex<start::Readiness>>,
    transport: Transport,
    /// The thread of the log half, which also reads from peers.
    log_thread: Arbiter,
    log_actor: Addr<LogActor>,
    /// See [`crate::net::transport::PeerSettings::fresh`].
    fresh: Arc<AtomicBool>,
    audit: Option<AuditFile>,
    backup_metrics: BackupMetrics,
    spans: Option<Spans>,
    slow_syncs: Arc<SlowSyncs>,
    service_manager: ServiceManager,
    /// Ends the gRPC servers.
    stop: watch::Sender<bool>,
}

impl RunningMember {
    fn start(
        config: Config,
        directory: DataDir,
        recovered: RecoveredMember,
        tls: Tls,
        graduates: bool,
    ) -> Result<Self> {
        let RecoveredMember { identity, incarnation, announced, log, store, mut machine, bootstrap, .. } =
            recovered;
        let (log_queue, log_inputs) = mpsc::unbounded_channel();
        let (state_queue, state_inputs) = mpsc::unbounded_channel();
        let (inbox, inbox_inputs) = Inbound::queue();
        let (stop, stopped) = watch::channel(false);

        let observations = Observations::default();
        let listener = WalReporter {
            observations: observations.clone(),
            log: log_queue.clone(),
            durable: Arc::default(),
            slow_syncs: Arc::new(SlowSyncs::new(config.spans.is_some())),
        };
        let durable = Arc::clone(&listener.durable);
        let slow_syncs = Arc::clone(&listener.slow_syncs);
        let start_wal = if config.unsafe_no_fsync { Wal::start_unsynced } else { Wal::start };
        let (wal, _) = start_wal(directory.wal(), listener)?;
        let store_queue = state_queue.clone();
        let persister = Persister::start(store, directory.states(), move |event| {
            drop(store_queue.send(StateInput::Store(event)))
        })?;

        let facts = settings::member(&config, &identity, incarnation);
        let shared = Arc::new(Shared::new(facts, machine.view()));
        // The free space must be the first input, before a replay of the log writes rows to a full disk.
        watch_disk(&directory, Arc::clone(&shared), log_queue.clone())?;
        let snapshots = SnapshotMetrics::default();
        let compactions = CompactionMetrics::default();
        let mut metrics = Registry::default();
        snapshots.register(&mut metrics);
        compactions.register(&mut metrics);
        let backup_metrics = BackupMetrics::new(observations.clone());
        metrics.register_collector(Box::new(backup_metrics.clone()));
        register_metrics(&mut metrics, &wal, &persister, &shared);
        register_features(&mut metrics, &config.feature_gates);
        let audit =
            config.audit.as_ref().map(|settings| AuditFile::start(settings, &mut metrics)).transpose()?;
        let audit_log = audit.as_ref().map(|audit| audit.log.clone());
        let spans = config.spans.as_ref().map(|settings| Spans::start(settings, &mut metrics)).transpose()?;
        let lease_seed = u64::from_le_bytes(random());
        let server_context =
            settings::server_context(&config, metrics, audit_log, observations.clone(), lease_seed);
        client_events::log(&server_context, Arc::clone(&slow_syncs));
        server_context.control_log(LogControl {
            level: logging::level,
            set_level: logging::set_level,
            blocked_for: logging::blocked_for,
        });
        if let Some(spans) = &spans {
            server_context.trace(SpanSource {
                tracer: spans.tracer.clone(),
                now: || Clock.now().monotonic,
                syncs: Arc::clone(&slow_syncs) as Arc<dyn FindSync>,
            });
        }
        if let Some(tokens) = config.token_settings.clone() {
            actix_rt::spawn(token_keys::follow(tokens, server_context.clone())?);
        }
        machine.observe(Box::new(server_context.apply_timer()));
        let context = settings::worker_context(&config, Arc::clone(&shared), inbox, server_context, stopped);

        let fresh = Arc::new(AtomicBool::new(log.holds_only_bootstrap()));
        let begun = log.planner.end().term;
        let client_urls = config.advertise_client_urls.iter().map(ToString::to_string).collect();
        let attributes = MemberAttributes { member: identity.member, name: config.name.clone(), client_urls };
        let duties = Duties {
            creates_users: config.users_file.is_some(),
            graduates,
            checks_backup: config.backup.backup_to.is_some() && announced.lineage.is_some(),
        };
        let readiness = Arc::new(Mutex::new(start::Readiness::new(attributes, duties)));
        let peers =
            peers::settings(&config, &context, &fresh, begun, &readiness, announced, tls.peers.clone());
        let transport = Transport::new(peers);
        context.server_context.reach_members(peers::ask_member(transport.clone()));
        let (log_half, state_half) = member::open(
            settings::consensus(&config, &identity, incarnation, random()),
            settings::halves(&config),
            log,
            bootstrap,
            machine,
            Clock.now(),
        );
        let state_parts = StateParts {
            half: state_half,
            persister,
            shared: Arc::clone(&shared),
            log_queue,
            snapshots,
            compactions,
            observations: observations.clone(),
            durable,
        };
        let log_parts = LogParts {
            half: log_half,
            wal,
            transport: transport.clone(),
            shared,
            fresh: Arc::clone(&fresh),
            state_queue,
            end_outdated: outdated::ending(&directory, identity, config.auto_join),
            observations,
        };
        StateActor::start_on(&threads::arbiter("state-half"), state_parts, state_inputs);
        let log_thread = threads::arbiter("log-half");
        let log_actor = LogActor::start_on(&log_thread, log_parts, log_inputs, inbox_inputs);
        let backend = context.backend();
        let server = context.server_context.clone();
        actix_rt::spawn(expiry::follow(tls.in_use, server.observations().clone()));
        actix_rt::spawn(keep_samples(backend.clone(), server, ProcessMetrics::resident_bytes));
        Ok(Self {
            config,
            directory,
            context,
            backend,
            client_tls: tls.clients,
            peer_tls: tls.peers,
            readiness,
            transport,
            log_thread,
            log_actor,
            fresh,
            audit,
            backup_metrics,
            spans,
            slow_syncs,
            service_manager: ServiceManager::of_process(),
            stop,
        })
    }

    fn serve_peers(&self, endpoints: Vec<Endpoint>) -> Result<()> {
        endpoints
            .into_iter()
            .try_for_each(|endpoint| peers::serve(&self.log_thread, self.transport.clone(), endpoint))
    }

    /// Serves metrics and health checks on `--listen-metrics-urls`.
    fn serve_probes(&self, endpoints: Vec<Endpoint>) -> Result<()> {
        if endpoints.is_empty() {
            return Ok(());
        }
        let addresses: Vec<String> = endpoints.iter().flat_map(Endpoint::urls).collect();
        let options = ListenerOptions {
            tls: self.client_tls.clone(),
            only: Some(HttpVersion::Http1),
            probes: Some(self.backend.clone()),
            ..ListenerOptions::default()
        };
        let sockets = endpoints.into_iter().map(|endpoint| endpoint.with_options(&options)).collect();
        let server = listen::serve(sockets, 1, listen::early_probes::PROBE_CONNECTIONS, &self.context)
            .context("cannot serve metrics")?;
        actix_rt::spawn(listen::run(server));
        tracing::info!(target: "quorate", addresses = addresses.join(","), "serving metrics");
        Ok(())
    }

    fn getting_ready(&self) -> GettingReady<'_> {
        GettingReady {
            config: &self.config,
            directory: &self.directory,
            backend: &self.backend,
            shared: &self.context.shared,
            server: &self.context.server_context,
            peer_tls: &self.peer_tls,
            fresh: &self.fresh,
            backup: &self.backup_metrics,
            readiness: &self.readiness,
        }
    }

    /// Returns when the console may be served although this member is not ready. A new or lost state has no
    /// users, and would admit every client. So the state must name this member, and have the log applied.
    async fn until_diagnosis(&self, graduates: bool) {
        let options = self.context.server_context.options();
        loop {
            sleep(DIAGNOSIS_AFTER).await;
            let raft = self.backend.status().raft;
            let view = self.backend.current();
            let is_named =
                view.members().iter().any(|known| known.id == raft.member && !known.name.is_empty());
            let is_joining = graduates && raft.is_learner;
            if options.console
                && options.gateway
                && is_named
                && !is_joining
                && (self.config.users_file.is_none() || view.auth().is_enabled())
                && view.applied().index >= raft.committed
            {
                tracing::info!(target: "quorate", "this member is not ready; run `quorate status` for the cause");
                return;
            }
        }
    }

    fn serve_clients(
        &self,
        clients: Vec<Endpoint>,
        http_clients: Vec<Endpoint>,
        readiness: &Readiness,
        for_backup: Readiness,
    ) -> Result<(ServerHandle, Option<OwnBackup>)> {
        clients
            .iter()
            .chain(&http_clients)
            .try_for_each(Endpoint::accept_connections)
            .context("cannot serve clients")?;
        let only_grpc = (!http_clients.is_empty()).then_some(HttpVersion::Http2);
        let options = |only| ListenerOptions {
            tls: self.client_tls.clone(),
            only,
            readiness: readiness.clone(),
            ..ListenerOptions::default()
        };
        let clients = clients.into_iter().map(|endpoint| endpoint.with_options(&options(only_grpc)));
        let http_clients = http_clients
            .into_iter()
            .map(|endpoint| endpoint.with_options(&options(Some(HttpVersion::Http1))));
        let backup = Supervisor {
            config: self.config.clone(),
            backend: self.backend.clone(),
            shared: Arc::clone(&self.context.shared),
            metrics: self.backup_metrics.clone(),
        };
        let (backup, backup_socket) = backup.start(for_backup).unzip();
        let clients = clients.chain(backup_socket);
        let workers = self.config.workers;
        let connections = Descriptors::of_process()
            .without_workers(workers)
            .for_clients()
            .min(workers * WORKER_CONNECTIONS);
        let server =
            listen::serve(clients.chain(http_clients).collect(), workers, connections, &self.context)
                .context("cannot serve clients")?;
        let handle = server.handle();
        actix_rt::spawn(listen::run(server));
        Ok((handle, backup))
    }

    fn report_ready(&self, addresses: Vec<String>) {
        log_ready(&addresses);
        banner::print(&self.config);
        self.service_manager.notify("READY=1");
        actix_rt::spawn(self.service_manager.clone().watch(self.backend.clone()));
    }

    /// Transfers leadership, finishes the backup and open requests, and ends the process. `ready` admits the connections
    /// of clients.
    async fn stop(
        self,
        server: Option<ServerHandle>,
        ready: Option<watch::Sender<bool>>,
        mut backup: Option<OwnBackup>,
        reason: StopReason,
    ) -> ! {
        self.service_manager.notify("STOPPING=1");
        if let Some(backup) = &mut backup {
            backup.begin_stop().await;
        }
        match reason {
            StopReason::Signal(signal) => {
                tracing::info!(target: "quorate", signal, "received signal; shutting down");
                self.transfer_leadership().await;
            }
            StopReason::Removed if self.config.auto_join => {}
            StopReason::Removed => log_removed(&self.directory, self.context.shared.member.member),
        }
        self.log_actor.do_send(Stop);
        if let Some(backup) =
            backup.filter(|backup| backup.is_due() && matches!(reason, StopReason::Signal(_)))
        {
            // The backup may take seconds. In the meantime, clients must use the other members.
            if let Some(ready) = ready {
                ready.send_replace(false);
            }
            let _ = self.stop.send(true);
            backup.finish(self.with_syncs(DRAIN_TIMEOUT)).await;
        }
        self.context.server_context.stop();
        let _ = self.stop.send(true);
        // After the timeout, streams without an end, such as watches, are cut.
        if let Some(server) = server {
            let _ = timeout(self.with_syncs(DRAIN_TIMEOUT), server.stop(true)).await;
        }
        if let Some(spans) = self.spans {
            spans.end().await;
        }
        if let Some(audit) = self.audit {
            audit.end();
        }
        tracing::info!(target: "quorate", "stopped");
        // The lock of the data directory must outlive all writes: the end of the process stops the threads of
        // the WAL and the state store first, and releases the lock after that.
        let _locked = self.directory;
        crate::exit(0)
    }

    fn with_syncs(&self, time: Duration) -> Duration {
        time + ROUND_SYNCS * self.slow_syncs.latest().min(SYNC_TIME_MAX)
    }

    /// A leader that stops has another member elected first, so that clients wait for no election timeout.
    async fn transfer_leadership(&self) {
        let raft = self.backend.status().raft;
        let context = Context::internal(Some(Instant::now() + self.with_syncs(HAND_OVER_TIMEOUT)));
        match self.backend.request(Body::HandOver, context).await {
            Ok(_) if raft.leader == Some(raft.member) => sleep(LINGER).await,
            Ok(_) => {}
            Err(rejection) => tracing::warn!(
                target: "quorate", error = ?rejection,
                "leadership was not transferred before the shutdown"
            ),
        }
    }
}

fn watch_disk(directory: &DataDir, shared: Arc<Shared>, log: LogQueue) -> Result<()> {
    let report = move |space| {
        shared.disk.send_replace(space);
        // If the log half has ended, the process is ending.
        let _ = log.send(LogInput::Disk(space));
    };
    space::watch(&directory.root().join("member"), directory.wal(), report)
        .map_err(|error| anyhow!("cannot start a thread: {error}; check the limit of processes (ulimit -u)"))
}

fn register_metrics(metrics: &mut Registry, wal: &Wal, persister: &Persister, shared: &Shared) {
    wal.metrics().register(metrics);
    persister.metrics().register(metrics);
    shared.traffic.register(metrics);
    shared.watches.register(metrics);
    metrics.register(
        "etcd_server_proposals_failed",
        "Proposals that failed",
        shared.proposals_failed.clone(),
    );
    metrics.register(
        "quorate_log_lines_lost",
        "Log lines that were dropped, because an output was blocked or failed",
        LOST_LINES.clone(),
    );
    metrics.register_collector(Box::new(ProcessMetrics::starting()));
}

fn register_features(metrics: &mut Registry, gates: &FeatureGates) {
    let family = Family::<[(&str, &str); 2], Gauge>::default();
    for (name, stage, is_on) in gates.states() {
        family.get_or_create(&[("name", name), ("stage", stage)]).set(is_on.into());
    }
    metrics.register(
        "etcd_server_feature_enabled",
        "Whether this member has the behaviour of a feature gate of etcd: 1 is yes",
        family,
    );
}

fn log_ready(addresses: &[String]) {
    for address in addresses {
        if address.starts_with("https:") || address.starts_with("unixs:") {
            tracing::info!(target: "quorate", address, "serving client traffic securely");
        } else {
            tracing::info!(
                target: "quorate", address,
                "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
    }
    tracing::info!(target: "quorate", "ready to serve client requests");
}
