//! Asks the cluster what it has now. Only members of one cluster count: a member that has restarted without its
//! data may have founded another one.

use super::Backup;
use crate::{
    backup::directory::Unversioned,
    client::{ANSWER_LIMIT, Channel, leases, member_status, reader, requests::only},
    output::report,
};
use anyhow::{Result, bail};
use futures::future::join_all;
use quorate_core::types::{ClusterId, Revision};
use quorate_web::proto::quoratepb::{V2RowsRequest, backup_client::BackupClient};
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Code, Status};
use xxhash_rust::xxh3::xxh3_64;

/// The cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    pub cluster: ClusterId,
    pub revision: Revision,
    /// See [`quorate_etcd::Base::status`].
    pub status: u64,
}

impl Backup<'_> {
    /// Takes the id of the cluster from the members that answer, unless it is known. Without any answer, the
    /// first later one counts.
    ///
    /// # Errors
    /// The members belong to different clusters.
    pub(super) async fn identify_cluster(&self) -> Result<()> {
        if self.cluster.get().is_some() || self.client.members().len() == 1 {
            return Ok(());
        }
        let ask = async |(_, member): &(String, Channel)| {
            Some(ClusterId(self.client.status(member, ANSWER_LIMIT).await?.header?.cluster_id))
        };
        let found: BTreeSet<_> =
            join_all(self.client.members().iter().map(ask)).await.into_iter().flatten().collect();
        if found.len() > 1 {
            let ids: Vec<String> = found.iter().map(ToString::to_string).collect();
            bail!(
                "the members in --endpoints belong to different clusters ({}): choose one with --cluster-id",
                ids.join(", ")
            );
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
        let (is_enabled, auth_revision) = self.client.auth_status(member.clone()).await?;
        let auth = (is_enabled, auth_revision.ok());
        let errors = member_status(member).await?.errors;
        // Builds of etcd differ in their spaces.
        let alarms: BTreeSet<_> = errors
            .iter()
            .filter(|error| error.contains("alarm:"))
            .map(|alarm| alarm.replace(' ', ""))
            .collect();
        Ok(Seen { cluster, revision, status: xxh3_64(format!("{auth:?} {alarms:?}").as_bytes()) })
    }

    /// Reads the leases and the v2 tree, and then the revision. An unchanged tree is returned without its rows.
    pub(super) async fn unversioned(
        &self,
        member: Channel,
        known: &Unversioned,
    ) -> Result<(Unversioned, Revision), Status> {
        self.newest_revision(member.clone()).await?;
        let leases = leases(&member, &known.leases).await?;
        let mut found = Unversioned { leases, v2_index: known.v2_index, v2_rows: BTreeMap::new() };
        let mut backups = BackupClient::new(member.clone()).max_decoding_message_size(usize::MAX);
        let read = async {
            let mut pieces =
                backups.v2_rows(V2RowsRequest { known_index: known.v2_index }).await?.into_inner();
            while let Some(piece) = pieces.message().await? {
                found.v2_index = piece.index;
                found.v2_rows.extend(piece.rows.into_iter().map(|row| (row.key, row.value)));
            }
            Ok(())
        };
        // etcd lacks this RPC.
        read.await.or_else(
            |status: Status| if status.code() == Code::Unimplemented { Ok(()) } else { Err(status) },
        )?;
        Ok((found, self.newest_revision(member).await?.1))
    }

    pub(super) async fn warn_of_missing_content(&self, member: &Channel) {
        if let Ok(Ok((_, Err(reason)))) =
            tokio::time::timeout(ANSWER_LIMIT, self.client.auth_status(member.clone())).await
        {
            report(format_args!("{reason:#}. This backup saves them only with each snapshot"));
        }
        let version = self.client.status(member, ANSWER_LIMIT).await.map(|status| status.version);
        if let Some(reason) = self.client.v2_data_of_etcd(version.as_slice()).await {
            report(format_args!(
                "{reason}. This backup lacks them: also keep a copy of etcd's data directory"
            ));
        }
    }
}
