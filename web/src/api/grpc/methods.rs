//! The table of RPCs: the method of [`Service`] for each, and the conversion of its messages from and to
//! bytes.

use crate::{
    api::grpc::{
        health,
        requests::{Requests, count_fields, decode},
        responses::Responses,
        routes::{Method, Responding, Routes},
        watch::watch_responses,
    },
    api_error::ApiError,
    backend::Backend,
    limits::{
        LIST_ELEMENTS_MAX, UNCOUNTED_FIELDS,
        permit::{ResponsePermit, WithPermit},
    },
    observe::{audit::Audit, metrics::rpcs::RpcId},
    proto::{etcdserverpb as pb, quoratepb::ListQuotasRequest},
    service::{Call, INLINE_FIELDS, Service},
};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use prost::Message;
use quorate_core::knob;
use std::{pin::Pin, sync::Arc};

pub(crate) fn routes<B: Backend>(service: Service<B>) -> Routes {
    let service = Arc::new(service);
    Routes::new(&service, |rpc| method(&service, rpc))
}

/// An RPC with one request. The expression is its result, as [`Responses`].
macro_rules! rpc {
    (|$service:ident, $request:tt $(: $type:ty)?, $call:ident| $result:expr) => {
        one_request($service, |$service, $request $(: $type)?, $call| async move { Ok($result) })
    };
}

/// An RPC with one request and a small response. A type after the method stands for a request without
/// fields.
macro_rules! unary {
    ($service:ident.$method:ident) => {
        rpc!(|$service, request, call| one(&$service.$method(request, &call).await?)?)
    };
    ($service:ident.$method:ident, $type:ty) => {
        rpc!(|$service, _: $type, call| one(&$service.$method(&call).await?)?)
    };
}

/// An RPC whose response may have any number of key-values.
macro_rules! keys {
    ($service:ident.$method:ident) => {
        rpc!(|$service, request, call| $service.respond($service.$method(request, &call).await?, &call)?)
    };
}

/// # Panics
/// If an RPC of `proto/` has no row here.
fn method<B: Backend>(service: &Arc<Service<B>>, rpc: RpcId) -> Method {
    match rpc.name() {
        "etcdserverpb.KV/Range" => keys!(service.range),
        "etcdserverpb.KV/RangeStream" => {
            rpc!(|service, request, call| service.range_stream(request, &call).await?)
        }
        "etcdserverpb.KV/Put" => keys!(service.put),
        "etcdserverpb.KV/DeleteRange" => keys!(service.delete_range),
        "etcdserverpb.KV/Txn" => keys!(service.txn),
        "etcdserverpb.KV/Compact" => unary!(service.compact),

        "etcdserverpb.Watch/Watch" => many_requests(service, |service, requests, call| async move {
            Ok(Responses::in_pieces(watch_responses(&service, requests.decoded(), &call)?))
        }),

        "etcdserverpb.Lease/LeaseGrant" => unary!(service.lease_grant),
        "etcdserverpb.Lease/LeaseRevoke" => unary!(service.lease_revoke),
        "etcdserverpb.Lease/LeaseKeepAlive" => many_requests(service, |service, requests, call| async move {
            let mut responses = service.lease_keep_alive(requests.decoded(), &call)?.peekable();
            // As in etcd, the headers are sent with the first response. Most clients send one request in each
            // stream and so receive both in one packet.
            Pin::new(&mut responses).peek().await;
            Ok(Responses::many(responses).holding_back(service.server.limits(), call.connection))
        }),
        "etcdserverpb.Lease/LeaseTimeToLive" => {
            rpc!(|service, request, call| large(service.lease_time_to_live(request, &call).await?)?)
        }
        "etcdserverpb.Lease/LeaseLeases" => {
            rpc!(|service, _: pb::LeaseLeasesRequest, call| large(service.lease_leases(&call).await?)?)
        }

        "v3lockpb.Lock/Lock" => unary!(service.lock),
        "v3lockpb.Lock/Unlock" => unary!(service.unlock),

        "v3electionpb.Election/Campaign" => unary!(service.campaign),
        "v3electionpb.Election/Proclaim" => unary!(service.proclaim),
        "v3electionpb.Election/Leader" => unary!(service.leader),
        "v3electionpb.Election/Observe" => {
            rpc!(|service, request, call| Responses::many(service.observe(&request, &call)?))
        }
        "v3electionpb.Election/Resign" => unary!(service.resign),

        "etcdserverpb.Cluster/MemberAdd" => unary!(service.member_add),
        "etcdserverpb.Cluster/MemberRemove" => unary!(service.member_remove),
        "etcdserverpb.Cluster/MemberUpdate" => unary!(service.member_update),
        "etcdserverpb.Cluster/MemberList" => unary!(service.member_list),
        "etcdserverpb.Cluster/MemberPromote" => unary!(service.member_promote),

        "etcdserverpb.Maintenance/Alarm" => unary!(service.alarm),
        "etcdserverpb.Maintenance/Status" => unary!(service.status, pb::StatusRequest),
        "etcdserverpb.Maintenance/Defragment" => unary!(service.defragment, pb::DefragmentRequest),
        "etcdserverpb.Maintenance/Hash" => unary!(service.hash, pb::HashRequest),
        "etcdserverpb.Maintenance/HashKV" => unary!(service.hash_kv),
        "etcdserverpb.Maintenance/Snapshot" => {
            rpc!(|service, _: pb::SnapshotRequest, call| Responses::many(service.snapshot(&call).await?))
        }
        "etcdserverpb.Maintenance/MoveLeader" => unary!(service.move_leader),
        "etcdserverpb.Maintenance/Downgrade" => unary!(service.downgrade),

        "etcdserverpb.Auth/AuthEnable" => unary!(service.auth_enable, pb::AuthEnableRequest),
        "etcdserverpb.Auth/AuthDisable" => unary!(service.auth_disable, pb::AuthDisableRequest),
        "etcdserverpb.Auth/AuthStatus" => unary!(service.auth_status, pb::AuthStatusRequest),
        "etcdserverpb.Auth/Authenticate" => unary!(service.authenticate),
        "etcdserverpb.Auth/UserAdd" => unary!(service.user_add),
        "etcdserverpb.Auth/UserGet" => unary!(service.user_get),
        "etcdserverpb.Auth/UserList" => unary!(service.user_list, pb::AuthUserListRequest),
        "etcdserverpb.Auth/UserDelete" => unary!(service.user_delete),
        "etcdserverpb.Auth/UserChangePassword" => unary!(service.user_change_password),
        "etcdserverpb.Auth/UserGrantRole" => unary!(service.user_grant_role),
        "etcdserverpb.Auth/UserRevokeRole" => unary!(service.user_revoke_role),
        "etcdserverpb.Auth/RoleAdd" => unary!(service.role_add),
        "etcdserverpb.Auth/RoleGet" => unary!(service.role_get),
        "etcdserverpb.Auth/RoleList" => unary!(service.role_list, pb::AuthRoleListRequest),
        "etcdserverpb.Auth/RoleDelete" => unary!(service.role_delete),
        "etcdserverpb.Auth/RoleGrantPermission" => unary!(service.role_grant_permission),
        "etcdserverpb.Auth/RoleRevokePermission" => unary!(service.role_revoke_permission),

        "quoratepb.Backup/Content" => {
            rpc!(|service, request, call| Responses::many(service.content(request, &call)?))
        }

        "quoratepb.Upgrade/Finalize" => unary!(service.finalize_upgrade),

        "quoratepb.Quotas/Set" => unary!(service.set_quota),
        "quoratepb.Quotas/List" => {
            rpc!(|service, _: ListQuotasRequest, call| large(service.list_quotas(&call).await?)?)
        }

        "grpc.health.v1.Health/Check" => probe(service, |request| one(&health::check(&request)?)),
        "grpc.health.v1.Health/Watch" => {
            probe(service, |request| Ok(Responses::many(health::watch(&request))))
        }
        "grpc.health.v1.Health/List" => probe(service, |()| one(&health::list())),

        other => panic!("the RPC {other} has no method"),
    }
}

fn one(response: &impl Message) -> Result<Responses, ApiError> {
    Responses::one(response, ResponsePermit::default())
}

fn large(WithPermit { response, permit }: WithPermit<impl Message>) -> Result<Responses, ApiError> {
    Responses::one(&response, permit)
}

/// Decodes the request, authenticates the caller, and adds the request to the record of the call.
fn one_request<B, Q, Serving>(
    service: &Arc<Service<B>>,
    serve: impl Fn(Arc<Service<B>>, Q, Call) -> Serving + Copy + Send + Sync + 'static,
) -> Method
where
    B: Backend,
    Q: Message + Default + Audit + 'static,
    Serving: Future<Output = Result<Responses, ApiError>> + Send + 'static,
{
    let service = Arc::clone(service);
    Method::OneRequest(Box::new(move |message, call| {
        let call = service.authenticated(call);
        let begin = move |service, message, call: Call| {
            let request: Q = decode(message)?;
            call.record.set_request(&request);
            Ok(serve(service, request, call).boxed())
        };
        let service = Arc::clone(&service);
        let is_txn = Q::METHOD == pb::TxnRequest::METHOD;
        let (uncounted, most) = match is_txn {
            true => (UNCOUNTED_FIELDS.min(knob!(INLINE_FIELDS, 20)), service.server.options().fields_max()),
            false => (LIST_ELEMENTS_MAX, LIST_ELEMENTS_MAX),
        };
        let fields = if message.len() > uncounted { count_fields(&message, is_txn, most) } else { 0 };
        if fields <= uncounted {
            return begin(service, message, call);
        }
        if !is_txn {
            return Err(ApiError::BadProtobuf(format!("the request has more than {most} fields")));
        }
        Ok(counted_txn(service, message, fields, call, Box::new(begin)))
    }))
}

type Begin<B> = Box<dyn FnOnce(Arc<Service<B>>, Bytes, Call) -> Result<Responding, ApiError> + Send>;

/// Knows no type of a message, so that it is compiled once instead of for each RPC.
fn counted_txn<B: Backend>(
    service: Arc<Service<B>>,
    message: Bytes,
    fields: usize,
    call: Call,
    begin: Begin<B>,
) -> Responding {
    let size = (message.len(), fields);
    let serving = Arc::clone(&service);
    let serve = move |call| async move { begin(serving, message, call)?.await }.boxed();
    Box::pin(async move { service.serve_counted(call, size, serve).await })
}

/// Authenticates the caller. The method adds each request to the audit log.
fn many_requests<B, Serving>(
    service: &Arc<Service<B>>,
    serve: impl Fn(Arc<Service<B>>, Requests, Call) -> Serving + Send + Sync + 'static,
) -> Method
where
    B: Backend,
    Serving: Future<Output = Result<Responses, ApiError>> + Send + 'static,
{
    let service = Arc::clone(service);
    Method::ManyRequests(Box::new(move |requests, call| {
        Box::pin(serve(Arc::clone(&service), requests, service.authenticated(call)))
    }))
}

/// A health check, which has no caller and is not audited.
fn probe<B: Backend, Q: Message + Default + 'static>(
    service: &Arc<Service<B>>,
    serve: fn(Q) -> Result<Responses, ApiError>,
) -> Method {
    let service = Arc::clone(service);
    Method::OneRequest(Box::new(move |message, call| {
        service.admit(&call, false)?;
        Ok(Box::pin(std::future::ready(serve(decode(message)?))))
    }))
}
