//! The JSON gateway: the RPCs under `/v3/...` over HTTP/1.1, with requests and responses in proto3 JSON.

mod handler;
pub(crate) mod stream;

use crate::{
    api_error::ApiError,
    backend::Backend,
    grpc::watch::watch_responses,
    limits::permit::WithPermit,
    proto::{encoded::decoded, etcdserverpb as pb},
    service::Service,
};
use actix_web::{
    Scope,
    web::{self, ServiceConfig},
};
use futures::StreamExt as _;
use handler::{KeysJson, rpc, unary};
pub(crate) use handler::{call, error_response, json_response};
use stream::{lines, stream_rpc};

/// Prefixes of all paths; `/v3beta` is an older name.
const PREFIXES: [&str; 2] = ["/v3", "/v3beta"];

pub(crate) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    if !service.server.options().gateway {
        return;
    }
    for prefix in PREFIXES {
        config.service(scope(prefix, service));
    }
}

fn scope<B: Backend>(prefix: &str, service: &Service<B>) -> Scope {
    let scope = web::scope(prefix).default_service(web::to(|| async { error_response(&ApiError::NotFound) }));
    let scope = kv(scope, service);
    let scope = cluster(scope, service);
    let scope = maintenance(scope, service);
    let scope = lease(scope, service);
    let scope = locks(scope, service);
    auth(scope, service).service(watch(service)).service(keep_alive(service))
}

/// Registers paths with the methods of the service that handle them.
macro_rules! register {
    ($scope:expr, $service:expr, $($path:literal => $serve:ident),+ $(,)?) => {{
        let mut scope = $scope;
        $(scope = unary(scope, $path, $service, |service, request, call| async move {
            service.$serve(request, &call).await.map(WithPermit::free)
        });)+
        scope
    }};
}

fn auth<B: Backend>(scope: Scope, service: &Service<B>) -> Scope {
    let scope = unary(scope, "/auth/enable", service, |service, _: pb::AuthEnableRequest, call| async move {
        service.auth_enable(&call).await.map(WithPermit::free)
    });
    let scope =
        unary(scope, "/auth/disable", service, |service, _: pb::AuthDisableRequest, call| async move {
            service.auth_disable(&call).await.map(WithPermit::free)
        });
    let scope = unary(scope, "/auth/status", service, |service, _: pb::AuthStatusRequest, call| async move {
        service.auth_status(&call).await.map(WithPermit::free)
    });
    let scope =
        unary(scope, "/auth/user/list", service, |service, _: pb::AuthUserListRequest, call| async move {
            service.user_list(&call).await.map(WithPermit::free)
        });
    let scope =
        unary(scope, "/auth/role/list", service, |service, _: pb::AuthRoleListRequest, call| async move {
            service.role_list(&call).await.map(WithPermit::free)
        });
    register!(
        scope,
        service,
        "/auth/authenticate" => authenticate,
        "/auth/user/add" => user_add,
        "/auth/user/get" => user_get,
        "/auth/user/delete" => user_delete,
        "/auth/user/changepw" => user_change_password,
        "/auth/user/grant" => user_grant_role,
        "/auth/user/revoke" => user_revoke_role,
        "/auth/role/add" => role_add,
        "/auth/role/get" => role_get,
        "/auth/role/delete" => role_delete,
        "/auth/role/grant" => role_grant_permission,
        "/auth/role/revoke" => role_revoke_permission,
    )
}

fn kv<B: Backend>(scope: Scope, service: &Service<B>) -> Scope {
    macro_rules! keys {
        ($path:literal => $serve:ident) => {{
            let serve = |service: Service<B>, request, call| async move {
                Ok(KeysJson::of(&service, service.$serve(request, &call).await?, &call))
            };
            rpc($path, service, serve, KeysJson::into_response)
        }};
    }
    let scope = scope
        .service(keys!("/kv/range" => range))
        .service(keys!("/kv/put" => put))
        .service(keys!("/kv/deleterange" => delete_range))
        .service(keys!("/kv/txn" => txn));
    register!(scope, service, "/kv/compaction" => compact)
}

fn lease<B: Backend>(scope: Scope, service: &Service<B>) -> Scope {
    // Except for grants, each path also exists under its older name.
    let scope = register!(
        scope,
        service,
        "/lease/grant" => lease_grant,
        "/lease/revoke" => lease_revoke,
        "/kv/lease/revoke" => lease_revoke,
    );
    let scope = ["/lease/timetolive", "/kv/lease/timetolive"].into_iter().fold(scope, |scope, path| {
        unary(scope, path, service, |service, request, call| async move {
            service.lease_time_to_live(request, &call).await
        })
    });
    ["/lease/leases", "/kv/lease/leases"].into_iter().fold(scope, |scope, path| {
        unary(scope, path, service, |service, _: pb::LeaseLeasesRequest, call| async move {
            service.lease_leases(&call).await
        })
    })
}

fn cluster<B: Backend>(scope: Scope, service: &Service<B>) -> Scope {
    register!(
        scope,
        service,
        "/cluster/member/add" => member_add,
        "/cluster/member/remove" => member_remove,
        "/cluster/member/update" => member_update,
        "/cluster/member/promote" => member_promote,
        "/cluster/member/list" => member_list,
    )
}

fn maintenance<B: Backend>(scope: Scope, service: &Service<B>) -> Scope {
    let scope =
        unary(scope, "/maintenance/status", service, |service, _: pb::StatusRequest, call| async move {
            service.status(&call).map(WithPermit::free)
        });
    let scope = unary(
        scope,
        "/maintenance/defragment",
        service,
        |service, _: pb::DefragmentRequest, call| async move { service.defragment(&call).map(WithPermit::free) },
    );
    let scope = unary(scope, "/maintenance/hash", service, |service, _: pb::HashRequest, call| async move {
        service.hash(&call).map(WithPermit::free)
    });
    let scope = register!(
        scope,
        service,
        "/maintenance/alarm" => alarm,
        "/maintenance/downgrade" => downgrade,
        "/maintenance/hashkv" => hash_kv,
        "/maintenance/transfer-leadership" => move_leader,
    );
    scope.service(rpc(
        "/maintenance/snapshot",
        service,
        |service, _: pb::SnapshotRequest, call| async move { service.snapshot(&call).await },
        lines,
    ))
}

fn locks<B: Backend>(scope: Scope, service: &Service<B>) -> Scope {
    let scope = register!(
        scope,
        service,
        "/lock/lock" => lock,
        "/lock/unlock" => unlock,
        "/election/campaign" => campaign,
        "/election/proclaim" => proclaim,
        "/election/leader" => leader,
        "/election/resign" => resign,
    );
    scope.service(rpc(
        "/election/observe",
        service,
        |service, request, call| async move { service.observe(&request, &call) },
        lines,
    ))
}

fn watch<B: Backend>(service: &Service<B>) -> actix_web::Resource {
    stream_rpc("/watch", service, |service, requests, call| {
        let responses = watch_responses(service, requests, call)?;
        Ok(responses.map(|response| response.map(|response| decoded::<pb::WatchResponse>(&response))).boxed())
    })
}

fn keep_alive<B: Backend>(service: &Service<B>) -> actix_web::Resource {
    stream_rpc("/lease/keepalive", service, |service, requests, call| {
        service.lease_keep_alive(requests, call)
    })
}
