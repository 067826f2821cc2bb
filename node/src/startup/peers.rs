//! Connections between members: the transport's settings, and the sockets of `--listen-peer-urls`.

use super::sponsor::answer_applications;
use crate::{
    actors::PeerInbox,
    net::{
        listen::{Bound, Endpoint, WorkerContext},
        transport::{PeerEvent, PeerSettings, PeerTls, Transport, ask},
    },
    url::{NO_UNIX_PEERS, Url},
};
use actix::Arbiter;
use anyhow::{Context as _, Result};
use quorate_config::{Config, memory::PEER_INBOX};
use quorate_core::{
    cluster::{
        admission::{Announced, Roster},
        auto_join::token_checksum,
        joining::CONFIRM_TIMEOUT,
        start::{Presence, Readiness},
    },
    types::{Term, timeline::Timeline},
};
use quorate_web::{
    AskMember, answer_member,
    api_error::ApiError,
    backend::{Backend, Consistency, Context},
};
use std::{
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    time::Instant,
};

/// `announced`: announcements in the log that this process found. `begun`: the last term in that log.
pub(super) fn settings(
    config: &Config,
    context: &WorkerContext,
    fresh: &Arc<AtomicBool>,
    begun: Term,
    readiness: &Arc<Mutex<Readiness>>,
    announced: Announced,
    tls: PeerTls,
) -> PeerSettings {
    let shared = Arc::clone(&context.shared);
    let backend = context.backend();
    let inbox = Arc::new(PeerInbox::new(context.inbox.clone(), config.memory.of(PEER_INBOX)));
    PeerSettings {
        cluster: shared.member.cluster,
        member: shared.member.member,
        incarnation: shared.member.incarnation,
        process: u64::from_le_bytes(crate::random()),
        token: config.auto_join.then(|| token_checksum(&config.initial_cluster_token)),
        fresh: Arc::clone(fresh),
        ping_interval: config.election_timeout / 4,
        version_page: context.server_context.options().versions.page(),
        silence: config.election_timeout,
        deliver: Arc::new(move |event: PeerEvent| {
            let inbox = Arc::clone(&inbox);
            Box::pin(async move { inbox.deliver(event).await })
        }),
        peer_urls: config.explicit_peer_urls.iter().map(ToString::to_string).collect(),
        roster: Arc::new({
            let shared = Arc::clone(&shared);
            let announced = announced.clone();
            move || Roster::new(&shared.view.borrow(), &announced)
        }),
        has_leader: Arc::new({
            let shared = Arc::clone(&shared);
            move || shared.leadership.borrow().leader.is_some()
        }),
        describe: Arc::new({
            let (shared, announced, readiness) =
                (Arc::clone(&shared), announced.clone(), Arc::clone(readiness));
            let own_token = token_checksum(&config.initial_cluster_token);
            move |token| {
                let configuration = shared.configuration.borrow().clone();
                let roster = Roster::new(&shared.view.borrow(), &announced).as_logged(&configuration);
                let awaits_backup = readiness.lock().unwrap_or_else(PoisonError::into_inner).awaits_backup();
                Presence {
                    member: shared.member.member,
                    running: roster.describe(shared.member.cluster),
                    has_leader: shared.leadership.borrow().leader.is_some(),
                    has_same_token: token == own_token,
                    awaits_backup,
                }
            }
        }),
        answer: Arc::new({
            let backend = backend.clone();
            let server = context.server_context.clone();
            move |question| Box::pin(answer_member(backend.clone(), server.clone(), question))
        }),
        sponsor: answer_applications(config, context, announced.lineage, tls.clone(), begun),
        observations: context.server_context.observations().clone(),
        newest_roster: Arc::new(move || {
            let backend = backend.clone();
            let announced = announced.clone();
            let configuration = shared.configuration.borrow().clone();
            Box::pin(async move {
                let local = Roster::new(&backend.current(), &announced).as_logged(&configuration);
                if local.needs_no_quorum(backend.status().raft.leader.is_some()) {
                    return Ok(local);
                }
                let context = Context::internal(Some(Instant::now() + CONFIRM_TIMEOUT));
                match backend.view(Consistency::Linearizable, context, &mut Timeline::default()).await {
                    Ok(view) => Ok(Roster::new(&view, &announced)),
                    Err(_) if local.has_newcomers() => Ok(local),
                    Err(rejection) => Err(ApiError::from(rejection).reply().text.into_owned()),
                }
            })
        }),
        traffic: context.shared.traffic.clone(),
        clocks: context.shared.clocks.clone(),
        tls,
    }
}

/// Carries the questions of the console to other members.
pub(super) fn ask_member(transport: Transport) -> AskMember {
    Box::new(move |urls, question| {
        let transport = transport.clone();
        let urls = Url::list(urls);
        Box::pin(async move { ask(&transport, &urls?, question).await })
    })
}

/// Accepts connections of peers on the thread of `arbiter`.
pub(super) fn serve(arbiter: &Arbiter, transport: Transport, socket: Endpoint) -> Result<()> {
    let address = socket.bound.describe(socket.is_secure);
    let Bound::Tcp(listener) = socket.bound else {
        // The configuration allows a Unix socket only with --force-new-cluster, so this member is alone.
        tracing::warn!(
            target: "quorate", address, reason = NO_UNIX_PEERS,
            "other members cannot connect to this address"
        );
        return Ok(());
    };
    listener.set_nonblocking(true).with_context(|| format!("cannot serve members on {address}"))?;
    tracing::info!(target: "quorate", address, "serving peer traffic");
    arbiter.spawn(async move {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => transport.serve(listener, socket.is_secure).await,
            Err(error) => crate::fatal(&format!("cannot serve members on {address}: {error}")),
        }
    });
    Ok(())
}
