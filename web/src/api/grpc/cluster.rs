//! Cluster: membership. Changes go through the Raft log one at a time, and the leader decides whether each is
//! allowed.

use crate::{
    api::grpc::convert,
    api_error::ApiError,
    backend::{Backend, Consistency},
    proto::etcdserverpb as pb,
    service::{Call, Service},
    url::Url,
};
use quorate_core::{
    command::SizeLimit,
    types::{MemberId, Revision, entry::MembershipChange},
};

impl<B: Backend> Service<B> {
    /// Sorted by id. As in all RPCs of this service, the header has no revision.
    pub(crate) async fn member_list(
        &self,
        request: pb::MemberListRequest,
        call: &Call,
    ) -> Result<pb::MemberListResponse, ApiError> {
        self.admit(call, false)?;
        self.require_user(call)?;
        let consistency =
            if request.linearizable { Consistency::Linearizable } else { Consistency::Serializable };
        let view = self.view(consistency, call).await?;
        let members = view.members().into_iter().map(convert::member).collect();
        Ok(pb::MemberListResponse { header: self.header(Revision(0)), members })
    }

    /// Ids are never reused, so a removed member can never come back.
    pub(crate) async fn member_add(
        &self,
        request: pb::MemberAddRequest,
        call: &Call,
    ) -> Result<pb::MemberAddResponse, ApiError> {
        self.admit_root(call)?;
        let peer_urls = peer_urls(&request.peer_ur_ls)?;
        let id = self.backend.new_member_id(&peer_urls);
        let learner = request.is_learner;
        let members = self
            .reconfigure(MembershipChange::Add { member: id, peer_urls: peer_urls.clone(), learner }, call)
            .await?;
        let member =
            pb::Member { id: id.0, peer_ur_ls: peer_urls, is_learner: learner, ..pb::Member::default() };
        Ok(pb::MemberAddResponse { header: self.header(Revision(0)), member: Some(member), members })
    }

    pub(crate) async fn member_remove(
        &self,
        request: pb::MemberRemoveRequest,
        call: &Call,
    ) -> Result<pb::MemberRemoveResponse, ApiError> {
        self.admit_root(call)?;
        if self.backend.current().is_superseded() || self.backend.status().raft.fork.is_some() {
            return Err(ApiError::MayHaveNewerData);
        }
        let members = self.reconfigure(MembershipChange::Remove(MemberId(request.id)), call).await?;
        Ok(pb::MemberRemoveResponse { header: self.header(Revision(0)), members })
    }

    pub(crate) async fn member_update(
        &self,
        request: pb::MemberUpdateRequest,
        call: &Call,
    ) -> Result<pb::MemberUpdateResponse, ApiError> {
        self.admit_root(call)?;
        let change = MembershipChange::Update {
            member: MemberId(request.id),
            peer_urls: peer_urls(&request.peer_ur_ls)?,
        };
        let members = self.reconfigure(change, call).await?;
        Ok(pb::MemberUpdateResponse { header: self.header(Revision(0)), members })
    }

    pub(crate) async fn member_promote(
        &self,
        request: pb::MemberPromoteRequest,
        call: &Call,
    ) -> Result<pb::MemberPromoteResponse, ApiError> {
        self.admit_root(call)?;
        let members = self.reconfigure(MembershipChange::Promote(MemberId(request.id)), call).await?;
        Ok(pb::MemberPromoteResponse { header: self.header(Revision(0)), members })
    }

    async fn reconfigure(&self, change: MembershipChange, call: &Call) -> Result<Vec<pb::Member>, ApiError> {
        let members = self.backend.reconfigure(change, call.context).await?;
        Ok(members.into_iter().map(convert::member).collect())
    }
}

/// Accepts only URLs that other members can connect to.
fn peer_urls(texts: &[String]) -> Result<Vec<String>, ApiError> {
    SizeLimit::PEER_URLS.check(texts.iter().map(|text| text.len() as u64).sum())?;
    let urls = Url::list(texts).map_err(|_| ApiError::BadMemberUrls)?;
    if urls.iter().any(Url::is_unix) {
        return Err(ApiError::UnixPeerUrl);
    }
    Ok(urls.iter().map(ToString::to_string).collect())
}
