//! The peer port of a process that is not a member yet.

use super::{
    accept::{ACCEPT_PAUSE, Opening, read_opening},
    frame::FrameReader,
    hello::{HelloReply, PROTOCOL},
    limits::{HELLO_BYTES, HELLO_TIMEOUT},
    peer_tls::PeerTls,
};
use crate::{
    clock::Clock,
    limits::{byte_budget::ByteBudget, descriptors::Descriptors},
    net::slots::Slots,
};
use futures::{StreamExt as _, stream};
use quorate_core::{
    cluster::auto_join::{Applicant, JoinReply},
    storage::codec::encoded,
};
use std::{cell::RefCell, net::SocketAddr, sync::Arc};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

/// Answers sponsors and other applicants forever, and reports the hellos of members to the applicant.
pub(crate) async fn serve(
    listener: TcpListener,
    is_secure: bool,
    tls: &PeerTls,
    applicant: &RefCell<Applicant>,
) {
    let slots = &Slots::new(Descriptors::of_process().for_unidentified_peers());
    let connections = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
    let connections = connections.filter_map(|accepted| async move {
        if accepted.is_err() {
            sleep(ACCEPT_PAUSE).await;
        }
        accepted.ok()
    });
    connections
        .for_each_concurrent(None, |(stream, address)| async move {
            let answered = Box::pin(answer(stream, address, is_secure, tls, applicant));
            // The other side logs a failure, and tries again.
            let _ = slots.run(timeout(HELLO_TIMEOUT, answered)).await;
        })
        .await;
}

async fn answer(
    stream: TcpStream,
    address: SocketAddr,
    is_secure: bool,
    tls: &PeerTls,
    applicant: &RefCell<Applicant>,
) -> Option<()> {
    let mut stream = tls.accept(stream, is_secure).await.ok()?;
    let mut reader = FrameReader::new(HELLO_BYTES, HELLO_TIMEOUT, Arc::new(ByteBudget::new(HELLO_BYTES)));
    let opening = read_opening(&mut stream, &mut reader).await.ok()?;
    let certificate = tls.check(&stream, address, opening.peer_urls()).await;
    let reply = match (opening, certificate) {
        (Opening::Join(_), Ok(())) => encoded(PROTOCOL, &applicant.borrow().reply(Clock.now().monotonic)),
        (Opening::Join(_), Err(rejection)) => encoded(PROTOCOL, &JoinReply::Wait(rejection.to_string())),
        (Opening::Hello(mut hello), Ok(())) => {
            // A peer that has connected with TLS cannot redirect this process to a URL without TLS.
            hello.peer_urls.retain(|url| !is_secure || url.starts_with("https:"));
            applicant.borrow_mut().on_hello(hello.peer_urls);
            let reason =
                "the process at this URL is starting, or has no usable data and waits to join (--auto-join)";
            encoded(PROTOCOL, &HelloReply::Rejected(reason.into()))
        }
        _ => return None,
    };
    stream.write_all(&reply).await.ok()?;
    stream.shutdown().await.ok()
}
