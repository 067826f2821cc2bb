//! Measures small writes through the v2 API with plain HTTP, against etcd 3.4, the last version with that
//! API.

use super::{Session, report::Figures};
use crate::harness::process::{Cluster, Server};
use std::{
    error::Error,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
};

/// Number of keys of each client.
const KEYS: usize = 100;
const VALUE: &str = "value=0123456789abcdef0123456789abcdef";
const RUN: Duration = Duration::from_secs(2);
/// Many short runs, so that other load on the machine affects both servers equally.
const RUNS_PER_ROUND: usize = 4;
/// Maximum number of headers in a response.
const HEADERS_MAX: usize = 32;

type Fault = Box<dyn Error + Send + Sync>;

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

pub fn run(session: &mut Session) -> Result<(), Box<dyn Error>> {
    let options = session.options;
    let rounds = if options.smoke { 1 } else { options.rounds(super::SPEED_ROUNDS) * RUNS_PER_ROUND };
    let rows: Vec<_> = ROWS.iter().filter(|row| options.selects_name(row.name)).collect();
    let sizes: &[usize] = if options.smoke { &[1] } else { &options.members };
    session.expect(sizes.len() * rows.len() * rounds);
    for &size in sizes {
        let flags = |server| if server == Server::EtcdV2 { &["--enable-v2=true"][..] } else { &[] };
        let clusters =
            session.contestants.iter().map(|contestant| contestant.start(size, flags(contestant.server)));
        let clusters = clusters.collect::<Result<Vec<_>, _>>()?;
        for row in &rows {
            let mut results = session.row("", row.name, size);
            session.alternate(&mut results, rounds, |contestant| {
                let cluster = &clusters[contestant];
                let before = cluster.cpu();
                let delays =
                    session.runtime.block_on(write(cluster, row)).map_err(|fault| fault.to_string())?;
                Ok(Figures::of(&delays.into_iter().collect(), RUN, cluster.cpu().saturating_sub(before)))
            });
            session.report.speed.push(results);
            session.save()?;
        }
    }
    Ok(())
}

/// Runs all clients in parallel, each always with the same member; returns the duration of every write.
async fn write(cluster: &Cluster, row: &Row) -> Result<Vec<Duration>, Fault> {
    let mut writing = JoinSet::new();
    let end = Instant::now() + RUN;
    for number in 0..row.clients {
        let keeps = row.keeps_connections;
        let address = cluster.members[number % cluster.members.len()].client.clone();
        writing.spawn(async move {
            let mut kept = None;
            let mut response = Vec::new();
            let mut delays = Vec::new();
            for key in (0..KEYS).cycle() {
                let began = Instant::now();
                if began >= end {
                    break;
                }
                let mut connection = match kept.take() {
                    Some(connection) => connection,
                    None => TcpStream::connect(&address).await?,
                };
                put(&mut connection, &format!("/v2/keys/{number}/{key}"), &address, &mut response).await?;
                kept = keeps.then_some(connection);
                delays.push(began.elapsed());
            }
            Ok::<_, Fault>(delays)
        });
    }
    Ok(writing.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

/// Sends the same request as curl. The client is minimal because clients and servers share the processors,
/// and an expensive client would hide differences between servers.
async fn put(
    connection: &mut TcpStream,
    path: &str,
    host: &str,
    response: &mut Vec<u8>,
) -> Result<(), Fault> {
    let request = format!(
        "PUT {path} HTTP/1.1\r\nHost: {host}\r\nAccept: */*\r\nContent-Length: {}\r\nContent-Type: \
         application/x-www-form-urlencoded\r\n\r\n{VALUE}",
        VALUE.len()
    );
    connection.write_all(request.as_bytes()).await?;
    response.clear();
    loop {
        if connection.read_buf(response).await? == 0 {
            return Err(
                format!("the connection was closed after: {}", String::from_utf8_lossy(response)).into()
            );
        }
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(head_bytes) = head.parse(response)? else { continue };
        let length = head
            .headers
            .iter()
            .find(|header| header.name.eq_ignore_ascii_case("content-length"))
            .ok_or("the response has no Content-Length")?;
        if response.len() < head_bytes + str::from_utf8(length.value)?.parse::<usize>()? {
            continue;
        }
        return match head.code {
            Some(200 | 201) => Ok(()),
            _ => Err(String::from_utf8_lossy(response).into()),
        };
    }
}
