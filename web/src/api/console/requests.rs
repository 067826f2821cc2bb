//! Slow requests, rejections and connected clients of this member. Only root sees them, because they name the
//! keys and addresses of all users.

use super::endpoint::Served;
use crate::{
    backend::Backend,
    limits::{client::ClientId, permit::WithPermit},
    observe::{
        audit::subject::audited,
        observations::json::{milliseconds, unix_ms},
    },
    service::{Call, Service},
};
use quorate_core::kv::auth::Auth;
use serde::Deserialize;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Connected clients that are listed: those with the most connections.
const CLIENTS_SHOWN_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RequestsRequest {}
audited!("console/requests" RequestsRequest: READS);

pub(super) async fn list<B: Backend>(service: Service<B>, _: RequestsRequest, call: Call) -> Served {
    service.require_root(&call)?;
    let view = service.backend.current();
    let limits = service.server.limits();
    let by_limit = limits.rejections.by_limit().filter(|(_, count)| *count > 0);
    let by_limit = by_limit.map(|(limit, count)| json!({ "limit": limit.name(), "count": count }));
    let by_client = limits.rejections.by_client().into_iter().map(|((id, limit), rejected)| {
        json!({
            "client": name(id, view.auth()),
            "limit": limit.name(),
            "count": rejected.count,
            "last_ms": unix_ms(rejected.last),
        })
    });
    let mut clients = limits.clients.connected();
    let client_count = clients.len();
    clients.sort_unstable_by_key(|client| (Reverse(client.connections), client.id));
    let clients = clients.iter().take(CLIENTS_SHOWN_MAX).map(|client| {
        let name = name(client.id, view.auth());
        json!({ "client": name, "connections": client.connections, "rpcs": client.rpcs })
    });
    Ok(WithPermit::free(json!({
        "slow_after_ms": milliseconds(service.server.options().slow_request),
        "slow": service.server.observations().slow_requests(),
        "refused_by_limit": by_limit.collect::<Value>(),
        "refused_by_client": by_client.collect::<Value>(),
        "client_count": client_count,
        "clients": clients.collect::<Value>(),
    })))
}

fn name(client: ClientId, auth: &Auth) -> String {
    match client {
        ClientId::User(id) => {
            auth.name_of(id).map_or_else(|| "a deleted user".into(), |name| format!("user {name}"))
        }
        ClientId::Address(Some(address)) => address.to_string(),
        ClientId::Address(None) => "unix".into(),
    }
}
