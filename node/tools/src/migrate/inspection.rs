//! Inspects the source before the migration: problems, size, and the expected length of the switch-over.

use super::source::{self, DISARM, Writes};
use crate::{
    client::{ANSWER_LIMIT, Client, requests::every_key},
    output::table,
};
use anyhow::{Result, bail, ensure};
use quorate_web::proto::etcdserverpb::RangeRequest;
use std::{fmt, time::Duration};
use tokio::time::Instant;

/// The oldest release of etcd with a compatible database.
const VERSION_MIN: (u32, u32) = (3, 4);
/// The switch-over takes about this time, in addition to the hash of all keys and the leases.
const SWITCH_OVER: Duration = Duration::from_millis(800);

#[derive(Debug)]
pub struct Inspection {
    versions: Vec<String>,
    unreachable: Vec<String>,
    bytes: i64,
    keys: i64,
    revision: i64,
    leases: usize,
    shortest_lease_s: Option<i64>,
    is_auth_enabled: bool,
    pub writes: Writes,
    /// The expected time without writes.
    pause: Duration,
}

/// # Errors
/// A problem that prevents the migration, with the next step.
pub async fn inspect(client: &Client, without_v2: bool) -> Result<Inspection> {
    let writes = source::writes(client).await?;
    let (mut versions, mut unreachable, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (address, member) in client.members() {
        match client.status(member, ANSWER_LIMIT).await {
            Some(status) => {
                bytes = bytes.max(status.db_size_in_use);
                require_version(address, &status.version)?;
                versions.push(status.version);
            }
            None => unreachable.push(address.clone()),
        }
    }
    versions.sort_unstable();
    versions.dedup();
    ensure!(!versions.is_empty(), "no member in --from tells its version: try again");
    if !without_v2 && let Some(reason) = client.v2_data_of_etcd(&versions).await {
        bail!(
            "{reason}, which a copy lacks. To keep them, start Quorate on the data directories of etcd instead. \
             To leave them behind, add --without-v2"
        );
    }
    let count = RangeRequest { count_only: true, ..every_key() };
    let (is_auth_enabled, _) = source::auth(client).await?;
    let counted = client.range(&count).await?;
    let began = Instant::now();
    let (_, leases) = futures::try_join!(source::hash(client), source::leases(client))?;
    Ok(Inspection {
        versions,
        unreachable,
        bytes,
        keys: counted.count,
        revision: counted.header.unwrap_or_default().revision,
        leases: leases.len(),
        shortest_lease_s: leases.values().min().copied(),
        is_auth_enabled,
        writes,
        pause: began.elapsed() + SWITCH_OVER,
    })
}

fn require_version(address: &str, version: &str) -> Result<()> {
    let mut numbers = version.split('.').map_while(|number| number.parse().ok());
    match numbers.next().zip(numbers.next()) {
        Some(found) if found >= VERSION_MIN => Ok(()),
        _ => bail!("{address} runs etcd {version}: upgrade all members to etcd 3.4 or newer first"),
    }
}

impl fmt::Display for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let auth = if self.is_auth_enabled { "enabled" } else { "disabled" };
        let leases = self.shortest_lease_s.map_or_else(
            || "none".into(),
            |shortest| format!("{}, the shortest with {shortest} s", self.leases),
        );
        let mut rows = vec![
            ("SOURCE", format!("etcd {}", self.versions.join(", "))),
            ("REVISION", self.revision.to_string()),
            ("KEYS", format!("{} ({} MB with their history)", self.keys, self.bytes / 1_000_000 + 1)),
            ("LEASES", leases),
            ("AUTHENTICATION", auth.into()),
            (
                "WRITES REFUSED",
                format!("for about {:.1} s, until the new members have started", self.pause.as_secs_f64()),
            ),
            ("DOES NOT MOVE", "cluster ID, member IDs, login tokens, keys of the v2 API".into()),
        ];
        if !self.unreachable.is_empty() {
            rows.push(("UNREACHABLE", self.unreachable.join(", ")));
        }
        match self.writes {
            Writes::Accepted => {}
            Writes::Fenced => rows.push(("WRITES", "refused by a switch-over that is in progress".into())),
            Writes::Moved => rows.push((
                "WRITES",
                format!("refused since an earlier migration; if no new member has started, run `{DISARM}`"),
            )),
        }
        let rows: Vec<_> = rows.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
        f.write_str(&table(&[], rows))
    }
}
