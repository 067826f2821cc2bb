//! `--listen-metrics-urls` of a process that runs no member yet: it is alive, but not ready.

use super::{FIRST_BYTES_TIMEOUT, ListenerOptions};
use crate::net::{slots::Slots, transport::accept::ACCEPT_PAUSE};
use std::sync::Arc;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// Connections to `--listen-metrics-urls`.
pub(crate) const PROBE_CONNECTIONS: usize = 64;
/// The request line and the headers of a probe.
pub(crate) const PROBE_BYTES: u64 = 16 << 10;

/// Answers one request on each connection, until the runtime ends.
pub(crate) async fn serve(listener: TcpListener, options: ListenerOptions) {
    let slots = Arc::new(Slots::new(PROBE_CONNECTIONS));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let slots = Arc::clone(&slots);
        let answered = Box::pin(answer(stream, options.clone()));
        tokio::task::spawn_local(async move { slots.run(timeout(FIRST_BYTES_TIMEOUT, answered)).await });
        Slots::settle().await;
    }
}

async fn answer(stream: TcpStream, options: ListenerOptions) -> Option<()> {
    let (_, seen, mut io) = options.open(stream).await.ok()?;
    let mut lines = BufReader::new((&seen[..]).chain(&mut io).take(PROBE_BYTES)).lines();
    let request = lines.next_line().await.ok()??;
    // Closing a socket with unread headers would reset the connection.
    while !lines.next_line().await.ok()??.is_empty() {}
    let (status, body) = match request.split([' ', '?']).nth(1)? {
        "/livez" | "/livez/serializable_read" => ("200 OK", "ok\n"),
        _ => ("503 Service Unavailable", "this member starts, or waits for the other members; see its log\n"),
    };
    let length = body.len();
    let response =
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    io.write_all(response.as_bytes()).await.ok()?;
    io.shutdown().await.ok()
}
