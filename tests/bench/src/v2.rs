//! Measures small writes through the v2 API with plain HTTP, against etcd 3.4, the last version with that
//! API.

use super::{Session, cpu, report::Figures};
use harness::{load::Until, prelude::*};
use std::cell::Cell;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// Number of keys of each client.
const KEYS: usize = 100;
const VALUE: &str = "value=0123456789abcdef0123456789abcdef";
const RUN: Duration = Duration::from_secs(2);
/// Many short runs, so that other load on the machine affects both servers equally.
const RUNS_PER_ROUND: usize = 4;
/// Maximum number of headers in a response.
const HEADERS_MAX: usize = 32;

struct Row {
    name: &'static str,
    clients: usize,
    keeps_connections: bool,
}

const ROWS: [Row; 3] = [
    Row { name: "v2 put, 1 client", clients: 1, keeps_connections: true },
    Row { name: "v2 put, 100 clients", clients: 100, keeps_connections: true },
    Row { name: "v2 put, 100 clients, one connection per request", clients: 100, keeps_connections: false },
];

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let options = session.options;
    let rounds = if options.smoke { 1 } else { options.rounds(super::SPEED_ROUNDS) * RUNS_PER_ROUND };
    let rows: Vec<_> = ROWS.iter().filter(|row| options.selects_name(row.name)).collect();
    let sizes: &[usize] = if options.smoke { &[1] } else { options.sizes() };
    session.expect(sizes.len() * rows.len() * rounds);
    for &size in sizes {
        let flags = |server| if server == Server::EtcdV2 { &["--enable-v2=true"][..] } else { &[] };
        let clusters = session.contestants.iter().map(|server| server.start(size, flags(server.server)));
        let clusters = futures::future::try_join_all(clusters).await?;
        for row in &rows {
            let mut results = session.row("", row.name, size);
            session.alternate(&mut results, rounds, async |at| write(&clusters[at], row).await).await;
            session.report.speed.push(results);
            session.save()?;
        }
    }
    Ok(())
}

/// Runs all clients in parallel, each always with the same member.
async fn write(cluster: &Cluster, row: &Row) -> Result<Figures> {
    let (before, addresses) = (cpu(cluster), cluster.addresses());
    let kept: Vec<Cell<Option<TcpStream>>> = (0..row.clients).map(|_| Cell::default()).collect();
    let write = async |client: usize, number: usize| {
        let address = &addresses[client % addresses.len()];
        let mut connection = match kept[client].take() {
            Some(connection) => connection,
            None => TcpStream::connect(address).await?,
        };
        put(&mut connection, &format!("/v2/keys/{client}/{}", number % KEYS), address).await?;
        kept[client].set(row.keeps_connections.then_some(connection));
        Ok(())
    };
    let latencies = load::run(row.clients, Until::Elapsed(RUN), write).await?;
    Ok(Figures::of(&latencies, RUN, cpu(cluster).saturating_sub(before)))
}

/// Sends the same request as curl. The client is minimal because clients and servers share the processors,
/// and an expensive client would hide differences between servers.
async fn put(connection: &mut TcpStream, path: &str, host: &str) -> Result<()> {
    let request = format!(
        "PUT {path} HTTP/1.1\r\nHost: {host}\r\nAccept: */*\r\nContent-Length: {}\r\nContent-Type: \
         application/x-www-form-urlencoded\r\n\r\n{VALUE}",
        VALUE.len()
    );
    connection.write_all(request.as_bytes()).await?;
    let response = &mut Vec::with_capacity(1_024);
    loop {
        if connection.read_buf(response).await? == 0 {
            bail!("the connection was closed after: {}", String::from_utf8_lossy(response));
        }
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(head_bytes) = head.parse(response)? else { continue };
        let length = head
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case("content-length"))
            .context("the response has no Content-Length")?;
        if response.len() < head_bytes + str::from_utf8(length.value)?.parse::<usize>()? {
            continue;
        }
        return match head.code {
            Some(200 | 201) => Ok(()),
            _ => bail!("{}", String::from_utf8_lossy(response)),
        };
    }
}
