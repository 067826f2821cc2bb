//! Asks the cluster what it has now. Only members of one cluster count: a member that has restarted without its
//! data may have founded another one.

use super::Backup;
use crate::commands::{
    client::{ANSWER_LIMIT, Channel, reader},
    requests::only,
};
use futures::future::join_all;
use quorate_core::types::{ClusterId, Revision};
use quorate_web::proto::etcdserverpb::{
    AuthStatusRequest, StatusRequest, auth_client::AuthClient, maintenance_client::MaintenanceClient,
};
use std::collections::BTreeSet;
use tokio::time::timeout;
use tonic::{Code, Status};
use xxhash_rust::xxh3::xxh3_64;

/// The cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub cluster: ClusterId,
    pub revision: Revision,
    /// See [`quorate_core::backup::Base::status`].
    pub status: u64,
}

impl Backup<'_> {
    /// Takes the id of the cluster from the members that answer, unless it is known. Without any answer, the
    /// first later one counts.
    ///
    /// # Errors
    /// The members belong to different clusters.
    pub(super) async fn identify_cluster(&self) -> Result<(), String> {
        if self.cluster.get().is_some() || self.client.members().len() == 1 {
            return Ok(());
        }
        let ask = async |(_, member): &(String, Channel)| {
            let status = async |member| MaintenanceClient::new(member).status(StatusRequest {}).await;
            let answer = timeout(ANSWER_LIMIT, self.client.ask_member(member, status)).await.ok()?.ok()?;
            Some(ClusterId(answer.into_inner().header?.cluster_id))
        };
        let found: BTreeSet<_> =
            join_all(self.client.members().iter().map(ask)).await.into_iter().flatten().collect();
        if found.len() > 1 {
            let ids: Vec<String> = found.iter().map(ToString::to_string).collect();
            return Err(format!(
                "the members in --endpoints belong to different clusters ({}): choose one with --cluster-id",
                ids.join(", ")
            ));
        }
        self.cluster.set(found.first().copied());
        Ok(())
    }

    /// The revision with all acknowledged writes. Afterwards, this member has applied them.
    ///
    /// # Errors
    /// [`Code::Unavailable`] for a member of another cluster, so that the client asks the next one.
    pub(super) async fn newest_revision(&self, member: Channel) -> Result<(ClusterId, Revision), Status> {
        let header = reader(member).range(only("\0")).await?.into_inner().header.unwrap_or_default();
        let found = ClusterId(header.cluster_id);
        let wanted = self.cluster.get().unwrap_or(found);
        self.cluster.set(Some(wanted));
        if found != wanted {
            return Err(Status::unavailable(format!(
                "cluster ID mismatch: the member belongs to cluster {found}, but this is a backup of cluster \
                 {wanted}. If the new cluster has the wanted data, add --cluster-id {found}"
            )));
        }
        Ok((found, Revision(header.revision)))
    }

    /// As [`Self::newest_revision`], with the users, roles and alarms at this revision or later.
    pub(super) async fn look(&self, member: Channel) -> Result<Seen, Status> {
        let (cluster, revision) = self.newest_revision(member.clone()).await?;
        let auth = match AuthClient::new(member.clone()).auth_status(AuthStatusRequest {}).await {
            // etcd 3.4 does not tell.
            Err(status) if status.code() == Code::Unimplemented => None,
            auth => Some(auth?.into_inner()).map(|auth| (auth.enabled, auth.auth_revision)),
        };
        let errors = MaintenanceClient::new(member).status(StatusRequest {}).await?.into_inner().errors;
        let alarms = ["NOSPACE", "CORRUPT"].map(|alarm| errors.iter().any(|error| error.contains(alarm)));
        Ok(Seen { cluster, revision, status: xxh3_64(format!("{auth:?} {alarms:?}").as_bytes()) })
    }
}
