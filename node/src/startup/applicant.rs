//! The start of a member with `--auto-join`. [`quorate_core::cluster::auto_join`] makes the decisions.

use super::{inquiry::in_lobby, sponsor::plan, ways::Process};
use crate::{
    actors::MemberHandle,
    clock::Clock,
    net::{
        listen::Bound,
        transport::{PeerTls, hello::JoinRequest, request_join},
    },
    random,
    storage::{data_dir::DataDir, owner},
};
use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_config::{Config, identity::Founding};
use quorate_core::{
    cluster::{
        auto_join::{Applicant, Application, Decision, JoinReply, graduation, id_to_keep, seat},
        joining::{ASK_AGAIN_AFTER, Place},
        start::{Data, MemberData},
    },
    types::{LineageId, MemberId, entry::MembershipChange},
};
use quorate_web::{
    ServerContext,
    backend::{Backend as _, Context},
};
use std::{
    cell::RefCell,
    env,
    os::unix::process::CommandExt as _,
    process::Command,
    time::{Duration, Instant},
};
use tokio::time::sleep;

/// Carries the id of a removed member across [`start_again`]. Its log may lack the removal.
const REMOVED_VARIABLE: &str = "_QUORATE_REMOVED";
/// A process that keeps waiting logs the reason again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Waits until a cluster has accepted this process. `None`: all members are empty, and have agreed to a new cluster.
/// `lineage`: that of `data`.
pub(super) fn run(
    process: &Process<'_>,
    directory: &DataDir,
    data: &Data,
    lineage: Option<LineageId>,
    may_found: bool,
) -> Result<Option<Place>> {
    let Process { config, endpoints, tls, system, .. } = process;
    let cause = match data {
        Data::Broken(broken) => &broken.text,
        Data::Member(MemberData { outdated: Some(reason), .. }) => reason,
        Data::Removed => "this member was removed from the cluster",
        _ => "the data directory has no data",
    };
    let founding =
        config.founding().with_context(|| format!("{cause}, and this member cannot join (--auto-join)"))?;
    ensure!(
        endpoints.iter().any(|endpoint| matches!(endpoint.bound, Bound::Tcp(_))),
        "--auto-join needs a TCP address in --listen-peer-urls"
    );
    tracing::warn!(
        target: "quorate", reason = cause,
        "this member has no usable data, and asks the other members to accept it (--auto-join)"
    );
    let has_data = !matches!(data, Data::Empty | Data::Joining(_));
    let root = directory.root();
    let mut kept = id_to_keep(owner::applicant(root)?, owner::read(root)?.filter(|_| has_data));
    loop {
        let member = kept.take().unwrap_or_else(|| MemberId(u64::from_le_bytes(random())));
        owner::record_applicant(root, member)?;
        let request =
            JoinRequest::Join(Some(application(config, &founding, member, lineage.filter(|_| has_data))));
        let (plan, now) = (may_found.then(|| plan(config, &founding)), Clock.now().monotonic);
        let applicant = RefCell::new(Applicant::new(
            member,
            urls_of(&founding, false),
            plan,
            config.election_timeout,
            now,
        ));
        let asked = in_lobby(process, &applicant, ask_in_rounds(&applicant, &request, tls));
        match system.block_on(Box::pin(asked))? {
            Decision::Found => return Ok(None),
            Decision::Join(place) => {
                tracing::info!(target: "quorate", member_id = %member, "joining the cluster as a learner");
                return Ok(Some(place));
            }
            Decision::ChangeId | Decision::Wait(_) => {}
        }
    }
}

/// Whether this process has run as that member before [`start_again`].
pub(super) fn has_left_as(member: MemberId) -> bool {
    env::var(REMOVED_VARIABLE).is_ok_and(|removed| removed == member.to_string())
}

/// The peer URLs of this member, or those of each other member.
pub(super) fn urls_of(founding: &Founding, is_own: bool) -> Vec<Vec<String>> {
    let members = founding.members.iter().filter(|(id, _)| (*id == founding.member) == is_own);
    members.map(|(_, urls)| urls.clone()).collect()
}

fn application(
    config: &Config,
    founding: &Founding,
    member: MemberId,
    lineage: Option<LineageId>,
) -> Application {
    let others = config.initial_cluster.iter().flatten().filter(|(name, _)| **name != config.name);
    Application {
        member,
        name: config.name.clone(),
        peer_urls: urls_of(founding, true).concat(),
        token: config.initial_cluster_token.clone(),
        planned: founding.cluster,
        listed: others.flat_map(|(name, urls)| urls.iter().map(|url| seat(name, url.as_str()))).collect(),
        lineage,
    }
}

async fn ask_in_rounds(applicant: &RefCell<Applicant>, request: &JoinRequest, tls: &PeerTls) -> Decision {
    let mut logged = String::new();
    let mut logged_at = Instant::now();
    loop {
        let contacts = applicant.borrow().contacts();
        let ask = |urls: Vec<String>| async move {
            let reply = request_join(&urls, tls, request).await;
            (urls, reply.unwrap_or_else(|error| JoinReply::Wait(format!("does not answer ({error})"))))
        };
        let mut asked: FuturesUnordered<_> = contacts.into_iter().map(ask).collect();
        let mut round = Vec::new();
        while let Some(answer) = asked.next().await {
            if matches!(answer.1, JoinReply::Accepted(_)) {
                asked.clear();
            }
            round.push(answer);
        }
        let decision = applicant.borrow_mut().decide(&round, Clock.now().monotonic);
        let Decision::Wait(reason) = decision else { return decision };
        if reason != logged || logged_at.elapsed() >= REMINDER_INTERVAL {
            tracing::warn!(target: "quorate", reason, "waiting for the other members (--auto-join)");
            logged = reason;
            logged_at = Instant::now();
        }
        sleep(ASK_AGAIN_AFTER).await;
    }
}

/// Asks for a vote as long as this member is a learner.
pub(super) async fn graduate(config: &Config, backend: &MemberHandle, server: &ServerContext, own: MemberId) {
    let listed = config.initial_cluster.as_ref().map_or(0, |members| members.len());
    let mut logged_at = Instant::now();
    let is_learner = || backend.current().configuration().learners.contains(&own);
    while is_learner() {
        if let Some(change) = graduation(own, &backend.current().members(), listed) {
            // The list of members shows the outcome, even after a timeout.
            let _ = backend.reconfigure(change, Context::internal(None)).await;
        }
        if logged_at.elapsed() >= REMINDER_INTERVAL {
            tracing::warn!(
                target: "quorate",
                "this member stays a learner until it has caught up and a quorum would survive its failure; \
                 start the other members of --initial-cluster"
            );
            logged_at = Instant::now();
        }
        sleep(ASK_AGAIN_AFTER).await;
    }
    if backend.current().configuration().is_voter(own) {
        server.note_join(&MembershipChange::Graduate(own), &config.name, None);
        tracing::info!(target: "quorate", "this member has caught up, and votes from now on");
    }
}

/// Replaces this process by one that joins as a new member. This ends all threads, and closes all files.
pub(super) fn start_again(removed: MemberId) -> ! {
    crate::telemetry::logging::flush();
    let error = match env::current_exe() {
        Ok(program) => Command::new(program)
            .args(env::args_os().skip(1))
            .env(REMOVED_VARIABLE, removed.to_string())
            .exec(),
        Err(error) => error,
    };
    crate::fatal(&format!(
        "cannot restart this removed member: {error}; start it with an empty data directory"
    ))
}
