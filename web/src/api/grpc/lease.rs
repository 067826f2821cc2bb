//! Lease: grants and revocations go through the Raft log; the leader answers keepalives and questions about
//! the remaining time.

use crate::{
    api::grpc::in_order::in_order,
    api_error::ApiError,
    backend::{Backend, Consistency},
    limits::permit::WithPermit,
    proto::etcdserverpb as pb,
    service::{Call, Service},
};
use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use prost::Message as _;
use quorate_core::knob;
use quorate_core::{
    command::{LeaseGrant, LeaseRevoke},
    kv::auth::AuthRevision,
    kv::lease::LeaseCall,
    machine::View,
    types::LeaseId,
};
use std::{
    pin::pin,
    sync::Arc,
    task::{Poll, ready},
};
use tonic::Status;

/// Keepalives of a stream that are processed at once. At this number, no further requests are read.
pub(crate) const KEEP_ALIVES_AHEAD: usize = 64;
/// Maximum size of an id in the list of leases.
const LEASE_BYTES: u64 = 16;

/// Responses of a keepalive stream.
pub(crate) type KeepAliveResponses = BoxStream<'static, Result<pb::LeaseKeepAliveResponse, Status>>;

impl<B: Backend> Service<B> {
    pub(crate) async fn lease_grant(
        &self,
        request: pb::LeaseGrantRequest,
        call: &Call,
    ) -> Result<pb::LeaseGrantResponse, ApiError> {
        self.admit(call, false)?;
        self.require_user(call)?;
        let bytes = request.encoded_len();
        let lease = if request.id == 0 { self.server.new_lease_id() } else { LeaseId(request.id) };
        let ttl_s = request.ttl.max(self.server.options().lease_ttl_min_s);
        let (revision, LeaseGrant { lease, ttl_s }) =
            self.validate_and_propose(LeaseGrant { lease, ttl_s }, bytes, call).await?;
        call.record.describe(|subject| subject.lease(lease.0));
        Ok(pb::LeaseGrantResponse {
            header: self.header(revision),
            id: lease.0,
            ttl: ttl_s,
            error: String::new(),
        })
    }

    pub(crate) async fn lease_revoke(
        &self,
        request: pb::LeaseRevokeRequest,
        call: &Call,
    ) -> Result<pb::LeaseRevokeResponse, ApiError> {
        self.admit(call, false)?;
        let bytes = request.encoded_len();
        let revision =
            self.validate_and_propose(LeaseRevoke { lease: LeaseId(request.id) }, bytes, call).await?;
        Ok(pb::LeaseRevokeResponse { header: self.header(revision) })
    }

    /// Responds in the order of the requests and processes several at once. The first error ends the stream.
    pub(crate) fn lease_keep_alive(
        &self,
        requests: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Send + 'static,
        call: &Call,
    ) -> Result<KeepAliveResponses, ApiError> {
        self.admit(call, false)?;
        let login = self.login(call);
        let of_stream = Arc::new((self.clone(), call.clone()));
        let renewals = requests.map(move |request| {
            let of_stream = Arc::clone(&of_stream);
            async move {
                let (service, call) = &*of_stream;
                let request = request?;
                let record = call.record.of_request(&request).unwrap_or_default();
                let response = service.keep_alive(request, login, call).await;
                record.finish(&response);
                Ok(response?)
            }
        });
        let mut responses = in_order(renewals, knob!(KEEP_ALIVES_AHEAD, 2));
        let mut stopping = self.server.stopping();
        let mut has_failed = false;
        let until_error = stream::poll_fn(move |context| {
            if has_failed {
                return Poll::Ready(None);
            }
            let response =
                if stopping.has_begun() { Poll::Pending } else { responses.poll_next_unpin(context) };
            let response = match response {
                Poll::Ready(response) => response,
                Poll::Pending => Some(Err(ready!(pin!(stopping.wait()).poll(context)).into())),
            };
            has_failed = matches!(response, Some(Err(_)));
            Poll::Ready(response)
        });
        Ok(until_error.boxed())
    }

    async fn keep_alive(
        &self,
        request: pb::LeaseKeepAliveRequest,
        login: Option<AuthRevision>,
        call: &Call,
    ) -> Result<pb::LeaseKeepAliveResponse, ApiError> {
        // As in etcd, the revision is from before the renewal, so the lease still exists at that revision.
        let view = self.backend.current();
        view.check_may_keep(call.context.caller, LeaseId(request.id))?;
        view.auth().check_login(call.context.caller, login)?;
        let header = self.header(view.revision());
        let time = self.backend.lease(LeaseCall::KeepAlive(LeaseId(request.id)), call.context).await?;
        Ok(pb::LeaseKeepAliveResponse { header, id: request.id, ttl: time.map_or(0, |time| time.ttl_s) })
    }

    pub(crate) async fn lease_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
        call: &Call,
    ) -> Result<WithPermit<pb::LeaseTimeToLiveResponse>, ApiError> {
        self.admit(call, false)?;
        let lease = LeaseId(request.id);
        self.require_user(call)?;
        let gone =
            |header| pb::LeaseTimeToLiveResponse { header, id: request.id, ttl: -1, ..Default::default() };
        let Some(time) = self.backend.lease(LeaseCall::TimeToLive(lease), call.context).await? else {
            return Ok(WithPermit::free(gone(self.header(self.backend.current().revision()))));
        };
        let response = |header, keys| pb::LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: time.remaining_s,
            granted_ttl: time.ttl_s,
            keys,
        };
        if !request.keys {
            return Ok(WithPermit::free(response(
                self.header(self.backend.current().revision()),
                Vec::new(),
            )));
        }
        let view = self.view(Consistency::Linearizable, call).await?;
        let header = self.header(view.revision());
        if view.lease(lease).is_none() {
            return Ok(WithPermit::free(gone(header)));
        }
        view.check_may_see_keys(call.context.caller, lease)?;
        let bytes = view.lease_key_bytes(lease);
        let list = move |view: &View<B::Reader>| Ok(view.lease_keys(lease).collect());
        let WithPermit { response: keys, permit } = self.read_whole(view, bytes, call, list).await?;
        Ok(WithPermit { response: response(header, keys), permit })
    }

    /// Lists the leases that this member has applied, sorted by id.
    pub(crate) async fn lease_leases(
        &self,
        call: &Call,
    ) -> Result<WithPermit<pb::LeaseLeasesResponse>, ApiError> {
        self.admit(call, false)?;
        self.require_user(call)?;
        let view = self.backend.current();
        view.check_not_diverged()?;
        let header = self.header(view.revision());
        let bytes = view.lease_count() * LEASE_BYTES;
        let caller = call.context.caller;
        let list = move |view: &View<B::Reader>| {
            let mut leases = Vec::new();
            for (lease, _) in view.leases() {
                view.check_may_see_keys(caller, lease)?;
                leases.push(pb::LeaseStatus { id: lease.0 });
            }
            Ok(pb::LeaseLeasesResponse { header, leases })
        };
        self.read_whole(view, bytes, call, list).await
    }
}
