//! Asks the name servers of resolv.conf(5) for SRV records. They do the recursion, and follow aliases.

use crate::random;
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer,
    rdata::{RData, SRV},
};
use std::{
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

const PORT: u16 = 53;
/// Queries to each server for one name. The C library has the same bound.
const ATTEMPTS_MAX: u32 = 5;

pub(super) struct Resolver {
    servers: Vec<SocketAddr>,
    config: resolv_conf::Config,
}

impl Resolver {
    /// As in the C library, invalid lines are ignored, and the default server is this machine.
    pub fn new(resolv_conf: &[u8]) -> Self {
        let (config, _) = resolv_conf::Config::parse_with_errors(resolv_conf);
        // The text of an IPv6 address may end with the name of an interface.
        let servers = config.get_nameservers_or_local().into_iter();
        let servers = servers.flat_map(|server| (server.to_string(), PORT).to_socket_addrs()).flatten();
        Self { servers: servers.collect(), config }
    }

    /// The records of the first full name that has any. Errors count only if no name has records.
    pub async fn records(&self, name: &str) -> io::Result<Vec<SRV<'static>>> {
        let mut result = Ok(Vec::new());
        for name in self.full_names(name) {
            match self.ask_in_turn(&name).await {
                Ok(records) if !records.is_empty() => return Ok(records),
                other => result = result.and(other),
            }
        }
        result
    }

    /// The name in each search domain. The name itself is the first if it has `ndots` dots, or else the last.
    fn full_names(&self, name: &str) -> Vec<String> {
        if name.ends_with('.') {
            return vec![name.to_owned()];
        }
        let mut domains: Vec<String> = self.config.get_last_search_or_domain().cloned().collect();
        domains.extend(self.config.get_system_domain().filter(|own| !domains.contains(own)));
        // systemd-resolved writes `search .` if there is no search domain.
        domains.retain(|domain| domain != ".");
        let mut names: Vec<String> = domains.iter().map(|domain| format!("{name}.{domain}")).collect();
        let is_first = name.matches('.').count() >= self.config.ndots as usize;
        names.insert(if is_first { 0 } else { names.len() }, name.to_owned());
        names
    }

    async fn ask_in_turn(&self, name: &str) -> io::Result<Vec<SRV<'static>>> {
        let name = Name::new(name).map_err(io::Error::other)?;
        let limit = Duration::from_secs(self.config.timeout.max(1).into());
        let mut failure = "/etc/resolv.conf has no usable name server".to_owned();
        for server in self.servers.repeat(self.config.attempts.clamp(1, ATTEMPTS_MAX) as usize) {
            failure = match timeout(limit, ask(server, &name)).await {
                Ok(Ok(records)) => return Ok(records),
                Ok(Err(error)) => format!("name server {server}: {error}"),
                Err(_) => format!("name server {server} did not respond within {limit:?}"),
            };
        }
        Err(io::Error::other(failure))
    }
}

async fn ask(server: SocketAddr, name: &Name<'_>) -> io::Result<Vec<SRV<'static>>> {
    // A forged response must guess this id and the port (RFC 5452).
    let mut query = Packet::new_query(u16::from_le_bytes(random()));
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(name.clone(), TYPE::SRV.into(), CLASS::IN.into(), false));
    let request = query.build_bytes_vec().map_err(io::Error::other)?;
    let mut response = over_udp(server, &request).await?;
    // A truncated response may end within a record, so only its header is read.
    if header_buffer::has_flags(&response, PacketFlag::TRUNCATION) == Ok(true) {
        response = over_tcp(server, &request).await?;
    }
    let response = Packet::parse(&response).map_err(io::Error::other)?;
    if !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other(format!("the response has the code {:?}", response.rcode())));
    }
    if !response.has_flags(PacketFlag::RESPONSE)
        || !matches!(&response.questions[..], [question] if question.qname == *name)
    {
        return Err(io::Error::other("the response does not match the query"));
    }
    let records = response.answers.into_iter().filter_map(|record| match record.rdata {
        RData::SRV(record) => Some(record.into_owned()),
        _ => None,
    });
    Ok(records.collect())
}

/// Ignores datagrams from other addresses and with other ids.
async fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    let mut buffer = vec![0; u16::MAX.into()];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if header_buffer::id(&buffer[..length]) == header_buffer::id(request) {
            return Ok(buffer[..length].to_vec());
        }
    }
}

/// Each message begins with its length (RFC 1035, section 4.2.2).
async fn over_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&(request.len() as u16).to_be_bytes(), request].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::ResourceRecord;
    use tokio::net::TcpListener;

    const KNOWN: &str = "_etcd._tcp.a.test";

    /// Only [`KNOWN`] exists. Its record has this port.
    fn respond(request: &[u8], port: u16) -> Packet<'_> {
        let mut response = Packet::parse(request).unwrap().into_reply();
        let name = Name::new(KNOWN).unwrap();
        if response.questions[0].qname == name {
            let record = SRV { priority: 0, weight: 0, port, target: Name::new("m1.a.test").unwrap() };
            response.answers.push(ResourceRecord::new(name, CLASS::IN, 1, RData::SRV(record)));
        } else {
            *response.rcode_mut() = RCODE::NameError;
        }
        response
    }

    /// Responds with the port 1 over UDP, after `change`, and with the port 2 over TCP.
    async fn server(change: fn(&mut Packet<'_>)) -> SocketAddr {
        let (udp, tcp) = loop {
            let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
            if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        let address = udp.local_addr().unwrap();
        tokio::spawn(async move {
            let mut request = [0; 512];
            while let Ok((length, client)) = udp.recv_from(&mut request).await {
                let mut response = respond(&request[..length], 1);
                change(&mut response);
                udp.send_to(&response.build_bytes_vec_compressed().unwrap(), client).await.unwrap();
            }
        });
        tokio::spawn(async move {
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut request = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut request).await.unwrap();
            let response = respond(&request, 2).build_bytes_vec().unwrap();
            stream.write_u16(response.len() as u16).await.unwrap();
            stream.write_all(&response).await.unwrap();
        });
        address
    }

    async fn ports(servers: &[SocketAddr], name: &str) -> io::Result<Vec<u16>> {
        let resolver =
            Resolver { servers: servers.into(), ..Resolver::new(b"domain test\noptions timeout:1\n") };
        Ok(resolver.records(name).await?.iter().map(|record| record.port).collect())
    }

    #[test]
    fn resolv_conf_gives_the_servers_and_the_order_of_names() {
        let resolver = Resolver::new(
            b"nameserver 10.0.0.1\nnameserver ::1\nwrong\ndomain y\nsearch x y .\noptions ndots:2\n",
        );
        assert_eq!(format!("{:?}", resolver.servers), "[10.0.0.1:53, [::1]:53]");
        assert_eq!(resolver.full_names("a.b"), ["a.b.x", "a.b.y", "a.b"]);
        assert_eq!(resolver.full_names("a.b.c"), ["a.b.c", "a.b.c.x", "a.b.c.y"]);
        assert_eq!(resolver.full_names("a."), ["a."]);
    }

    #[tokio::test]
    async fn records_are_found_in_a_search_domain() {
        let servers = [server(|_| {}).await];
        assert_eq!(ports(&servers, "_etcd._tcp.a").await.unwrap(), [1]);
        assert!(ports(&servers, "_etcd._tcp.b").await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_truncated_response_is_requested_again_over_tcp() {
        let servers = [server(|response| response.set_flags(PacketFlag::TRUNCATION)).await];
        assert_eq!(ports(&servers, KNOWN).await.unwrap(), [2]);
    }

    #[tokio::test]
    async fn the_next_server_is_asked_after_a_wrong_response() {
        let servers = [
            server(|response| *response.rcode_mut() = RCODE::ServerFailure).await,
            server(|response| response.set_id(!response.id())).await,
            server(|response| response.questions[0].qname = Name::new("b.test").unwrap()).await,
            server(|response| response.answers.push(response.answers[0].clone())).await,
        ];
        assert_eq!(ports(&servers, KNOWN).await.unwrap(), [1, 1]);
        let error = ports(&servers[..1], KNOWN).await.unwrap_err().to_string();
        assert!(error.ends_with("the response has the code ServerFailure"), "{error}");
    }
}
