//! The content of a store, for tests that copy it: keys at every readable revision, leases, users and roles.

use crate::{
    client::Client,
    message::{self, OPEN, op},
    users::{self, Access},
};
use anyhow::Result;
use quorate_web::proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthUserGetRequest, AuthUserListRequest, LeaseLeasesRequest,
    PutRequest, RangeRequest,
};

/// A text that occurs only in the value that [`fill`] writes last.
pub const LAST_VALUE: &str = "the last value ";

/// Writes a history with transactions, deletions, a compaction at revision 4, leases, and the user `someone`.
/// This user may read and write keys that begin with `t`. Returns the content.
pub async fn fill(client: &Client) -> Result<Vec<String>> {
    for (key, value) in [("a", "1"), ("a", "2"), ("b", "1")] {
        client.set(key, value).await?;
    }
    client.delete(message::delete("b", "")).await?;
    client.compact(4).await?;
    for (lease, key) in [(1, "revoked"), (2, "leased")] {
        client.grant(lease, 3_600).await?;
        client.put(PutRequest { lease, ..message::put(key, "1") }).await?;
    }
    client.revoke(1).await?;
    let put = |key, value| op(message::put(key, value));
    let changes = [put("t1", "1"), put("t2", "2"), op(message::delete("a", "")), put("t3", "3")];
    client.txn(message::all(changes)).await?;
    users::add_role(client, "editor", Access::Readwrite, "t", "u").await?;
    users::add(client, "someone", &["editor"]).await?;
    client.set("late", "1").await?;
    client.delete(message::delete("t1", "")).await?;
    client.set("long", &LAST_VALUE.repeat(7_000)).await?;
    read(client).await
}

/// Describes the content in lines of text.
pub async fn read(client: &Client) -> Result<Vec<String>> {
    read_until(client, client.revision().await?).await
}

/// Like [`read`], without the revisions after `newest`.
pub async fn read_until(client: &Client, newest: i64) -> Result<Vec<String>> {
    Ok([leases_and_users(client).await?, keys(client, newest).await?].concat())
}

/// Describes the keys at `newest` and at each readable revision before it.
pub async fn keys(client: &Client, newest: i64) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for revision in (1..=newest).rev() {
        let range = match client.range(RangeRequest { revision, ..message::range(OPEN, OPEN) }).await {
            Err(status) if status.message().contains("has been compacted") => break,
            range => range?,
        };
        lines.push(format!("revision {revision}"));
        lines.extend(range.kvs.iter().map(|kv| {
            let fields = (kv.create_revision, kv.mod_revision, kv.version, kv.lease);
            format!("{:?} {fields:?} has the checksum {}", kv.key, crc32c::crc32c(&kv.value))
        }));
    }
    Ok(lines)
}

/// Describes the content except the keys.
pub async fn leases_and_users(client: &Client) -> Result<Vec<String>> {
    let (mut lines, mut auth) = (Vec::new(), client.auth());
    for lease in client.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases {
        let found = client.time_to_live(lease.id).await?;
        lines.push(format!("lease {} of {} s has the keys {:?}", lease.id, found.granted_ttl, found.keys));
    }
    for name in auth.user_list(AuthUserListRequest {}).await?.into_inner().users {
        let found = auth.user_get(AuthUserGetRequest { name: name.clone() }).await?.into_inner();
        lines.push(format!("user {name} has the roles {:?}", found.roles));
    }
    for role in auth.role_list(AuthRoleListRequest {}).await?.into_inner().roles {
        let found = auth.role_get(AuthRoleGetRequest { role: role.clone() }).await?.into_inner();
        lines.push(format!("role {role} has the permissions {:?}", found.perm));
    }
    // The order of leases depends on their remaining time.
    lines.sort();
    Ok(lines)
}
