//! The first members of the cluster: from `--initial-cluster`, from DNS, or from keys in another cluster.

mod registry;

use super::signals::Signals;
use crate::{net::srv, url::Url};
use anyhow::{Result, anyhow, bail, ensure};
use quorate_config::{ClusterState, Config, discovery::Discovery, identity::member_id, resolve::reach_same};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The first members of the cluster with their peer URLs, by name, and the token from which the ids of the
/// cluster and its members are derived.
#[derive(Debug)]
pub struct FirstMembers {
    pub members: BTreeMap<String, Vec<Url>>,
    pub token: String,
}

/// Reads the members from the source that the flags name. With a registry, this waits until the last one has
/// started.
///
/// # Errors
/// The source cannot be used, or does not contain this member. The text names the next step.
pub async fn first_members(config: &Config) -> Result<FirstMembers> {
    let name = &config.name;
    let own = &config.advertise_peer_urls;
    let (text, token, source) = match &config.discovery {
        None => {
            let token = config.initial_cluster_token.clone();
            return Ok(FirstMembers { members: config.initial_cluster.clone()?, token });
        }
        Some(Discovery::Domain { domain, cluster }) => {
            let found = srv::look_up(&srv::MEMBERS, domain, cluster).await;
            let text = name_members(&found, domain, name, own)?;
            (text, config.initial_cluster_token.clone(), format!("the SRV records of {domain}"))
        }
        Some(Discovery::Registry(_)) if config.initial_cluster_state == ClusterState::Existing => {
            bail!(
                "--discovery-endpoints is only for new clusters: to join a running one \
                 (--initial-cluster-state=existing), list its members in --initial-cluster"
            );
        }
        Some(Discovery::Registry(registry)) => {
            let token = registry.token.clone();
            let source = registry.endpoints.join(",");
            // The other members may start much later, so a signal must be able to end the wait. This needs a
            // handler, because the first process of a container ignores these signals by default.
            let (_running, removed) = watch::channel(false);
            let mut signals = Signals::new(removed)?;
            let own_urls = listed(name, own);
            let joined = tokio::select! {
                joined = registry::join(registry, member_id(own, &token), &own_urls) => joined,
                _ = signals.next() => Err(anyhow!("stopped by a signal while waiting for the other members")),
            };
            let flags = format!("--discovery-token={token}, --discovery-endpoints={source}");
            let text = joined.map_err(|error| anyhow!("{error:#} ({flags})"))?;
            (text, token, format!("the registry at {source}"))
        }
    };
    tracing::info!(target: "quorate", members = text, source, "discovered the members of the cluster");
    let members = quorate_config::initial_cluster(&text, name, own)
        .map_err(|error| anyhow!("{source} gives --initial-cluster={text}: {error}"))?;
    Ok(FirstMembers { members, token })
}

/// The notation of `--initial-cluster`.
fn listed(name: &str, urls: &[Url]) -> String {
    urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// SRV records have no names of members. This member recognises its own record by the address, and calls the
/// others by their addresses: ids are derived from URLs alone.
fn name_members(found: &srv::Found, domain: &str, name: &str, own: &[Url]) -> Result<String> {
    ensure!(
        !found.urls.is_empty(),
        "no member found for --discovery-srv={domain}: {}; create one record for each member",
        found.missing.join("; ")
    );
    let urls = found.urls.iter().map(|url| Url::parse(url)).collect::<Result<Vec<_>, _>>();
    let urls = urls.map_err(|error| anyhow!("invalid SRV record of {domain}: {error}"))?;
    let mut members = Vec::new();
    let mut is_member = false;
    for url in &urls {
        let address = authority(url);
        let same = own.iter().find(|own| reach_same(own, url));
        let is_secure = own.iter().any(Url::is_secure);
        // A domain may have both an `http` and an `https` record for each member. Only the record with the
        // scheme of this member is used then.
        if url.is_secure() != is_secure
            && urls.iter().any(|other| other != url && authority(other) == address)
        {
            continue;
        }
        if let Some(same) = same.filter(|same| same.is_secure() != url.is_secure()) {
            bail!(
                "the SRV records of {domain} give this member the URL {url}, but \
                 --initial-advertise-peer-urls has {same}: https:// URLs need records of _etcd-server-ssl, \
                 http:// URLs records of _etcd-server"
            );
        }
        is_member |= same.is_some();
        members.push(format!("{}={url}", if same.is_some() { name } else { address }));
    }
    ensure!(
        is_member,
        "cannot find local etcd member {name:?} in SRV records: none of {} leads to the address of {} \
         (--initial-advertise-peer-urls)",
        found.urls.join(", "),
        own.iter().map(Url::as_str).collect::<Vec<_>>().join(",")
    );
    Ok(members.join(","))
}

/// Host and port.
fn authority(url: &Url) -> &str {
    url.as_str().split_once("://").map_or("", |(_, authority)| authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name_members(urls: &[&str], own: &str) -> Result<String> {
        let found =
            srv::Found { urls: urls.iter().map(ToString::to_string).collect(), ..srv::Found::default() };
        super::name_members(&found, "a.test", "m1", &Url::list(own.split(',')).unwrap())
    }

    #[test]
    fn a_member_recognises_its_own_srv_record_by_the_address() {
        let records = ["http://10.0.0.1:2380", "http://localhost:2380", "http://localhost:2381"];
        let named = name_members(&records, "http://127.0.0.1:2380").unwrap();
        let expected = "10.0.0.1:2380=http://10.0.0.1:2380,m1=http://localhost:2380,\
                        localhost:2381=http://localhost:2381";
        assert_eq!(named, expected);
    }

    #[test]
    fn records_with_the_scheme_of_this_member_are_preferred() {
        let records =
            ["https://10.0.0.1:1", "https://127.0.0.1:1", "http://10.0.0.1:1", "http://127.0.0.1:1"];
        let named = name_members(&records, "http://127.0.0.1:1").unwrap();
        assert_eq!(named, "10.0.0.1:1=http://10.0.0.1:1,m1=http://127.0.0.1:1");
    }

    #[test]
    fn a_member_without_a_usable_srv_record_is_told_the_reason() {
        let error = name_members(&["http://10.0.0.1:2380"], "http://127.0.0.1:2380").unwrap_err().to_string();
        assert!(error.starts_with("cannot find local etcd member \"m1\" in SRV records"), "{error}");
        let error =
            name_members(&["http://127.0.0.1:2380"], "https://127.0.0.1:2380").unwrap_err().to_string();
        assert!(error.contains("https:// URLs need records of _etcd-server-ssl"), "{error}");
        let error = name_members(&[], "http://127.0.0.1:1").unwrap_err().to_string();
        assert!(error.starts_with("no member found"));
    }
}
