//! The busiest prefixes and clients of the whole cluster. Only root sees them, because they name the keys and
//! addresses of all users.

use super::{
    endpoint::Served,
    reports::{self, Detail},
};
use crate::{
    backend::Backend,
    limits::permit::WithPermit,
    observe::{
        audit::subject::audited,
        load::ranking::{Measure, Ranking},
        observations::json::HexId,
    },
    service::{Call, Service},
};
use serde::Deserialize;
use serde_json::json;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TopRequest {
    by: Measure,
}
audited!("console/top" TopRequest: READS);

pub(super) async fn list<B: Backend>(service: Service<B>, request: TopRequest, call: Call) -> Served {
    service.require_root(&call)?;
    let reports = reports::gather(&service, Detail::Ranking(request.by)).await;
    let view = service.backend.current();
    // The users may have changed in the meantime.
    view.auth().check_root(call.context.caller)?;
    let mut parts = Vec::new();
    let mut missing = Vec::new();
    for member in view.members() {
        let Some(report) = reports.get(&member.id) else { continue };
        let error = match report.as_ref().map(|report| report.ranking.as_ref()) {
            Ok(Some(ranking)) => {
                parts.push(ranking);
                continue;
            }
            Ok(None) => "the asked member lacks the newest users and roles; ask another member",
            Err(error) => error.as_str(),
        };
        let name = if member.name.is_empty() { member.id.to_string() } else { member.name };
        missing.push(json!({ "id": HexId(member.id), "name": name, "error": error }));
    }
    let Ranking { total, prefixes, clients } = Ranking::sum(&parts, request.by);
    Ok(WithPermit::free(
        json!({ "total": total, "prefixes": prefixes, "clients": clients, "missing": missing }),
    ))
}
