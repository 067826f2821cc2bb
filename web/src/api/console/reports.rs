//! Questions from one member to another, on behalf of the console. A browser reaches only one member, so that
//! member asks the others for their status, and asks the leader to hand over.
//!
//! The host carries questions and answers over the peer port without reading them. They are JSON, so that
//! members of different releases understand each other. They name clients and key prefixes, which
//! only root may see.

use super::quotas;
use crate::{
    api::ops::metrics,
    api_error::ApiError,
    backend::{Backend, Context},
    observe::{
        load::ranking::Measure,
        observations::{
            json::{HexId, milliseconds, now_ms, unix_ms},
            reports::{AuthVersion, Gathered, Report, Support},
            symptoms::Symptoms,
        },
    },
    runtime::{spawn_blocking, timeout},
    service::Service,
};
use futures::future::join_all;
use quorate_core::{
    command::{AlarmKind, Member},
    machine::View,
    storage::StateReader,
    types::LineageId,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Time for the report of another member.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Time for the answer of the leader, which waits until its successor is elected.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Reports are reused for this time, so the traffic between members does not grow with the open pages.
const REPORTS_FRESH: Duration = Duration::from_millis(500);

/// The optional part of a report.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Detail {
    Symptoms,
    Events,
    /// Events, flags and metrics.
    Bundle,
    FineSamples,
    CoarseSamples,
    Ranking(Measure),
}

impl Detail {
    /// The index of the last reports with this detail.
    fn slot(self) -> usize {
        match self {
            Self::Symptoms => 0,
            Self::Events => 1,
            Self::FineSamples => 2,
            Self::CoarseSamples => 3,
            Self::Bundle => 4,
            Self::Ranking(by) => 5 + by as usize,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Question {
    /// Another cluster may have taken over the address.
    cluster: u64,
    lineage: Option<LineageId>,
    to: HexId,
    topic: Topic,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Topic {
    Report { detail: Detail },
    TransferTo(HexId),
}

/// The reports of all members. The times of their events are on this member's clock.
pub(crate) async fn gather<B: Backend>(service: &Service<B>, detail: Detail) -> Arc<Gathered> {
    let mut last = service.server.reports().last[detail.slot()].lock().await;
    if let Some((_, gathered)) = last.as_ref().filter(|(at, _)| at.elapsed() < REPORTS_FRESH) {
        return Arc::clone(gathered);
    }
    let report = async |member: Member| {
        let asked_ms = now_ms();
        let report = ask::<_, Report>(service, &member, Topic::Report { detail }, REPORT_TIMEOUT).await;
        let own = AuthVersion::of(service.backend.current().auth());
        (member.id, report.map(|report| on_own_clock(report.visible_at(own), asked_ms, now_ms())))
    };
    let members = service.backend.current().members();
    let gathered = Arc::new(join_all(members.into_iter().map(report)).await.into_iter().collect());
    *last = Some((Instant::now(), Arc::clone(&gathered)));
    gathered
}

/// Shifts events by the smallest clock offset that puts the report between request and response.
fn on_own_clock(mut report: Report, asked_ms: u64, answered_ms: u64) -> Report {
    let own_ms = report.now_ms.clamp(asked_ms, answered_ms.max(asked_ms));
    for event in &mut report.events {
        event.at_ms = event.at_ms.saturating_add(own_ms).saturating_sub(report.now_ms);
    }
    report
}

/// Asks a member how far it has applied the log.
pub(crate) async fn applied<B: Backend>(
    service: &Service<B>,
    member: &Member,
    limit: Duration,
) -> Result<quorate_core::types::LogIndex, String> {
    let report: Report = ask(service, member, Topic::Report { detail: Detail::Symptoms }, limit).await?;
    Ok(quorate_core::types::LogIndex(report.applied_index))
}

/// Asks `leader` to hand over to `target`. The caller has checked the permission.
pub(super) async fn transfer<B: Backend>(
    service: &Service<B>,
    leader: &Member,
    target: HexId,
) -> Result<(), String> {
    ask::<_, ()>(service, leader, Topic::TransferTo(target), TRANSFER_TIMEOUT).await?;
    for last in &service.server.reports().last {
        *last.lock().await = None;
    }
    Ok(())
}

async fn ask<B: Backend, A: DeserializeOwned>(
    service: &Service<B>,
    member: &Member,
    topic: Topic,
    limit: Duration,
) -> Result<A, String> {
    let status = service.backend.status();
    let lineage = service.backend.current().lineage().id;
    let question = encode(&Question { cluster: status.cluster.0, lineage, to: HexId(member.id), topic });
    let answer = if member.id == status.raft.member {
        answer(service, &question).await
    } else {
        let ask = service.server.reports().ask.get().ok_or("this member has no peer connections")?;
        let answering = timeout(limit, ask(&member.peer_urls, question));
        answering.await.map_err(|_| format!("no answer within {limit:?}"))??
    };
    serde_json::from_slice(&answer).map_err(|error| format!("cannot read the answer: {error}"))?
}

/// Answers the question of a member.
pub(crate) async fn answer<B: Backend>(service: &Service<B>, question: &[u8]) -> Vec<u8> {
    let reject = |reason: String| encode(&Err::<(), _>(reason));
    let status = service.backend.status();
    let Question { cluster, lineage, to, topic } = match serde_json::from_slice(question) {
        Ok(question) => question,
        Err(error) => return reject(format!("cannot read the question: {error}")),
    };
    if (cluster, to.0) != (status.cluster.0, status.raft.member) {
        return reject("another member answers at this peer URL".into());
    }
    if lineage.zip(service.backend.current().lineage().id).is_some_and(|(theirs, ours)| theirs != ours) {
        return reject("the member at this peer URL has the data of another lineage".into());
    }
    match topic {
        Topic::Report { detail } => {
            let service = service.clone();
            // The host's thread for peers also sends heartbeats, and there may be thousands of events.
            let encoded = move || encode(&Ok::<_, ()>(report(&service, detail)));
            spawn_blocking(encoded).await
        }
        Topic::TransferTo(target) => {
            let transferred = service.backend.transfer(target.0, Context::internal(None)).await;
            encode(&transferred.map_err(|error| ApiError::from(error).reply().text))
        }
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers can always be encoded")
}

fn report<B: Backend>(service: &Service<B>, detail: Detail) -> Report {
    let status = service.backend.status();
    let view = service.backend.current();
    let now_ms = now_ms();
    let observations = service.server.observations();
    let (fsync_median_us, fsync_longest_us) = observations.syncs_us().unzip();
    Report {
        version: env!("CARGO_PKG_VERSION").into(),
        feature_level: view.supported_level(),
        now_ms,
        uptime_ms: now_ms.saturating_sub(unix_ms(service.server.started())),
        term: status.raft.term.0,
        leader: status.raft.leader.map(HexId),
        leader_priority: service.server.options().leader_priority,
        commit_index: status.raft.committed.max(view.applied().index).0,
        applied_index: view.applied().index.0,
        db_bytes: status.db_bytes,
        db_bytes_in_use: status.db_bytes_in_use,
        quota_bytes: status.quota_bytes,
        fsync_median_us,
        fsync_longest_us,
        connected_peers: observations.connected_peers(),
        agreed_index: observations.agreed(),
        is_diverged: view.check_not_diverged().is_err(),
        events: if matches!(detail, Detail::Events | Detail::Bundle) {
            observations.events()
        } else {
            Vec::new()
        },
        samples: match detail {
            Detail::FineSamples | Detail::CoarseSamples => {
                observations.samples().chart(detail == Detail::CoarseSamples)
            }
            _ => Vec::new(),
        },
        ranking: match detail {
            Detail::Ranking(by) => Some(service.server.load().ranking(by, view.auth())),
            _ => None,
        },
        support: (detail == Detail::Bundle).then(|| Support {
            commit: service.server.options().commit.clone(),
            flags: service.server.options().flags.clone(),
            metrics: metrics::text(service)
                .lines()
                .filter(|line| !line.starts_with('#') && !quotas::is_metric(line))
                .map(Into::into)
                .collect(),
        }),
        auth_version: AuthVersion::of(view.auth()),
        symptoms: if detail == Detail::Symptoms {
            symptoms(service, status.quota_bytes)
        } else {
            Symptoms::default()
        },
    }
}

fn symptoms<B: Backend>(service: &Service<B>, quota_bytes: i64) -> Symptoms {
    let view = service.backend.current();
    let load = service.server.load();
    let raft = service.backend.status().raft;
    let age_ms = now_ms().saturating_sub(view.lineage().began.0);
    Symptoms {
        is_superseded: view.is_superseded(),
        loss: view.loss(),
        fork: raft.fork,
        restored: view.lineage().forks.first().map(|fork| (age_ms, fork.revision.0)),
        history: view.history_size(),
        shortage: raft.shortage,
        trouble: raft.trouble,
        log_blocked_ms: service.server.log_control().map_or(0, |log| milliseconds((log.blocked_for)())),
        busiest_client: load.busiest_client(Measure::Requests, view.auth()),
        writers: if is_full(&view) { load.writers(view.auth()) } else { Vec::new() },
        busiest_writer: load.busiest_client(Measure::Written, view.auth()),
        ..service.server.observations().symptoms(quota_bytes)
    }
}

/// Whether the alarm NOSPACE is raised.
pub(super) fn is_full<R: StateReader>(view: &View<R>) -> bool {
    view.alarms().iter().any(|alarm| alarm.kind.public() == AlarmKind::NoSpace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::observations::{Event, TimedEvent};

    #[test]
    fn events_of_a_member_with_a_wrong_clock_are_moved() {
        let moved = |now_ms| {
            let events = vec![TimedEvent { at_ms: now_ms - 100, event: Event::Started }];
            on_own_clock(Report { now_ms, events, ..Report::default() }, 5_000, 5_010).events[0].at_ms
        };
        assert_eq!([moved(1_000), moved(5_004), moved(9_000)], [4_900, 4_904, 4_910]);
    }
}
