//! Leases that their holders renew all the time, so none of them may expire.

use super::{Load, Pace};
use crate::{client::Client, cluster::Cluster, wait::eventually};
use anyhow::{Result, bail};
use futures::future::try_join_all;
use std::time::Duration;
use tokio::time::timeout;

/// After this time, a renewal goes to the next member.
const RENEWAL_LIMIT: Duration = Duration::from_secs(5);
/// Pause between a response and the next renewal.
const PAUSE: Duration = Duration::from_secs(1);

/// One lease for each member, with the IDs from 1 on. They are renewed until this value is dropped.
#[derive(Debug)]
pub struct RenewedLeases {
    members: Vec<Client>,
    _renewals: Load,
}

impl RenewedLeases {
    pub async fn grant(cluster: &Cluster, ttl_s: i64) -> Result<Self> {
        let connect = || Vec::from_iter(cluster.members.iter().map(|member| member.client.reconnected()));
        let (members, holders) = (connect(), connect());
        // The renewals start first, because a grant may take long on a busy machine.
        let renewals = Load::start(Pace::Clients(holders.len(), PAUSE), async move |holder, _| {
            renew(&holders, holder).await.map(drop)
        });
        for (holder, member) in members.iter().enumerate() {
            // A grant whose response was lost may have happened.
            let grant = async || {
                let granted = member.grant(id(holder), ttl_s).await;
                Ok(granted.is_ok() || renew(&members, holder).await?)
            };
            eventually("a lease is granted", grant).await?;
        }
        Ok(Self { members, _renewals: renewals })
    }

    /// The number of leases that no longer exist. Waits until the cluster serves.
    pub async fn lost(&self) -> Result<usize> {
        let exists = |holder| {
            eventually("a renewal gets a response", async move || {
                renew(&self.members, holder).await.map(Some)
            })
        };
        let all = try_join_all((0..self.members.len()).map(exists)).await?;
        Ok(all.into_iter().filter(|exists| !exists).count())
    }
}

fn id(holder: usize) -> i64 {
    holder as i64 + 1
}

/// Tries the holder's own member, and then the others. Returns whether the lease exists.
async fn renew(members: &[Client], holder: usize) -> Result<bool> {
    for member in members.iter().cycle().skip(holder).take(members.len()) {
        if let Ok(Ok(response)) = timeout(RENEWAL_LIMIT, member.keep_alive(id(holder))).await {
            return Ok(response.ttl > 0);
        }
    }
    bail!("no member has renewed the lease {}", id(holder))
}
