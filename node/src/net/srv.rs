//! DNS SRV records (RFC 2782), by which a domain names the members of its cluster.

mod resolver;

use resolver::Resolver;
use simple_dns::rdata::SRV;
use std::{fs, io};

/// Services with the records of members, each with the scheme of its URLs. `-NAME` is appended if one domain
/// has several clusters.
pub const MEMBERS: [(&str, &str); 2] = [("etcd-server-ssl", "https"), ("etcd-server", "http")];
/// Services with the records of client endpoints.
pub const CLIENTS: [(&str, &str); 2] = [("etcd-client-ssl", "https"), ("etcd-client", "http")];

/// The DNS configuration of the system is unusable.
#[derive(Debug, thiserror::Error)]
#[error("cannot use /etc/resolv.conf: {0}")]
pub struct ResolverError(io::Error);

/// The URLs of two services of a domain, and the reasons why a service has none.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Found {
    /// In the order of the services, then by the priority of the records.
    pub urls: Vec<String>,
    /// One text for each service that has no records or could not be looked up.
    pub missing: Vec<String>,
}

/// Looks up the URLs of all records. The name servers are those of `/etc/resolv.conf`. `cluster` is the name
/// of the cluster within the domain; empty: the domain has one.
///
/// # Errors
/// `/etc/resolv.conf` cannot be used.
pub async fn look_up(services: &[(&str, &str)], domain: &str, cluster: &str) -> Result<Found, ResolverError> {
    let resolver = Resolver::new(&fs::read("/etc/resolv.conf").map_err(ResolverError)?);
    let mut found = Found::default();
    for (service, scheme) in services {
        let suffix = if cluster.is_empty() { String::new() } else { format!("-{cluster}") };
        let name = format!("_{service}{suffix}._tcp.{domain}");
        match resolver.records(&name).await {
            Ok(records) if records.is_empty() => found.missing.push(format!("{name} has no records")),
            Ok(mut records) => {
                records.sort_by_key(|record| record.priority);
                found.urls.extend(records.iter().filter_map(|record| url(scheme, record)));
            }
            Err(error) => found.missing.push(format!("cannot look up {name}: {error}")),
        }
    }
    Ok(found)
}

/// `None`: the domain says that it does not have this service, by the target `.`.
fn url(scheme: &str, record: &SRV<'_>) -> Option<String> {
    let host = record.target.to_string();
    (!host.is_empty()).then(|| format!("{scheme}://{host}:{}", record.port))
}
