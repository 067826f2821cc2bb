//! Requests for the content of a cluster that changes without a revision, so that no watch reports it.

use crate::client::{ANSWER_LIMIT, Channel, Client, newest_revision, root_cause};
use anyhow::{Context as _, Result, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use quorate_core::{kv::auth::AuthRevision, types::LeaseId};
use quorate_node::{
    client::{
        AUTH_NOT_ENABLED, Settings,
        dialer::{Dialer, Io},
    },
    net::page,
};
use quorate_web::proto::etcdserverpb::{
    AuthStatusRequest, AuthenticateRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest,
    auth_client::AuthClient, lease_client::LeaseClient,
};
use std::collections::BTreeMap;
use tokio::time::timeout;
use tonic::{Code, Status};

/// Number of leases that are read at the same time.
const LEASES_AT_ONCE: usize = 32;
const AUTH_REVISION_METRIC: &str = "etcd_debugging_auth_revision";

/// All leases of a member with their TTLs in seconds. The TTLs in `known` are not requested again.
pub async fn leases(
    member: &Channel,
    known: &BTreeMap<LeaseId, i64>,
) -> Result<BTreeMap<LeaseId, i64>, Status> {
    let client = LeaseClient::new(member.clone()).max_decoding_message_size(usize::MAX);
    let listed = client.clone().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases;
    let ttl = async |id| match known.get(&LeaseId(id)) {
        Some(ttl_s) => Ok::<_, Status>((LeaseId(id), *ttl_s)),
        None => {
            let found = client.clone().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await?;
            Ok((LeaseId(id), found.into_inner().granted_ttl))
        }
    };
    let ttls = stream::iter(listed).map(|lease| ttl(lease.id)).buffer_unordered(LEASES_AT_ONCE);
    // A lease that was revoked in the meantime has no TTL.
    ttls.try_filter(|(_, ttl_s)| std::future::ready(*ttl_s > 0)).try_collect().await
}

impl Client {
    /// Whether authentication is enabled, and the revision of users and roles, or why that is unknown.
    pub async fn auth_status(&self, member: Channel) -> Result<(bool, Result<AuthRevision>), Status> {
        let mut auth = AuthClient::new(member);
        match auth.auth_status(AuthStatusRequest {}).await.map(tonic::Response::into_inner) {
            // The member is etcd 3.4.
            Err(status) if status.code() == Code::Unimplemented => {}
            found => return found.map(|found| (found.enabled, Ok(AuthRevision(found.auth_revision)))),
        }
        let revision = self.page("/metrics").await.and_then(|(_, metrics)| {
            let value =
                metrics.lines().find_map(|line| line.strip_prefix(AUTH_REVISION_METRIC)?.trim().parse().ok());
            value.map(AuthRevision).with_context(|| format!("etcd lacks the metric {AUTH_REVISION_METRIC}"))
        });
        let revision = revision.context("cannot detect changes of users and roles");
        // etcd logs each failed login. One is enough, because `auth disable` raises the revision.
        if self.enabled_at.get().is_none_or(|known| revision.as_ref().ok() != Some(&known)) {
            match auth.authenticate(AuthenticateRequest::default()).await {
                Err(status) if status.message() == AUTH_NOT_ENABLED => return Ok((false, revision)),
                Err(status) if status.code() != Code::InvalidArgument => return Err(status),
                _ => self.enabled_at.set(revision.as_ref().ok().copied()),
            }
        }
        Ok((true, revision))
    }

    /// Tells the operator if members of these versions may have v2 data that their snapshots lack.
    pub async fn v2_data_of_etcd(&self, versions: &[String]) -> Option<String> {
        versions.iter().find(|version| version.starts_with("3.4.") || version.starts_with("3.5."))?;
        // No request lists hidden keys, so an empty root proves nothing.
        match self.page("/v2/stats/store").await {
            Ok((StatusCode::NOT_FOUND, _)) => None,
            Ok(_) => Some("etcd serves the v2 API, so it may have v2 keys or v2 users".into()),
            Err(reason) => Some(format!("etcd may have v2 keys or v2 users ({reason:#})")),
        }
    }

    /// A page of a member that has applied all acknowledged writes.
    pub async fn page(&self, path: &str) -> Result<(StatusCode, String)> {
        let mut failure = String::new();
        for (address, member) in self.members_in_turn() {
            let ask = async {
                self.ask_member(member, newest_revision).await?;
                let (stream, host) = connect(self.settings(), address).await?;
                anyhow::Ok(page::get(stream, &host, path, String::new()).await?)
            };
            match timeout(ANSWER_LIMIT, Box::pin(ask)).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(page) => return Ok((page.status(), page.into_body())),
                Err(error) => failure = format!("cannot read {address}{path}: {}", root_cause(&*error)),
            }
        }
        bail!(failure)
    }
}

/// Opens a connection to a member for HTTP/1.1, and returns it with the name of its host.
pub(super) async fn connect(settings: &Settings, address: &str) -> Result<(Box<dyn Io>, String)> {
    let dialer = Dialer::new(settings, address)?;
    Ok((dialer.connect("http/1.1").await?, dialer.origin().host().unwrap_or_default().to_owned()))
}
