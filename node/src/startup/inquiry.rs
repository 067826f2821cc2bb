//! Asks other members about themselves, for the guards of [`quorate_core::cluster::start`].

use super::ways::Process;
use crate::{
    clock::Clock,
    net::{
        listen::Bound,
        transport::{PeerTls, hello::JoinRequest, lobby, request_join},
    },
};
use anyhow::{Context as _, Result};
use futures::{
    StreamExt as _,
    future::{join, join_all},
    stream::FuturesUnordered,
};
use quorate_config::Config;
use quorate_core::{
    cluster::{
        auto_join::{Applicant, JoinReply, token_checksum},
        start::Answer,
    },
    types::MemberId,
};
use std::{cell::RefCell, time::Duration};
use tokio::{net::TcpListener, time::sleep};

/// A running member dials an absent peer at least every 200 ms.
const LISTEN_TIME: Duration = Duration::from_millis(300);

/// One question to several members at once.
pub(super) struct Inquiry<'a> {
    process: &'a Process<'a>,
    listed: Vec<Vec<String>>,
    listens: bool,
}

impl<'a> Inquiry<'a> {
    /// `listed`: the peer URLs of each member.
    pub fn new(process: &'a Process<'a>, listed: Vec<Vec<String>>) -> Self {
        Self { process, listed, listens: false }
    }

    /// Also asks the members that call. Without any flag for a cluster, no other machine can reach this process, so its
    /// start does not wait for calls.
    pub fn listening(self, listens: bool) -> Self {
        Self { listens: listens && self.process.config.has_founding_flags, ..self }
    }

    /// Omits the processes that are silent, or that are starting, too.
    pub fn run(self) -> Result<Vec<Answer>> {
        let Process { config, tls, system, .. } = self.process;
        let (count, now) = (self.listed.len(), Clock.now().monotonic);
        let lobby = Applicant::new(MemberId::default(), self.listed.clone(), None, Duration::ZERO, now);
        let lobby = RefCell::new(lobby);
        let ask_all = async |contacts: &[Vec<String>], is_listed| {
            let answers = join_all(contacts.iter().map(|urls| ask(config, tls, urls, is_listed))).await;
            answers.into_iter().flatten()
        };
        let ask_callers = async {
            if !self.listens {
                return None;
            }
            sleep(LISTEN_TIME).await;
            let callers = lobby.borrow().contacts().split_off(count);
            Some(ask_all(&callers, false).await)
        };
        let asked = join(ask_all(&self.listed, true), ask_callers);
        let (listed, callers) = system.block_on(Box::pin(in_lobby(self.process, &lobby, asked)))?;
        let answers = Vec::from_iter(listed.chain(callers.into_iter().flatten()));
        warn_of_other_clusters(config, &answers);
        Ok(answers)
    }
}

/// `None` unless a member runs at these URLs.
pub(super) async fn ask(config: &Config, tls: &PeerTls, urls: &[String], is_listed: bool) -> Option<Answer> {
    let request = JoinRequest::Describe {
        peer_urls: config.advertise_peer_urls.iter().map(ToString::to_string).collect(),
        token: token_checksum(&config.initial_cluster_token),
    };
    let presence = match request_join(urls, tls, &request).await.ok()? {
        JoinReply::Running(presence) => Ok(presence),
        JoinReply::Wait(rejection) => Err(rejection),
        _ => return None,
    };
    Some(Answer { address: urls.join(","), is_listed, presence })
}

/// Launchers of etcd wait for exactly this error.
fn warn_of_other_clusters(config: &Config, answers: &[Answer]) {
    let Ok(founding) = config.founding() else { return };
    for Answer { address, presence, .. } in answers {
        let Ok(presence) = presence else { continue };
        if presence.running.cluster != founding.cluster && !presence.has_same_token {
            tracing::warn!(
                target: "quorate", address, error = "cluster ID mismatch",
                "a running member has another --initial-cluster-token"
            );
        }
    }
}

/// Answers on the peer port during `work`. Otherwise, processes that start together would wait for each other.
pub(super) async fn in_lobby<T>(
    process: &Process<'_>,
    applicant: &RefCell<Applicant>,
    work: impl Future<Output = T>,
) -> Result<T> {
    let mut lobbies = FuturesUnordered::new();
    for endpoint in process.endpoints {
        let Bound::Tcp(listener) = &endpoint.bound else { continue };
        let copy = listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener.try_clone()?));
        let copy = copy.context("cannot serve members on --listen-peer-urls")?;
        lobbies.push(lobby::serve(copy, endpoint.is_secure, process.tls, applicant));
    }
    let serve = async {
        lobbies.next().await;
        std::future::pending().await
    };
    tokio::select! {
        done = work => Ok(done),
        never = serve => never,
    }
}
