//! Looks up names as etcd does: in `/etc/hosts`, and then at the name servers of `/etc/resolv.conf`, with its
//! search domains. The C library of the static program omits these domains for most names with a dot.
//!
//! Each lookup reads both files again, and nothing is cached: members change their addresses.

use futures::future::select_ok;
use hickory_resolver::{
    Hosts, TokioResolver,
    config::{LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts},
    lookup::Lookup,
    net::{NetError, runtime::TokioRuntimeProvider},
    proto::{
        op::Query,
        rr::{Name, RData, RecordType, rdata::SRV},
    },
    system_conf::read_system_conf,
};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _},
    thread,
};
use tokio::runtime::Builder;

/// Returns at least one address, those of IPv4 first.
///
/// # Errors
/// The host has no address, or no name server responds.
pub async fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if is_address(host) {
        return Ok((host, port).to_socket_addrs()?.collect());
    }
    let found = records(host, &[RecordType::A, RecordType::AAAA]).await?;
    let found = found.iter().filter_map(RData::ip_addr).map(|address| SocketAddr::new(address, port));
    let found: Vec<SocketAddr> = found.collect();
    if found.is_empty() { Err(io::Error::other("the host name has no address")) } else { Ok(found) }
}

/// As [`addresses`], but blocks. The caller may be inside or outside of a runtime.
///
/// # Errors
/// As [`addresses`].
pub fn wait_for_addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if is_address(host) {
        return Ok((host, port).to_socket_addrs()?.collect());
    }
    let look_up = || Builder::new_current_thread().enable_all().build()?.block_on(addresses(host, port));
    thread::scope(|scope| {
        let lookup = thread::Builder::new().name("dns".into()).spawn_scoped(scope, look_up)?;
        lookup.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// An IPv6 address may end with the name of an interface, which only the C library reads. That library also
/// rejects an empty host, which would otherwise mean the search domain.
fn is_address(host: &str) -> bool {
    host.is_empty() || host.contains(':') || host.parse::<Ipv4Addr>().is_ok()
}

/// The host names of an address, without the final dot.
///
/// # Errors
/// No name server responds.
pub async fn names(address: IpAddr) -> io::Result<Vec<String>> {
    let found = records(&Name::from(address).to_ascii(), &[RecordType::PTR]).await?;
    let name = |record| if let RData::PTR(name) = record { Some(host(&name.0)) } else { None };
    Ok(found.into_iter().filter_map(name).collect())
}

/// The hosts and ports of a service (RFC 2782), in the order of their priority.
///
/// # Errors
/// No name server responds.
pub async fn services(name: &str) -> io::Result<Vec<(String, u16)>> {
    let found = records(name, &[RecordType::SRV]).await?.into_iter();
    let mut found: Vec<SRV> = found
        .filter_map(|record| if let RData::SRV(service) = record { Some(service) } else { None })
        .collect();
    // With the target `.`, a domain says that it does not have the service.
    found.retain(|service| !service.target.is_root());
    found.sort_by_key(|service| service.priority);
    Ok(found.iter().map(|service| (host(&service.target), service.port)).collect())
}

fn host(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

/// `kinds` is one kind of record, or both kinds of addresses.
async fn records(name: &str, kinds: &[RecordType]) -> io::Result<Vec<RData>> {
    let name = Name::from_ascii(name).map_err(io::Error::other)?;
    // The library would first try the search domains, and the name servers for the other kind of address.
    let hosts = Hosts::from_system().unwrap_or_default();
    let listed = kinds.iter().filter_map(|kind| hosts.lookup_static_host(&Query::query(name.clone(), *kind)));
    let listed: Vec<RData> = listed.flat_map(|found| data(&found)).collect();
    if !listed.is_empty() {
        return Ok(listed);
    }
    let (config, options) = read_system_conf().unwrap_or_else(|_| {
        let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
        (ResolverConfig::from_parts(None, Vec::new(), vec![local]), ResolverOpts::default())
    });
    ask(config, options, &name, kinds).await
}

/// Asks all servers at once, and returns the first response with records. In one resolver of the library, a server
/// that refuses or is silent would hide the others.
async fn ask(
    config: ResolverConfig,
    mut options: ResolverOpts,
    name: &Name,
    kinds: &[RecordType],
) -> io::Result<Vec<RData>> {
    options.use_hosts_file = ResolveHosts::Never;
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    // The library counts only the repetitions.
    options.attempts = options.attempts.saturating_sub(1);
    // The domain of this machine's name counts only if no search domain is given.
    let domain = config.domain.filter(|_| config.search.is_empty());
    let lookups = config.name_servers.into_iter().map(|server| {
        let config = ResolverConfig::from_parts(domain.clone(), config.search.clone(), vec![server]);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let builder = builder.with_options(options.clone());
        Box::pin(async move {
            let resolver = builder.build()?;
            Ok::<_, NetError>(match kinds {
                [kind] => data(&resolver.lookup(name.clone(), *kind).await?),
                _ => data(resolver.lookup_ip(name.clone()).await?.as_lookup()),
            })
        })
    });
    match select_ok(lookups.collect::<Vec<_>>()).await {
        Ok((found, _)) => Ok(found),
        Err(error) if error.is_no_records_found() => Ok(Vec::new()),
        Err(error) => {
            Err(io::Error::other(format!("the name servers of /etc/resolv.conf have failed: {error}")))
        }
    }
}

fn data(found: &Lookup) -> Vec<RData> {
    found.answers().iter().map(|record| record.data.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_resolver::{
        proto::{
            op::{Message, ResponseCode},
            rr::Record,
        },
        system_conf::parse_resolv_conf,
    };
    use tokio::net::UdpSocket;

    const HOME: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));

    /// Knows the address of `m1.db.example.test`, and responds to other names with `code`.
    async fn server(knows: bool, code: ResponseCode) -> u16 {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut request = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut request).await {
                let mut response = Message::from_vec(&request[..length]).unwrap().into_response();
                let query = response.queries[0].clone();
                if !knows || host(query.name()) != "m1.db.example.test" {
                    response.metadata.response_code = code;
                } else if query.query_type() == RecordType::A {
                    response.add_answer(Record::from_rdata(query.name().clone(), 1, HOME.into()));
                }
                socket.send_to(&response.to_vec().unwrap(), client).await.unwrap();
            }
        });
        port
    }

    async fn look_up(ports: &[u16], name: &str) -> io::Result<Vec<RData>> {
        let text = "nameserver 127.0.0.1\n".repeat(ports.len()) + "search other.test example.test .\n";
        let (mut config, options) = parse_resolv_conf(text).unwrap();
        for (server, port) in config.name_servers.iter_mut().zip(ports) {
            server.connections.iter_mut().for_each(|connection| connection.port = *port);
        }
        ask(config, options, &Name::from_ascii(name).unwrap(), &[RecordType::A, RecordType::AAAA]).await
    }

    #[tokio::test]
    async fn a_name_with_a_dot_is_found_in_a_search_domain() {
        let ports = [server(true, ResponseCode::NXDomain).await];
        assert_eq!(look_up(&ports, "m1.db").await.unwrap(), [HOME.into()]);
        for unknown in ["m1.db.", "m2.db"] {
            assert_eq!(look_up(&ports, unknown).await.unwrap(), [], "{unknown}");
        }
    }

    #[tokio::test]
    async fn servers_that_fail_do_not_hide_another() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let ports = [
            server(false, ResponseCode::Refused).await,
            silent.local_addr().unwrap().port(),
            server(true, ResponseCode::NXDomain).await,
        ];
        assert_eq!(look_up(&ports, "m1.db").await.unwrap(), [HOME.into()]);
        let error = look_up(&ports[..1], "m1.db").await.unwrap_err().to_string();
        assert!(error.contains("Refused"), "{error}");
    }
}
