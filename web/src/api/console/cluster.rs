//! The members with their status and their recent events, alarms, and the transfer of leadership.

use super::{
    endpoint::Served,
    quotas::QuotaRow,
    reports::{self, Detail},
    stopping::Health,
    verdict::{Evidence, Verdict, explain_alarm, judge},
};
use crate::{
    api::grpc::quotas,
    api_error::ApiError,
    backend::Backend,
    limits::permit::WithPermit,
    observe::{
        audit::subject::audited,
        load::stored::Fullest,
        observations::{
            json::{HexId, now_ms},
            reports::{Gathered, Report, Support},
        },
    },
    runtime::spawn_blocking,
    service::{Call, Service},
};
use bytes::Bytes;
use futures::future::join;
use quorate_core::{
    command::{Alarm, Member, RequestError},
    machine::View,
    types::MemberId,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// For this time, the fullest prefix is not searched again.
const FULLEST_FRESH: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterRequest {}
audited!("console/cluster" ClusterRequest: READS);

pub(super) async fn status<B: Backend>(service: Service<B>, _: ClusterRequest, call: Call) -> Served {
    service.require_user(&call)?;
    let is_root = service.require_root(&call).is_ok();
    let mut overview = overview(&service, &call, is_root).await;
    let view = service.backend.current();
    let caller = call.context.caller;
    let bytes = quotas::listed_bytes(&view);
    let with_quotas = move |view: &View<B::Reader>| {
        overview["quotas"] =
            json!(Vec::from_iter(quotas::visible(view, caller).into_iter().map(QuotaRow::from)));
        Ok(overview)
    };
    service.read_whole(view, bytes, &call, with_quotas).await
}

/// Reads the whole index, so all callers share one result for a while.
async fn fullest<B: Backend>(service: &Service<B>) -> Fullest {
    let mut last = service.server.reports().fullest.lock().await;
    if let Some((_, found)) = last.as_ref().filter(|(at, _)| at.elapsed() < FULLEST_FRESH) {
        return found.clone();
    }
    let view = service.backend.current();
    let found = spawn_blocking(move || Fullest::of(&view)).await;
    *last = Some((Instant::now(), found.clone()));
    found
}

/// Without `is_root`, the verdict names no client.
async fn overview<B: Backend>(service: &Service<B>, call: &Call, is_root: bool) -> Value {
    let reports = reports::gather(service, Detail::Symptoms).await;
    let is_full = reports::is_full(&service.backend.current());
    let fullest = if is_root && is_full { Some(fullest(service).await) } else { None };
    let view = service.backend.current();
    let members = view.members();
    let name = |id| name_of(&members, id);
    let status = service.backend.status();
    let scope = view.scope(call.context.caller, Bytes::new());
    let health = Health {
        configuration: view.configuration(),
        reports: &reports,
        asked: status.raft.member,
        name: &name,
    };
    let leader = health.leader();
    let verdict = verdict(service, &view, &reports, is_root, fullest.as_ref());
    let members = members.iter().filter_map(|member| Some((member, reports.get(&member.id)?)));
    let members = members.map(|(member, report)| {
        let lag = report.as_ref().ok().zip(leader);
        json!({
            "id": HexId(member.id),
            "name": name(member.id),
            "is_learner": member.is_learner,
            "client_urls": member.client_urls,
            "peer_urls": member.peer_urls,
            "status": report.as_ref().ok().map(Report::public),
            "error": report.as_ref().err(),
            "lag": lag.map(|(report, (_, commit_index))| commit_index.saturating_sub(report.applied_index)),
            "may_stop": health.may_stop(member.id),
        })
    });
    json!({
        "verdict": verdict,
        "feature_level": view.feature_levels().cluster(),
        "cluster": status.cluster.to_string(),
        "lineage": view.lineage().id.map(|id| id.to_string()),
        "leader": leader.map(|(id, _)| HexId(id)),
        "revision": view.revision(),
        "compact_revision": view.compact_revision(),
        "keys": scope.map_or(0, |scope| view.size(&scope).keys),
        "members": members.collect::<Value>(),
        "alarms": view.alarms().iter().map(alarm).collect::<Value>(),
    })
}

pub(super) fn verdict<B: Backend>(
    service: &Service<B>,
    view: &View<B::Reader>,
    reports: &Gathered,
    is_root: bool,
    fullest: Option<&Fullest>,
) -> Verdict {
    let members = view.members();
    let unstarted = members.iter().filter(|member| member.client_urls.is_empty());
    judge(&Evidence {
        health: &Health {
            configuration: view.configuration(),
            reports,
            asked: service.backend.status().raft.member,
            name: &|id| name_of(&members, id),
        },
        alarms: view.alarms().to_vec(),
        unstarted: unstarted.map(|member| member.id).collect(),
        is_root,
        auto_join: service.server.options().auto_join,
        level: view.feature_levels().cluster(),
        fullest,
    })
}

fn name_of(members: &[Member], id: MemberId) -> String {
    let named = members.iter().find(|member| member.id == id && !member.name.is_empty());
    named.map_or_else(|| id.to_string(), |member| member.name.clone())
}

fn alarm(alarm: &Alarm) -> Value {
    let (reason, next_step) = explain_alarm(alarm.kind);
    let member = HexId(alarm.member);
    let alarm = alarm.kind.etcd_name();
    json!({ "alarm": alarm, "member": member, "reason": reason, "next_step": next_step })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TimelineRequest {}
audited!("console/timeline" TimelineRequest: READS);

pub(super) async fn timeline<B: Backend>(service: Service<B>, _: TimelineRequest, call: Call) -> Served {
    service.require_user(&call)?;
    let reports = reports::gather(&service, Detail::Events).await;
    let members = reports.iter().map(|(id, report)| {
        let events = report.as_ref().map_or(&[][..], |report| &report.events);
        json!({ "id": HexId(*id), "events": events, "error": report.as_ref().err() })
    });
    Ok(WithPermit::free(json!({ "now_ms": now_ms(), "members": members.collect::<Value>() })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BundleRequest {}
audited!("console/bundle" BundleRequest: READS);

/// Operators send this to strangers, so it has no key, value, secret or name of a client.
pub(super) async fn bundle<B: Backend>(service: Service<B>, _: BundleRequest, call: Call) -> Served {
    service.require_root(&call)?;
    let (cluster, reports) =
        join(overview(&service, &call, false), reports::gather(&service, Detail::Bundle)).await;
    let members = reports.iter().map(|(id, report)| match report {
        Ok(Report { support: Some(Support { commit, flags, metrics }), events, .. }) => {
            json!({ "id": HexId(*id), "commit": commit, "flags": flags, "events": events, "metrics": metrics })
        }
        Ok(_) => json!({ "id": HexId(*id), "error": "this member has newer users than the one that was asked" }),
        Err(error) => json!({ "id": HexId(*id), "error": error }),
    });
    Ok(WithPermit::free(
        json!({ "now_ms": now_ms(), "cluster": cluster, "members": members.collect::<Value>() }),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MoveLeaderRequest {
    target: HexId,
}
audited!("console/move-leader" MoveLeaderRequest: CHANGES, |request, subject| {
    subject.member(request.target.0.0)
});

/// Unlike the RPC `MoveLeader`, any member serves this.
pub(super) async fn move_leader<B: Backend>(
    service: Service<B>,
    request: MoveLeaderRequest,
    call: Call,
) -> Served {
    service.require_root(&call)?;
    let leader = service.backend.status().raft.leader;
    let members = service.backend.current().members();
    let leader = members.iter().find(|member| Some(member.id) == leader).ok_or(RequestError::NoLeader)?;
    reports::transfer(&service, leader, request.target).await.map_err(ApiError::NotTransferred)?;
    Ok(WithPermit::free(json!({})))
}
