//! Leases, locks and elections.

use super::{
    endpoint::{Served, page_view},
    json::{Base64, DecimalId},
};
use crate::{
    backend::{Backend, Context},
    limits::permit::WithPermit,
    observe::{audit::subject::audited, observations::json::now_ms},
    service::{Call, Service},
};
use futures::future::join_all;
use quorate_core::{kv::lease::LeaseCall, machine::View, types::LeaseId};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Time that a response waits for the leader, which alone knows the remaining time of leases.
const LEADER_WAIT: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LeasesRequest {
    from: Option<DecimalId>,
}
audited!("console/leases" LeasesRequest: READS);

pub(super) async fn list<B: Backend>(service: Service<B>, request: LeasesRequest, call: Call) -> Served {
    let (view, permit) = page_view(&service, &call).await?;
    let caller = call.context.caller;
    let from = request.from.map_or(LeaseId(i64::MIN), |from| from.0);
    let page = service.read(view, u64::MAX, &call, move |view| view.lease_page(caller, from)).await?;
    let remaining = remaining_s(&service, page.leases.iter().map(|lease| lease.id), &call).await;
    let leases = page.leases.into_iter().zip(remaining).map(|(lease, remaining_s)| {
        json!({
            "lease": DecimalId(lease.id),
            "ttl_s": lease.ttl_s,
            "remaining_s": remaining_s,
            "key_count": lease.key_count,
            "keys": lease.keys.into_iter().map(Base64).collect::<Vec<_>>(),
        })
    });
    let response = json!({ "leases": leases.collect::<Value>(), "next": page.next.map(DecimalId) });
    Ok(WithPermit { response, permit })
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LocksRequest {
    prefix: Base64,
}
audited!("console/locks" LocksRequest: READS, |request, subject| subject.prefix(&request.prefix.0));

pub(super) async fn locks<B: Backend>(service: Service<B>, request: LocksRequest, call: Call) -> Served {
    let (view, permit) = page_view(&service, &call).await?;
    let scope = view.scope(call.context.caller, request.prefix.0)?;
    let read = move |view: &View<B::Reader>| Ok(view.lock_queues(&scope));
    let found = service.read(view, u64::MAX, &call, read).await?;
    let owners = found.queues.iter().map(|queue| queue.keys.first().map_or(LeaseId(0), |owner| owner.lease));
    let remaining = remaining_s(&service, owners, &call).await;
    let locks = found.queues.into_iter().zip(remaining).map(|(queue, remaining_s)| {
        let keys = queue.keys.into_iter().map(|queued| {
            json!({
                "key": Base64(queued.key),
                "lease": DecimalId(queued.lease),
                "create_revision": queued.created,
                "time": service.server.observations().time_of(queued.created),
                "has_value": queued.has_value,
            })
        });
        json!({
            "name": Base64(queue.name),
            "remaining_s": remaining_s,
            "key_count": queue.key_count,
            "keys": keys.collect::<Value>(),
        })
    });
    let response = json!({ "locks": locks.collect::<Value>(), "is_cut": found.is_cut, "now_ms": now_ms() });
    Ok(WithPermit { response, permit })
}

/// `None` for a lease that has just ended, and for all leases if there is no leader.
async fn remaining_s<B: Backend>(
    service: &Service<B>,
    leases: impl Iterator<Item = LeaseId>,
    call: &Call,
) -> Vec<Option<i64>> {
    let context =
        Context { deadline: Some(Instant::now() + LEADER_WAIT), require_leader: true, ..call.context };
    let times =
        join_all(leases.map(|lease| service.backend.lease(LeaseCall::TimeToLive(lease), context))).await;
    times.into_iter().map(|time| Some(time.ok()??.remaining_s)).collect()
}
