//! The start of a member with `--auto-join`. [`quorate_core::cluster::auto_join`] makes the decisions.

use super::{
    outdated,
    recover::{BeyondRepair, Flags, RecoveredMember, recover},
    sponsor::plan,
};
use crate::{
    actors::MemberHandle,
    clock::Clock,
    net::{
        listen::{Bound, Endpoint},
        transport::{PeerTls, hello::JoinRequest, lobby, request_join},
    },
    random,
    storage::{aside, data_dir::DataDir, durable, owner, state::StateStore, wal},
};
use actix_rt::SystemRunner;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_config::{ClusterState, Config, identity::Founding};
use quorate_core::{
    cluster::{
        auto_join::{
            Applicant, Application, Decision, JoinReply, REPLACEMENTS_MAX, REPLACEMENTS_PERIOD, graduation,
            id_to_keep, seat,
        },
        joining::{ASK_AGAIN_AFTER, Place},
    },
    types::{LineageId, MemberId, entry::MembershipChange},
    wal::Identity,
};
use quorate_web::{
    ServerContext,
    backend::{Backend as _, Context},
};
use std::{
    cell::RefCell,
    env, fs,
    os::unix::process::CommandExt as _,
    process::Command,
    time::{Duration, Instant},
};
use tokio::{net::TcpListener, time::sleep};

/// Carries the id of a removed member across [`start_again`]. Its log may lack the removal.
const REMOVED_VARIABLE: &str = "_QUORATE_REMOVED";
/// A process that keeps waiting logs the reason again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Ends a recovery that has found no entries. It has the identity in the log, if there is a log.
#[derive(Debug, thiserror::Error)]
#[error("the data directory has no data")]
struct NoEntries(Option<Identity>);

/// Recovers the member from its data, or else waits until a cluster has accepted it. `None`: all members are
/// empty, and this one must found the cluster.
pub(super) fn recover_or_join(
    config: &Config,
    directory: &DataDir,
    endpoints: &[Endpoint],
    tls: &PeerTls,
    system: &SystemRunner,
) -> Result<Option<RecoveredMember>> {
    let recover_at = |place: Option<Place>| {
        let join =
            |known: Option<Identity>| place.clone().ok_or_else(|| anyhow::Error::new(NoEntries(known)));
        let flags = Flags { founding: config.founding(), discover: None, join: Some(&join) };
        recover(directory, &flags, config.memory)
    };
    let mut lineage = None;
    let cause = match recover_at(None) {
        Ok(recovered) => {
            lineage = recovered.announced.lineage;
            match outdated::reason(directory, &recovered.identity)? {
                Some(reason) => anyhow!(reason),
                None if is_removed(&recovered) => {
                    anyhow!("member {} was removed from the cluster", recovered.identity.member)
                }
                None => return Ok(Some(recovered)),
            }
        }
        Err(error) if error.is::<NoEntries>() || error.is::<BeyondRepair>() => error,
        Err(error) => return Err(error),
    };
    ensure!(
        !cause.is::<BeyondRepair>() || aside::count_within(directory, REPLACEMENTS_PERIOD) < REPLACEMENTS_MAX,
        "{cause}. This member has replaced itself {REPLACEMENTS_MAX} times within {REPLACEMENTS_PERIOD:?}, \
         which is the limit of --auto-join: replace the disk, or delete {}/member/aside-*",
        directory.root().display()
    );
    let founding =
        config.founding().with_context(|| format!("{cause}, and this member cannot join (--auto-join)"))?;
    tracing::warn!(
        target: "quorate", reason = %cause,
        "this member has no usable data, and asks the other members to accept it (--auto-join)"
    );
    let (has_data, known) = match cause.downcast_ref::<NoEntries>() {
        Some(NoEntries(known)) => (false, known.clone()),
        None => (true, None),
    };
    // No other member can repair a single one, so its backup must.
    let restores_alone = config.backup.restore_from.is_some()
        && founding.members.len() == 1
        && (!has_data || cause.is::<BeyondRepair>());
    let may_found = (restores_alone || !has_data && aside::count_within(directory, Duration::MAX) == 0)
        && known.is_none()
        && config.initial_cluster_state == ClusterState::New;
    let root = directory.root();
    let mut kept = id_to_keep(owner::applicant(root)?, owner::read(root)?.filter(|_| has_data));
    loop {
        let member = kept.take().unwrap_or_else(|| MemberId(u64::from_le_bytes(random())));
        owner::record_applicant(root, member)?;
        let application = application(config, &founding, member, lineage);
        match system.block_on(Box::pin(apply(config, &founding, application, may_found, endpoints, tls)))? {
            Decision::Found => {
                if has_data {
                    aside::move_all(directory)?;
                }
                return clear(directory).map(|()| None);
            }
            Decision::Join(place) => {
                tracing::info!(target: "quorate", member_id = %member, "joining the cluster as a learner");
                if has_data || known.as_ref().is_some_and(|known| *known != place.identity) {
                    aside::move_all(directory)?;
                }
                return recover_at(Some(place)).map(Some);
            }
            Decision::ChangeId | Decision::Wait(_) => {}
        }
    }
}

/// Removes the empty store and the unfinished log that the recovery has found, so that a restore does not take
/// them for data.
fn clear(directory: &DataDir) -> Result<()> {
    wal::list(directory.wal())?.move_aside(directory.wal())?;
    let state = directory.states().path(directory.states().oldest()?);
    StateStore::delete(&state)?;
    let created = fs::create_dir(&state).and_then(|()| durable::sync_name(&state));
    created.with_context(|| format!("cannot create {}", state.display()))
}

fn is_removed(recovered: &RecoveredMember) -> bool {
    let member = recovered.identity.member;
    recovered.machine.view().removed().contains(&member)
        || env::var(REMOVED_VARIABLE).is_ok_and(|removed| removed == member.to_string())
}

/// The peer URLs of this member, or those of each other member.
fn urls_of(founding: &Founding, is_own: bool) -> Vec<Vec<String>> {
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

/// Serves the peer port and asks the other members, until there is a decision.
async fn apply(
    config: &Config,
    founding: &Founding,
    application: Application,
    may_found: bool,
    endpoints: &[Endpoint],
    tls: &PeerTls,
) -> Result<Decision> {
    let member = application.member;
    let request = JoinRequest::Apply(application);
    let plan = may_found.then(|| plan(config, founding));
    let now = Clock.now().monotonic;
    let applicant =
        RefCell::new(Applicant::new(member, urls_of(founding, false), plan, config.election_timeout, now));
    let mut lobbies = FuturesUnordered::new();
    for endpoint in endpoints {
        let Bound::Tcp(listener) = &endpoint.bound else { continue };
        let copy = listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener.try_clone()?));
        let copy = copy.context("cannot serve members on --listen-peer-urls")?;
        lobbies.push(lobby::serve(copy, endpoint.is_secure, tls, &applicant));
    }
    tokio::select! {
        decision = ask_in_rounds(&applicant, &request, tls) => Ok(decision),
        _ = lobbies.next() => bail!("--auto-join needs a TCP address in --listen-peer-urls"),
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
    if !is_learner() {
        return;
    }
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
