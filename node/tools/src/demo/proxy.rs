//! One address for the whole demo, so that the console and the commands survive the loss of any member.

use super::cluster::Cluster;
use futures::{StreamExt as _, stream::FuturesUnordered};
use std::{convert::Infallible, time::Duration};
use tokio::{io::copy_bidirectional, net::TcpStream, time::sleep};

/// Further clients wait. Each connection needs two of the usual 1,024 file descriptors.
const CONNECTIONS_MAX: usize = 400;
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);

pub async fn serve(cluster: &Cluster) -> Infallible {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = cluster.listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => connections.push(forward(cluster, client)),
                Err(_) => sleep(PAUSE_AFTER_ERROR).await,
            },
            _ = connections.next(), if !connections.is_empty() => {}
        }
    }
}

/// Closes the connection when its member is paused or killed, so that the client connects again.
async fn forward(cluster: &Cluster, mut client: TcpStream) {
    for member in cluster.running(0) {
        let Ok(mut server) = TcpStream::connect(member.address).await else { continue };
        // Without this option, the connection is only slower.
        let _ = client.set_nodelay(true).and(server.set_nodelay(true));
        tokio::select! {
            _ = copy_bidirectional(&mut client, &mut server) => {}
            () = member.stopped() => {}
        }
        return;
    }
}
