//! Election: clients elect a leader, which can proclaim values.

use crate::{
    api::grpc::{
        lock_queue::{Changes, lease},
        watch::Leaderless,
    },
    api_error::ApiError,
    backend::Backend,
    proto::{
        mvccpb::KeyValue,
        v3electionpb::{
            CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
            ProclaimResponse, ResignRequest, ResignResponse,
        },
    },
    service::{Call, Service},
};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use prost::Message as _;
use quorate_core::{
    command::RequestError,
    kv::lock_queue::{self, Acquisition, Leader, Observation, QueueKey, SESSION_TTL_S, Source},
    types::Revision,
};
use tonic::Status;

/// One response for each new leader and for each value that it proclaims.
pub(crate) type LeaderResponses = BoxStream<'static, Result<LeaderResponse, Status>>;

impl<B: Backend> Service<B> {
    /// Returns once the caller is the leader. It stays the leader until the key in the response is deleted.
    pub(crate) async fn campaign(
        &self,
        request: CampaignRequest,
        call: &Call,
    ) -> Result<CampaignResponse, ApiError> {
        self.admit(call, false)?;
        let acquisition = Acquisition {
            name: request.name.clone(),
            lease: lease(request.lease),
            value: Some(request.value),
        };
        let ownership =
            self.acquire(acquisition, call).await.map_err(ApiError::relayed)?.ok_or(ApiError::NotElected)?;
        let leader = LeaderKey {
            name: request.name,
            key: ownership.queue_key.key,
            rev: ownership.queue_key.created.0,
            lease: ownership.lease.0,
        };
        Ok(CampaignResponse { header: self.header(ownership.queued_at), leader: Some(leader) })
    }

    pub(crate) async fn proclaim(
        &self,
        request: ProclaimRequest,
        call: &Call,
    ) -> Result<ProclaimResponse, ApiError> {
        self.admit(call, false)?;
        let leader = request.leader.ok_or(ApiError::LeaderMissing)?;
        let queue_key = QueueKey { key: leader.key, created: Revision(leader.rev) };
        let proclaiming = async {
            let lease = match lease(leader.lease) {
                Some(lease) => lease,
                None => self.grant(SESSION_TTL_S, call).await?,
            };
            self.run_internal_txn(lock_queue::replace(&queue_key, lease, request.value), call).await
        };
        let reply = proclaiming.await.map_err(ApiError::relayed)?;
        if reply.succeeded {
            Ok(ProclaimResponse { header: self.header(reply.revision) })
        } else {
            Err(ApiError::NotElected)
        }
    }

    /// Succeeds even if the caller is no longer the leader.
    pub(crate) async fn resign(
        &self,
        request: ResignRequest,
        call: &Call,
    ) -> Result<ResignResponse, ApiError> {
        self.admit(call, false)?;
        let leader = request.leader.ok_or(ApiError::LeaderMissing)?;
        let queue_key = QueueKey { key: leader.key, created: Revision(leader.rev) };
        let reply =
            self.run_internal_txn(lock_queue::remove(&queue_key), call).await.map_err(ApiError::relayed)?;
        Ok(ResignResponse { header: self.header(reply.revision) })
    }

    pub(crate) async fn leader(
        &self,
        request: LeaderRequest,
        call: &Call,
    ) -> Result<LeaderResponse, ApiError> {
        self.admit(call, false)?;
        let found = self
            .run_internal_txn(lock_queue::leader_query(&request.name), call)
            .await
            .map_err(ApiError::relayed)?;
        self.leader_response(lock_queue::leader(&found).ok_or(ApiError::NoLeaderElected)?)
    }

    /// Streams the current leader and its successors.
    pub(crate) fn observe(&self, request: &LeaderRequest, call: &Call) -> Result<LeaderResponses, ApiError> {
        self.admit(call, false)?;
        let name = request.name.clone();
        let observation = Observation::new(&request.name);
        let leaders = Leaders { service: self.clone(), call: call.clone(), name, observation, changes: None };
        let state = (leaders, Leaderless::of(self, call), self.server.stopping());
        let responses = stream::try_unfold(state, |(mut leaders, mut leaderless, mut stopping)| async move {
            let response = tokio::select! {
                biased;
                error = leaderless.wait_too_long() => Err(error),
                error = stopping.wait() => Err(error),
                response = leaders.next() => response,
            };
            Ok(Some((response?, (leaders, leaderless, stopping))))
        });
        Ok(responses.boxed())
    }

    fn leader_response(&self, leader: Leader) -> Result<LeaderResponse, ApiError> {
        let kv = KeyValue::decode(leader.kv.0).map_err(|_| RequestError::StorageFailed)?;
        Ok(LeaderResponse { header: self.header(leader.revision), kv: Some(kv) })
    }
}

/// Follows the leaders of one election.
struct Leaders<B> {
    service: Service<B>,
    call: Call,
    name: Bytes,
    observation: Observation,
    /// `None` if the current leader must be read first.
    changes: Option<Changes<B>>,
}

impl<B: Backend> Leaders<B> {
    async fn next(&mut self) -> Result<LeaderResponse, ApiError> {
        loop {
            let (leader, source) = match &mut self.changes {
                None => self.observation.on_queried(
                    &self.service.run_internal_txn(lock_queue::leader_query(&self.name), &self.call).await?,
                ),
                Some(changes) => {
                    let change = changes.next().await?;
                    self.observation.on_change(change.as_ref().map(|(revision, event)| (*revision, event)))
                }
            };
            match source {
                Source::Same => {}
                Source::Query => self.changes = None,
                Source::Watch(request) => {
                    let changes = Changes::open(&self.service, &self.call);
                    changes.add(request).await?;
                    self.changes = Some(changes);
                }
            }
            if let Some(leader) = leader {
                return self.service.leader_response(leader);
            }
        }
    }
}
