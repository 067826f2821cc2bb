//! Answers processes that want to become members (`--auto-join`). They have proved their identity as peers, so
//! they need no user.

use crate::{
    actors::{MemberHandle, Shared},
    clock::Clock,
    net::listen::WorkerContext,
    net::transport::{AnswerApplication, PeerTls, hello::JoinRequest, request_join},
};
use quorate_config::{Config, identity::Founding};
use quorate_core::{
    cluster::{
        admission::{Announced, Roster},
        auto_join::{Application, JoinReply, Plan, Replacements, sponsor},
        joining::CONFIRM_TIMEOUT,
    },
    types::{LineageId, Term, entry::MembershipChange, timeline::Timeline},
};
use quorate_web::{
    ServerContext,
    api_error::ApiError,
    backend::{Backend as _, Consistency, Context},
};
use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

const NO_QUORUM: &str = "belongs to a cluster, but reaches no quorum; start the other members that have data, \
     or run `quorate recover` if most of them are lost";

struct Sponsor {
    backend: MemberHandle,
    shared: Arc<Shared>,
    tls: PeerTls,
    server: ServerContext,
    auto_join: bool,
    token: String,
    /// Has only the lineage: uncommitted announcements must not decide about an application.
    announced: Announced,
    /// The cluster that the flags describe.
    founding: Option<(Plan, Founding)>,
    /// The term of the last entry at the start of this process.
    begun: Term,
    replacements: Mutex<Replacements>,
}

pub(super) fn plan(config: &Config, founding: &Founding) -> Plan {
    Plan { cluster: founding.cluster, restores: config.backup.restore_from.is_some() }
}

pub(super) fn answer_applications(
    config: &Config,
    context: &WorkerContext,
    lineage: Option<LineageId>,
    tls: PeerTls,
    begun: Term,
) -> AnswerApplication {
    let token = config.initial_cluster_token.clone();
    let founding = config.founding().ok().map(|founding| (plan(config, &founding), founding));
    let own = Arc::new(Sponsor {
        backend: context.backend(),
        shared: Arc::clone(&context.shared),
        server: context.server_context.clone(),
        announced: Announced { lineage, ..Announced::default() },
        tls,
        auto_join: config.auto_join,
        token,
        founding,
        begun,
        replacements: Mutex::default(),
    });
    Arc::new(move |application: Application, from| {
        let own = Arc::clone(&own);
        Box::pin(async move { own.answer(&application, from).await.unwrap_or_else(JoinReply::Wait) })
    })
}

impl Sponsor {
    async fn answer(&self, application: &Application, from: SocketAddr) -> Result<JoinReply, String> {
        if let Some(plan) = self.open_plan().filter(|_| self.auto_join && application.token == self.token) {
            return Ok(JoinReply::Founded(plan));
        }
        let cluster = self.shared.member.cluster;
        let own = self.shared.member.member;
        let roster = || Roster::new(&self.backend.current(), &self.announced);
        if let Err(reply) = application.check(&self.token, cluster, &roster()) {
            return Ok(reply);
        }
        if !self.auto_join {
            return Err("runs without --auto-join; set this flag on all members".into());
        }
        let peer_urls = self.shared.configuration.borrow().peer_urls.get(&own).cloned().unwrap_or_default();
        let urls = &application.peer_urls;
        let occupant = match request_join(urls, &self.tls, &JoinRequest::Identify(peer_urls)).await {
            Ok(JoinReply::Applying(member, _)) => Some(member),
            Ok(JoinReply::Wait(error)) | Err(error) => {
                return Err(format!("cannot reach this process at {}: {error}", urls.join(",")));
            }
            Ok(_) => None,
        };
        let context = || Context::internal(Some(Instant::now() + CONFIRM_TIMEOUT));
        let confirmed =
            self.backend.view(Consistency::Linearizable, context(), &mut Timeline::default()).await;
        confirmed.map_err(|_| NO_QUORUM)?;
        let decide = || {
            let roster = roster();
            let decision = sponsor(application, occupant, cluster, &roster);
            let leads = self.backend.status().raft.leader == Some(own);
            let mut replacements = self.replacements.lock().unwrap_or_else(PoisonError::into_inner);
            replacements.limit(application, decision, &roster.members, leads, Clock.now().monotonic)
        };
        let change = match decide() {
            Ok(change) => change,
            Err(reply) => return Ok(reply),
        };
        // A founder that misses the first election takes a new id, too, but it has lost no data.
        let has_lost_data =
            matches!(change, MembershipChange::Join { replaced: Some(old), .. } if roster().has_started(old));
        let outcome = self.backend.reconfigure(change.clone(), context()).await;
        if outcome.is_ok() {
            if has_lost_data {
                self.server.observations().note_replacement(&application.name);
            }
            self.server.note_join(&change, &application.name, Some(from));
            tracing::info!(target: "quorate", name = application.name, %change, "accepted a new member (--auto-join)");
        }
        // Another sponsor may have made the same change.
        decide().err().ok_or_else(|| {
            let error = outcome.err().map(|error| ApiError::from(error).reply().text.into_owned());
            format!(
                "the leader accepts a member once a quorum answers, and an earlier member at the same URLs is \
                 silent ({})",
                error.unwrap_or_default()
            )
        })
    }

    /// The plan of the flags, if this member has founded that cluster and waits for the other founders.
    fn open_plan(&self) -> Option<Plan> {
        let (plan, founding) = self.founding.as_ref()?;
        let founders = founding.members.iter().map(|(id, _)| id);
        let is_founder = self.shared.configuration.borrow().voters.iter().eq(founders);
        let is_founder = is_founder && founding.member == self.shared.member.member;
        let term = self.backend.status().raft.term.max(self.begun);
        (is_founder && plan.is_open(term, self.backend.current().import_check().is_some())).then_some(*plan)
    }
}
