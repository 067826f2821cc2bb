//! The busiest prefixes and clients of the whole cluster. Only root sees them, because they name the keys and
//! addresses of all users.

use super::{endpoint::Served, reports};
use crate::{
    audit::subject::audited,
    backend::Backend,
    limits::permit::WithPermit,
    load::ranking::{Measure, Ranking},
    observations::json::HexId,
    service::{Call, Service},
};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TopRequest {
    by: Measure,
}
audited!("console/top" TopRequest: READS);

pub(super) async fn list<B: Backend>(service: Service<B>, request: TopRequest, call: Call) -> Served {
    service.require_root(&call)?;
    let rankings = reports::gather_rankings(&service, request.by).await;
    let parts: Vec<&Ranking> = rankings.values().flatten().collect();
    let Ranking { total, prefixes, clients } = Ranking::sum(&parts, request.by);
    let missing = service.backend.current().members().into_iter().filter_map(|member| {
        let error = rankings.get(&member.id)?.as_ref().err()?;
        let name = if member.name.is_empty() { member.id.to_string() } else { member.name };
        Some(json!({ "id": HexId(member.id), "name": name, "error": error }))
    });
    let missing: Value = missing.collect();
    Ok(WithPermit::free(
        json!({ "total": total, "prefixes": prefixes, "clients": clients, "missing": missing }),
    ))
}
