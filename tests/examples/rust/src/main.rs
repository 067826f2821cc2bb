//! Wins an election, takes a lock, writes and watches. Continues when a member dies. Building `etcd-client`
//! requires protoc.
//!
//! ```sh
//! cargo run -- 127.0.0.1:12379,127.0.0.1:22379,127.0.0.1:32379
//! cargo run -- https://127.0.0.1:52379 ca.pem client.pem client-key.pem
//! ```

use etcd_client::{
    Certificate, Client, ConnectOptions, Error, Identity, LockOptions, ResignOptions, TlsOptions,
    WatchOptions, WatchStream,
};
use std::{fs::read, io::stdin, time::Duration};
use tokio::time::sleep;

const KEY: &str = "example/number";
const TTL_S: i64 = 10;
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints = std::env::args().nth(1).expect("the members' addresses, separated by commas");
    // Without these limits, a request to a member that has just died may wait for a long time.
    let mut options = ConnectOptions::new()
        .with_connect_timeout(Duration::from_secs(1))
        .with_keep_alive(Duration::from_secs(1), PAUSE * 10);
    if let [authority, certificate, key] = &std::env::args().skip(2).collect::<Vec<_>>()[..] {
        let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(read(authority)?));
        options = options.with_tls(tls.identity(Identity::from_pem(read(certificate)?, read(key)?)));
    }
    let mut client = Client::connect(endpoints.split(',').collect::<Vec<_>>(), Some(options)).await?;

    // Leadership and lock are attached to this lease, so they are released soon after this program dies.
    let lease = client.lease_grant(TTL_S, None).await?.id();
    tokio::spawn(keep(client.clone(), lease));
    let campaign = client.campaign("example/leader", "rust", lease).await?;
    println!("leading");
    let lock = client.lock("example/lock", Some(LockOptions::new().with_lease(lease))).await?;
    println!("locked");

    let mut watch = Watch::begin(client.clone()).await?;
    for number in 1..=6 {
        if number == 4 {
            println!("kill a member, then press Enter");
            stdin().read_line(&mut String::new())?;
        }
        insist(async || client.put(KEY, number.to_string(), None).await).await;
        watch.wait_for(&number.to_string()).await;
        println!("saw {number}");
    }

    let leader = insist(async || client.leader("example/leader").await).await;
    let held = insist(async || client.get(lock.key(), None).await).await;
    assert!(
        leader.kv().is_some_and(|kv| kv.value() == b"rust") && held.count() == 1,
        "the lease has expired"
    );
    println!("still leading and locked");
    insist(async || client.unlock(lock.key()).await).await;
    let place = campaign.leader().map(|leader| ResignOptions::new().with_leader(leader.clone()));
    insist(async || client.resign(place.clone()).await).await;
    // The lease does not exist any more if an earlier attempt has revoked it and its response was lost.
    let _ = client.lease_revoke(lease).await;
    Ok(())
}

/// Renews a lease. When a member dies, its stream ends, and the next one connects to another member.
async fn keep(mut client: Client, lease: i64) {
    loop {
        if let Ok((mut keeper, mut answers)) = client.lease_keep_alive(lease).await {
            while keeper.keep_alive().await.is_ok() && matches!(answers.message().await, Ok(Some(_))) {
                sleep(Duration::from_secs(1)).await;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Retries after failures. A failed request may have been executed, so requests must be safe to repeat.
async fn insist<T>(mut act: impl AsyncFnMut() -> Result<T, Error>) -> T {
    loop {
        match act().await {
            Ok(answer) => return answer,
            Err(error) => eprintln!("retrying after: {error}"),
        }
        sleep(PAUSE).await;
    }
}

/// A watch that continues when its member dies.
struct Watch {
    client: Client,
    stream: WatchStream,
    /// The first revision that was not received yet.
    next: i64,
}

impl Watch {
    async fn begin(mut client: Client) -> Result<Self, Error> {
        let next = client.get(KEY, None).await?.header().map_or(0, |header| header.revision()) + 1;
        let stream = client.watch(KEY, Some(WatchOptions::new().with_start_revision(next))).await?;
        Ok(Self { client, stream, next })
    }

    async fn wait_for(&mut self, value: &str) {
        loop {
            match self.stream.message().await {
                Ok(Some(response)) => {
                    let Some(last) = response.events().iter().filter_map(|event| event.kv()).next_back()
                    else {
                        continue;
                    };
                    self.next = last.mod_revision() + 1;
                    if last.value() == value.as_bytes() {
                        return;
                    }
                }
                Ok(None) | Err(_) => self.resume().await,
            }
        }
    }

    /// Resumes on another member, after the last received change.
    async fn resume(&mut self) {
        loop {
            match self.client.watch(KEY, Some(WatchOptions::new().with_start_revision(self.next))).await {
                Ok(stream) => return self.stream = stream,
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}
