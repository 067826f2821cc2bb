//! A registry: keys in another cluster, in which the members of a new cluster find each other. The keys are
//! those of etcd, so one registry can serve both etcd clusters and Quorate clusters. A single cluster cannot
//! mix the two.
//!
//! `/_etcd/registry/TOKEN/_config/size` has the number of members, and is written by the operator. Each
//! member adds `/_etcd/registry/TOKEN/members/ID` with its name and URLs. The first members to register form
//! the cluster.

use crate::client::{
    Client, Settings,
    requests::{below, only, put, when},
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use quorate_client::Keys;
use quorate_config::discovery::Registry;
use quorate_core::types::MemberId;
use quorate_web::proto::mvccpb::KeyValue;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;
use tonic::Status;

const PREFIX: &str = "/_etcd/registry";
/// Pause after the registry has failed to report a new member.
const PAUSE: Duration = Duration::from_secs(1);

/// Registers this member and waits for the others. Returns all in the notation of `--initial-cluster`.
///
/// # Errors
/// The registry rejects a request, or has no place for this member.
pub async fn join(registry: &Registry, member: MemberId, own: &str) -> Result<String> {
    let client = Client::new(Settings::of_registry(registry.clone()))?;
    let folder = format!("{PREFIX}/{}", registry.token.trim_matches('/'));
    let members = format!("{folder}/members/");
    let key = format!("{folder}/members/{member}");
    let size = size(&client, &format!("{folder}/_config/size")).await?;
    let rejected = |status: Status| anyhow!("the registry rejected a request: {}", status.message());
    // Checks for a free place before writing, so that a full registry stays unchanged.
    first_members(client.range(&below(&members)).await.map_err(rejected)?.kvs, size, &key)?;
    client.txn(&when(Vec::new(), [put(&key, own, 0)], None)).await.map_err(rejected)?;
    let mut logged = 0;
    loop {
        let found = client.range(&below(&members)).await.map_err(rejected)?;
        let revision = found.header.unwrap_or_default().revision;
        let first = first_members(found.kvs, size, &key)?;
        if first.len() == size {
            return list(&first);
        }
        if logged != first.len() {
            logged = first.len();
            tracing::info!(
                target: "quorate", registered = logged, size,
                "waiting for the other members to register"
            );
        }
        match client.library().watch(Keys::prefix(&members), revision).next().await {
            Err(error) if error.is_temporary() => sleep(PAUSE).await,
            update => drop(update.map_err(|error| anyhow!("the registry rejected a request: {error}"))?),
        }
    }
}

async fn size(client: &Client, key: &str) -> Result<usize> {
    let next_step = format!("run `quorate put {key} NUMBER-OF-MEMBERS` in the cluster of the registry");
    let found = client.range(&only(key)).await.map_err(|status| anyhow!("{}", status.message()))?;
    let Some(size) = found.kvs.first() else {
        bail!("discovery: size key not found; {next_step}");
    };
    let text = String::from_utf8_lossy(&size.value);
    let size = text.trim().parse().ok().filter(|size| *size > 0);
    size.with_context(|| {
        format!("discovery: size key is bad: {text:?} is not a number of members; {next_step}")
    })
}

/// The members that registered first, at most as many as the cluster has. `own`: the key of this member.
fn first_members(mut registered: Vec<KeyValue>, size: usize, own: &str) -> Result<Vec<KeyValue>> {
    registered.retain(|member| member.value.contains(&b'='));
    registered.sort_by_key(|member| member.create_revision);
    let has_place = registered.len() < size || registered[..size].iter().any(|member| member.key == own);
    ensure!(
        has_place,
        "discovery: cluster is full: {size} other members have registered; use a new token for each new \
         cluster"
    );
    registered.truncate(size);
    Ok(registered)
}

fn list(members: &[KeyValue]) -> Result<String> {
    let texts: Vec<_> = members.iter().map(|member| String::from_utf8_lossy(&member.value)).collect();
    let names: BTreeSet<&str> = texts.iter().filter_map(|text| Some(text.split_once('=')?.0)).collect();
    let text = texts.join(",");
    ensure!(
        names.len() >= members.len(),
        "two members have the same name: {text}; give each member its own --name, and use a new token"
    );
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(key: &str, value: &str, create_revision: i64) -> KeyValue {
        KeyValue {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            create_revision,
            ..KeyValue::default()
        }
    }

    #[test]
    fn the_first_members_to_register_form_the_cluster() {
        let registered = || {
            vec![
                member("1", "a=http://a:1", 7),
                member("2", "b=http://b:1", 5),
                member("3", "c=http://c:1", 6),
            ]
        };
        let first = first_members(registered(), 2, "3").unwrap();
        assert_eq!(list(&first).unwrap(), "b=http://b:1,c=http://c:1");
        let full = first_members(registered(), 2, "1").unwrap_err().to_string();
        assert!(full.starts_with("discovery: cluster is full"), "{full}");
        assert_eq!(first_members(registered(), 4, "4").unwrap().len(), 3);
    }

    #[test]
    fn two_members_of_one_name_are_rejected() {
        let members = [member("1", "default=http://a:1", 1), member("2", "default=http://b:1", 2)];
        assert!(list(&members).unwrap_err().to_string().starts_with("two members have the same name"));
    }
}
