//! The JSON gateway: the RPCs under `/v3/...` over HTTP/1.1, with requests and responses in proto3 JSON.

mod handler;
pub(crate) mod stream;

use crate::{
    api::grpc::watch::watch_responses, api_error::ApiError, backend::Backend, limits::permit::WithPermit,
    proto::etcdserverpb as pb, service::Service,
};
use actix_web::{
    Resource,
    web::{self, ServiceConfig},
};
use futures::{StreamExt as _, TryStreamExt as _};
use handler::{KeysJson, rpc};
pub(crate) use handler::{anonymous_call, authenticate, error_response, json_response};
use stream::{line, lines, stream_rpc};

/// Prefixes of all paths; `/v3beta` is an older name.
const PREFIXES: [&str; 2] = ["/v3", "/v3beta"];

pub(crate) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    if !service.server.options().gateway {
        return;
    }
    for prefix in PREFIXES {
        let not_found = web::to(|| async { error_response(&ApiError::NotFound) });
        config.service(web::scope(prefix).service(resources(service)).default_service(not_found));
    }
}

/// The table of paths. The router tries them in this order.
fn resources<B: Backend>(service: &Service<B>) -> Vec<Resource> {
    /// An RPC with a small response. A type after the method stands for a request without fields.
    macro_rules! unary {
        ($path:literal => $method:ident) => {{
            let serve =
                |service: Service<B>, request, call| async move { service.$method(request, &call).await };
            rpc($path, service, serve, |response| json_response(WithPermit::free(response)))
        }};
        ($path:literal => $method:ident, $type:ty) => {{
            let serve = |service: Service<B>, _: $type, call| async move { service.$method(&call).await };
            rpc($path, service, serve, |response| json_response(WithPermit::free(response)))
        }};
    }
    /// An RPC whose response may have any number of key-values.
    macro_rules! keys {
        ($path:literal => $method:ident) => {{
            let serve = |service: Service<B>, request, call| async move {
                KeysJson::of(&service, service.$method(request, &call).await?, &call)
            };
            rpc($path, service, serve, KeysJson::into_response)
        }};
    }
    let snapshot =
        |service: Service<B>, _: pb::SnapshotRequest, call| async move { service.snapshot(&call).await };
    let time_to_live =
        |service: Service<B>, request, call| async move { service.lease_time_to_live(request, &call).await };
    let leases = |service: Service<B>, _: pb::LeaseLeasesRequest, call| async move {
        service.lease_leases(&call).await
    };
    let observe = |service: Service<B>, request, call| async move { service.observe(&request, &call) };
    vec![
        keys!("/kv/range" => range),
        keys!("/kv/put" => put),
        keys!("/kv/deleterange" => delete_range),
        keys!("/kv/txn" => txn),
        unary!("/kv/compaction" => compact),
        unary!("/cluster/member/add" => member_add),
        unary!("/cluster/member/remove" => member_remove),
        unary!("/cluster/member/update" => member_update),
        unary!("/cluster/member/promote" => member_promote),
        unary!("/cluster/member/list" => member_list),
        unary!("/maintenance/status" => status, pb::StatusRequest),
        unary!("/maintenance/defragment" => defragment, pb::DefragmentRequest),
        unary!("/maintenance/hash" => hash, pb::HashRequest),
        unary!("/maintenance/alarm" => alarm),
        unary!("/maintenance/downgrade" => downgrade),
        unary!("/maintenance/hashkv" => hash_kv),
        unary!("/maintenance/transfer-leadership" => move_leader),
        rpc("/maintenance/snapshot", service, snapshot, lines),
        // Except for grants, each path of leases also exists under its older name.
        unary!("/lease/grant" => lease_grant),
        unary!("/lease/revoke" => lease_revoke),
        unary!("/kv/lease/revoke" => lease_revoke),
        rpc("/lease/timetolive", service, time_to_live, json_response),
        rpc("/kv/lease/timetolive", service, time_to_live, json_response),
        rpc("/lease/leases", service, leases, json_response),
        rpc("/kv/lease/leases", service, leases, json_response),
        unary!("/lock/lock" => lock),
        unary!("/lock/unlock" => unlock),
        unary!("/election/campaign" => campaign),
        unary!("/election/proclaim" => proclaim),
        unary!("/election/leader" => leader),
        unary!("/election/resign" => resign),
        rpc("/election/observe", service, observe, lines),
        unary!("/auth/enable" => auth_enable, pb::AuthEnableRequest),
        unary!("/auth/disable" => auth_disable, pb::AuthDisableRequest),
        unary!("/auth/status" => auth_status, pb::AuthStatusRequest),
        unary!("/auth/user/list" => user_list, pb::AuthUserListRequest),
        unary!("/auth/role/list" => role_list, pb::AuthRoleListRequest),
        unary!("/auth/authenticate" => authenticate),
        unary!("/auth/user/add" => user_add),
        unary!("/auth/user/get" => user_get),
        unary!("/auth/user/delete" => user_delete),
        unary!("/auth/user/changepw" => user_change_password),
        unary!("/auth/user/grant" => user_grant_role),
        unary!("/auth/user/revoke" => user_revoke_role),
        unary!("/auth/role/add" => role_add),
        unary!("/auth/role/get" => role_get),
        unary!("/auth/role/delete" => role_delete),
        unary!("/auth/role/grant" => role_grant_permission),
        unary!("/auth/role/revoke" => role_revoke_permission),
        watch(service),
        stream_rpc("/lease/keepalive", service, |service, requests, call| {
            Ok(service.lease_keep_alive(requests, call)?.map_ok(line).boxed())
        }),
    ]
}

fn watch<B: Backend>(service: &Service<B>) -> Resource {
    stream_rpc("/watch", service, |service, requests, call| {
        Ok(watch_responses(service, requests, call)?.map_ok(|piece| piece.bytes).boxed())
    })
}
