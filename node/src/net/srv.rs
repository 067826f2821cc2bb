//! DNS SRV records (RFC 2782), by which a domain names the members of its cluster.

use quorate_config::dns;

/// Services with the records of members, each with the scheme of its URLs. `-NAME` is appended if one domain
/// has several clusters.
pub const MEMBERS: [(&str, &str); 2] = [("etcd-server-ssl", "https"), ("etcd-server", "http")];
/// Services with the records of client endpoints.
pub const CLIENTS: [(&str, &str); 2] = [("etcd-client-ssl", "https"), ("etcd-client", "http")];

/// The URLs of two services of a domain, and the reasons why a service has none.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Found {
    /// In the order of the services, then by the priority of the records.
    pub urls: Vec<String>,
    /// One text for each service that has no records or could not be looked up.
    pub missing: Vec<String>,
}

/// Looks up the URLs of all records. `cluster` is the name of the cluster within the domain; empty: the domain has
/// one.
pub async fn look_up(services: &[(&str, &str)], domain: &str, cluster: &str) -> Found {
    let mut found = Found::default();
    for (service, scheme) in services {
        let suffix = if cluster.is_empty() { String::new() } else { format!("-{cluster}") };
        let name = format!("_{service}{suffix}._tcp.{domain}");
        match dns::services(&name).await {
            Ok(records) if records.is_empty() => found.missing.push(format!("{name} has no records")),
            Ok(records) => {
                found.urls.extend(records.iter().map(|(host, port)| format!("{scheme}://{host}:{port}")))
            }
            Err(error) => found.missing.push(format!("cannot look up {name}: {error}")),
        }
    }
    found
}
