//! Connects to a peer at any of its addresses. An address that does not answer does not delay the others.

use crate::url::{Address, NO_UNIX_PEERS, Url};
use futures::{StreamExt, stream::FuturesUnordered};
use quorate_config::dns;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    net::{TcpSocket, TcpStream},
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// Delay until the next address is tried in parallel, as in RFC 8305.
pub(super) const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// Maximum number of URLs whose addresses are remembered.
const REMEMBERED_MAX: usize = 256;

/// The step that an attempt to connect has reached, for the error if it is late.
#[derive(Debug, Default)]
pub(super) struct Step(Mutex<Option<&'static str>>);

impl Step {
    pub(super) fn begin(&self, step: &'static str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(step);
    }

    pub(super) fn current(&self) -> &'static str {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).unwrap_or("the DNS lookup of the host name")
    }
}

/// The last result of the lookup of a URL, and whether another lookup is running.
type Lookup = watch::Sender<(Option<Result<Vec<SocketAddr>, String>>, bool)>;

/// This member's end of its connections. Clones share their lookups.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    /// Source address of connections; `None`: the system chooses.
    pub local: Option<IpAddr>,
    lookups: Arc<Mutex<BTreeMap<Url, Lookup>>>,
}

impl Origin {
    /// Connects to the address that answers first, and returns its URL, too.
    pub(super) async fn reach(
        &self,
        urls: Vec<Url>,
        pause: Duration,
        step: &Step,
    ) -> io::Result<(TcpStream, Url)> {
        let connect = move |url: Url| async move {
            let addresses = self.addresses(&url, pause).await?;
            let local = self.local;
            step.begin("the TCP handshake");
            let stream =
                first(addresses.into_iter().map(move |address| connect(address, local)), pause).await?;
            Ok((stream, url))
        };
        first(urls.into_iter().map(connect), pause).await
    }

    /// If the name server fails or needs longer than `patience`, its previous answer is used.
    async fn addresses(&self, url: &Url, patience: Duration) -> io::Result<Vec<SocketAddr>> {
        let mut lookup = self.begin_lookup(url).subscribe();
        drop(timeout(patience, lookup.wait_for(|(_, is_running)| !is_running)).await);
        let known = lookup.wait_for(|(found, is_running)| !is_running || matches!(found, Some(Ok(_)))).await;
        let found = known.map_err(io::Error::other)?.0.clone();
        found.expect("a lookup has ended").map_err(io::Error::other)
    }

    /// A lookup outlives the attempt that has begun it. All attempts share it, because it blocks a thread.
    fn begin_lookup(&self, url: &Url) -> Lookup {
        let mut lookups = self.lookups.lock().unwrap_or_else(PoisonError::into_inner);
        if lookups.len() >= REMEMBERED_MAX {
            lookups.clear();
        }
        let lookup = lookups.entry(url.clone()).or_default().clone();
        if lookup.send_if_modified(|(_, is_running)| !std::mem::replace(is_running, true)) {
            let lookup = lookup.clone();
            let url = url.clone();
            let local = self.local;
            spawn_blocking(move || {
                let found = look_up(&url, local).map_err(|error| error.to_string());
                lookup.send_modify(|state| {
                    let previous = state.0.take().filter(|previous| previous.is_ok() && found.is_err());
                    *state = (previous.or(Some(found)), false);
                });
            });
        }
        lookup
    }
}

fn look_up(url: &Url, local: Option<IpAddr>) -> io::Result<Vec<SocketAddr>> {
    let Address::Tcp { host, port } = url.address() else {
        return Err(io::Error::other(format!("{url}: {NO_UNIX_PEERS}")));
    };
    let found =
        dns::wait_for_addresses(&host, port).map_err(|error| io::Error::other(format!("{host}: {error}")))?;
    let addresses: Vec<SocketAddr> = found
        .into_iter()
        .filter(|address| local.is_none_or(|local| local.is_ipv4() == address.is_ipv4()))
        .collect();
    match local {
        Some(local) if addresses.is_empty() => {
            Err(io::Error::other(format!("{host} has no address that can be reached from {local}")))
        }
        _ => Ok(addresses),
    }
}

async fn connect(address: SocketAddr, local: Option<IpAddr>) -> io::Result<TcpStream> {
    let connecting = async {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(local) = local {
            socket.bind(SocketAddr::new(local, 0))?;
        }
        socket.connect(address).await
    };
    connecting.await.map_err(|error| io::Error::other(format!("{address}: {error}")))
}

/// The result of the first successful attempt. The next attempt starts after `pause` or when one has failed.
/// Earlier attempts continue.
async fn first<T>(
    attempts: impl IntoIterator<Item = impl Future<Output = io::Result<T>>>,
    pause: Duration,
) -> io::Result<T> {
    let mut attempts = attempts.into_iter().fuse();
    let mut running = FuturesUnordered::new();
    // Sorted, so that the text does not depend on the order of the failures.
    let mut failures = BTreeSet::new();
    loop {
        let next = attempts.next();
        let all_started = next.is_none();
        running.extend(next);
        tokio::select! {
            ended = running.next() => match ended {
                Some(Ok(result)) => return Ok(result),
                Some(Err(error)) => drop(failures.insert(error.to_string())),
                None => return Err(io::Error::other(failures.into_iter().collect::<Vec<_>>().join("; "))),
            },
            () = sleep(pause), if !all_started => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::{net::TcpListener, sync::Notify};

    #[tokio::test]
    async fn a_silent_address_does_not_delay_the_next() {
        let attempt = |answers: bool| async move { if answers { Ok(7) } else { pending().await } };
        assert_eq!(first([false, false, true].map(attempt), Duration::from_millis(1)).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn an_address_that_answers_late_is_used() {
        let next_has_started = &Notify::new();
        let attempt = |number: u32| async move {
            if number == 1 {
                next_has_started.notified().await;
                return Ok(number);
            }
            next_has_started.notify_one();
            pending().await
        };
        assert_eq!(first([1, 2].map(attempt), Duration::from_millis(1)).await.unwrap(), 1);
    }

    #[tokio::test]
    async fn the_error_contains_the_failures_of_all_addresses() {
        let attempt = |name: &'static str| async move { Err::<(), _>(io::Error::other(name)) };
        assert_eq!(
            first(["b", "a", "b"].map(attempt), NEXT_ADDRESS_AFTER).await.unwrap_err().to_string(),
            "a; b"
        );
    }

    #[tokio::test]
    async fn connections_use_the_configured_source_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let local: IpAddr = "127.0.0.9".parse().unwrap();
        let reach = async |urls, local, pause| {
            Origin { local, ..Origin::default() }.reach(urls, pause, &Step::default()).await
        };
        let (connected, accepted) =
            tokio::join!(reach(vec![url.clone()], Some(local), NEXT_ADDRESS_AFTER), listener.accept());
        assert_eq!((connected.unwrap().1, accepted.unwrap().1.ip()), (url.clone(), local));
        let error = reach(vec![url], Some("::1".parse().unwrap()), NEXT_ADDRESS_AFTER).await.unwrap_err();
        assert!(error.to_string().contains("has no address that can be reached from ::1"), "{error}");
    }
}
